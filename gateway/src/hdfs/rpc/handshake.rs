//! The SASL handshake of the RPC port: DIGEST-MD5 with a delegation token, or GSSAPI with a ticket.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use cairn_identity::{Kerberos, Service};
use prost::Message;

use super::fatal::Fatal;
use super::login::{Proof, ask_cluster};
use super::wire::{SASL_CALL, request, response};
use crate::hadoop::{Exception, token};
use crate::hdfs::HdfsState;
use crate::hdfs::channel::{Envelope, PlainChannel, Protection};
use crate::hdfs::connection::{decode, length_prefixed, malformed, send};
use crate::hdfs::messages::rpc::{RpcRequestHeader, SaslMessage, SaslMethod};
use crate::hdfs::sasl::digest::Challenge;
use crate::hdfs::sasl::{SecurityLayer, gssapi};

/// `RpcSaslProto.SaslState`.
const SUCCESS: i32 = 0;
const NEGOTIATE: i32 = 1;
const INITIATE: i32 = 2;
const CHALLENGE: i32 = 3;
const RESPONSE: i32 = 4;
const WRAP: i32 = 5;

const TOKEN: &str = "TOKEN";
const KERBEROS: &str = "KERBEROS";
const REALM: &str = "default";

/// A ticket of Active Directory has up to 64 KiB.
const MESSAGE_BYTES_MAX: usize = 72 << 10;

/// Responses are wrapped whole, as Hadoop's server does it.
const ENVELOPE: Envelope = Envelope {
    framing: request,
    decode: |frame| Ok(parse(frame, WRAP)?.token.unwrap_or_default().into()),
    encode: |message| encode(WRAP, Some(message), Vec::new()),
    content_bytes_max: usize::MAX,
};

type Outcome = Result<(Proof, Option<Box<dyn SecurityLayer>>), Fatal>;

/// Follows the preamble, whose last byte is `auth_protocol`.
pub(super) async fn accept(
    state: &HdfsState,
    channel: &mut PlainChannel,
    auth_protocol: u8,
) -> Result<(Proof, Protection), Fatal> {
    if state.leads().is_none() {
        return Err(Fatal::misconfigured(
            "a datanode cannot authenticate clients: connect to a namenode",
        ));
    }
    let challenge = Challenge::new(REALM, state.settings().hdfs_protections())?;
    let kerberos = state.providers().kerberos();
    let methods = methods(&challenge, kerberos);
    let names = Vec::from_iter(methods.iter().map(|it| it.method.as_str())).join(", ");
    let not_enabled = |method: &str| {
        Fatal::misconfigured(format!(
            "{method} authentication is not enabled.  Available:[{names}]"
        ))
    };
    if i32::from(auth_protocol.cast_signed()) != SASL_CALL {
        return Err(not_enabled("SIMPLE"));
    }
    receive(channel, NEGOTIATE).await?;
    send(
        &mut channel.output,
        encode(NEGOTIATE, None, methods).as_slice(),
    )
    .await?;
    let first = receive(channel, INITIATE).await?;
    let (proof, layer) = match (first.methods.first().map(|it| it.method.as_str()), kerberos) {
        (Some(TOKEN), _) => by_token(state, channel, challenge, first.token()).await?,
        (Some(KERBEROS), Some(kerberos)) => {
            by_ticket(state, channel, kerberos, first.token()).await?
        }
        _ => return Err(not_enabled("This kind of")),
    };
    Ok((
        proof,
        layer.map_or(Protection::Plain, |layer| {
            Protection::Wrapped(layer, &ENVELOPE)
        }),
    ))
}

/// Tokens come first: hdfs-native never looks beyond Kerberos.
fn methods(challenge: &Challenge, kerberos: Option<&Arc<Kerberos>>) -> Vec<SaslMethod> {
    let method =
        |method: &str, mechanism: &str, (protocol, server): (&str, &str), challenge| SaslMethod {
            method: method.to_owned(),
            mechanism: mechanism.to_owned(),
            protocol: protocol.to_owned(),
            server_id: server.to_owned(),
            challenge,
        };
    let mut methods = vec![method(
        TOKEN,
        "DIGEST-MD5",
        ("", REALM),
        Some(challenge.encode()),
    )];
    methods.extend(kerberos.map(|it| method(KERBEROS, "GSSAPI", it.service_and_host(), None)));
    methods
}

