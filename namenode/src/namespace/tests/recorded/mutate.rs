//! Mutates commands on the level of their protobuf encoding, so that it needs no knowledge of any one of them.

use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use crate::consensus::state_machine::operation_is_unknown;
use crate::namespace::command::{Batch, Command, CommandKind};

/// Small values, and values beside the limits of the namespace.
const NUMBERS: [u64; 16] = [
    0,
    1,
    2,
    3,
    4,
    5,
    7,
    17,
    1000,
    0o7777,
    65_537,
    1 << 27,
    1 << 32,
    (1 << 63) - 1,
    1 << 63,
    u64::MAX,
];
const TEXTS: [&[u8]; 9] = [
    b"",
    b"/",
    b".",
    b"..",
    b"/a/",
    b"/a/.",
    b"/a/..",
    b"a\0b",
    b"trusted.a",
];
const LENGTHS: [usize; 3] = [256, 4097, 65_537];
const REPEATS: [usize; 3] = [2, 17, 1025];

#[derive(Clone)]
enum Value {
    Number(u64),
    Bytes(Vec<u8>),
    Fixed(WireType, Vec<u8>),
}

type Fields = Vec<(u32, Value)>;

/// A batch with one command, to apply before `batch`: a mutation of a command of `batch` or of the whole `log`.
pub(super) fn mutation(batch: &Batch, log: &[Batch], rng: &mut StdRng) -> Option<Batch> {
    let own = batch.commands.choose(rng)?;
    let source = match rng.random_bool(0.5) {
        true => own,
        false => log.choose(rng)?.commands.choose(rng)?,
    };
    let mut bytes = source.encode_to_vec();
    for _ in 0..rng.random_range(0..3) {
        bytes = mutate(&bytes, rng)?;
    }
    let mut command = Command::decode(bytes.as_slice()).ok()?;
    if let CommandKind::Client(client) = command.kind.as_mut()? {
        // A namenode stops at an entry that it does not know, and a later level may know it.
        if operation_is_unknown(&client.operation) {
            return None;
        }
        // A sequence number of its own, so that the retry cache answers neither the mutation nor the original.
        let CommandKind::Client(next) = own.kind.as_ref()? else {
            return None;
        };
        client.session = next.session;
        client.lowest_unanswered = next.lowest_unanswered;
        client.sequence = next.sequence.checked_add(rng.random_range(500..1000))?;
    }
    Some(Batch {
        commands: vec![command],
        no_growth: rng.random_bool(0.02),
        ..*batch
    })
}

/// Changes, repeats, removes or adds one field, at any depth. Returns `None` if `bytes` is no message.
fn mutate(bytes: &[u8], rng: &mut StdRng) -> Option<Vec<u8>> {
    let mut fields = parse(bytes)?;
    let number = Value::Number(*NUMBERS.choose(rng)?);
    if fields.is_empty() || rng.random_bool(0.1) {
        fields.push((rng.random_range(1..=12), number));
        return Some(encode(&fields));
    }
    let at = rng.random_range(0..fields.len());
    match (rng.random_range(0..20), fields[at].1.clone()) {
        (0, _) => drop(fields.remove(at)),
        (1, _) if bytes.len() < 200 => {
            fields.extend(vec![fields[at].clone(); *REPEATS.choose(rng)?])
        }
        (2..8, Value::Number(old)) => {
            fields[at].1 = Value::Number(old.wrapping_add_signed(rng.random_range(-2..=2)))
        }
        (_, Value::Bytes(old)) => {
            let text = match rng.random_bool(0.7) {
                true => TEXTS.choose(rng)?.to_vec(),
                false => [old.clone(), vec![b'x'; *LENGTHS.choose(rng)?]].concat(),
            };
            fields[at].1 = Value::Bytes(mutate(&old, rng).unwrap_or(text));
        }
        (_, Value::Number(_)) => fields[at].1 = number,
        (_, Value::Fixed(wire, old)) => {
            fields[at].1 = Value::Fixed(wire, vec![rng.random(); old.len()])
        }
    }
    Some(encode(&fields))
}

fn parse(mut bytes: &[u8]) -> Option<Fields> {
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        let (tag, wire) = decode_key(&mut bytes).ok()?;
        let value = match wire {
            WireType::Varint => Value::Number(decode_varint(&mut bytes).ok()?),
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(&mut bytes).ok()?).ok()?;
                Value::Bytes(bytes.split_off(..length)?.to_vec())
            }
            WireType::ThirtyTwoBit => Value::Fixed(wire, bytes.split_off(..4)?.to_vec()),
            WireType::SixtyFourBit => Value::Fixed(wire, bytes.split_off(..8)?.to_vec()),
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        fields.push((tag, value));
    }
    Some(fields)
}

fn encode(fields: &Fields) -> Vec<u8> {
    let mut out = Vec::new();
    for (tag, value) in fields {
        match value {
            Value::Number(number) => {
                encode_key(*tag, WireType::Varint, &mut out);
                encode_varint(*number, &mut out);
            }
            Value::Bytes(bytes) => prost::encoding::bytes::encode(*tag, bytes, &mut out),
            Value::Fixed(wire, bytes) => {
                encode_key(*tag, *wire, &mut out);
                out.extend(bytes);
            }
        }
    }
    out
}
