//! A connection of the data transfer protocol.
//!
//! ```text
//! operation  version: u16 = 28, code: u8, message after its varint length
//! ```

pub(super) mod handshake;
mod packet;
mod read;
mod sync;
mod write;

use std::io;
use std::sync::Arc;

use bytes::Buf;
use cairn_protocol::net::TcpStream;
use prost::Message;
use tokio::time::{Instant, timeout};

pub(crate) use self::read::Readers;
use super::block_token::{self, Mode};
use super::channel::{Inbound, Outbound, PlainChannel, Protection};
use super::connection::{Input, decode, delimited, malformed};
use super::messages::transfer::{BlockReply, ERROR, ERROR_ACCESS_TOKEN, TransferBlock};
use crate::hadoop::{Exception, Refusal};
use crate::hdfs::HdfsState;

const VERSION: u16 = 28;

/// Operation codes.
const WRITE_BLOCK: u8 = 80;
const READ_BLOCK: u8 = 81;
const BLOCK_CHECKSUM: u8 = 85;
const TRANSFER_BLOCK: u8 = 86;

/// The largest message of an operation.
const OPERATION_BYTES_MAX: usize = 64 << 10;

struct Connection {
    shared: Arc<HdfsState>,
    input: Input<Inbound>,
    output: Outbound,
    /// The operation has been answered, so a failure can only close the connection.
    has_replied: bool,
    /// A block is being written, and its pipeline has no other gateway to go on with.
    is_last_gateway: bool,
}

/// Why an operation ended the connection.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Connection(#[from] io::Error),
    #[error("{}", .0.message)]
    Refused(Refusal),
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// Serves operations until one fails, the client leaves, or shutdown begins.
pub(super) async fn serve(shared: &Arc<HdfsState>, stream: TcpStream) -> io::Result<()> {
    let (stop, mut channel) = (
        shared.tasks().shutdown_token(),
        PlainChannel::new(shared, stream),
    );
    let protection = if shared.wants_tokens() {
        let handshake = timeout(
            shared.settings().idle_timeout,
            handshake::accept(shared, &mut channel),
        );
        match stop.run_until_cancelled(handshake).await {
            Some(result) => result??,
            None => return Ok(()),
        }
    } else {
        Protection::Plain
    };
    let (input, output) = channel.protect(shared, protection);
    let mut connection = Connection {
        shared: Arc::clone(shared),
        input,
        output,
        has_replied: false,
        is_last_gateway: false,
    };

    loop {
        (connection.has_replied, connection.is_last_gateway) = (false, false);
        let failure = match stop.run_until_cancelled(connection.operate()).await {
            None if connection.is_last_gateway => return connection.announce_restart().await,
            Some(Ok(true)) => continue,
            None | Some(Ok(false)) => return Ok(()),
            Some(Err(failure)) => failure,
        };
        if let Failure::Refused(refusal) = &failure {
            tracing::info!(error = refusal.message, "HDFS block transfer failed");
        }
        if !connection.has_replied {
            let status = match &failure {
                // The client then asks a namenode for a new block token.
                Failure::Refused(refusal)
                    if shared.wants_tokens()
                        && matches!(
                            refusal.exception,
                            Exception::InvalidToken | Exception::Security
                        ) =>
                {
                    ERROR_ACCESS_TOKEN
                }
                _ => ERROR,
            };
            let reply = connection.reply(BlockReply {
                status,
                message: Some(failure.to_string()),
                ..BlockReply::default()
            });
            stop.run_until_cancelled(reply).await.transpose()?;
        }
        return Err(match failure {
            Failure::Connection(error) => error,
            refused @ Failure::Refused(_) => io::Error::other(refused),
        });
    }
}

/// An operation, or the status with which a client ends a read. That never begins with a zero byte.
fn framing(bytes: &[u8]) -> io::Result<Option<usize>> {
    let length = match bytes {
        [] | [0] | [0, _] => None,
        [0, version, _, message @ ..] if u16::from(*version) == VERSION => {
            delimited(message)?.map(|length| 3 + length)
        }
        [2, ..] => Some(3),
        _ => {
            return Err(malformed(
                "this port speaks HDFS's data transfer protocol version 28, without SASL",
            ));
        }
    };
    match length {
        Some(length) if length > OPERATION_BYTES_MAX => Err(malformed(format!(
            "an operation of {length} bytes, at most {OPERATION_BYTES_MAX} are allowed"
        ))),
        length => Ok(length),
    }
}

impl Connection {
    /// Serves one operation. False if the connection is at its end.
    async fn operate(&mut self) -> Result<bool, Failure> {
        let idle = self.shared.settings().idle_timeout;
        let Some(frame) = timeout(idle, self.input.next(framing))
            .await
            .unwrap_or(Ok(None))?
        else {
            return Ok(false);
        };
        let (began, mut bytes) = (Instant::now(), frame.bytes);
        if bytes.get_u16() != VERSION {
            return Ok(true);
        }
        let (name, result) = match bytes.get_u8() {
            READ_BLOCK => ("readBlock", self.read_block(decode(&mut bytes)?).await),
            WRITE_BLOCK => ("writeBlock", self.write_block(decode(&mut bytes)?).await),
            BLOCK_CHECKSUM => (
                "blockChecksum",
                self.block_checksum(decode(&mut bytes)?).await,
            ),
            TRANSFER_BLOCK => (
                "transferBlock",
                self.transfer_block(decode(&mut bytes)?).await,
            ),
            code => {
                return Err(
                    Refusal::unsupported(format!("operation {code} is not supported")).into(),
                );
            }
        };
        let failed = match &result {
            Err(Failure::Refused(refusal)) => Some(refusal.exception.name()),
            _ => None,
        };
        self.shared
            .metrics()
            .hdfs
            .request(name, failed, began.elapsed());
        result.map(|()| true)
    }

    async fn reply(&mut self, reply: BlockReply) -> io::Result<()> {
        let bytes = self.encode_reply(reply);
        self.output.send(bytes.as_slice()).await
    }

    /// Clients read `firstBadLink` without testing for it.
    fn encode_reply(&mut self, reply: BlockReply) -> Vec<u8> {
        self.has_replied = true;
        BlockReply {
            first_bad_link: Some(String::new()),
            ..reply
        }
        .encode_length_delimited_to_vec()
    }

    /// Any gateway has any block already, so only the token is checked.
    async fn transfer_block(&mut self, request: TransferBlock) -> Result<(), Failure> {
        if self.shared.wants_tokens() {
            let opened = block_token::open(&self.shared, &request.header.base, Mode::Write).await?;
            opened.block.leased_file(&opened.user).await?;
        }
        Ok(self.reply(BlockReply::default()).await?)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, proptest};

    use super::{OPERATION_BYTES_MAX, framing};

    proptest! {
        #[test]
        fn an_operation_has_a_version_a_code_and_a_bounded_message(rest in any::<Vec<u8>>(), is_plausible in any::<bool>()) {
            let start: &[u8] = if is_plausible { &[0, 28] } else { &[] };
            if let Ok(Some(length)) = framing(&[start, &rest].concat()) {
                assert!((3..=OPERATION_BYTES_MAX).contains(&length));
            }
        }
    }
}
