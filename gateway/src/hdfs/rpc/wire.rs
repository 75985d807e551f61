//! The frames of Hadoop RPC.
//!
//! ```text
//! preamble  "hrpc", version: u8 = 9, service class: u8, authentication: u8
//! request   length: u32, RpcRequestHeader, MethodHeader, message    (each after its varint length)
//! response  length: u32, RpcResponseHeader, message
//! ```

use std::io;

use prost::Message;

use crate::hadoop::{Exception, Refusal};
use crate::hdfs::connection::malformed;
use crate::hdfs::messages::rpc::{RpcRequestHeader, RpcResponseHeader};

pub(super) const VERSION: u8 = 9;

/// The largest request: a concat of 1,024 paths of 4 KiB.
const REQUEST_BYTES_MAX: usize = 5 << 20;

/// Call ids with a fixed meaning.
pub(super) const CONTEXT_CALL: i32 = -3;
pub(super) const PING_CALL: i32 = -4;
pub(super) const SASL_CALL: i32 = -33;

/// `RpcStatusProto`.
const SUCCESS: i32 = 0;
const ERROR: i32 = 1;

/// `RpcErrorCodeProto`.
const ERROR_APPLICATION: i32 = 1;
const ERROR_NO_SUCH_METHOD: i32 = 2;

pub(super) fn preamble(bytes: &[u8]) -> io::Result<Option<usize>> {
    match bytes {
        [b'h', b'r', b'p', b'c', VERSION, ..] => Ok(Some(7)),
        [_, _, _, _, _, ..] => Err(malformed(
            "this port speaks Hadoop RPC version 9, for hdfs://",
        )),
        _ => Ok(None),
    }
}

pub(super) fn request(bytes: &[u8]) -> io::Result<Option<usize>> {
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

/// `result` is a message with its length.
pub(super) fn response(request: &RpcRequestHeader, result: Result<Vec<u8>, Refusal>) -> Vec<u8> {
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

pub(super) fn framed(header: &RpcResponseHeader, body: &[u8]) -> Vec<u8> {
    let header = header.encode_length_delimited_to_vec();
    let length = (header.len() + body.len()) as u32;
    [&length.to_be_bytes(), header.as_slice(), body].concat()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::{any, proptest};

    use super::{REQUEST_BYTES_MAX, RpcRequestHeader, preamble, request, response};
    use crate::hdfs::connection::decode;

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
        #[test]
        fn any_bytes_give_a_bounded_frame_or_an_error(bytes in any::<Vec<u8>>()) {
            if let Ok(Some(length)) = request(&bytes) {
                assert!((4..=4 + REQUEST_BYTES_MAX).contains(&length));
            }
        }
    }
}
