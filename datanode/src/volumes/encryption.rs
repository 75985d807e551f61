//! Reports which volumes are encrypted, and keeps data off the others if the cluster requires it.

use std::path::PathBuf;

use cairn_daemon::disk::{Disk, Encryption, encryption_of_tree};
use cairn_protocol::messages::encryption::{DirectoryEncryption, EncryptionKind, EncryptionReport};

use super::Volumes;

impl Volumes {
    /// Examines the configured volumes once, because an open volume cannot change disks. Blocks.
    pub(crate) fn detect_encryption(
        &mut self,
        disk: &dyn Disk,
        paths: &[PathBuf],
        is_declared: bool,
    ) {
        for path in paths {
            let is_open = self.store.volumes().iter().any(|it| it.path() == path);
            let found = is_open.then(|| kind(encryption_of_tree(disk, path), is_declared));
            let directory = DirectoryEncryption::new(path, found);
            self.encryption.directories.push(directory);
        }
    }

    pub(crate) fn encryption(&self) -> EncryptionReport {
        self.encryption.clone()
    }

    /// A plain volume still serves, seals and deletes what it has.
    pub(crate) fn require_encryption(&self, is_required: bool) {
        let mut directories = self.encryption.directories.iter();
        // Open volumes are in the order of the settings.
        for volume in self.store.volumes() {
            let directory = directories.find(|it| it.kind.is_some());
            let is_plain = !directory.is_some_and(|it| it.kind().is_sufficient());
            volume.set_barred(is_required && is_plain);
        }
    }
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
