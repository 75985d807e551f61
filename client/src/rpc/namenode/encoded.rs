//! A request that is already encoded. With it, the code that sends and retries requests is compiled
//! once instead of once for each type of message.

use bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType, skip_field};
use prost::{DecodeError, Message};

pub(super) struct EncodedRequest(Vec<u8>);

impl EncodedRequest {
    pub(super) fn new(request: &impl Message) -> Self {
        Self(request.encode_to_vec())
    }
}

impl Message for EncodedRequest {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        buffer.put_slice(&self.0);
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    /// The client never decodes a request, so every field is unknown.
    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        skip_field(wire_type, tag, buffer, context)
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}
