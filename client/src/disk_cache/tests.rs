//! The cache directory by itself. The tests with mounts are in `tests/tests/e2e/mount_disk_cache.rs`.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};

use super::directory::CacheDirectory;
use super::segment::SEGMENT_BYTES;

const CAPACITY: u64 = 64 << 20;

fn files(cache: &CacheDirectory) -> Vec<PathBuf> {
    let mut files = Vec::from_iter(
        fs::read_dir(cache.path())
            .unwrap()
            .map(|it| it.unwrap().path()),
    );
    files.sort();
    files
}

/// Odd seeds also damage the files, after which a miss is allowed, but no wrong byte.
#[test]
fn a_read_returns_exactly_what_was_written_or_nothing() {
    const SPAN: usize = 400_000;
    let base = SEGMENT_BYTES - SPAN as u64 / 2;
    for seed in 0..24 {
        let (top, mut rng) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(seed));
        let cache = CacheDirectory::new(top.path(), CAPACITY, [1; 16]);
        let (mut chunk, mut is_cached) = (vec![0; SPAN], vec![false; SPAN]);
        rng.fill_bytes(&mut chunk);
        for _ in 0..60 {
            let start = rng.random_range(0..SPAN);
            let end =
                SPAN.min(start + 1 + (rng.random_range(0..200_000) >> rng.random_range(0..6)));
            match cache.read(7, base + start as u64..base + end as u64) {
                Ok(Some(bytes)) => assert!(bytes == chunk[start..end], "seed {seed}"),
                _ => {
                    assert!(
                        seed % 2 == 1 || is_cached[start..end].contains(&false),
                        "seed {seed}"
                    );
                    cache
                        .write(7, base + start as u64, &chunk[start..end])
                        .unwrap();
                    is_cached[start..end].fill(true);
                }
            }
            for path in files(&cache).iter().filter(|_| seed % 2 == 1) {
                let file = File::options().write(true).open(path).unwrap();
                let in_table = SEGMENT_BYTES + rng.random_range(0..60);
                match rng.random_range(0..12) {
                    0 => file.set_len(in_table).unwrap(),
                    1 => file.write_all_at(&[rng.random()], in_table).unwrap(),
                    2 => file
                        .write_all_at(&[rng.random()], (base + start as u64) % SEGMENT_BYTES)
                        .unwrap(),
                    _ => {}
                }
            }
        }
    }
}

#[test]
fn another_cluster_gets_nothing_even_from_a_renamed_file() {
    let top = tempfile::tempdir().unwrap();
    let [old, new] = [1, 2].map(|id| CacheDirectory::new(top.path(), CAPACITY, [id; 16]));
    old.write(7, 0, b"old").unwrap();
    assert_eq!(new.read(7, 0..3).unwrap(), None);
    new.write(7, 0, b"new").unwrap();
    fs::rename(&files(&old)[0], &files(&old)[1]).unwrap();
    assert!(new.read(7, 0..3).is_err());
    assert!(files(&new).is_empty());
}

#[test]
fn the_least_recently_used_files_make_space_and_foreign_files_stay() {
    let (top, block) = (tempfile::tempdir().unwrap(), vec![1; 1 << 20]);
    let cache = CacheDirectory::new(top.path(), CAPACITY, [1; 16]);
    (0..50).for_each(|chunk| cache.write(chunk, 0, &block).unwrap());
    fs::write(cache.path().join("notes"), "mine").unwrap();
    for path in files(&cache) {
        File::open(path).unwrap().set_modified(UNIX_EPOCH).unwrap();
    }
    cache.read(3, 0..1).unwrap().unwrap();
    for chunk in 50..100 {
        cache.write(chunk, 0, &block).unwrap();
        let used: u64 = files(&cache)
            .iter()
            .map(|it| it.metadata().unwrap().blocks() * 512)
            .sum();
        assert!(used <= CAPACITY, "{used}");
    }
    assert!(
        (50..100)
            .chain([3])
            .all(|chunk| cache.read(chunk, 0..1).unwrap().is_some())
    );
    assert!(cache.path().join("notes").exists());
}

#[test]
fn only_a_private_directory_is_used() {
    let top = tempfile::tempdir().unwrap();
    let cache = CacheDirectory::new(top.path(), CAPACITY, [1; 16]);
    cache.write(7, 0, b"secret").unwrap();
    assert_eq!(files(&cache)[0].metadata().unwrap().mode() & 0o777, 0o600);
    fs::set_permissions(cache.path(), Permissions::from_mode(0o755)).unwrap();
    assert!(cache.read(7, 0..6).is_err() && cache.write(8, 0, b"secret").is_err());
    fs::set_permissions(cache.path(), Permissions::from_mode(0o700)).unwrap();
    fs::rename(cache.path(), top.path().join("elsewhere")).unwrap();
    std::os::unix::fs::symlink("elsewhere", cache.path()).unwrap();
    assert!(cache.read(7, 0..6).is_err());
}
