//! A minimal HDFS client that can do what real ones cannot be made to: repeat a call id, or stop anywhere.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use cairn_protocol::checksum::crc32c;
use prost::encoding::{decode_varint, encode_varint};

/// An encoded protobuf message, built and read by field number.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Message(Vec<u8>);

impl Message {
    pub(super) fn int(mut self, tag: u64, value: u64) -> Self {
        encode_varint(tag << 3, &mut self.0);
        encode_varint(value, &mut self.0);
        self
    }

    pub(super) fn bytes(mut self, tag: u64, value: impl AsRef<[u8]>) -> Self {
        encode_varint(tag << 3 | 2, &mut self.0);
        self.0.extend(Self(value.as_ref().to_vec()).delimited());
        self
    }

    fn delimited(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode_varint(self.0.len() as u64, &mut bytes);
        [bytes, self.0.clone()].concat()
    }

    /// Each occurrence of a field: its number, or its length and its bytes.
    pub(super) fn all(&self, tag: u64) -> Vec<(u64, Self)> {
        let (mut rest, mut found) = (self.0.as_slice(), Vec::new());
        while let (Ok(key), Ok(value)) = (decode_varint(&mut rest), decode_varint(&mut rest)) {
            let bytes = rest
                .split_off(..if key & 7 == 2 { value as usize } else { 0 })
                .expect("a whole field");
            if key >> 3 == tag {
                found.push((value, Self(bytes.to_vec())));
            }
        }
        found
    }

    pub(super) fn number(&self, tag: u64) -> u64 {
        self.all(tag)[0].0
    }

    pub(super) fn field(&self, tag: u64) -> Self {
        self.all(tag).remove(0).1
    }

    pub(super) fn text(&self, tag: u64) -> String {
        String::from_utf8(self.field(tag).0).expect("text")
    }
}

impl AsRef<[u8]> for Message {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

pub(super) fn message() -> Message {
    Message::default()
}

pub(super) fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).expect("connect");
    stream
        .set_read_timeout(Some(Duration::from_secs(90)))
        .expect("a timeout");
    stream
}

fn read_delimited(stream: &mut impl Read) -> Message {
    let mut prefix = Vec::new();
    while prefix.last().is_none_or(|byte| byte & 0x80 != 0) {
        let mut byte = [0];
        stream.read_exact(&mut byte).expect("a length");
        prefix.extend(byte);
    }
    let mut bytes = vec![0; decode_varint(&mut prefix.as_slice()).expect("a varint") as usize];
    stream.read_exact(&mut bytes).expect("a message");
    Message(bytes)
}

/// The message of a response, or the class of its exception.
pub(super) fn response(stream: &mut TcpStream) -> Result<Message, String> {
    stream.read_exact(&mut [0; 4]).expect("a response");
    let header = read_delimited(stream);
    match header.number(2) {
        0 => Ok(read_delimited(stream)),
        _ => Err(format!("{}: {}", header.text(4), header.text(5))),
    }
}

/// One call on a new connection, always under the same client id. A ping precedes it.
pub(super) fn call(
    address: &str,
    id: i32,
    method: &str,
    request: Message,
) -> Result<Message, String> {
    call_as("root", address, id, method, request)
}

pub(super) fn call_as(
    user: &str,
    address: &str,
    id: i32,
    method: &str,
    request: Message,
) -> Result<Message, String> {
    let frame = |id: i32, messages: &[Message]| {
        let header = message()
            .int(3, u64::from(((id << 1) ^ (id >> 31)).cast_unsigned()))
            .bytes(4, [9; 16]);
        let body: Vec<u8> = [header]
            .iter()
            .chain(messages)
            .flat_map(Message::delimited)
            .collect();
        [&(body.len() as u32).to_be_bytes(), body.as_slice()].concat()
    };
    let context = message().bytes(2, message().bytes(1, user));
    let protocol = match method {
        "getGroupsForUser" => "org.apache.hadoop.tools.GetUserMappingsProtocol",
        _ => "org.apache.hadoop.hdfs.protocol.ClientProtocol",
    };
    let method = message().bytes(1, method).bytes(2, protocol);
    let mut stream = connect(address);
    let all = [
        b"hrpc\x09\0\0".to_vec(),
        frame(-3, &[context]),
        frame(-4, &[]),
        frame(id, &[method, request]),
    ];
    stream.write_all(&all.concat()).expect("send");
    response(&mut stream)
}

/// A `WRITE_BLOCK` at one location of a block, without targets.
pub(super) struct BlockStream {
    stream: TcpStream,
    offset: u64,
}

impl BlockStream {
    pub(super) fn open(located: &Message, location: usize, client: &str) -> Self {
        let mut stream = connect(&addresses(located)[location]);
        let base = message()
            .bytes(1, located.field(1))
            .bytes(2, located.field(5));
        let checksum = message().int(1, 2).int(2, 512);
        let operation = message()
            .bytes(1, message().bytes(1, base).bytes(2, client))
            .int(4, 6)
            .bytes(9, checksum);
        stream
            .write_all(&[vec![0, 28, 80], operation.delimited()].concat())
            .expect("send");
        let reply = read_delimited(&mut stream);
        assert_eq!(
            (reply.number(1), reply.text(2).as_str()),
            (0, ""),
            "{reply:?}"
        );
        Self { stream, offset: 0 }
    }

    pub(super) fn send(&mut self, data: &[u8]) {
        let (offset, length) = (self.offset.to_le_bytes(), (data.len() as u32).to_le_bytes());
        // The offset also serves as the sequence number.
        let header = [
            &[0x09][..],
            &offset,
            &[0x11],
            &offset,
            &[0x18, 0, 0x25],
            &length,
        ]
        .concat();
        let sums: Vec<u8> = data
            .chunks(512)
            .flat_map(|piece| crc32c(piece).to_be_bytes())
            .collect();
        let lengths = [
            &((4 + sums.len() + data.len()) as u32).to_be_bytes()[..],
            &(header.len() as u16).to_be_bytes(),
        ]
        .concat();
        self.stream
            .write_all(&[&lengths, &header, &sums, data].concat())
            .expect("send");
        self.offset += data.len() as u64;
    }

    /// Whether the next acknowledgement is a success.
    pub(super) fn is_acknowledged(&mut self) -> bool {
        self.next_statuses() == [0]
    }

    pub(super) fn next_statuses(&mut self) -> Vec<u8> {
        read_delimited(&mut self.stream).field(2).0
    }
}

/// The data ports of a located block.
pub(super) fn addresses(located: &Message) -> Vec<String> {
    let ids = located.all(3).into_iter().map(|(_, info)| info.field(1));
    ids.map(|id| format!("{}:{}", id.text(1), id.number(4)))
        .collect()
}
