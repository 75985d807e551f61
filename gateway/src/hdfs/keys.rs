//! The keys that all gateways share, and what they protect: block tokens and encryption keys.
//!
//! ```text
//! block token     identifier  SealedIdentifier, with a BlockAccess under AES-256-GCM
//!                 password    HMAC-SHA256 of the identifier
//! encryption key  nonce       expiry in ms: u64, 16 random bytes
//!                 secret      HMAC-SHA256 of the nonce
//! ```

use std::io;

use prost::Message;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hmac::{self, HMAC_SHA256};

use super::messages::security::{BlockAccess, EncryptionKey, SealedIdentifier};
use super::sasl::{digest, random};
use crate::hadoop::shared_keys::SharedKey;

/// One of the cluster's block keys, with a subkey for each purpose.
pub(super) struct Key {
    id: u32,
    sealing: LessSafeKey,
    passwords: hmac::Key,
    encryption: hmac::Key,
}

impl SharedKey for Key {
    fn id(&self) -> u32 {
        self.id
    }

    fn new(id: u32, secret: &[u8]) -> Self {
        let secret = hmac::Key::new(HMAC_SHA256, secret);
        let derive = |purpose: &str| hmac::sign(&secret, purpose.as_bytes());
        let sealing = UnboundKey::new(&AES_256_GCM, derive("cairn block identifier").as_ref());
        Self {
            id,
            sealing: LessSafeKey::new(sealing.expect("SHA-256 has the length of the key")),
            passwords: hmac::Key::new(HMAC_SHA256, derive("cairn block password").as_ref()),
            encryption: hmac::Key::new(HMAC_SHA256, derive("cairn data encryption").as_ref()),
        }
    }
}

impl Key {
    /// The id of the key that sealed an identifier.
    pub(super) fn id_in(identifier: &[u8]) -> Option<u32> {
        Some(SealedIdentifier::decode(identifier).ok()?.key_id)
    }

    /// Returns the identifier of a block token.
    pub(super) fn seal(&self, access: &BlockAccess) -> io::Result<Vec<u8>> {
        let (nonce, mut sealed) = (random()?, access.encode_to_vec());
        self.sealing
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::empty(),
                &mut sealed,
            )
            .map_err(|_| io::Error::other("the block token is too large"))?;
        Ok(SealedIdentifier {
            key_id: self.id,
            nonce: nonce.to_vec(),
            sealed,
        }
        .encode_to_vec())
    }

    pub(super) fn password(&self, identifier: &[u8]) -> Vec<u8> {
        hmac::sign(&self.passwords, identifier).as_ref().to_vec()
    }

    /// `None` unless the token is genuine. An identifier alone is no proof: handshakes reveal it.
    pub(super) fn open(&self, identifier: &[u8], password: &[u8]) -> Option<BlockAccess> {
        hmac::verify(&self.passwords, identifier, password).ok()?;
        let mut identifier = SealedIdentifier::decode(identifier).ok()?;
        let nonce = Nonce::try_assume_unique_for_key(&identifier.nonce).ok()?;
        let opened = self
            .sealing
            .open_in_place(nonce, Aad::empty(), &mut identifier.sealed);
        BlockAccess::decode(&*opened.ok()?).ok()
    }

    /// A key with which a client encrypts its data connections. It opens no block.
    pub(super) fn issue_encryption_key(&self, expires_at_ms: u64) -> io::Result<EncryptionKey> {
        let nonce = [&expires_at_ms.to_be_bytes()[..], &random::<16>()?].concat();
        Ok(EncryptionKey {
            key_id: self.id,
            pool_id: "cairn".to_owned(),
            secret: hmac::sign(&self.encryption, &nonce).as_ref().to_vec(),
            nonce,
            expires_at_ms,
            algorithm: digest::CIPHER.to_owned(),
        })
    }

    /// The secret of the encryption key with this nonce; `None` if it has expired.
    pub(super) fn encryption_secret(&self, nonce: &[u8], now_ms: u64) -> Option<Vec<u8>> {
        (now_ms < u64::from_be_bytes(*nonce.first_chunk()?))
            .then(|| hmac::sign(&self.encryption, nonce).as_ref().to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::{BlockAccess, Key, SharedKey};

    #[test]
    fn a_block_token_hides_its_content_and_opens_only_unchanged() {
        let key = Key::new(7, b"secret");
        let access = BlockAccess {
            gateway_token: b"the gateway token".to_vec(),
            ..BlockAccess::default()
        };
        let identifier = key.seal(&access).unwrap();
        let password = key.password(&identifier);
        assert!(!String::from_utf8_lossy(&identifier).contains("gateway"));
        assert_eq!(Key::id_in(&identifier), Some(7));
        assert_eq!(key.open(&identifier, &password), Some(access));
        assert_eq!(key.open(&identifier, &[]), None);
        assert_eq!(Key::new(7, b"foreign").open(&identifier, &password), None);
        for index in 0..identifier.len() {
            let mut altered = identifier.clone();
            altered[index] ^= 1;
            assert_eq!(key.open(&altered, &password), None);
        }
    }

    #[test]
    fn an_encryption_key_expires_and_cannot_be_extended() {
        let key = Key::new(7, b"secret");
        let mut issued = key.issue_encryption_key(100).unwrap();
        assert_eq!(
            key.encryption_secret(&issued.nonce, 99).unwrap(),
            issued.secret
        );
        assert_eq!(key.encryption_secret(&issued.nonce, 100), None);
        issued.nonce[0] = 1;
        assert_ne!(
            key.encryption_secret(&issued.nonce, 100).unwrap(),
            issued.secret
        );
    }
}
