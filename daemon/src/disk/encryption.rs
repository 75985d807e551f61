//! Asks the kernel whether it encrypts a directory, and whether that directory is locked (ADR 61).

use std::fs;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Mode, OFlags, Statx, StatxAttributes, StatxFlags};
use rustix::io::Errno;

/// How the UUIDs begin that cryptsetup gives to its encrypting mappings. Those of dm-verity and
/// dm-integrity begin with `CRYPT-` too, but encrypt nothing.
const CIPHER_UUIDS: [&str; 2] = ["CRYPT-LUKS", "CRYPT-PLAIN-"];

/// Bounds the walk down a stack of block devices.
const DEPTH_MAX: u32 = 16;

/// What the kernel shows of a directory's encryption, from the weakest answer to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Encryption {
    /// It lies on a block device that the kernel does not encrypt.
    None,
    /// Its file system shows no block device, as with btrfs, ZFS and NFS.
    Unknown,
    /// Every device below it is reached through dm-crypt.
    DmCrypt,
    /// It has an fscrypt policy.
    Fscrypt,
}

impl Encryption {
    /// Whether the kernel is known to encrypt it.
    pub fn is_verified(self) -> bool {
        self >= Self::DmCrypt
    }
}

/// The path need not exist: a new directory inherits its parent's encryption.
pub(super) fn detect(path: &Path) -> Encryption {
    match nearest_existing(path) {
        None => Encryption::Unknown,
        Some((_, status)) if has_policy(&status) => Encryption::Fscrypt,
        Some((_, status)) => {
            let number = format!("{}:{}", status.stx_dev_major, status.stx_dev_minor);
            of_device(&Path::new("/sys/dev/block").join(number), 0)
        }
    }
}

/// Whether the path is in an fscrypt directory whose key is absent. A locked directory looks as if
/// it lacked its files, so this tries to create an unnamed one.
pub(super) fn is_locked(path: &Path) -> bool {
    nearest_existing(path).is_some_and(|(directory, status)| {
        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        has_policy(&status)
            && rustix::fs::open(directory, flags, Mode::RUSR).err() == Some(Errno::NOKEY)
    })
}

fn has_policy(status: &Statx) -> bool {
    status.stx_attributes.contains(StatxAttributes::ENCRYPTED)
}

fn nearest_existing(path: &Path) -> Option<(PathBuf, Statx)> {
    for ancestor in path.ancestors() {
        let ancestor = match ancestor.as_os_str().is_empty() {
            true => Path::new("."),
            false => ancestor,
        };
        match rustix::fs::statx(CWD, ancestor, AtFlags::empty(), StatxFlags::TYPE) {
            // The target of a dangling link may lie on another disk, or in a locked directory.
            Err(Errno::NOENT) if ancestor.is_symlink() => {
                return nearest_existing(&ancestor.with_file_name(fs::read_link(ancestor).ok()?));
            }
            Err(Errno::NOENT) => {}
            result => return Some((ancestor.to_owned(), result.ok()?)),
        }
    }
    None
}

/// `device` is a block device's directory in sysfs.
fn of_device(device: &Path, depth: u32) -> Encryption {
    let Some(device) = device.canonicalize().ok().filter(|_| depth < DEPTH_MAX) else {
        return Encryption::Unknown;
    };
    let uuid = fs::read_to_string(device.join("dm/uuid")).unwrap_or_default();
    if CIPHER_UUIDS.iter().any(|start| uuid.starts_with(start)) {
        return Encryption::DmCrypt;
    }
    if device.join("partition").exists() {
        return of_device(&device.join(".."), depth + 1);
    }
    let Ok(slaves) = fs::read_dir(device.join("slaves")) else {
        return Encryption::Unknown;
    };
    let branches = slaves
        .map(|slave| slave.map_or(Encryption::Unknown, |it| of_device(&it.path(), depth + 1)));
    branches.min().unwrap_or(Encryption::None)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn every_branch_of_a_device_must_pass_through_dm_crypt() {
        use Encryption::{DmCrypt, None as Plain, Unknown};

        let sysfs = tempfile::tempdir().unwrap();
        let devices: [(&str, &str, &[&str], Encryption); 13] = [
            ("sda", "", &[], Plain),
            ("sda/sda1", "", &[], Plain),
            ("luks", "CRYPT-LUKS2-0f3a-data\n", &["sda/sda1"], DmCrypt),
            ("swap", "CRYPT-PLAIN-swap\n", &["sda"], DmCrypt),
            ("lvm-on-luks", "LVM-x", &["luks"], DmCrypt),
            ("md0", "", &["luks", "swap"], DmCrypt),
            ("md0/md0p1", "", &[], DmCrypt),
            ("extended", "LVM-y", &["luks", "sda"], Plain),
            ("luks-on-top", "CRYPT-LUKS1-77", &["extended"], DmCrypt),
            ("verity", "CRYPT-VERITY-1", &["sda"], Plain),
            ("integrity", "CRYPT-INTEGRITY-1", &["sda"], Plain),
            ("vanished", "", &["luks", "absent"], Unknown),
            ("cycle", "", &["cycle"], Unknown),
        ];
        for (name, uuid, slaves, _) in devices {
            let device = sysfs.path().join(name);
            fs::create_dir_all(device.join("dm")).unwrap();
            fs::write(device.join("dm/uuid"), uuid).unwrap();
            if name.contains('/') {
                fs::write(device.join("partition"), "1").unwrap();
                continue;
            }
            fs::create_dir(device.join("slaves")).unwrap();
            for slave in slaves {
                let link = device.join("slaves").join(slave.replace('/', "-"));
                symlink(sysfs.path().join(slave), link).unwrap();
            }
        }
        for (name, .., expected) in devices {
            assert_eq!(of_device(&sysfs.path().join(name), 0), expected, "{name}");
        }
    }

    #[test]
    fn a_file_system_without_a_device_is_unknown() {
        assert_eq!(detect("/proc/absent/below".as_ref()), Encryption::Unknown);
        assert!(!is_locked("/proc/absent/below".as_ref()));
    }
}
