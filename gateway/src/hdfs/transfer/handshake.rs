//! The SASL handshake of the data port. It protects the connection; each operation still brings
//! its own block token.
//!
//! ```text
//! client  0xDEADBEEF, an empty HandshakeMessage
//! server  the DIGEST-MD5 challenge
//! client  the response, and the ciphers that it supports
//! server  its proof, and the AES keys if the client can use them
//! ```

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cairn_daemon::config::HdfsProtection;
use ctr::cipher::KeyIvInit;
use prost::Message;

use crate::hdfs::HdfsState;
use crate::hdfs::channel::{AesCtr, Envelope, PlainChannel, Protection};
use crate::hdfs::connection::{decode, delimited, length_prefixed, malformed, send};
use crate::hdfs::keys::Key;
use crate::hdfs::messages::security::{CipherOption, HandshakeMessage};
use crate::hdfs::messages::transfer::{BlockReply, ERROR};
use crate::hdfs::sasl::digest::{Challenge, Response};
use crate::hdfs::sasl::{SecurityLayer, random};

const MAGIC: [u8; 4] = 0xDEAD_BEEF_u32.to_be_bytes();
const REALM: &str = "0";
const MESSAGE_BYTES_MAX: usize = 8 << 10;

/// `DataTransferEncryptorStatus`. After the first, a client fetches a new encryption key.
const UNKNOWN_KEY: i32 = 1;
const FAILED: i32 = 2;

/// `CipherSuiteProto.AES_CTR_NOPADDING`.
const AES_CTR: i32 = 2;

const SASL_REQUIRED: &str =
    "this port requires SASL: set dfs.data.transfer.protection as `dfs hadoop-config` prints it";

/// Each message follows its length, and fits the default buffer of DIGEST-MD5.
const ENVELOPE: Envelope = Envelope {
    framing: |bytes| Ok(length_prefixed(bytes)),
    decode: |frame| Ok(frame.slice(4..)),
    encode: |message| [&(message.len() as u32).to_be_bytes(), message.as_slice()].concat(),
    content_bytes_max: (64 << 10) - 32,
};

pub(super) async fn accept(
    state: &HdfsState,
    channel: &mut PlainChannel,
) -> io::Result<Protection> {
    if *channel.expect(|_| Ok(Some(MAGIC.len()))).await? != MAGIC {
        let refusal = BlockReply {
            status: ERROR,
            message: Some(SASL_REQUIRED.to_owned()),
            ..BlockReply::default()
        };
        reply(channel, refusal).await?;
        return Err(malformed(SASL_REQUIRED));
    }
    channel.expect(framing).await?;
    let challenge = Challenge::new(REALM, state.settings().hdfs_protections())?;
    reply(channel, success(challenge.encode())).await?;
    let message: HandshakeMessage = decode(&mut channel.expect(framing).await?)?;
    let response = match challenge.parse_response(message.payload()) {
        Ok(response) => response,
        Err(cause) => return refuse(channel, FAILED, cause).await,
    };
    let Some(secret) = secret(state, &response).await? else {
        return refuse(
            channel,
            UNKNOWN_KEY,
            malformed("the client's key is unknown or has expired"),
        )
        .await;
    };
    let Some(verified) = response.verify(&secret) else {
        return refuse(
            channel,
            FAILED,
            malformed("the client's block token or key has a wrong password"),
        )
        .await;
    };
    let uses_aes = response.protection == HdfsProtection::Privacy
        && message.ciphers.iter().any(|it| it.suite == AES_CTR);
    let mut last = success(verified.proof);
    let protection = match verified.layer {
        None => Protection::Plain,
        Some(mut layer) if uses_aes => {
            let (option, protection) = new_aes_keys(layer.as_mut())?;
            last.ciphers.push(option);
            protection
        }
        Some(layer) => Protection::Wrapped(layer, &ENVELOPE),
    };
    reply(channel, last).await?;
    Ok(protection)
}

pub(in crate::hdfs) fn framing(bytes: &[u8]) -> io::Result<Option<usize>> {
    match delimited(bytes)? {
        Some(length) if length > MESSAGE_BYTES_MAX => {
            Err(malformed(format!("a handshake message of {length} bytes")))
        }
        length => Ok(length),
    }
}

/// The key id and the nonce in the name of an encryption key. Java prints the id with a sign.
pub(in crate::hdfs) fn parse_key_name(name: &str) -> Option<(u32, Vec<u8>)> {
    let (id, rest) = name.split_once(' ')?;
    let (_pool, nonce) = rest.split_once(' ')?;
    Some((id.parse::<i64>().ok()? as u32, STANDARD.decode(nonce).ok()?))
}

/// An expired block token passes here: only an operation's status makes clients fetch a new one.
async fn secret(state: &HdfsState, response: &Response<'_>) -> io::Result<Option<Vec<u8>>> {
    let key = async |id| {
        state
            .keys()
            .by_id(state, id)
            .await
            .map_err(|refusal| io::Error::other(refusal.message))
    };
    if let Some((id, nonce)) = parse_key_name(&response.username) {
        Ok(key(id)
            .await?
            .and_then(|key| key.encryption_secret(&nonce, state.now_ms())))
    } else if let Some(identifier) = response.identifier()
        && let Some(id) = Key::id_in(&identifier)
    {
        Ok(key(id).await?.map(|key| key.password(&identifier)))
    } else {
        Ok(None)
    }
}

fn new_aes_keys(layer: &mut dyn SecurityLayer) -> io::Result<(CipherOption, Protection)> {
    let [in_key, in_iv, out_key, out_iv] = [random::<16>()?, random()?, random()?, random()?];
    let option = CipherOption {
        suite: AES_CTR,
        in_key: layer.wrap(&in_key)?,
        in_iv: in_iv.to_vec(),
        out_key: layer.wrap(&out_key)?,
        out_iv: out_iv.to_vec(),
    };
    let protection = Protection::Aes {
        receiving: Box::new(AesCtr::new(&in_key.into(), &in_iv.into())),
        sending: Box::new(AesCtr::new(&out_key.into(), &out_iv.into())),
    };
    Ok((option, protection))
}

fn success(payload: Vec<u8>) -> HandshakeMessage {
    HandshakeMessage {
        payload: Some(payload),
        ..HandshakeMessage::default()
    }
}

/// Fails with the cause, which only the log gets. hdfs-native needs a payload even here.
async fn refuse(
    channel: &mut PlainChannel,
    status: i32,
    cause: io::Error,
) -> io::Result<Protection> {
    let message = Some("Authentication failed".to_owned());
    reply(
        channel,
        HandshakeMessage {
            status,
            message,
            ..success(Vec::new())
        },
    )
    .await?;
    Err(cause)
}

async fn reply(channel: &mut PlainChannel, message: impl Message) -> io::Result<()> {
    send(
        &mut channel.output,
        message.encode_length_delimited_to_vec().as_slice(),
    )
    .await
}
