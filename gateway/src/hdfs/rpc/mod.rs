//! A connection of Hadoop RPC: its preamble, its context, and calls that run concurrently.
//!
//! ```text
//! preamble  "hrpc", version: u8 = 9, service class: u8, authentication: u8
//! request   length: u32, RpcRequestHeader, MethodHeader, message    (each after its varint length)
//! response  length: u32, RpcResponseHeader, message
//! ```

mod batched_listing;
mod call;
mod cluster;
mod datanode_report;
mod erasure_coding;
mod file_reports;
mod metadata;
mod methods;
mod names;
mod policies;
mod query;
mod snapshots;
mod summary;
mod unserved;
mod write;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use cairn_protocol::net::TcpStream;
use prost::Message;
use tokio::io::AsyncRead;
use tokio::sync::mpsc;
use tokio::time::timeout;

use self::call::Request;
use super::connection::{Input, decode, malformed, send};
use super::messages::rpc::{ConnectionContext, RpcRequestHeader, RpcResponseHeader, SaslMessage};
use crate::error::GatewayError;
use crate::hadoop::{Exception, Refusal};
use crate::hdfs::HdfsState;

const VERSION: u8 = 9;

/// Calls of one connection that run, or whose responses wait to be sent.
const CALLS_MAX: usize = 64;

/// The largest request: a concat of 1,024 paths of 4 KiB.
const REQUEST_BYTES_MAX: usize = 5 << 20;

/// Call ids with a fixed meaning.
const INVALID_CALL: i32 = -1;
const CONTEXT_CALL: i32 = -3;
const PING_CALL: i32 = -4;
const SASL_CALL: i32 = -33;

/// `RpcStatusProto`.
const SUCCESS: i32 = 0;
const ERROR: i32 = 1;
const FATAL: i32 = 2;

/// `RpcErrorCodeProto`.
const ERROR_APPLICATION: i32 = 1;
const ERROR_NO_SUCH_METHOD: i32 = 2;
const FATAL_INVALID_HEADER: i32 = 12;

/// Serves a connection to its end. Calls that have begun run to their end in any case.
pub(super) async fn serve(
    shared: &Arc<HdfsState>,
    stream: TcpStream,
    from: SocketAddr,
) -> io::Result<()> {
    let (input, mut output) = tokio::io::split(stream);
    let (responses, mut ready) = mpsc::channel(CALLS_MAX);
    let receiving = async move {
        let input = Input::new(input, Arc::clone(shared.hdfs_frames()));
        if let Err(error) = receive(shared, input, from, &responses).await {
            // If this fails, the connection is broken as well.
            let _ = responses.send(fatal(&error)).await;
        }
        Ok(())
    };
    let sending = async move {
        while let Some(mut response) = ready.recv().await {
            while response.len() < 1 << 16
                && let Ok(next) = ready.try_recv()
            {
                response.extend(next);
            }
            send(&mut output, response.as_slice()).await?;
        }
        Ok(())
    };
    tokio::try_join!(receiving, sending).map(drop)
}

async fn receive(
    shared: &Arc<HdfsState>,
    mut input: Input<impl AsyncRead + Unpin>,
    from: SocketAddr,
    responses: &mpsc::Sender<Vec<u8>>,
) -> io::Result<()> {
    let idle = shared.settings().idle_timeout;
    timeout(idle, input.next(preamble)).await??;
    let mut user = None;
    loop {
        let slot = responses
            .clone()
            .reserve_owned()
            .await
            .map_err(io::Error::other)?;
        let frame =
            match timeout(crate::connections::body_patience(idle), input.next(request)).await {
                Ok(frame) => frame?,
                Err(_) => None,
            };
        let Some(frame) = frame else {
            return Ok(());
        };
        let mut body = frame.bytes.slice(4..);
        let header: RpcRequestHeader = decode(&mut body)?;
        match (header.call_id, &user) {
            (PING_CALL, _) => {}
            // State 0 is success: the client falls back to simple authentication.
            (SASL_CALL, None) => drop(slot.send(response(
                &header,
                Ok(SaslMessage::default().encode_length_delimited_to_vec()),
            ))),
            (CONTEXT_CALL, None) => {
                user = Some(user_of(&mut body, &shared.settings().default_user)?)
            }
            (0.., Some(user)) => {
                let request = Request::new(shared, user, from, &header, body)?;
                shared.tasks().request("hdfs call", async move {
                    slot.send(response(&header, request.run().await));
                    drop(frame);
                    Ok::<(), GatewayError>(())
                });
            }
            (id, _) => {
                return Err(malformed(format!(
                    "call {id} is out of place: one connection context precedes all calls"
                )));
            }
        }
    }
}

