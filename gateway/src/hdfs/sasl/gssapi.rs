//! The end of SASL's GSSAPI mechanism (RFC 4752): the server offers protections, and the client
//! chooses one. Both messages are signed.
//!
//! ```text
//! protections: u8, one bit each; buffer size: u24; from the client, a name that is ignored
//! ```

use std::io;

use cairn_daemon::config::HdfsProtection;
use cairn_identity::gssapi::Context;

use super::SecurityLayer;
use crate::hdfs::connection::malformed;

struct GssapiLayer {
    context: Context,
    encrypts: bool,
}

fn bit(protection: HdfsProtection) -> u8 {
    match protection {
        HdfsProtection::Authentication => 1,
        HdfsProtection::Integrity => 2,
        HdfsProtection::Privacy => 4,
    }
}

/// Offers the protections, with Hadoop's buffer of 64 KiB.
pub(crate) fn offer(context: &mut Context, offered: &[HdfsProtection]) -> io::Result<Vec<u8>> {
    let bits = offered.iter().fold(0, |bits, it| bits | bit(*it));
    context
        .wrap(false, &[bits, 1, 0, 0])
        .map_err(io::Error::other)
}

/// The layer that the client has chosen; `None` for authentication alone.
pub(in crate::hdfs) fn accept_choice(
    mut context: Context,
    offered: &[HdfsProtection],
    wrapped: &[u8],
) -> io::Result<Option<Box<dyn SecurityLayer>>> {
    let (choice, _) = context.unwrap(wrapped).map_err(malformed)?;
    match offered.iter().find(|it| choice.first() == Some(&bit(**it))) {
        None => Err(malformed(
            "the client did not choose one protection of gateway.hdfs_protection",
        )),
        Some(HdfsProtection::Authentication) => Ok(None),
        Some(chosen) => Ok(Some(Box::new(GssapiLayer {
            context,
            encrypts: *chosen == HdfsProtection::Privacy,
        }))),
    }
}

impl SecurityLayer for GssapiLayer {
    fn wrap(&mut self, message: &[u8]) -> io::Result<Vec<u8>> {
        self.context
            .wrap(self.encrypts, message)
            .map_err(io::Error::other)
    }

    fn unwrap(&mut self, wrapped: &[u8]) -> io::Result<Vec<u8>> {
        match self.context.unwrap(wrapped).map_err(malformed)? {
            (_, false) if self.encrypts => Err(malformed(
                "a message is not encrypted, but privacy was agreed",
            )),
            (message, _) => Ok(message),
        }
    }
}
