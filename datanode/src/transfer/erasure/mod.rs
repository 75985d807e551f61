//! Writes stripes, and decodes fragments that cannot be read from their holders (ADR 33).
//!
//! ```text
//! codec    Reed-Solomon arithmetic           trailer  the CRC of every cell
//! gather   reads the content of a new stripe encode   writes its fragments
//! cells    verifies and decodes cells        reader   fetches them from the holders
//! decoder  serves reads, and caches where stripes are
//! ```
//!
//! A rebuild is an ordinary copy whose source is the destination's own decoder.

mod cells;
mod codec;
mod decoder;
mod encode;
mod gather;
mod reader;
#[cfg(test)]
mod tests;
mod trailer;

pub(crate) use decoder::Decoder;
pub(crate) use encode::Encoder;

/// The longest wait for one reply of another datanode.
const READ_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);
