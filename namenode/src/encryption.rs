//! Examines this namenode's directory, and stops a plain namenode of a cluster that requires
//! encryption (ADR 61).

use std::path::Path;
use std::time::Duration;

use anyhow::{bail, ensure};
use cairn_daemon::disk::{Disk, Encryption, encryption_of_tree};
use cairn_protocol::messages::encryption::{DirectoryEncryption, EncryptionKind, EncryptionReport};
use tokio_util::sync::CancellationToken;

use crate::consensus::group::Group;
use crate::store::Read;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Blocks.
pub(crate) fn detect(disk: &dyn Disk, directory: &Path, is_declared: bool) -> EncryptionReport {
    let found = kind(encryption_of_tree(disk, directory), is_declared);
    EncryptionReport {
        directories: vec![DirectoryEncryption::new(directory, Some(found))],
    }
}

/// Fails unless a copy of the metadata may be written to `directory`, which need not exist. Blocks.
pub fn check_target(disk: &dyn Disk, directory: &Path, is_declared: bool) -> anyhow::Result<()> {
    ensure!(
        is_declared || disk.encryption(directory).is_verified(),
        "the cluster requires encryption, and {} is not known to be encrypted: choose a directory on \
         dm-crypt or fscrypt, or pass --declare-encrypted if something else encrypts it",
        directory.display()
    );
    Ok(())
}

/// Fails once the cluster requires what this namenode lacks. That happens if its directory was
/// moved, or if it was being added while the requirement was set.
pub(crate) async fn enforce(
    group: Group,
    own: EncryptionReport,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let Some(objection) = own.objection() else {
        stop.cancelled().await;
        return Ok(());
    };
    let is_required = || {
        let cluster = group.state().store().snapshot().cluster_record();
        cluster.is_ok_and(|it| it.requires_encryption)
    };
    let checks = async {
        // A namenode that is catching up may see a requirement that has been lifted since.
        while !(is_required() && group.linearize().await.is_ok() && is_required()) {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        bail!(
            "the cluster requires encryption, but {objection}: move it to an encrypted disk and wipe \
             this one, or set `declare_encrypted` if something that the kernel does not show encrypts it"
        )
    };
    stop.run_until_cancelled(checks).await.unwrap_or(Ok(()))
}

fn kind(found: Encryption, is_declared: bool) -> EncryptionKind {
    match found {
        Encryption::Fscrypt => EncryptionKind::Fscrypt,
        Encryption::DmCrypt => EncryptionKind::DmCrypt,
        _ if is_declared => EncryptionKind::Declared,
        Encryption::Unknown => EncryptionKind::Unknown,
        Encryption::None => EncryptionKind::None,
    }
}
