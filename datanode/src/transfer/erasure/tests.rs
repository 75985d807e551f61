//! The stored format, and wrong bytes under valid block checksums.

use bytes::Bytes;
use cairn_protocol::ErrorCode;
use cairn_protocol::checksum::crc32c;
use cairn_protocol::messages::storage::Code;
use cairn_protocol::messages::stripe::Stripe;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};

use super::cells::CellGrid;
use super::codec::Codec;
use super::trailer::Trailer;

const RS_3_2: Code = Code { data: 3, parity: 2 };

fn encoded(code: Code, body: usize) -> (Codec, Vec<Bytes>) {
    let mut rng = StdRng::seed_from_u64(1);
    let mut shards = Vec::from_iter((0..code.data).map(|_| {
        let mut shard = vec![0; body];
        rng.fill_bytes(&mut shard);
        Bytes::from(shard)
    }));
    let codec = Codec::new(code).unwrap();
    codec.encode(&mut shards).unwrap();
    (codec, shards)
}

fn sealed(code: Code, shards: &[Bytes]) -> (Stripe, Trailer) {
    let length = shards[0].len() as u64 * u64::from(code.data);
    let mut stripe = Stripe {
        chunk: 9,
        code,
        length,
        trailer_crc: 0,
    };
    let mut trailer = Trailer::new(&stripe);
    trailer.extend(shards);
    stripe.trailer_crc = crc32c(trailer.bytes());
    (stripe, trailer)
}

fn multiply(mut a: u8, b: u8) -> u8 {
    (0..8).fold(0, |product, bit| {
        let term = a * (b >> bit & 1);
        a = (a << 1) ^ ((a >> 7) * 0x1d);
        product ^ term
    })
}

#[test]
fn the_parity_has_its_golden_bytes() {
    let mut shards =
        Vec::from([[1, 0, 0], [0, 1, 0], [0, 0, 1]].map(|it| Bytes::from(it.repeat(100))));
    Codec::new(RS_3_2).unwrap().encode(&mut shards).unwrap();
    assert_eq!(shards[3], [0xf4, 0x8e, 0x01].repeat(100));
    assert_eq!(shards[4], [0x47, 0xa7, 0x7a].repeat(100));
}

#[test]
fn every_code_computes_the_documented_formula() {
    for (data, parity) in (2..=12).flat_map(|k: u32| (1..=k.min(4)).map(move |m| (k, m))) {
        let (_, shards) = encoded(Code { data, parity }, 333);
        for row in data as usize..shards.len() {
            let mut expected = vec![0; 333];
            for (column, shard) in shards[..data as usize].iter().enumerate() {
                let inverse = (1..=255)
                    .find(|it| multiply(*it, (row ^ column) as u8) == 1)
                    .unwrap();
                expected
                    .iter_mut()
                    .zip(shard)
                    .for_each(|(sum, byte)| *sum ^= multiply(inverse, *byte));
            }
            assert_eq!(shards[row], expected, "rs-{data}-{parity}");
        }
    }
}

#[test]
fn the_trailer_has_its_golden_bytes_and_refuses_any_others() {
    let (_, shards) = encoded(RS_3_2, 0x11000);
    let (stripe, trailer) = sealed(RS_3_2, &shards);
    let mut expected = vec![
        1, 0, 0, 0, 3, 0, 2, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0, 0x30, 3, 0, 0, 0, 0, 0,
    ];
    for cell in [0..0x10000, 0x10000..0x11000] {
        expected.extend(
            shards
                .iter()
                .flat_map(|it| crc32c(&it[cell.clone()]).to_le_bytes()),
        );
    }
    assert_eq!(trailer.bytes(), expected);
    assert!(Trailer::parse(&stripe, &expected).is_some());
    assert!(
        Trailer::parse(
            &Stripe {
                chunk: 15,
                ..stripe
            },
            &expected
        )
        .is_none()
    );
    let mut rng = StdRng::seed_from_u64(2);
    for _ in 0..1000 {
        let (mut changed, at) = (expected.clone(), rng.random_range(0..expected.len()));
        changed[at] ^= rng.random_range(1..=255);
        assert!(Trailer::parse(&stripe, &changed).is_none());
        assert!(Trailer::parse(&stripe, &expected[..at]).is_none());
    }
}

#[test]
fn every_loss_of_m_fragments_is_restored() {
    for code in ["rs-2-1", "rs-2-2", "rs-3-2", "rs-6-3", "rs-10-4"] {
        let code: Code = code.parse().unwrap();
        let (codec, shards) = encoded(code, 4096);
        let (stripe, trailer) = sealed(code, &shards);
        for mask in (0_u32..1 << code.width()).filter(|it| it.count_ones() == code.parity) {
            let (lost, left): (Vec<_>, Vec<_>) =
                (0..code.width()).partition(|it| mask >> it & 1 == 1);
            for wanted in lost {
                let mut grid = CellGrid::new(stripe, &trailer, wanted, 0..4096);
                assert!(left.iter().all(|&index| grid.add(index, &shards[index])));
                assert_eq!(
                    grid.restore(&codec).unwrap(),
                    (shards[wanted].clone(), 4096)
                );
            }
        }
    }
}

/// The faults of HDFS-15240, HDFS-15186 and HDFS-14768, and swapped indexes.
#[test]
fn planted_faults_give_an_error_and_never_data() {
    let faults: [fn(&mut [Bytes]); 4] = [
        |shards| shards[4] = [&shards[4][..4000], &shards[1][4000..]].concat().into(),
        |shards| shards[3] = vec![0; 4096].into(),
        |shards| shards.swap(3, 4),
        |shards| shards.swap(2, 3),
    ];
    let (codec, right) = encoded(RS_3_2, 4096);
    codec.check(&right).unwrap();
    for fault in faults {
        let mut wrong = right.clone();
        fault(&mut wrong);
        assert!(codec.check(&wrong).is_err(), "the encoder must notice");
        // The fault strikes after the trailer was made, or before, when only the result shows it.
        for (basis, are_inputs_valid) in [(&right, false), (&wrong, true)] {
            let (stripe, trailer) = sealed(RS_3_2, basis);
            let mut grid = CellGrid::new(stripe, &trailer, 0, 0..4096);
            let intact = (2..5)
                .filter(|&index| grid.add(index, &wrong[index]))
                .count();
            assert_eq!(
                (intact == 3, grid.deficit() == 0),
                (are_inputs_valid, are_inputs_valid)
            );
            let failure = grid.restore(&codec).unwrap_err();
            assert_eq!(
                failure.code == ErrorCode::ChecksumMismatch,
                are_inputs_valid
            );
        }
    }
}
