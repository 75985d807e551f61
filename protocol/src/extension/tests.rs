//! Older and newer software exchange a released message with a sample extension.

use proptest::prelude::{any, prop, proptest};
use prost::Message;

use super::Extended;
use crate::messages::operation::{Mkdir, Operation, OperationKind};
use crate::messages::session::MutateReply;

#[derive(Clone, PartialEq, Message)]
struct Sample {
    #[prost(uint64, tag = "400")]
    count: u64,
    #[prost(oneof = "SampleKind", tags = "401")]
    kind: Option<SampleKind>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum SampleKind {
    #[prost(string, tag = "401")]
    Label(String),
}

fn reply(applied_index: u64, count: u64) -> Extended<MutateReply, Sample> {
    let base = MutateReply {
        applied_index,
        ..MutateReply::default()
    };
    Extended::new(base, Sample { count, kind: None })
}

fn receive<M: Message + Default>(sent: &impl Message) -> M {
    M::decode(sent.encode_to_vec().as_slice()).unwrap()
}

#[test]
fn extended_bytes_are_golden() {
    assert_eq!(reply(7, 9).encode_to_vec(), [0x10, 7, 0x80, 0x19, 9]);
}

#[test]
fn a_default_extension_adds_no_bytes() {
    let sent = reply(7, 0);
    assert_eq!(sent.encode_to_vec(), sent.base.encode_to_vec());
}

#[test]
fn older_software_finds_no_kind_in_a_new_nested_operation() {
    #[derive(Clone, PartialEq, Message)]
    struct Older {
        #[prost(message, repeated, tag = "1")]
        operations: Vec<Operation>,
    }
    #[derive(Clone, PartialEq, Message)]
    struct Newer {
        #[prost(message, repeated, tag = "1")]
        operations: Vec<Extended<Operation, Sample>>,
    }

    let mut operations = vec![Extended::<Operation, Sample>::default(); 2];
    operations[0].extension.kind = Some(SampleKind::Label("new".to_owned()));
    operations[1].base.kind = Some(OperationKind::Mkdir(Mkdir::default()));
    let sent = Newer { operations };
    assert_eq!(sent, receive(&sent));
    let expected = [Operation::default(), sent.operations[1].base.clone()];
    assert_eq!(receive::<Older>(&sent).operations, expected);
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "a field of this extension")]
fn an_extension_with_a_low_field_number_is_caught() {
    Extended::new(Operation::default(), reply(7, 0).base).encode_to_vec();
}

proptest! {
    #[test]
    fn each_version_reads_the_fields_that_it_knows(index: u64, count: u64) {
        let sent = reply(index, count);
        assert_eq!(sent, receive(&sent));
        assert_eq!(sent.base, receive(&sent));
        assert_eq!(reply(index, 0), receive(&sent.base));
    }

    #[test]
    fn any_bytes_decode_as_the_two_parts_do(bytes in prop::collection::vec(any::<u8>(), 0..12)) {
        let bytes = bytes.as_slice();
        let whole = Extended::decode(bytes).ok().map(|it| (it.base, it.extension));
        assert_eq!(whole, MutateReply::decode(bytes).ok().zip(Sample::decode(bytes).ok()));
    }
}
