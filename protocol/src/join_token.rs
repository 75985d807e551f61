//! Join tokens, with which a machine obtains its first certificate (ADR 70).
//!
//! The namenodes store nothing about a token. It is signed with the CA's key, so a new CA ends all.
//!
//! ```text
//! 0   fingerprint  32 bytes  SHA-256 of the CA's public key
//! 32  roles        u8        those that a machine may ask for
//! 33  expiry       u64       milliseconds since 1970, big-endian
//! 41  mac          16 bytes  HMAC-SHA256 over "cairn join token" and bytes 0..41
//! 57
//! ```
//! People see it as `cairn-join-` and 114 hexadecimal digits.

use std::fmt;
use std::str::FromStr;

use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

use crate::net::Roles;
use crate::{ErrorCode, Failure};

const PREFIX: &str = "cairn-join-";
const DOMAIN: &[u8] = b"cairn join token";
const SIGNED_BYTES: usize = 41;
const TOKEN_BYTES: usize = 57;

/// Identifies a public key.
pub type Fingerprint = [u8; 32];

/// The fingerprint of a public key in DER form (`SubjectPublicKeyInfo`).
pub fn fingerprint(public_key: &[u8]) -> Fingerprint {
    Sha256::digest(public_key).into()
}

/// The id of the machine that has this key.
pub fn machine_id(public_key: &[u8]) -> u64 {
    let digest = fingerprint(public_key);
    u64::from_be_bytes(std::array::from_fn(|index| digest[index]))
}

/// A token as its bearer has it. It is a secret, so it has no `Debug`.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken([u8; TOKEN_BYTES]);

impl JoinToken {
    /// A token of the CA with this fingerprint and private key.
    pub fn mint(authority: Fingerprint, key: &[u8], roles: Roles, expires_at_ms: u64) -> Self {
        let mut bytes = [
            &authority[..],
            &[roles.bits()],
            &expires_at_ms.to_be_bytes(),
        ]
        .concat();
        bytes.extend(mac(key, &bytes).finalize().into_bytes());
        Self(std::array::from_fn(|index| bytes[index]))
    }

    /// The fingerprint of the CA, which a machine checks before it sends the token.
    pub fn authority(&self) -> Fingerprint {
        std::array::from_fn(|index| self.0[index])
    }

    /// The roles that it permits, if the CA with this key has signed it and it has not expired.
    pub fn verify(&self, key: &[u8], now_ms: u64) -> Result<Roles, Failure> {
        let (signed, tag) = self.0.split_at(SIGNED_BYTES);
        if mac(key, signed).verify_truncated_left(tag).is_err() {
            return Err(refused(
                "is mistyped, or was not issued by this cluster's CA",
            ));
        }
        if now_ms >= u64::from_be_bytes(std::array::from_fn(|index| signed[33 + index])) {
            return Err(refused("has expired"));
        }
        Ok(Roles::from_bits(signed[32].into()))
    }
}

fn mac(key: &[u8], signed: &[u8]) -> Hmac<Sha256> {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.chain_update(DOMAIN).chain_update(signed)
}

fn refused(cause: &str) -> Failure {
    let message =
        format!("the join token {cause}; `sudo dfs admin join-token` on a namenode prints another");
    Failure::new(ErrorCode::Unauthenticated, message)
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", hex::encode(self.0))
    }
}

impl FromStr for JoinToken {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        let mut bytes = [0; TOKEN_BYTES];
        let digits = text.trim().strip_prefix(PREFIX).unwrap_or_default();
        hex::decode_to_slice(digits, &mut bytes)
            .map_err(|_| refused("must be `cairn-join-` and 114 hexadecimal digits"))?;
        Ok(Self(bytes))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, proptest};

    use super::{JoinToken, TOKEN_BYTES};
    use crate::net::{Role, Roles};

    fn token() -> JoinToken {
        JoinToken::mint([7; 32], b"key", Roles::from_iter([Role::Datanode]), 1000)
    }

    #[test]
    fn a_token_is_valid_with_its_key_until_it_expires() {
        let token: JoinToken = format!(" {}\r\n", token()).parse().unwrap();
        assert_eq!(token.authority(), [7; 32]);
        let roles = token.verify(b"key", 999).unwrap();
        assert_eq!(Vec::from_iter(roles.iter()), [Role::Datanode]);
        assert!(token.verify(b"other", 999).is_err());
        assert!(
            token
                .verify(b"key", 1000)
                .unwrap_err()
                .message
                .contains("expired")
        );
    }

    proptest! {
        #[test]
        fn any_change_voids_a_token(index in 0..TOKEN_BYTES, flipped in 1..=u8::MAX) {
            let mut token = token();
            token.0[index] ^= flipped;
            assert!(token.verify(b"key", 0).is_err());
        }

        #[test]
        fn other_text_is_refused(text in any::<String>()) {
            assert!(format!("cairn-join-{text}").parse::<JoinToken>().is_err());
        }
    }
}
