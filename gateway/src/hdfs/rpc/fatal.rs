//! Why the server ends a connection, and its last response.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::wire::{VERSION, framed};
use crate::hadoop::{Exception, Refusal};
use crate::hdfs::HdfsState;
use crate::hdfs::messages::rpc::RpcResponseHeader;

const INVALID_CALL: i32 = -1;

/// `RpcStatusProto`.
const FATAL: i32 = 2;

/// `RpcErrorCodeProto`.
const FATAL_INVALID_HEADER: i32 = 12;
const FATAL_UNAUTHORIZED: i32 = 15;

pub(super) enum Fatal {
    Protocol(io::Error),
    /// The client gets the refusal, and only the log gets the cause.
    Login {
        refusal: Refusal,
        cause: String,
    },
}

impl From<io::Error> for Fatal {
    fn from(error: io::Error) -> Self {
        Self::Protocol(error)
    }
}

impl Fatal {
    pub(super) fn refused(exception: Exception, cause: impl ToString) -> Self {
        let message = match exception {
            Exception::Standby => "This namenode cannot check credentials now",
            Exception::Authorization => "The user is not allowed to impersonate that user",
            _ => "Authentication failed",
        };
        Self::Login {
            refusal: Refusal::new(exception, message),
            cause: cause.to_string(),
        }
    }

    /// A mistake in the client's settings. The message reveals nothing about credentials.
    pub(super) fn misconfigured(message: impl Into<String>) -> Self {
        let cause = message.into();
        Self::Login {
            refusal: Refusal::new(Exception::AccessControl, &cause),
            cause,
        }
    }

    /// Logs the cause, and returns the response.
    pub(super) fn report(self, state: &HdfsState, from: SocketAddr) -> Vec<u8> {
        let (class, message, code) = match self {
            Self::Protocol(error) => {
                if state.wants_tokens() && error.kind() == io::ErrorKind::InvalidData {
                    tracing::warn!(%from, %error, "HDFS connection closed after bad input");
                }
                (
                    "org.apache.hadoop.ipc.RpcServerException",
                    error.to_string(),
                    FATAL_INVALID_HEADER,
                )
            }
            Self::Login { refusal, cause } => {
                tracing::warn!(%from, cause, "HDFS login refused");
                state.metrics().hdfs.request(
                    "login",
                    Some(refusal.exception.name()),
                    Duration::ZERO,
                );
                (
                    refusal.exception.class(),
                    refusal.message,
                    FATAL_UNAUTHORIZED,
                )
            }
        };
        let header = RpcResponseHeader {
            call_id: INVALID_CALL.cast_unsigned(),
            status: FATAL,
            version: Some(VERSION.into()),
            exception_class: Some(class.to_owned()),
            error_message: Some(message),
            error_code: Some(code),
            ..RpcResponseHeader::default()
        };
        framed(&header, &[])
    }
}
