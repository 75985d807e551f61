//! Adds fields to a released message without changing its Rust type (ADR 39).
//!
//! Protobuf reads two concatenated messages as one, so an extension is encoded directly behind the
//! released message. Older software skips its fields.

use bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message};

/// The lowest field number of an extension. Released messages use only lower ones.
pub const FIRST_TAG: u32 = 400;

/// A released message and its extension, which are one message on the wire.
///
/// Every field of `E` must have a number from [`FIRST_TAG`] on, and must not be `required`. A
/// default extension then adds no bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Extended<M, E> {
    /// The fields that older software knows too.
    pub base: M,
    /// The later fields. They have their defaults in a message from older software.
    pub extension: E,
}

impl<M, E> Extended<M, E> {
    /// Joins a message and its extension.
    pub fn new(base: M, extension: E) -> Self {
        Self { base, extension }
    }
}

impl<M: Message, E: Message> Message for Extended<M, E> {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        debug_assert!(
            lowest_tag(&self.extension).is_none_or(|tag| tag >= FIRST_TAG),
            "the receiver would pass a field of this extension to the released message"
        );
        self.base.encode_raw(buf);
        self.extension.encode_raw(buf);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        if tag < FIRST_TAG {
            self.base.merge_field(tag, wire_type, buf, context)
        } else {
            self.extension.merge_field(tag, wire_type, buf, context)
        }
    }

    fn encoded_len(&self) -> usize {
        self.base.encoded_len() + self.extension.encoded_len()
    }

    fn clear(&mut self) {
        self.base.clear();
        self.extension.clear();
    }
}

/// The lowest number of a field that is set. Prost encodes fields in ascending order.
fn lowest_tag(message: &impl Message) -> Option<u32> {
    let key = prost::encoding::decode_key(&mut message.encode_to_vec().as_slice());
    key.ok().map(|(tag, _)| tag)
}

#[cfg(test)]
mod tests;
