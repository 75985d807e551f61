//! The envelope of Hadoop RPC.

use super::Buffer;

messages! {
    RpcRequestHeader {
        3 required sint32 call_id: i32,
        4 required bytes client_id: Vec<u8>,
        5 optional sint32 retry_count: Option<i32>,
    }
    RpcResponseHeader {
        1 required uint32 call_id: u32,
        2 required int32 status: i32,
        3 optional uint32 version: Option<u32>,
        4 optional string exception_class: Option<String>,
        5 optional string error_message: Option<String>,
        6 optional int32 error_code: Option<i32>,
        7 optional bytes client_id: Option<Buffer>,
        8 optional sint32 retry_count: Option<i32>,
    }
    MethodHeader {
        1 required string method: String,
        2 required string protocol: String,
    }
    ConnectionContext {
        2 optional message user: Option<UserInformation>,
    }
    UserInformation {
        1 optional string effective_user: Option<String>,
        2 optional string real_user: Option<String>,
    }
    SaslMessage {
        2 required int32 state: i32,
        3 optional bytes token: Option<Buffer>,
        4 repeated message methods: Vec<SaslMethod>,
    }
    SaslMethod {
        1 required string method: String,
        2 required string mechanism: String,
        3 required string protocol: String,
        4 required string server_id: String,
        5 optional bytes challenge: Option<Buffer>,
    }
}
