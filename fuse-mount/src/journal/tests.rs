//! Tests the journal's files against the entries that were appended.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::sync::Arc;

use bytes::Bytes;
use cairn_protocol::messages::common::Location;
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, any, proptest};
use tempfile::TempDir;

use super::conflicts::recovery_place;
use super::format::{self, Backlog, Checkpoint, Content, Entry, Field, Owner, Version};
use super::segments::SEGMENT_BYTES;
use super::store::JournalStore;
use super::writer::JournalWriter;

fn writer() -> (TempDir, Arc<JournalWriter>) {
    let parent = TempDir::new().unwrap();
    let store = JournalStore::create(parent.path()).unwrap();
    let writer = JournalWriter::new(store.create_journal(Version::V2, Owner::default()).unwrap());
    writer.begin(7, 1);
    (parent, writer)
}

fn entry(bytes: impl Into<Bytes>) -> Entry {
    let content = Some(Content {
        bytes: bytes.into(),
        ..Content::default()
    });
    Entry {
        content,
        ..Entry::default()
    }
}

/// A segment, its entries, and the offsets at which its preamble, its checkpoint and each entry end.
fn segment(contents: Vec<Vec<u8>>) -> (Vec<u8>, Vec<Entry>, Vec<usize>) {
    let mut file = Version::V1.preamble().to_vec();
    format::encode(Field::Checkpoint, &Checkpoint::default(), &mut file);
    let mut ends = vec![Version::V1.preamble().len(), file.len()];
    let mut entries: Vec<_> = contents.into_iter().map(entry).collect();
    for (position, entry) in (1..).zip(&mut entries) {
        entry.expected.position = position;
        format::encode(Field::Entry, entry, &mut file);
        ends.push(file.len());
    }
    (file, entries, ends)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_cut_at_any_offset_leaves_the_entries_before_it(contents in vec(vec(any::<u8>(), 0..40), 0..6)) {
        let (file, entries, ends) = segment(contents);
        for offset in 1..=file.len() {
            let found = Backlog::decode([file[..offset].to_vec().into()], false);
            assert_eq!(found.entries, entries[..ends[2..].partition_point(|&it| it <= offset)]);
            assert_eq!(found.is_damaged, !ends.contains(&offset));
        }
    }

    #[test]
    fn any_flipped_bit_is_reported_and_leaves_the_entries_before_it(contents in vec(vec(any::<u8>(), 0..40), 0..6)) {
        let (file, entries, ends) = segment(contents);
        for bit in 0..8 * file.len() {
            let mut damaged = file.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let found = Backlog::decode([damaged.into()], false);
            assert_eq!(found.entries, entries[..ends[2..].partition_point(|&it| it <= bit / 8)]);
            assert!(found.is_damaged && found.stranded.is_empty());
        }
    }

    #[test]
    fn garbage_and_zeros_yield_no_entry(garbage in vec(any::<u8>(), 1..200)) {
        for tail in [vec![0; garbage.len()], garbage] {
            let file = Bytes::from([&Version::V1.preamble()[..], &tail].concat());
            assert!(format::decode_owner(file.clone()).is_err());
            let found = Backlog::decode([file], false);
            assert!(found.is_damaged && found.entries.is_empty());
        }
    }

    #[test]
    fn a_reader_finds_exactly_the_uncommitted_entries(steps in vec(any::<(bool, bool)>(), 0..40)) {
        let (_parent, writer) = writer();
        let mut pending: Vec<Entry> = Vec::new();
        for (commits, stalls) in steps {
            if commits && !pending.is_empty() {
                writer.commit(pending.remove(0).expected.position);
            } else {
                pending.push(entry("data"));
                writer.append(pending.last_mut().unwrap());
            }
            if stalls {
                continue;
            }
            writer.take_turn().unwrap().write();
            let found = writer.journal().read().unwrap();
            assert_eq!((found.session, &found.entries, found.is_damaged), (7, &pending, false));
        }
    }
}