fn preamble(bytes: &[u8]) -> io::Result<Option<usize>> {
    match bytes {
        [b'h', b'r', b'p', b'c', VERSION, ..] => Ok(Some(7)),
        [_, _, _, _, _, ..] => Err(malformed(
            "this port speaks Hadoop RPC version 9, for hdfs://",
        )),
        _ => Ok(None),
    }
}

fn request(bytes: &[u8]) -> io::Result<Option<usize>> {
    match bytes
        .first_chunk()
        .map(|length| u32::from_be_bytes(*length) as usize)
    {
        Some(length) if length > REQUEST_BYTES_MAX => Err(malformed(format!(
            "a request of {length} bytes, at most {REQUEST_BYTES_MAX} are allowed"
        ))),
        length => Ok(length.map(|length| 4 + length)),
    }
}

fn user_of(body: &mut Bytes, default: &str) -> io::Result<String> {
    let user = decode::<ConnectionContext>(body)?.user.unwrap_or_default();
    let name = user
        .effective_user
        .filter(|name| !name.is_empty())
        .or(user.real_user);
    match name {
        Some(name) if name.len() > 255 => Err(malformed("a user name of more than 255 bytes")),
        name => Ok(name.unwrap_or_else(|| default.to_owned())),
    }
}

/// `result` is a message with its length.
fn response(request: &RpcRequestHeader, result: Result<Vec<u8>, Refusal>) -> Vec<u8> {
    let mut header = RpcResponseHeader {
        call_id: request.call_id.cast_unsigned(),
        status: SUCCESS,
        version: Some(VERSION.into()),
        client_id: Some(request.client_id.clone()),
        retry_count: request.retry_count,
        ..RpcResponseHeader::default()
    };
    let body = result.unwrap_or_else(|refusal| {
        // The client may reach the leader through another namenode.
        let exception = match refusal.exception {
            Exception::Retriable => Exception::Standby,
            other => other,
        };
        header.status = ERROR;
        header.exception_class = Some(exception.class().to_owned());
        header.error_message = Some(refusal.message);
        header.error_code = Some(if exception == Exception::NoSuchMethod {
            ERROR_NO_SUCH_METHOD
        } else {
            ERROR_APPLICATION
        });
        Vec::new()
    });
    framed(&header, &body)
}

/// The last response of a connection.
fn fatal(error: &io::Error) -> Vec<u8> {
    let header = RpcResponseHeader {
        call_id: INVALID_CALL.cast_unsigned(),
        status: FATAL,
        version: Some(VERSION.into()),
        exception_class: Some("org.apache.hadoop.ipc.RpcServerException".to_owned()),
        error_message: Some(error.to_string()),
        error_code: Some(FATAL_INVALID_HEADER),
        ..RpcResponseHeader::default()
    };
    framed(&header, &[])
}

fn framed(header: &RpcResponseHeader, body: &[u8]) -> Vec<u8> {
    let header = header.encode_length_delimited_to_vec();
    let length = (header.len() + body.len()) as u32;
    [&length.to_be_bytes(), header.as_slice(), body].concat()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::{any, proptest};

    use super::{
        REQUEST_BYTES_MAX, RpcRequestHeader, decode, preamble, request, response, user_of,
    };
    use crate::hdfs::connection::tests::seeded;

    /// Trap 15: the call id is zigzag-encoded in the request only, and the client id comes back.
    #[test]
    fn a_response_is_golden() {
        let mut bytes = Bytes::from_static(&[8, 0x18, 6, 0x22, 2, 0xaa, 0xbb, 0x28, 0]);
        let header: RpcRequestHeader = decode(&mut bytes).unwrap();
        let golden = [
            0, 0, 0, 14, 12, 0x08, 3, 0x10, 0, 0x18, 9, 0x3a, 2, 0xaa, 0xbb, 0x40, 0, 0,
        ];
        assert_eq!(response(&header, Ok(vec![0])), golden);
    }

    #[test]
    fn another_protocol_is_named_as_such() {
        assert_eq!(preamble(b"hrpc\x09").unwrap(), Some(7));
        assert!(
            preamble(b"GET / HTTP")
                .unwrap_err()
                .to_string()
                .contains("Hadoop RPC")
        );
    }

    proptest! {
        #![proptest_config(seeded())]
        #[test]
        fn any_bytes_give_a_bounded_frame_or_an_error(bytes in any::<Vec<u8>>()) {
            if let Ok(Some(length)) = request(&bytes) {
                assert!((4..=4 + REQUEST_BYTES_MAX).contains(&length));
            }
            if let Ok(user) = user_of(&mut bytes.into(), "dr.who") {
                assert!(user.len() <= 255);
            }
        }
    }
}