async fn by_token(
    state: &HdfsState,
    channel: &mut PlainChannel,
    challenge: Challenge<'_>,
    response: &[u8],
) -> Outcome {
    let response = challenge.parse_response(response)?;
    let id = response.identifier().and_then(|it| token::id_of(&it));
    let id = id.ok_or_else(|| {
        Fatal::refused(
            Exception::InvalidToken,
            "the token's identifier is malformed",
        )
    })?;
    let fetch = async { state.fs().await?.fetch_delegation_token(id).await };
    let grant = ask_cluster(fetch, Exception::InvalidToken).await?;
    let verified = response.verify(&grant.token);
    let verified = verified.ok_or_else(|| {
        Fatal::refused(
            Exception::InvalidToken,
            format!("wrong password for token {id}"),
        )
    })?;
    reply(channel, SUCCESS, Some(verified.proof)).await?;
    Ok((Proof::Token(Box::new(grant)), verified.layer))
}

async fn by_ticket(
    state: &HdfsState,
    channel: &mut PlainChannel,
    kerberos: &Arc<Kerberos>,
    ticket: &[u8],
) -> Outcome {
    let accepted = kerberos.accept(Service::Namenode, ticket).await;
    let mut accepted = accepted.map_err(|cause| Fatal::refused(Exception::AccessControl, cause))?;
    // There is a reply only if the client has asked for mutual authentication.
    if !accepted.reply.is_empty() {
        reply(channel, CHALLENGE, Some(accepted.reply)).await?;
        receive(channel, RESPONSE).await?;
    }
    let offered = state.settings().hdfs_protections();
    reply(
        channel,
        CHALLENGE,
        Some(gssapi::offer(&mut accepted.context, offered)?),
    )
    .await?;
    let choice = receive(channel, RESPONSE).await?;
    let layer = gssapi::accept_choice(accepted.context, offered, choice.token());
    let layer = layer.map_err(|cause| Fatal::refused(Exception::AccessControl, cause))?;
    reply(channel, SUCCESS, None).await?;
    Ok((Proof::Principal(accepted.principal), layer))
}

pub(in crate::hdfs) fn framing(bytes: &[u8]) -> io::Result<Option<usize>> {
    match length_prefixed(bytes) {
        Some(length) if length > MESSAGE_BYTES_MAX => {
            Err(malformed(format!("a SASL message of {length} bytes")))
        }
        length => Ok(length),
    }
}

/// Fails unless the frame is a SASL message in the expected state.
pub(in crate::hdfs) fn parse(frame: Bytes, expected: i32) -> io::Result<SaslMessage> {
    let mut body = frame.slice(4..);
    if decode::<RpcRequestHeader>(&mut body)?.call_id != SASL_CALL {
        return Err(malformed(
            "a call lacks the protection that gateway.hdfs_protection requires",
        ));
    }
    match decode::<SaslMessage>(&mut body)? {
        message if message.state == expected => Ok(message),
        message => Err(malformed(format!(
            "SASL state {} instead of {expected}",
            message.state
        ))),
    }
}

fn encode(state: i32, token: Option<Vec<u8>>, methods: Vec<SaslMethod>) -> Vec<u8> {
    let header = RpcRequestHeader {
        call_id: SASL_CALL,
        ..RpcRequestHeader::default()
    };
    response(
        &header,
        Ok(SaslMessage {
            state,
            token,
            methods,
        }
        .encode_length_delimited_to_vec()),
    )
}

async fn receive(channel: &mut PlainChannel, expected: i32) -> io::Result<SaslMessage> {
    parse(channel.expect(framing).await?, expected)
}

async fn reply(channel: &mut PlainChannel, state: i32, token: Option<Vec<u8>>) -> io::Result<()> {
    send(
        &mut channel.output,
        encode(state, token, Vec::new()).as_slice(),
    )
    .await
}
