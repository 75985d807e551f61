//! The file that a backup adds to its top directory: what a restore must know before the first file,
//! and what it checks after the last. It holds no secret. Later releases must read this format.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use cairn_protocol::checksum::crc32c;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::tally::Totals;

const FORMAT: u64 = 1;
/// The largest manifest.
pub const MANIFEST_BYTES_MAX: u64 = 256 << 20;

/// Bytes, which are written as a string if they are UTF-8.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Text {
    Utf8(String),
    Bytes(Vec<u8>),
}

impl Text {
    pub(super) fn new(bytes: &[u8]) -> Self {
        String::from_utf8(bytes.to_vec()).map_or_else(|it| Self::Bytes(it.into_bytes()), Self::Utf8)
    }

    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            Self::Utf8(text) => text.as_bytes(),
            Self::Bytes(bytes) => bytes,
        }
    }
}

/// Describes one backup.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    pub(super) job: String,
    pub(super) cluster: [u8; 16],
    pub(super) path: Text,
    /// The time of its contents.
    pub(super) time_ms: u64,
    pub(super) totals: Totals,
    /// The bytes that its files occupy in one replica.
    pub(super) allocated_bytes: u64,
    pub(super) top: Top,
    /// The ids of the name table that its files and ACLs have. A retired one has no name.
    pub(super) names: BTreeMap<u32, Option<Name>>,
    pub(super) directories: Vec<Directory>,
}

/// The metadata of the top directory, which some programs do not store.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Top {
    pub(super) mode: u32,
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) mtime_ns: u64,
    pub(super) xattrs: Vec<(Text, Text)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Name {
    pub(super) name: String,
    pub(super) is_group: bool,
    /// The issuer and the subject of each identity that may log in under it.
    pub(super) identities: Vec<(String, String)>,
}

/// A directory with a setting that is needed early, or that no attribute carries.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Directory {
    /// Below the top, without a leading slash.
    pub(super) path: Text,
    /// An encoded `StoragePolicy`.
    pub(super) storage_policy: Option<Vec<u8>>,
    /// If it allows snapshots, how many hourly and daily ones it keeps.
    pub(super) snapshots: Option<(u32, u32)>,
    /// An encoded `ExpiryPolicy`.
    pub(super) expiry: Option<Vec<u8>>,
    /// The document of a bucket's policy.
    pub(super) bucket_policy: Option<String>,
}

fn checksum(contents: &Value) -> u32 {
    let mut sorted = contents.clone();
    sorted.sort_all_objects();
    crc32c(sorted.to_string().as_bytes())
}

impl Manifest {
    pub(super) fn encode(&self) -> Result<Vec<u8>> {
        let contents = serde_json::to_value(self)?;
        let file = json!({ "format": FORMAT, "crc32c": checksum(&contents), "contents": contents });
        let bytes = format!("{file}\n").into_bytes();
        ensure!(
            bytes.len() as u64 <= MANIFEST_BYTES_MAX,
            "the manifest would exceed 256 MiB: divide the tree among several jobs"
        );
        Ok(bytes)
    }

    /// Reads a manifest, which may have been reformatted.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        ensure!(
            bytes.len() as u64 <= MANIFEST_BYTES_MAX,
            "a manifest has at most 256 MiB"
        );
        let text = cairn_protocol::config::text::strip_bom(bytes)?;
        let file: Value = serde_json::from_slice(text).context("the manifest is damaged")?;
        let format = file["format"]
            .as_u64()
            .context("this is no manifest of `dfs backup`")?;
        ensure!(
            format == FORMAT,
            "the manifest has format {format}, and this release reads format {FORMAT}"
        );
        ensure!(
            file["crc32c"] == checksum(&file["contents"]),
            "the manifest is damaged: its checksum is wrong"
        );
        let manifest = Self::deserialize(&file["contents"]).context("the manifest is damaged")?;
        let is_plain = |path: &[u8]| {
            path.is_empty()
                || path
                    .split(|it| *it == b'/')
                    .all(|it| !matches!(it, b"" | b"." | b".."))
        };
        ensure!(
            manifest
                .directories
                .iter()
                .all(|it| is_plain(it.path.bytes())),
            "the manifest is damaged: a path leaves the tree"
        );
        Ok(manifest)
    }

    /// Distinguishes this backup from all others.
    pub(super) fn id(&self) -> String {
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
    use rand::{Rng, SeedableRng};

    use super::Manifest;

    const GOLDEN: &[u8] = include_bytes!("manifest-1.json");

    #[test]
    fn a_manifest_of_format_1_is_read_and_written() {
        let manifest = Manifest::decode(GOLDEN).unwrap();
        assert!(manifest.names.values().flatten().any(|it| it.name == "ada"));
        assert_eq!(manifest.encode().unwrap(), GOLDEN);
        let value: serde_json::Value = serde_json::from_slice(GOLDEN).unwrap();
        let reformatted = format!("\u{feff}{value:#}").replace('\n', "\r\n");
        assert_eq!(Manifest::decode(reformatted.as_bytes()).unwrap(), manifest);
    }

    #[test]
    fn a_damaged_manifest_is_refused_or_means_the_same() {
        let (mut rng, original) = (StdRng::seed_from_u64(85), Manifest::decode(GOLDEN).unwrap());
        for _ in 0..500 {
            let (mut bytes, at) = (GOLDEN.to_vec(), rng.random_range(0..GOLDEN.len()));
            match rng.random_range(0..3) {
                0 => bytes.truncate(at),
                1 => drop(bytes.remove(at)),
                _ => bytes[at] ^= 1 << rng.random_range(0..8),
            }
            assert!(
                Manifest::decode(&bytes)
                    .ok()
                    .is_none_or(|it| it == original),
                "byte {at}"
            );
        }
    }
}
