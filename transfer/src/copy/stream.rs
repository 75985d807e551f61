//! A pipe, a device or standard input, as a directory with one file that can be read once.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, bail};
use async_trait::async_trait;
use bytes::Bytes;
use cairn_client::InodeKind;
use cairn_daemon::blocking;
use futures::{StreamExt, stream};

use crate::pieces::Source;
use crate::tree::{Directory, Entry, Listing, Pieces, Xattrs};

/// Without a path, it is standard input.
pub(super) struct Stream(pub(super) Option<PathBuf>);

impl Stream {
    pub(super) fn entry() -> Entry {
        let mut entry = Entry::default();
        entry.attributes.set_kind(InodeKind::File);
        entry.attributes.mode = 0o666;
        entry
    }
}

#[async_trait]
impl Directory for Stream {
    fn list(&self) -> Listing {
        stream::iter([Ok(Self::entry())]).boxed()
    }

    async fn stat(&self, _name: &[u8]) -> Result<Option<Entry>> {
        Ok(Some(Self::entry()))
    }

    async fn open(&self, _directory: &Entry) -> Result<Arc<dyn Directory>> {
        bail!("Not a directory")
    }

    async fn xattrs(&self, _entry: &Entry) -> Result<Xattrs> {
        Ok(Xattrs::new())
    }

    async fn read(&self, _file: &Entry, _offset: u64) -> Result<Pieces> {
        let reader: Box<dyn Read + Send> = match self.0.clone() {
            Some(path) => Box::new(blocking(move || File::open(path)).await?),
            None => Box::new(io::stdin()),
        };
        Ok(Source::Stream(reader).pieces())
    }

    async fn read_small(&self, _file: &Entry) -> Result<Option<Bytes>> {
        Ok(None)
    }
}
