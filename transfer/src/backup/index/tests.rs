use std::io::{Read, Seek, Write};

use anyhow::{Result, bail};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{Description, Entry, Index, Manifest, Text, Writer};

const GOLDEN: &[u8] = include_bytes!("index-2.json");

fn open(bytes: &[u8]) -> Result<Index> {
    let mut file = tempfile::tempfile()?;
    file.write_all(bytes)?;
    match Description::read(file)? {
        Description::Index(index) => Ok(index),
        Description::Totals(_) => bail!("format 1"),
    }
}

fn contents(index: &Index) -> Result<Vec<(Vec<u8>, Entry)>> {
    let (mut entries, mut all) = (index.entries()?, Vec::new());
    while let Some(named) = entries.next()? {
        all.push((named.path, named.entry));
    }
    Ok(all)
}

fn write<'a>(entries: impl IntoIterator<Item = &'a Entry>, manifest: Manifest) -> Index {
    let mut writer = Writer::new().unwrap();
    entries.into_iter().for_each(|it| writer.push(it).unwrap());
    writer.finish(manifest).unwrap()
}

#[test]
fn an_index_of_format_2_is_read_and_written() {
    let index = open(GOLDEN).unwrap();
    let all = contents(&index).unwrap();
    let (path, moved) = all.iter().find(|it| it.0.ends_with(b"/inner")).unwrap();
    assert_eq!(path, b".cairn-backup.moved/inner");
    assert_ne!(moved.path.bytes(), path);

    let (mut file, mut written) = (
        write(all.iter().map(|it| &it.1), index.manifest).file,
        vec![],
    );
    file.rewind().unwrap();
    file.read_to_end(&mut written).unwrap();
    assert_eq!(written, GOLDEN);
    serde_json::from_slice::<serde_json::Value>(GOLDEN).unwrap();

    let from_windows = format!("\u{feff}{}", str::from_utf8(GOLDEN).unwrap()).replace('\n', "\r\n");
    assert_eq!(
        contents(&open(from_windows.as_bytes()).unwrap()).unwrap(),
        all
    );
}

#[test]
fn a_damaged_index_is_refused_or_means_the_same() {
    let (mut rng, original) = (StdRng::seed_from_u64(98), open(GOLDEN).unwrap());
    for _ in 0..500 {
        let (mut bytes, at) = (GOLDEN.to_vec(), rng.random_range(0..GOLDEN.len()));
        match rng.random_range(0..3) {
            0 => bytes.truncate(at),
            1 => drop(bytes.remove(at)),
            _ => bytes[at] ^= 1 << rng.random_range(0..8),
        }
        if let Ok(index) = open(&bytes) {
            assert_eq!(index.manifest, original.manifest, "byte {at}");
            assert_eq!(contents(&index).unwrap(), contents(&original).unwrap());
        }
    }
}

#[test]
fn entries_that_form_no_tree_are_refused() {
    let top = contents(&open(GOLDEN).unwrap()).unwrap().remove(0).1;
    let is_tree = |paths: &[&str]| {
        let at = |path: &&str| Entry {
            path: Text::new(path.as_bytes()),
            ..top.clone()
        };
        let entries = Vec::from_iter(paths.iter().map(at));
        contents(&write(&entries, Manifest::default())).is_ok()
    };
    assert!(is_tree(&["", "a", "a/z", "a.b"]));
    let wrong: [&[&str]; 8] = [
        &[],
        &["a"],
        &["", ""],
        &["", ".."],
        &["", "a", "a/.."],
        &["", "a/b"],
        &["", "b", "a"],
        &["", "a", "b", "a/c"],
    ];
    for paths in wrong {
        assert!(!is_tree(paths), "{paths:?}");
    }
}
