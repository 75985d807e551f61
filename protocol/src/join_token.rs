//! Join tokens, with which a machine obtains its first certificate (ADR 70).
//!
//! The namenodes store nothing about a token. It is signed with the CA's key, so a new CA ends all.
//!
//! ```text
//! 0   fingerprint  32 bytes  SHA-256 of the CA's public key
//! 32  roles        u8        those that a machine may ask for
//! 33  expiry       u64       milliseconds since 1970, big-endian
//! 41  scope        n bytes   the message `Scope`; empty for none
//!     mac          16 bytes  HMAC-SHA256 over "cairn join token" and all bytes before
//! ```
//! People see it as `cairn-join-` and at least 114 hexadecimal digits.

use std::fmt;
use std::str::FromStr;

use hmac::{Hmac, KeyInit, Mac};
use prost::Message;
use sha2::{Digest, Sha256};

use crate::messages::scope::Scope;
use crate::net::Roles;
use crate::{ErrorCode, Failure};

const PREFIX: &str = "cairn-join-";
const DOMAIN: &[u8] = b"cairn join token";
const FIXED_BYTES: usize = 41;
const MAC_BYTES: usize = 16;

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
pub struct JoinToken(Vec<u8>);

impl JoinToken {
    /// A token of the CA with this fingerprint and private key.
    pub fn mint(
        authority: Fingerprint,
        key: &[u8],
        (roles, scope): (Roles, &Scope),
        expires_at_ms: u64,
    ) -> Self {
        let mut bytes = [
            &authority[..],
            &[roles.bits()],
            &expires_at_ms.to_be_bytes(),
            &scope.encode_to_vec(),
        ]
        .concat();
        let tag = mac(key, &bytes).finalize().into_bytes();
        bytes.extend(&tag[..MAC_BYTES]);
        Self(bytes)
    }

    /// The fingerprint of the CA, which a machine checks before it sends the token.
    pub fn authority(&self) -> Fingerprint {
        std::array::from_fn(|index| self.0[index])
    }

    /// The roles that it permits and its scope, if the CA with this key has signed it and it has not expired.
    pub fn verify(&self, key: &[u8], now_ms: u64) -> Result<(Roles, Scope), Failure> {
        let (signed, tag) = self.0.split_at(self.0.len() - MAC_BYTES);
        if mac(key, signed).verify_truncated_left(tag).is_err() {
            return Err(refused(
                "is mistyped, or was not issued by this cluster's CA",
            ));
        }
        if now_ms >= u64::from_be_bytes(std::array::from_fn(|index| signed[33 + index])) {
            return Err(refused("has expired"));
        }
        let scope = Scope::decode(&signed[FIXED_BYTES..]).map_err(|_| refused("is malformed"))?;
        Ok((Roles::from_bits(signed[32].into()), scope))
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
        write!(f, "{PREFIX}{}", hex::encode(&self.0))
    }
}

impl FromStr for JoinToken {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        let digits = text.trim().strip_prefix(PREFIX).unwrap_or_default();
        let bytes = hex::decode(digits).ok();
        let bytes = bytes.filter(|it| it.len() >= FIXED_BYTES + MAC_BYTES);
        bytes
            .map(Self)
            .ok_or_else(|| refused("must be `cairn-join-` and at least 114 hexadecimal digits"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, proptest};

    use super::{JoinToken, Scope};
    use crate::net::{Role, Roles};

    fn token() -> JoinToken {
        let scope = Scope {
            paths: vec![b"/a".to_vec()],
            is_read_only: true,
        };
        JoinToken::mint(
            [7; 32],
            b"key",
            (Roles::from_iter([Role::Datanode]), &scope),
            1000,
        )
    }

    #[test]
    fn a_token_is_valid_with_its_key_until_it_expires() {
        let token: JoinToken = format!(" {}\r\n", token()).parse().unwrap();
        assert_eq!(token.authority(), [7; 32]);
        let (roles, scope) = token.verify(b"key", 999).unwrap();
        assert_eq!(scope.to_string(), "/a, read-only");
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
        fn any_change_voids_a_token(index in 0..token().0.len(), flipped in 1..=u8::MAX) {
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
