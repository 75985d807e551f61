//! The secrets of S3 keys, and the short-lived tokens with which a gateway acts for their users.
//! Both are derived from the key of user tokens, so the cluster stores neither (ADR 26).
//!
//! ```text
//! 0   version     u8   2
//! 1   id          u64  big-endian: the number of the S3 key's token
//! 9   expires_ms  u64  big-endian
//! 17  mac         32 bytes over "cairn user token", cluster id (16 bytes), bytes 0..17
//! 49
//! ```

use hmac::Mac;

use crate::user_token::UserTokenKey;
use crate::{ErrorCode, Failure};

const VERSION: u8 = 2;
const SIGNED_BYTES: usize = 17;

/// Starts the input from which a secret is derived. No token has this version.
const SECRET_MARK: u8 = b'S';

/// A secret has 40 hexadecimal digits, the length that AWS uses.
const SECRET_BYTES: usize = 20;

/// Whether a token claims to be one of [`UserTokenKey::mint_for_gateway`].
pub fn is_gateway_token(token: &[u8]) -> bool {
    token.first() == Some(&VERSION)
}

impl UserTokenKey {
    /// The secret access key of the token with this number.
    pub fn s3_secret(&self, id: u64) -> String {
        let input = [&[SECRET_MARK][..], &id.to_be_bytes()].concat();
        let mac = self.mac(&input).finalize().into_bytes();
        let secret = mac.iter().take(SECRET_BYTES);
        secret.map(|byte| format!("{byte:02x}")).collect()
    }

    /// A token that stands for token `id` until `expires_ms`.
    pub fn mint_for_gateway(&self, id: u64, expires_ms: u64) -> Vec<u8> {
        let mut token = [&[VERSION][..], &id.to_be_bytes(), &expires_ms.to_be_bytes()].concat();
        let mac = self.mac(&token).finalize().into_bytes();
        token.extend_from_slice(&mac);
        token
    }

    /// The number that a genuine, unexpired gateway token stands for.
    pub fn verify_for_gateway(&self, token: &[u8], now_ms: u64) -> Result<u64, Failure> {
        let refuse = |why: &str| Failure::new(ErrorCode::Unauthenticated, why);
        let genuine = token
            .split_first_chunk::<SIGNED_BYTES>()
            .filter(|(signed, mac)| self.mac(*signed).verify_slice(mac).is_ok());
        let (signed, _) = genuine.ok_or_else(|| refuse("token is not genuine"))?;
        let number = |at: usize| u64::from_be_bytes(std::array::from_fn(|i| signed[at + i]));
        if now_ms >= number(9) {
            return Err(refuse("the request took longer than its token is valid"));
        }
        Ok(number(1))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use crate::user_token::UserTokenKey;

    const KEY: UserTokenKey = UserTokenKey {
        cluster: [7; 16],
        secret: [3; 32],
    };

    #[test]
    fn a_secret_is_golden() {
        assert_eq!(
            KEY.s3_secret(0x0102),
            "d1f7eb9ea6a62d494e3615fd2cc53ae9bfb5252b"
        );
    }

    #[test]
    fn a_gateway_token_expires_and_is_no_user_token() {
        let token = KEY.mint_for_gateway(5, 1000);
        assert_eq!(KEY.verify_for_gateway(&token, 999), Ok(5));
        assert!(KEY.verify_for_gateway(&token, 1000).is_err());
        assert!(KEY.verify(&token).is_err());
        assert!(KEY.verify_for_gateway(KEY.mint(5).bytes(), 0).is_err());
    }

    proptest! {
        #[test]
        fn a_changed_or_shortened_token_is_refused(index in 0..49usize, bit in 0u8..8) {
            let mut token = KEY.mint_for_gateway(5, 1000);
            assert!(KEY.verify_for_gateway(&token[..index], 0).is_err());
            token[index] ^= 1 << bit;
            assert!(KEY.verify_for_gateway(&token, 0).is_err());
        }
    }
}
