//! Delegation tokens, sealed block tokens, and the handshake of the data port.

use super::Buffer;
use super::common::{BlockGrant, Token};

messages! {
    DelegationTokenRequest {
        1 required string renewer: String,
    }
    TokenMessage {
        1 optional message token: Option<Token>,
    }
    EncryptionKey {
        1 required uint32 key_id: u32,
        2 required string pool_id: String,
        3 required bytes nonce: Vec<u8>,
        4 required bytes secret: Vec<u8>,
        5 required uint64 expires_at_ms: u64,
        6 required string algorithm: String,
    }
    EncryptionKeyReply {
        1 optional message key: Option<EncryptionKey>,
    }
    CipherOption {
        1 required int32 suite: i32,
        2 required bytes in_key: Vec<u8>,
        3 required bytes in_iv: Vec<u8>,
        4 required bytes out_key: Vec<u8>,
        5 required bytes out_iv: Vec<u8>,
    }
    /// `DataTransferEncryptorMessageProto`.
    HandshakeMessage {
        1 required int32 status: i32,
        2 optional bytes payload: Option<Buffer>,
        3 optional string message: Option<String>,
        4 repeated message ciphers: Vec<CipherOption>,
    }
    /// The identifier of a block token on a secured cluster. hdfs-native parses it as Hadoop's
    /// `BlockTokenSecretProto`, so it starts with one of those fields, and Cairn's count from 100.
    SealedIdentifier {
        2 required uint32 key_id: u32,
        100 required bytes nonce: Vec<u8>,
        101 required bytes sealed: Vec<u8>,
    }
    /// Cairn's own: what a `SealedIdentifier` permits.
    BlockAccess {
        1 required message grant: BlockGrant,
        2 required uint64 inode: u64,
        3 required bytes handle: Vec<u8>,
        4 required uint64 offset: u64,
        5 required uint64 length: u64,
        6 required uint64 stamp: u64,
        7 required bool is_write: bool,
        8 required uint64 expires_at_ms: u64,
        9 required bytes gateway_token: Vec<u8>,
    }
}
