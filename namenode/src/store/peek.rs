//! A look into a state that no process has open: a checkpoint.

use std::path::Path;

use prost::Message;
use rocksdb::{DB, Options};

use super::error::StoreError;
use super::records::{AppliedState, ClusterRecord};
use super::{Store, applied_key, cluster, key};

/// With a limit, RocksDB opens table files on demand instead of all at once.
const OPEN_FILES_MAX: i32 = 64;

pub(super) fn open_read_only(dir: &Path) -> Result<DB, StoreError> {
    let mut options = Options::default();
    options.set_max_open_files(OPEN_FILES_MAX);
    let object = || format!("state in {}", dir.display());
    DB::open_for_read_only(&options, dir, false).map_err(StoreError::rocks("open", object))
}

impl Store {
    /// What the state in `dir` reflects; `None` before the first entry. Changes nothing there. Blocks.
    pub fn applied_of(dir: &Path) -> Result<Option<AppliedState>, StoreError> {
        peek(dir, &applied_key(), "applied state")
    }

    /// The cluster record of the state in `dir`; `None` before the founding. Changes nothing there. Blocks.
    pub fn cluster_of(dir: &Path) -> Result<Option<ClusterRecord>, StoreError> {
        peek(dir, &cluster::encode(), "cluster record")
    }
}

fn peek<M: Message + Default>(dir: &Path, key: &[u8], what: &str) -> Result<Option<M>, StoreError> {
    let object = || format!("state in {}", dir.display());
    let bytes = open_read_only(dir)?
        .get(key)
        .map_err(StoreError::rocks("read", object))?;
    bytes
        .map(|bytes| key::decode_record(&bytes, || what.into()))
        .transpose()
}
