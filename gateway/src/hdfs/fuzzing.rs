//! Runs the parsers that see a client's bytes before it has logged in.

use bytes::Bytes;
use cairn_daemon::config::HdfsProtection::{Authentication, Integrity, Privacy};
use prost::Message;

use super::keys::Key;
use super::messages::rpc::ConnectionContext;
use super::messages::security::HandshakeMessage;
use super::sasl::SecurityLayer;
use super::sasl::digest::Challenge;
use super::sasl::digest_layer::DigestLayer;
use super::{rpc, transfer};
use crate::hadoop::shared_keys::SharedKey;
use crate::hadoop::token;

/// Panics only if a parser does, or if the bytes pass for a credential.
pub(crate) fn parse_untrusted(bytes: &[u8]) {
    if let Ok(Some(length)) = rpc::handshake::framing(bytes)
        && let Some(frame) = bytes.get(..length)
    {
        let _ = rpc::handshake::parse(Bytes::copy_from_slice(frame), 0);
    }
    let _ = ConnectionContext::decode(bytes);
    let _ = transfer::handshake::framing(bytes);
    let _ = HandshakeMessage::decode(bytes);
    let _ = transfer::handshake::parse_key_name(&String::from_utf8_lossy(bytes));
    let _ = (token::id_of(bytes), Key::id_in(bytes));
    let challenge = Challenge::new("default", &[Authentication, Integrity, Privacy]);
    if let Ok(response) = challenge.and_then(|it| it.parse_response(bytes)) {
        let _ = response.identifier();
        assert!(response.verify(b"secret").is_none());
    }
    for encrypts in [false, true] {
        assert!(DigestLayer::new(b"secret", encrypts).unwrap(bytes).is_err());
    }
    let key = Key::new(1, b"secret");
    let _ = key.encryption_secret(bytes, 0);
    assert!(key.open(bytes, &key.password(bytes)).is_none());
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, proptest};

    use crate::hdfs::parse_untrusted;

    proptest! {
        #[test]
        fn no_input_panics_or_authenticates(bytes in any::<Vec<u8>>(), text in ".*") {
            parse_untrusted(&bytes);
            parse_untrusted(&[&(bytes.len() as u32).to_be_bytes(), bytes.as_slice()].concat());
            parse_untrusted(format!("username=a,cnonce=b,digest-uri=c,response={text}").as_bytes());
        }
    }
}
