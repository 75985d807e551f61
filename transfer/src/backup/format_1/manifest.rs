//! The file that a backup of release 0.5.0 has in its top directory.

use std::collections::BTreeMap;
use std::io::Read;

use anyhow::{Context, Result, bail, ensure};
use cairn_client::StoragePolicy;
use cairn_protocol::checksum::crc32c;
use prost::Message;
use serde::Deserialize;
use serde_json::Value;

use super::Totals;
use crate::backup::index::{self, Name, Text, is_name};

const BYTES_MAX: u64 = 256 << 20;

/// Describes one backup.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Manifest {
    pub(super) job: String,
    pub(super) cluster: [u8; 16],
    pub(super) path: Text,
    /// The time of its contents.
    pub(super) time_ms: u64,
    pub(super) totals: Totals,
    /// The bytes that its files occupy in one replica.
    pub(crate) allocated_bytes: u64,
    pub(super) top: Top,
    /// The ids of the name table that its files and ACLs have. A retired one has no name.
    pub(super) names: BTreeMap<u32, Option<Name>>,
    pub(super) directories: Vec<Directory>,
}

/// The metadata of the top directory, which some programs do not store.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(super) struct Top {
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mtime_ns: u64,
    pub(super) xattrs: Vec<(Text, Text)>,
}

/// A directory with a setting that is needed early, or that no attribute carries.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(super) struct Directory {
    /// Below the top, without a leading slash.
    pub(super) path: Text,
    /// An encoded `StoragePolicy`.
    pub(super) storage_policy: Option<Vec<u8>>,
    /// If it allows snapshots, how many hourly and daily ones it keeps.
    pub(super) snapshots: Option<(u32, u32)>,
    /// An encoded `ExpiryPolicy`.
    pub(super) expiry: Option<Vec<u8>>,
}

fn checksum(contents: &Value) -> u32 {
    let mut sorted = contents.clone();
    sorted.sort_all_objects();
    crc32c(sorted.to_string().as_bytes())
}

impl Manifest {
    /// Reads a manifest, which may have been reformatted.
    pub(crate) fn read(source: impl Read) -> Result<Self> {
        let mut bytes = Vec::new();
        source.take(BYTES_MAX).read_to_end(&mut bytes)?;
        let text = cairn_protocol::config::text::strip_bom(&bytes)?;
        ensure!(!text.is_empty(), "the index is missing or empty");
        let file: Value = serde_json::from_slice(text).context("the index is damaged")?;
        match file["format"].as_u64() {
            Some(1) => {}
            Some(2) => bail!("the index is damaged or was reformatted: use the backup's own file"),
            Some(format) => {
                bail!("the index has format {format}, and this release reads formats 1 and 2")
            }
            None => bail!("this is no index of `dfs backup`"),
        }
        ensure!(
            file["crc32c"] == checksum(&file["contents"]),
            "the manifest is damaged: its checksum is wrong"
        );
        let manifest = Self::deserialize(&file["contents"]).context("the manifest is damaged")?;
        let is_plain = |path: &[u8]| path.is_empty() || path.split(|it| *it == b'/').all(is_name);
        ensure!(
            manifest
                .directories
                .iter()
                .all(|it| is_plain(it.path.bytes())),
            "the manifest is damaged: a path leaves the tree"
        );
        Ok(manifest)
    }

    /// The part that later formats have too.
    pub(crate) fn common(&self) -> index::Manifest {
        index::Manifest {
            job: self.job.clone(),
            cluster: self.cluster,
            path: self.path.clone(),
            time_ms: self.time_ms,
            names: self.names.clone(),
            ..index::Manifest::default()
        }
    }

    /// By the paths of their directories.
    pub(crate) fn storage_policies(&self) -> Result<Vec<(Vec<u8>, StoragePolicy)>> {
        let mut all = Vec::new();
        for directory in &self.directories {
            if let Some(policy) = &directory.storage_policy {
                all.push((
                    directory.path.bytes().to_vec(),
                    StoragePolicy::decode(&policy[..])?,
                ));
            }
        }
        Ok(all)
    }

    /// Distinguishes this backup from all others.
    pub(crate) fn id(&self) -> String {
        format!(
            "{}-{}-{:08x}",
            self.job,
            self.time_ms,
            crc32c(&self.cluster)
        )
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::Manifest;

    const GOLDEN: &[u8] = include_bytes!("manifest-1.json");

    #[test]
    fn a_manifest_of_format_1_is_read() {
        let manifest = Manifest::read(GOLDEN).unwrap();
        assert!(manifest.names.values().flatten().any(|it| it.name == "ada"));
        let value: serde_json::Value = serde_json::from_slice(GOLDEN).unwrap();
        let reformatted = format!("\u{feff}{value:#}").replace('\n', "\r\n");
        assert_eq!(Manifest::read(reformatted.as_bytes()).unwrap(), manifest);
    }

    #[test]
    fn a_damaged_manifest_is_refused_or_means_the_same() {
        let (mut rng, original) = (StdRng::seed_from_u64(85), Manifest::read(GOLDEN).unwrap());
        for _ in 0..500 {
            let (mut bytes, at) = (GOLDEN.to_vec(), rng.random_range(0..GOLDEN.len()));
            match rng.random_range(0..3) {
                0 => bytes.truncate(at),
                1 => drop(bytes.remove(at)),
                _ => bytes[at] ^= 1 << rng.random_range(0..8),
            }
            assert!(
                Manifest::read(&bytes[..])
                    .ok()
                    .is_none_or(|it| it == original),
                "byte {at}"
            );
        }
    }
}
