//! The protobuf messages of the HDFS protocols, reduced to the fields that Cairn uses.
//!
//! Hadoop defines them in proto2, where a required field must be sent even with its default value.
//! Enumerations are plain integers here, with constants beside the code that uses them.

/// The type of a `bytes` field inside an `Option`, in one token.
type Buffer = Vec<u8>;

/// Declares messages. A field is `TAG LABEL WIRE_TYPE name: Type`.
macro_rules! messages {
    ($($(#[$doc:meta])* $name:ident { $($tag:tt $label:ident $wire:ident $field:ident: $base:ident $(<$inner:ident>)?,)* })*) => {
        $(
            $(#[$doc])*
            #[derive(Clone, PartialEq, prost::Message)]
            pub(crate) struct $name {
                $(
                    #[prost($wire, $label, tag = $tag)]
                    pub(crate) $field: $base $(<$inner>)?,
                )*
            }
        )*
    };
}

pub(super) mod admin;
pub(super) mod common;
pub(super) mod erasure_coding;
pub(super) mod namenode;
pub(super) mod rpc;
pub(super) mod security;
pub(super) mod snapshots;
pub(super) mod transfer;
