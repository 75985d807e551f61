//! The messages of `hdfs ec`.

messages! {
    Schema {
        1 required string codec: String,
        2 required uint32 data_units: u32,
        3 required uint32 parity_units: u32,
    }
    /// `ErasureCodingPolicyProto`. Java's client needs its optional fields too.
    Policy {
        1 required string name: String,
        2 required message schema: Schema,
        3 required uint32 cell_size: u32,
        4 required uint32 id: u32,
        5 required int32 state: i32,
    }
    /// All policies, or the optional one of a path.
    PoliciesReply {
        1 repeated message policies: Vec<Policy>,
    }
    SetPolicyRequest {
        1 required string path: String,
        2 optional string name: Option<String>,
    }
    EnablePolicyRequest {
        1 required string name: String,
    }
    Codec {
        1 required string name: String,
        2 required string coders: String,
    }
    CodecsReply {
        1 repeated message codecs: Vec<Codec>,
    }
    TopologyResult {
        1 required string message: String,
        2 required bool is_supported: bool,
    }
    TopologyReply {
        1 required message result: TopologyResult,
    }
}
