//! Finds damage in table files. RocksDB checks a block only when it reads it, so these functions read every key.

use std::collections::BTreeSet;
use std::panic::resume_unwind;
use std::path::Path;
use std::thread;

use rocksdb::{DB, ReadOptions};

use super::Store;
use super::error::StoreError;
use super::peek::open_read_only;

const READAHEAD_BYTES: usize = 2 << 20;
/// The most key ranges that are verified in parallel.
const RANGES_MAX: usize = 8;

impl Store {
    /// The first damage that a read or a scrub of this store ran into.
    pub fn damage(&self) -> Option<&str> {
        self.damage.get().map(String::as_str)
    }

    pub(super) fn note_damage(&self, error: &StoreError) {
        if error.is_damage() {
            self.damage.get_or_init(|| error.to_string());
        }
    }

    /// Verifies up to `limit` keys from `start` on. Returns the next key, or `None` at the end. Blocks.
    pub fn verify_step(&self, start: &[u8], limit: usize) -> Result<Option<Vec<u8>>, StoreError> {
        verify(&self.db, start, None, limit).inspect_err(|error| self.note_damage(error))
    }

    /// Verifies the whole state in `dir`, which no process may have open for writing. Changes nothing there. Blocks.
    pub fn verify_directory(dir: &Path) -> Result<(), StoreError> {
        let db = &open_read_only(dir)?;
        let starts = range_starts(db)?;
        thread::scope(|scope| {
            let threads = Vec::from_iter(starts.iter().enumerate().map(|(index, start)| {
                let end = starts.get(index + 1).map(Vec::as_slice);
                scope.spawn(move || verify(db, start, end, usize::MAX).map(drop))
            }));
            let mut results = threads.into_iter().map(|thread| thread.join());
            results.try_for_each(|result| result.unwrap_or_else(|panic| resume_unwind(panic)))
        })
    }
}

/// Splits all keys into ranges with about equally many table files. The first starts at the empty key.
fn range_starts(db: &DB) -> Result<Vec<Vec<u8>>, StoreError> {
    let object = || format!("state in {}", db.path().display());
    let tables = db.live_files().map_err(StoreError::rocks("list", object))?;
    let mut starts = BTreeSet::from_iter(tables.into_iter().filter_map(|table| table.start_key));
    starts.pop_first();
    starts.insert(Vec::new());
    let step = starts.len().div_ceil(RANGES_MAX);
    Ok(starts.into_iter().step_by(step).collect())
}

fn verify(
    db: &DB,
    start: &[u8],
    end: Option<&[u8]>,
    limit: usize,
) -> Result<Option<Vec<u8>>, StoreError> {
    let mut options = ReadOptions::default();
    if let Some(end) = end {
        options.set_iterate_upper_bound(end);
    }
    options.fill_cache(false);
    options.set_readahead_size(READAHEAD_BYTES);
    let mut iterator = db.raw_iterator_opt(options);
    iterator.seek(start);
    let mut left = limit;
    while left > 0 && iterator.valid() {
        iterator.next();
        left -= 1;
    }
    let object = || format!("state in {}", db.path().display());
    iterator
        .status()
        .map_err(StoreError::rocks("verify", object))?;
    Ok(iterator.key().map(<[u8]>::to_vec))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;
    use std::path::Path;

    use crate::store::{AppliedState, Read, Store, StoreOptions};

    const KEYS: u32 = 20_000;

    fn key(number: u32) -> Vec<u8> {
        [[0x10].as_slice(), &number.to_be_bytes()].concat()
    }

    fn fill(dir: &Path) {
        let store = Store::open(dir, StoreOptions::small()).unwrap();
        let mut txn = store.begin();
        for number in 0..KEYS {
            let noise = u64::from(number).wrapping_mul(0x9E37_79B9_7F4A_7C15);
            txn.put(key(number), noise.to_be_bytes().to_vec());
        }
        txn.commit(AppliedState::default()).unwrap();
        store.compact().unwrap();
    }

    fn damage_largest_table(dir: &Path) {
        let files = std::fs::read_dir(dir).unwrap().map(|it| it.unwrap().path());
        let tables = files.filter(|path| path.extension().is_some_and(|it| it == "sst"));
        let length = |path: &Path| path.metadata().unwrap().len();
        let table = tables.max_by_key(|path| length(path)).unwrap();
        let file = std::fs::File::options().write(true).open(&table).unwrap();
        file.write_all_at(b"XXXX", length(&table) / 2).unwrap();
    }

    #[test]
    fn steps_cover_a_sound_store_and_end() {
        let dir = tempfile::tempdir().unwrap();
        fill(dir.path());
        Store::verify_directory(dir.path()).unwrap();
        let store = Store::open(dir.path(), StoreOptions::small()).unwrap();
        let (mut next, mut steps) = (Some(Vec::new()), 0);
        while let Some(start) = next {
            next = store.verify_step(&start, 1000).unwrap();
            steps += 1;
        }
        assert_eq!((steps, store.damage()), (KEYS / 1000 + 1, None));
    }

    #[test]
    fn damage_is_found_in_every_range_of_keys() {
        const TABLES: u32 = 11;
        let dir = tempfile::tempdir().unwrap();
        let mut options = rocksdb::Options::default();
        options.create_if_missing(true);
        options.set_disable_auto_compactions(true);
        options.set_compression_type(rocksdb::DBCompressionType::None);
        let db = rocksdb::DB::open(&options, dir.path()).unwrap();
        for number in 0..TABLES * 100 {
            db.put(key(number), [7; 200]).unwrap();
            if number % 100 == 99 {
                db.flush().unwrap();
            }
        }
        assert_eq!(super::range_starts(&db).unwrap().len(), 6);
        let tables = db.live_files().unwrap();
        drop(db);
        for table in tables {
            let path = dir.path().join(table.name.trim_start_matches('/'));
            let sound = std::fs::read(&path).unwrap();
            let mut damaged = sound.clone();
            damaged[sound.len() / 2] ^= 1;
            std::fs::write(&path, damaged).unwrap();
            assert!(Store::verify_directory(dir.path()).unwrap_err().is_damage());
            std::fs::write(&path, sound).unwrap();
        }
        Store::verify_directory(dir.path()).unwrap();
    }

    #[test]
    fn a_damaged_block_is_found_offline_by_a_scrub_and_by_a_read() {
        let dir = tempfile::tempdir().unwrap();
        fill(dir.path());
        damage_largest_table(dir.path());
        assert!(Store::verify_directory(dir.path()).unwrap_err().is_damage());
        let open = || Store::open(dir.path(), StoreOptions::small()).unwrap();
        let scrubbed = open();
        assert_eq!(scrubbed.damage(), None);
        scrubbed.verify_step(&[], usize::MAX).unwrap_err();
        assert!(scrubbed.damage().unwrap().contains(".sst"));
        drop(scrubbed);
        let read = open();
        assert!((0..KEYS).any(|number| read.snapshot().get(&key(number)).is_err()));
        assert!(read.damage().is_some());
    }
}
