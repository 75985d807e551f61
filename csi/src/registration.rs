//! Answers the kubelet's two registration calls, with as much of HTTP/2 (RFC 9113) as they need.
//!
//! tonic cannot: the kubelet sends the socket's path as `:authority`, which h2 rejects. This module
//! decodes no headers. An empty request is `GetInfo`, and any other is `NotifyRegistrationStatus`.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use anyhow::{Context, ensure};
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::messages::{RegistrationInfo, RegistrationStatus};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// For a whole connection. It is below the initial window, so no flow control is needed.
const INPUT_BYTES_MAX: usize = 16 << 10;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;

const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;

/// In HPACK, 0x88 is `:status: 200`, and 0 starts a name and a value, each after its length.
const REPLY_HEADERS: &[u8] = b"\x88\x00\x0ccontent-type\x10application/grpc";
const REPLY_TRAILERS: &[u8] = b"\x00\x0bgrpc-status\x010";

/// Serves one connection until the kubelet closes it.
pub(crate) async fn answer(
    input: impl AsyncRead + Unpin,
    mut output: impl AsyncWrite + Unpin,
    info: &RegistrationInfo,
) -> anyhow::Result<()> {
    let mut input = input.take(INPUT_BYTES_MAX as u64);
    let mut preface = [0; PREFACE.len()];
    input.read_exact(&mut preface).await?;
    ensure!(preface == PREFACE, "the caller does not speak HTTP/2");
    output.write_all(&frame(SETTINGS, 0, 0, &[])).await?;
    let mut requests = BTreeMap::<u32, Vec<u8>>::new();
    loop {
        let (len, kind) = match input.read_u32().await {
            Ok(word) => (word as usize >> 8, word as u8),
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset
                ) =>
            {
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };
        let (flags, stream) = (input.read_u8().await?, input.read_u32().await?);
        ensure!(len <= INPUT_BYTES_MAX, "a frame of {len} bytes is too long");
        let mut payload = vec![0; len];
        input.read_exact(&mut payload).await?;
        let frames = match kind {
            SETTINGS if flags & ACK == 0 => frame(SETTINGS, ACK, 0, &[]),
            PING if flags & ACK == 0 => frame(PING, ACK, 0, &payload),
            DATA => {
                ensure!(flags & PADDED == 0, "padded frames are not supported");
                let request = requests.entry(stream).or_default();
                request.extend(payload);
                if flags & END_STREAM == 0 {
                    continue;
                }
                reply(stream, &call(request, info)?)
            }
            _ => continue,
        };
        output.write_all(&frames).await?;
    }
}

/// gRPC puts a compression flag (1 byte) and a length (4) before a message.
fn call(request: &[u8], info: &RegistrationInfo) -> anyhow::Result<Vec<u8>> {
    let message = request.get(5..).context("the request has no message")?;
    if message.is_empty() {
        return Ok(info.encode_to_vec());
    }
    let status = RegistrationStatus::decode(message)?;
    if status.is_registered {
        tracing::info!("registered with the kubelet");
    } else {
        tracing::error!(error = status.error, "the kubelet refused the plugin");
    }
    Ok(Vec::new())
}

fn reply(stream: u32, message: &[u8]) -> Vec<u8> {
    let body = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
    [
        frame(HEADERS, END_HEADERS, stream, REPLY_HEADERS),
        frame(DATA, 0, stream, &body),
        frame(HEADERS, END_HEADERS | END_STREAM, stream, REPLY_TRAILERS),
    ]
    .concat()
}

/// Length (3 bytes), kind (1), flags (1), stream (4), payload.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let len = (payload.len() as u32).to_be_bytes();
    [&len[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use prost::Message;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::{DATA, END_HEADERS, END_STREAM, HEADERS, PREFACE, SETTINGS, answer, frame, reply};
    use crate::messages::RegistrationInfo;

    #[test]
    fn any_headers_and_any_split_get_the_reply_and_damage_causes_no_panic() {
        let info = RegistrationInfo {
            name: "cairn.csi".to_owned(),
            ..RegistrationInfo::default()
        };
        let exchange = |input: &[u8]| {
            let mut output = Vec::new();
            let result = answer(input, &mut output, &info).now_or_never().unwrap();
            result.map(|()| output)
        };
        let mut rng = StdRng::seed_from_u64(1);
        let calls = [
            (&[0; 5][..], info.encode_to_vec()),
            (&[0, 0, 0, 0, 2, 8, 1], Vec::new()),
        ];
        for (request, message) in calls.iter().cycle().take(2000) {
            let (first, rest) = request.split_at(rng.random_range(0..=request.len()));
            let mut input = [
                PREFACE,
                &frame(HEADERS, END_HEADERS, 3, &rng.random::<[u8; 20]>()),
                &frame(DATA, 0, 3, first),
                &frame(DATA, END_STREAM, 3, rest),
            ]
            .concat();
            let expected = [frame(SETTINGS, 0, 0, &[]), reply(3, message)].concat();
            assert_eq!(exchange(&input).unwrap(), expected);
            let index = rng.random_range(0..input.len());
            input[index] ^= rng.random_range(1..=u8::MAX);
            assert!(exchange(&input).is_err() || index >= PREFACE.len());
        }
    }
}
