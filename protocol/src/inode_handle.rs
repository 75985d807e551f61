//! Inode handles: proof that the bearer of a user token came to an inode by a path, or made it (ADR 16). Numbers of inodes can be
//! guessed; a handle cannot, and is worth nothing without its token. Made and verified by namenodes alone.
//!
//! ```text
//! 0   version   u8   1
//! 1   first     u64  big-endian: the first inode that it is for
//! 9   end       u64  big-endian: the one after the last
//! 17  mac       the first 16 bytes of HMAC-SHA256 (RFC 2104) over "cairn inode handle", cluster id, token id (u64), bytes 0..17
//! 33
//! ```
//! For an inode in a snapshot the MAC also covers the snapshot's id (u64), because a later snapshot may get the same numbers.

mod messages;

use std::ops::Range;

use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

pub use self::messages::{NamesInodes, TellsInodes};
use crate::user_token::UserTokenKey;

const VERSION: u8 = 1;
const SIGNED_BYTES: usize = 17;
const MAC_BYTES: usize = 16;
/// Keeps a MAC made for another purpose from being a handle.
const DOMAIN: &[u8] = b"cairn inode handle";

/// What the handles of one user token are signed with.
pub struct HandleKey(Hmac<Sha256>);

impl std::fmt::Debug for HandleKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HandleKey")
    }
}

impl HandleKey {
    /// For the token with this number.
    pub fn new(key: &UserTokenKey, token: u64) -> Self {
        let mut mac =
            Hmac::<Sha256>::new_from_slice(&key.secret).expect("HMAC takes keys of any length");
        mac.update(DOMAIN);
        mac.update(&key.cluster);
        mac.update(&token.to_be_bytes());
        Self(mac)
    }

    /// The handle of these inodes: always the same bytes.
    pub fn mint(&self, inodes: &Range<u64>) -> Bytes {
        self.mint_in(inodes, None)
    }

    /// The handle of inodes that lie in the snapshot with this id, or in none.
    pub fn mint_in(&self, inodes: &Range<u64>, snapshot: Option<u64>) -> Bytes {
        let mut handle = Vec::with_capacity(SIGNED_BYTES + MAC_BYTES);
        handle.push(VERSION);
        handle.extend_from_slice(&inodes.start.to_be_bytes());
        handle.extend_from_slice(&inodes.end.to_be_bytes());
        let mac = self.mac(&handle, snapshot).finalize();
        handle.extend_from_slice(&mac.into_bytes()[..MAC_BYTES]);
        handle.into()
    }

    /// The inodes of a genuine handle. The comparison takes the same time wherever a forgery differs.
    pub fn verify(&self, handle: &[u8]) -> Option<Range<u64>> {
        self.verify_in(handle, |_| None)
    }

    /// Like [`HandleKey::verify`]. `snapshot_of` returns the id of the snapshot that an inode lies in now.
    pub fn verify_in(
        &self,
        handle: &[u8],
        snapshot_of: impl FnOnce(u64) -> Option<u64>,
    ) -> Option<Range<u64>> {
        if handle.len() != SIGNED_BYTES + MAC_BYTES || handle[0] != VERSION {
            return None;
        }
        let (signed, mac) = handle.split_at(SIGNED_BYTES);
        let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
        let inodes = number(&signed[1..9])?..number(&signed[9..])?;
        let expected = self.mac(signed, snapshot_of(inodes.start));
        expected.verify_truncated_left(mac).ok().map(|()| inodes)
    }

    fn mac(&self, signed: &[u8], snapshot: Option<u64>) -> Hmac<Sha256> {
        let mut mac = self.0.clone().chain_update(signed);
        if let Some(id) = snapshot {
            mac.update(&id.to_be_bytes());
        }
        mac
    }
}

#[cfg(test)]
mod tests {
    use super::HandleKey;
    use crate::user_token::UserTokenKey;

    fn key(cluster: u8, secret: u8, token: u64) -> HandleKey {
        let (cluster, secret) = ([cluster; 16], [secret; 32]);
        HandleKey::new(&UserTokenKey { cluster, secret }, token)
    }

    #[test]
    fn bytes_are_golden() {
        let handle = key(1, 2, 3).mint(&(4..6));
        let hex: String = handle.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            hex,
            "01000000000000000400000000000000060b45806e97ee3a96c9a419e63da77ff8"
        );
    }

    #[test]
    fn a_handle_in_a_snapshot_is_void_in_the_next_snapshot_of_its_slot() {
        let own = key(1, 2, 3);
        let handle = own.mint_in(&(4..5), Some(7));
        assert_eq!(own.verify_in(&handle, |_| Some(7)), Some(4..5));
        assert_eq!(own.verify_in(&handle, |_| Some(8)), None);
        assert_eq!(own.verify(&handle), None);
    }

    #[test]
    fn a_handle_is_good_only_unchanged_and_with_its_token() {
        let own = key(1, 2, 3);
        let handle = own.mint(&(4..6));
        assert_eq!(own.verify(&handle), Some(4..6));
        for other in [key(9, 2, 3), key(1, 9, 3), key(1, 2, 9)] {
            assert_eq!(other.verify(&handle), None);
        }
        for at in 0..handle.len() {
            let mut forged = handle.to_vec();
            forged[at] ^= 1;
            assert_eq!(own.verify(&forged), None, "byte {at}");
            assert_eq!(own.verify(&handle[..at]), None, "{at} bytes");
        }
    }
}