#[test]
fn the_format_has_these_bytes() {
    let (file, ..) = segment(vec![b"x".to_vec()]);
    assert_eq!(file, b"CAIRNJL\x01&\x1d&\x94\x02\0\0\0\x12\0\x9b\x8d\xfa\x10\x0f\0\0\0\x1a\r\n\x02\n\0\x12\x02\x08\x012\x03\"\x01x");
}

#[test]
fn every_file_names_the_version_and_an_unknown_one_is_refused() {
    let (parent, writer) = writer();
    writer.append(&mut entry("data"));
    writer.take_turn().unwrap().write();
    let path = writer.journal().path();
    for file in fs::read_dir(&path).unwrap() {
        let bytes = fs::read(file.unwrap().path()).unwrap();
        assert!(bytes.starts_with(b"CAIRNJL\x02"));
    }
    let mut owner = fs::read(path.join("owner")).unwrap();
    owner[7] = 3;
    fs::write(path.join("owner"), owner).unwrap();
    let store = JournalStore::open(parent.path()).unwrap();
    let refusal = store.journals().unwrap().remove(0).unwrap_err();
    assert!(refusal.to_string().contains("a newer version"));
}

#[test]
fn committed_segments_are_deleted_and_a_missing_one_strands_the_rest() {
    let (_parent, writer) = writer();
    let mut entries = vec![entry(vec![1; SEGMENT_BYTES as usize]); 5];
    for entry in &mut entries {
        writer.append(entry);
        writer.take_turn().unwrap().write();
    }
    writer.commit(entries[1].expected.position);
    writer.take_turn().unwrap().write();
    let segments = writer.journal().segments().unwrap();
    assert_eq!(segments.len(), 3);
    fs::remove_file(&segments[1]).unwrap();
    let found = writer.journal().read().unwrap();
    assert!(found.is_damaged && found.entries == entries[2..3] && found.stranded == entries[4..]);
}

#[test]
fn a_journal_is_private_and_has_one_process_at_a_time() {
    let (parent, writer) = writer();
    let path = writer.journal().path();
    for file in fs::read_dir(&path).unwrap() {
        assert_eq!(file.unwrap().metadata().unwrap().mode() & 0o777, 0o600);
    }
    let second = JournalStore::open(parent.path())
        .unwrap()
        .journals()
        .unwrap()
        .remove(0)
        .unwrap();
    assert!(!second.try_lock().unwrap());
    drop(writer);
    assert!(second.try_lock().unwrap());
    fs::set_permissions(path.parent().unwrap(), PermissionsExt::from_mode(0o750)).unwrap();
    assert!(
        JournalStore::create(parent.path())
            .unwrap_err()
            .to_string()
            .contains("mode 700")
    );
}

#[test]
fn a_journal_that_was_deleted_accepts_no_more_entries() {
    let (parent, writer) = writer();
    let mut entry = entry("data");
    writer.append(&mut entry);
    writer.take_turn().unwrap().write();
    drop(parent);
    writer.commit(entry.expected.position);
    writer.take_turn().unwrap().write();
    assert!(!writer.accepts_entries());
}

#[test]
fn a_recovery_name_fits_and_stays_text() {
    let long = Location::entry(2.into(), "é".repeat(127));
    let name = String::from_utf8(recovery_place(&long, 345).path).unwrap();
    assert_eq!(name, "é".repeat(120) + ".recovered-345");
}

#[test]
fn a_write_that_a_kill_interrupted_is_no_damage() {
    let (file, entries, _) = segment(vec![vec![1; 9], vec![2; 9000]]);
    for has_rebooted in [false, true] {
        let found = Backlog::decode([file[..8192].to_vec().into()], has_rebooted);
        assert_eq!(
            (&found.entries[..], found.is_damaged),
            (&entries[..1], has_rebooted)
        );
    }
}
