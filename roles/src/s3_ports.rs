//! The S3 ports of `dfs up`, and the secret that its users share. Unless the ports were asked for,
//! they never keep it from starting.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use cairn_client::discovery::{DEFAULT_PORT, process_caller};

use super::hdfs_ports::free_or_other;
use super::layout::{Layout, loopback, port_of};
use super::security;
use crate::authority::write_key;

/// For a cluster on the default port.
const S3_PORT: u16 = 9878;

/// For other clusters: above the ports of 64 datanodes.
const PORT_OFFSET: u16 = 78;

/// The highest `--port`. A port that the kernel chose can be higher.
const PORT_MAX: u16 = 65_400;

/// One address for each namenode, or none.
pub(super) async fn choose(asked: Option<u16>, layout: &Layout) -> anyhow::Result<Vec<String>> {
    let count = layout.namenodes.len();
    let from = |first: u16| (first..).take(count).map(loopback).collect();
    let first = layout.namenodes.first().context("up.toml: no namenode")?;
    match asked {
        Some(0) => Ok(Vec::new()),
        Some(port) => Ok(from(port)),
        None if port_of(first)? == DEFAULT_PORT => free_or_other(from(S3_PORT), layout).await,
        None => free_or_other(from(port_of(first)?.min(PORT_MAX) + PORT_OFFSET), layout).await,
    }
}

pub(super) fn secret_file(folder: &Path) -> PathBuf {
    folder.join("s3-secret")
}

/// The secret is random, so that a web page cannot sign requests to the loopback port.
pub(super) fn prepare(layout: &Layout, folder: &Path) -> anyhow::Result<()> {
    let file = secret_file(folder);
    if layout.secure || layout.s3.is_empty() || file.exists() {
        return Ok(());
    }
    write_key(&file, &format!("{:032x}\n", rand::random::<u128>()))
}

/// The lines that set up an S3 client in another shell.
pub(super) fn instructions(layout: &Layout, folder: &Path) -> Vec<String> {
    let Some(first) = layout.s3.first() else {
        return Vec::new();
    };
    if layout.secure {
        let ca = security::of(folder, security::OPERATOR).ca;
        return vec![
            format!(
                "  export AWS_ENDPOINT_URL=https://{first} AWS_CA_BUNDLE={}",
                ca.display()
            ),
            "  dfs token issue USER --s3    prints the two other variables that `aws s3 ls` needs"
                .to_owned(),
        ];
    }
    let secret = fs::read_to_string(secret_file(folder)).unwrap_or_default();
    let (uid, secret) = (process_caller().uid, secret.trim());
    // Some clients refuse an access key of fewer than 3 characters.
    vec![format!(
        "  export AWS_ENDPOINT_URL=http://{first} AWS_ACCESS_KEY_ID={uid:03} AWS_SECRET_ACCESS_KEY={secret}"
    )]
}
