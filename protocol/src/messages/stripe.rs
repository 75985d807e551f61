//! What namenodes and datanodes exchange about coded chunks. [`crate::stripe`] has the geometry.

use super::common::ReplicaTarget;
use super::datanode::{CopyPiece, CopySource};
use super::storage::Code;

/// Describes a coded chunk. Its record stores this message.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Stripe {
    /// The id of the coded chunk. Its fragments have the next K + M ids.
    #[prost(uint64, tag = "1")]
    pub chunk: u64,
    /// The code.
    #[prost(message, required, tag = "2")]
    pub code: Code,
    /// The length of the coded chunk.
    #[prost(uint64, tag = "3")]
    pub length: u64,
    /// The CRC32C of the trailer; 0 until the stripe is sealed.
    #[prost(uint32, tag = "4")]
    pub trailer_crc: u32,
}

/// Reads pieces of other chunks, and writes all fragments of a stripe. The reply follows when
/// every target has received its fragment.
#[derive(Clone, PartialEq, prost::Message)]
pub struct EncodeStripe {
    /// The new stripe.
    #[prost(message, required, tag = "1")]
    pub stripe: Stripe,
    /// Its content, in order.
    #[prost(message, repeated, tag = "2")]
    pub pieces: Vec<CopyPiece>,
    /// Where the pieces are.
    #[prost(message, repeated, tag = "3")]
    pub sources: Vec<CopySource>,
    /// Where each fragment goes.
    #[prost(message, repeated, tag = "4")]
    pub targets: Vec<FragmentTarget>,
}

/// The destination of a fragment.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FragmentTarget {
    /// The id of the fragment.
    #[prost(uint64, tag = "1")]
    pub chunk: u64,
    /// Its replica.
    #[prost(message, required, tag = "2")]
    pub replica: ReplicaTarget,
    /// An append token.
    #[prost(bytes = "vec", tag = "3")]
    pub token: Vec<u8>,
}

/// A datanode asks for the [`StripeLocation`] of a fragment that it must decode.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LocateStripeRequest {
    /// The id of the fragment.
    #[prost(uint64, tag = "1")]
    pub fragment: u64,
}

/// Where the fragments of a stripe are.
#[derive(Clone, PartialEq, prost::Message)]
pub struct StripeLocation {
    /// The stripe.
    #[prost(message, required, tag = "1")]
    pub stripe: Stripe,
    /// Its fragments, with tokens that do not permit decoding.
    #[prost(message, repeated, tag = "2")]
    pub fragments: Vec<CopySource>,
}
