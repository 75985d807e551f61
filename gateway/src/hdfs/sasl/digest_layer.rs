//! The messages of DIGEST-MD5 after the handshake (RFC 2831, sections 2.3 and 2.4).
//!
//! ```text
//! integrity  message, MAC: 10 bytes, 1: u16, sequence: u32
//! privacy    3DES-CBC(message, padding: 1 to 8 bytes, MAC: 10 bytes), 1: u16, sequence: u32
//! ```

use std::io;

use cbc::cipher::{Array, BlockModeDecrypt, BlockModeEncrypt, KeyIvInit};
use des::TdesEde2;
use hmac::{Hmac, KeyInit, Mac};
use md5::{Digest, Md5};
use subtle::ConstantTimeEq;

use super::SecurityLayer;
use crate::hdfs::connection::malformed;

const MAC_BYTES: usize = 10;
const TRAILER_BYTES: usize = 6;
const BLOCK_BYTES: usize = 8;

pub(crate) struct DigestLayer {
    sending: Direction<cbc::Encryptor<TdesEde2>>,
    receiving: Direction<cbc::Decryptor<TdesEde2>>,
}

struct Direction<C> {
    signer: Hmac<Md5>,
    /// The chain continues from one message to the next.
    cipher: Option<C>,
    sequence: u32,
}

impl<C: KeyIvInit> Direction<C> {
    fn new(session_key: &[u8], name: &str, encrypts: bool) -> Self {
        let derive = |label: String| {
            Md5::new()
                .chain_update(session_key)
                .chain_update(label)
                .finalize()
        };
        let signing = derive(format!(
            "Digest session key to {name} signing key magic constant"
        ));
        let sealing = derive(format!("Digest H(A1) to {name} sealing key magic constant"));
        // DES takes seven bits from each byte of its key, and ignores the lowest.
        let bits = u128::from_be_bytes(sealing.into());
        let key: [u8; 16] = std::array::from_fn(|index| (bits >> (120 - 7 * index)) as u8);
        Self {
            signer: Hmac::new_from_slice(&signing).expect("HMAC takes keys of any length"),
            cipher: encrypts.then(|| {
                C::new_from_slices(&key, &sealing[BLOCK_BYTES..])
                    .expect("the lengths are those of 3DES")
            }),
            sequence: 0,
        }
    }

    /// The MAC and the trailer of the next message.
    fn sign(&mut self, message: &[u8]) -> io::Result<([u8; MAC_BYTES], [u8; TRAILER_BYTES])> {
        let sequence @ [a, b, c, d] = self.sequence.to_be_bytes();
        self.sequence = self
            .sequence
            .checked_add(1)
            .ok_or_else(|| io::Error::other("the sequence numbers are used up"))?;
        let mac = self
            .signer
            .clone()
            .chain_update(sequence)
            .chain_update(message)
            .finalize()
            .into_bytes();
        Ok((std::array::from_fn(|index| mac[index]), [0, 1, a, b, c, d]))
    }
}

impl DigestLayer {
    pub(crate) fn new(session_key: &[u8], encrypts: bool) -> Self {
        Self {
            sending: Direction::new(session_key, "server-to-client", encrypts),
            receiving: Direction::new(session_key, "client-to-server", encrypts),
        }
    }
}

impl SecurityLayer for DigestLayer {
    fn wrap(&mut self, message: &[u8]) -> io::Result<Vec<u8>> {
        let (mac, trailer) = self.sending.sign(message)?;
        let Some(cipher) = &mut self.sending.cipher else {
            return Ok([message, &mac, &trailer].concat());
        };
        let padding = BLOCK_BYTES - (message.len() + MAC_BYTES) % BLOCK_BYTES;
        let mut wrapped = [
            message,
            &[padding as u8; BLOCK_BYTES][..padding],
            &mac,
            &trailer,
        ]
        .concat();
        let (blocks, _trailer) = Array::slice_as_chunks_mut(&mut wrapped);
        cipher.encrypt_blocks(blocks);
        Ok(wrapped)
    }

    fn unwrap(&mut self, wrapped: &[u8]) -> io::Result<Vec<u8>> {
        let altered = || malformed("a protected message was altered, repeated or lost");
        let (body, trailer) = wrapped
            .split_last_chunk::<TRAILER_BYTES>()
            .ok_or_else(altered)?;
        let mut body = body.to_vec();
        if let Some(cipher) = &mut self.receiving.cipher {
            let (blocks, []) = Array::slice_as_chunks_mut(&mut body) else {
                return Err(altered());
            };
            cipher.decrypt_blocks(blocks);
        }
        let (padded, mac) = body.split_last_chunk::<MAC_BYTES>().ok_or_else(altered)?;
        // Bad padding takes the same path as a bad MAC, so that a peer cannot tell them apart.
        let count = match (&self.receiving.cipher, padded.last()) {
            (Some(_), Some(&count)) => usize::from(count).clamp(1, BLOCK_BYTES),
            _ => 0,
        };
        let (message, padding) = padded.split_at(padded.len().saturating_sub(count));
        let (expected_mac, expected_trailer) = self.receiving.sign(message)?;
        let is_intact = mac.ct_eq(&expected_mac)
            & trailer.ct_eq(&expected_trailer)
            & padding.ct_eq(&[count as u8; BLOCK_BYTES][..count]);
        body.truncate(message.len());
        bool::from(is_intact).then_some(body).ok_or_else(altered)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, proptest};

    use super::{DigestLayer, Direction, SecurityLayer};

    proptest! {
        #[test]
        fn only_unchanged_messages_in_order_are_accepted(message in any::<Vec<u8>>(), encrypts in any::<bool>(), place in any::<usize>(), flip in 1..=255_u8) {
            let server = || DigestLayer::new(b"key", encrypts);
            let mut client = DigestLayer { sending: Direction::new(b"key", "client-to-server", encrypts), ..server() };
            let [mut first, second] = [(); 2].map(|()| client.wrap(&message).unwrap());
            let mut receiver = server();
            assert_eq!(receiver.unwrap(&first).unwrap(), message);
            assert_eq!(receiver.unwrap(&second).unwrap(), message);
            assert!(receiver.unwrap(&second).is_err());
            assert!(server().unwrap(&second).is_err());
            assert!(server().unwrap(&server().wrap(&message).unwrap()).is_err());
            let place = place % first.len();
            assert!(server().unwrap(&first[..place]).is_err());
            first[place] ^= flip;
            assert!(server().unwrap(&first).is_err());
        }
    }
}
