//! Attaching to a directory: what is checked before, mount(2) itself, and its options.

use std::ffi::CString;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use fuser::{Config, MountOption, Session, SessionACL};
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount_remount, unmount};

use crate::config::MountConfig;
use crate::farewell::was_killed;
use crate::fuse::{Adapter, THREADS};

/// What the table of mounts says of ours.
const KIND: &str = "fuse.cairn";

/// Checks that something can be mounted there, and clears away what a killed mount process left behind.
///
/// # Errors
/// A sentence that says what to do.
pub fn check_mountpoint(mountpoint: &Path) -> anyhow::Result<()> {
    let shown = mountpoint.display();
    if !Path::new("/dev/fuse").exists() {
        bail!(
            "this machine has no /dev/fuse: load the kernel's module with `modprobe fuse`, or in a container pass `--device /dev/fuse`"
        );
    }
    release_killed(mountpoint)?;
    // The kernel answers for a while with the attributes that it has, but nobody else knows of the space.
    if rustix::fs::statfs(mountpoint).is_err_and(|error| error == Errno::NOTCONN) {
        if let Some(found) = mounted_at(mountpoint)
            && found.kind.starts_with("fuse.")
            && found.kind != KIND
        {
            let kind = found.kind;
            bail!(
                "{shown} is a {kind} mount whose process is gone; clear it with `umount -l {shown}` as root"
            );
        }
        detach(mountpoint).with_context(|| {
            format!("{shown} is the mount of a process that is gone; clear it with `umount -l {shown}` as root")
        })?;
    }
    let metadata = match std::fs::metadata(mountpoint) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            bail!("{shown} does not exist; make it with `mkdir -p {shown}`")
        }
        Err(error) => return Err(error).with_context(|| format!("look at {shown}")),
    };
    if !metadata.is_dir() {
        bail!("{shown} is not a directory; name an empty directory to mount on");
    }
    let path = std::fs::canonicalize(mountpoint).with_context(|| format!("look at {shown}"))?;
    let above = path.parent().map(std::fs::metadata).transpose();
    let above = above.with_context(|| format!("look above {shown}"))?;
    // A subvolume of btrfs is another device and no mount, and an automounter's mount is there to be covered by ours.
    let is_mounted = mounted_at(&path).is_some_and(|found| found.kind != "autofs");
    if is_mounted && above.is_none_or(|above| above.dev() != metadata.dev()) {
        bail!(
            "{shown} is mounted already; unmount it with `dfs umount {shown}`, or name another directory"
        );
    }
    // As `fusermount3` sees it, which mounts for others than root.
    let user = rustix::process::geteuid();
    let is_sticky = metadata.mode() & libc::S_ISVTX != 0;
    if !user.is_root() {
        let writable = access(&path, Access::WRITE_OK);
        if metadata.uid() != user.as_raw() && (is_sticky || writable.is_err()) {
            bail!(
                "{shown} is another user's; name an empty directory of your own, or mount it as root"
            );
        }
        writable.with_context(|| format!("{shown} must be writable for who mounts there"))?;
    }
    let mut entries = std::fs::read_dir(&path).with_context(|| format!("look into {shown}"))?;
    if entries.next().is_some() {
        bail!(
            "{shown} is not empty, and a mount would hide what is in it; name an empty directory"
        );
    }
    Ok(())
}

/// If the process of a mount was killed and cannot end, has the kernel give up what waits for it: all who look there would wait, too.
///
/// # Errors
/// A sentence that says what to do.
pub fn release_killed(mountpoint: &Path) -> anyhow::Result<()> {
    let ours = mounted_at(mountpoint).filter(|found| found.kind == KIND);
    if !ours.is_some_and(|found| was_killed(&found)) {
        return Ok(());
    }
    match unmount(mountpoint, UnmountFlags::FORCE) {
        // Programs are in it, which get errors from now on.
        Ok(()) | Err(Errno::BUSY) => Ok(()),
        Err(error) => Err(error).with_context(|| {
            let shown = mountpoint.display();
            format!("{shown} is the mount of a process that was killed, and programs still wait for it; end both with `umount -f {shown}` as root")
        }),
    }
}

/// As `umount -l`. Who may not unmount asks `fusermount3`, which may.
pub(super) fn detach(mountpoint: &Path) -> anyhow::Result<()> {
    match unmount(mountpoint, UnmountFlags::DETACH) {
        Err(Errno::PERM) => {}
        done => return Ok(done?),
    }
    let done = Command::new("fusermount3")
        .args(["-u", "-z", "--"])
        .arg(mountpoint)
        .output()
        .context("run fusermount3")?;
    anyhow::ensure!(
        done.status.success(),
        "{}",
        String::from_utf8_lossy(&done.stderr).trim_end()
    );
    Ok(())
}

/// A table of the kernel, in which anybody may have put a name that is not UTF-8.
pub(crate) fn read_table(path: &str) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&std::fs::read(path)?).into_owned())
}

/// Whether a cluster is mounted there, be its process alive or not.
pub fn is_mount(mountpoint: &Path) -> bool {
    mounted_at(mountpoint).is_some_and(|found| found.kind == KIND)
}

/// What the kernel's table of mounts says of one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// `fuse.cairn`, `ext4`, ….
    pub(crate) kind: String,
    /// Major and minor number, as `0:51`.
    pub(crate) device: String,
    /// Who mounted it, if it is one in user space.
    pub(crate) user: Option<u32>,
}

/// What is mounted there, if anything is. Does not ask the mount itself, which may be dead or keep others out.
pub(crate) fn mounted_at(mountpoint: &Path) -> Option<Entry> {
    let path = std::fs::canonicalize(mountpoint).or_else(|_| {
        // The directory above can be asked for its real path.
        let path = std::path::absolute(mountpoint)?;
        match (path.parent(), path.file_name()) {
            (Some(above), Some(name)) => Ok(std::fs::canonicalize(above)?.join(name)),
            _ => io::Result::Ok(path),
        }
    });
    let table = read_table("/proc/self/mountinfo").ok()?;
    find(&table, &path.ok()?.to_string_lossy())
}

/// The last mount on a path hides those before it.
fn find(table: &str, path: &str) -> Option<Entry> {
    // As the kernel escapes them, see getmntent(3).
    let path = ['\\', ' ', '\t', '\n']
        .into_iter()
        .fold(path.to_owned(), |path, special| {
            path.replace(special, &format!("\\{:03o}", u32::from(special)))
        });
    let entry = |line: &str| {
        let (mount, source) = line.split_once(" - ")?;
        let mut mount = mount.split(' ').skip(2);
        let (device, shown) = (mount.next()?, mount.nth(1)?);
        let options = source.rsplit(' ').next()?.split(',');
        let mut user = options.filter_map(|option| option.strip_prefix("user_id="));
        (shown == path).then_some(Entry {
            kind: source.split(' ').next()?.to_owned(),
            device: device.to_owned(),
            user: user.next_back().and_then(|id| id.parse().ok()),
        })
    };
    table.lines().filter_map(entry).next_back()
}

/// Where this machine has a mount of the same source already.
pub fn mounted_before(source: &str) -> Option<PathBuf> {
    let table = read_table("/proc/self/mountinfo").ok()?;
    find_source(&table, source)
}

fn find_source(table: &str, source: &str) -> Option<PathBuf> {
    table.lines().find_map(|line| {
        let (mount, of) = line.split_once(" - ")?;
        let mut of = of.split(' ');
        let same = of.next() == Some(KIND) && of.next() == Some(source);
        let shown = mount.split(' ').nth(4).filter(|_| same)?;
        Some(shown.replace("\\040", " ").into())
    })
}

/// Mounts, and greets the kernel. Who may not mount asks `fusermount3`, which may.
///
/// # Errors
/// A sentence that says what to do.
pub(super) fn mount(adapter: Adapter, config: &MountConfig) -> anyhow::Result<Session<Adapter>> {
    let shown = config.mountpoint.display();
    let session = match mount_directly(config) {
        Ok(Some(device)) => {
            let options = session_options(config);
            Session::from_fd(adapter, device, options.acl, options)
        }
        Ok(None) => Session::new(adapter, &config.mountpoint, &session_options(config)),
        Err(error) => Err(error),
    };
    session.map_err(|error| {
        let way_out = way_out(&error);
        // `fusermount3` ends its reason with a line feed.
        let reason = error.to_string();
        anyhow::anyhow!("mount on {shown}{way_out}: {}", reason.trim_end())
    })
}

/// What somebody who may not mount can do about it.
fn way_out(error: &io::Error) -> &'static str {
    let reason = error.to_string();
    if rustix::process::geteuid().is_root() {
        // Not found is `fusermount3`, which root asks only after a refusal.
        let is_refused =
            error.kind() == io::ErrorKind::NotFound || reason.contains("Operation not permitted");
        return match is_refused {
            true => ": root needs CAP_SYS_ADMIN; give a container `--cap-add SYS_ADMIN`",
            false => "",
        };
    }
    match error.kind() {
        io::ErrorKind::NotFound => {
            ": only root may mount by itself; run it as root, or install fuse3 for `fusermount3`"
        }
        _ if reason.contains("user_allow_other") => {
            ": others may use it if root puts a line `user_allow_other` into /etc/fuse.conf; or leave `allow_other` out"
        }
        io::ErrorKind::PermissionDenied => {
            ": this user may not open /dev/fuse; run it as root, or have root do `chmod 666 /dev/fuse` and install fuse3"
        }
        _ if reason.contains("Operation not permitted") => {
            ": `fusermount3` mounts for others than root only if root has done `chmod u+s` on it"
        }
        _ => "",
    }
}

/// The kernel's end of the new mount; `None` if this process may not mount.
fn mount_directly(config: &MountConfig) -> io::Result<Option<OwnedFd>> {
    if !rustix::process::geteuid().is_root() {
        return Ok(None);
    }
    let device: File = OpenOptions::new()
        .read(true)
        .write(true)
        .open("/dev/fuse")?;
    let mut data = format!(
        "fd={},rootmode={:o},user_id={},group_id={},default_permissions",
        device.as_raw_fd(),
        libc::S_IFDIR,
        rustix::process::getuid().as_raw(),
        rustix::process::getgid().as_raw(),
    );
    if config.allow_other {
        data.push_str(",allow_other");
    }
    let data = CString::new(data).map_err(io::Error::other)?;
    let flags = flags(config.read_only, &config.kernel_options);
    let mounted = rustix::mount::mount(
        config.source.as_str(),
        &config.mountpoint,
        KIND,
        flags,
        data.as_c_str(),
    );
    match mounted {
        Ok(()) => Ok(Some(device.into())),
        // Root of a container, say.
        Err(Errno::PERM) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Files of a cluster may have been made by anybody who reaches it: set-user-id and devices count only if that is asked for.
fn flags(read_only: bool, options: &[String]) -> MountFlags {
    let mut flags = MountFlags::NOSUID | MountFlags::NODEV;
    flags.set(MountFlags::RDONLY, read_only);
    for option in options {
        match option.as_str() {
            "nosuid" => flags.insert(MountFlags::NOSUID),
            "suid" => flags.remove(MountFlags::NOSUID),
            "nodev" => flags.insert(MountFlags::NODEV),
            "dev" => flags.remove(MountFlags::NODEV),
            "noexec" => flags.insert(MountFlags::NOEXEC),
            "exec" => flags.remove(MountFlags::NOEXEC),
            "noatime" => flags.insert(MountFlags::NOATIME),
            "dirsync" => flags.insert(MountFlags::DIRSYNC),
            "sync" => flags.insert(MountFlags::SYNCHRONOUS),
            // The caller knows only these.
            _ => {}
        }
    }
    flags
}

/// Changes whether a mount is read-only, and what the kernel checks there.
///
/// # Errors
/// No cluster is mounted there, or the system's reason.
pub fn remount(mountpoint: &Path, read_only: bool, options: &[String]) -> anyhow::Result<()> {
    // The kernel would change any other file system just as well, and make it nosuid.
    if !is_mount(mountpoint) {
        bail!(
            "{} is not where a cluster is mounted; `findmnt -t {KIND}` lists those, and without `remount` one is mounted",
            mountpoint.display()
        );
    }
    mount_remount(mountpoint, flags(read_only, options), "")
        .with_context(|| format!("change how {} is mounted", mountpoint.display()))
}

fn session_options(config: &MountConfig) -> Config {
    let mut mount_options = vec![
        MountOption::FSName(config.source.clone()),
        MountOption::Subtype("cairn".to_owned()),
        MountOption::DefaultPermissions,
    ];
    if config.read_only {
        mount_options.push(MountOption::RO);
    }
    for option in &config.kernel_options {
        mount_options.push(match option.as_str() {
            "nosuid" => MountOption::NoSuid,
            "suid" => MountOption::Suid,
            "nodev" => MountOption::NoDev,
            "dev" => MountOption::Dev,
            "noexec" => MountOption::NoExec,
            "exec" => MountOption::Exec,
            "noatime" => MountOption::NoAtime,
            "dirsync" => MountOption::DirSync,
            "sync" => MountOption::Sync,
            other => MountOption::CUSTOM(other.to_owned()),
        });
    }
    let mut options = Config::default();
    options.mount_options = mount_options;
    options.n_threads = Some(THREADS);
    options.clone_fd = true;
    if config.allow_other {
        options.acl = SessionACL::All;
    }
    options
}

#[cfg(test)]
mod tests {
    use rustix::mount::MountFlags;

    use std::path::Path;

    use super::{Entry, find, find_source, flags};

    #[test]
    fn the_table_of_mounts_tells_ours_from_others() {
        let table = "25 1 8:1 / / rw,relatime shared:1 - ext4 /dev/vda rw\n\
            90 25 0:50 / /mnt/a rw - fuse.sshfs host:/ rw\n\
            91 25 0:51 / /mnt/a rw,nosuid - fuse.cairn host:9000 rw,user_id=0\n\
            92 25 0:52 / /mnt/with\\040space rw - fuse x rw\n\
            93 25 0:53 / /mnt/\\134\\011\\012 rw - tmpfs x rw\n";
        let ours = Entry {
            kind: "fuse.cairn".to_owned(),
            device: "0:51".to_owned(),
            user: Some(0),
        };
        assert_eq!(find(table, "/mnt/a").unwrap(), ours);
        assert_eq!(find(table, "/mnt/with space").unwrap().kind, "fuse");
        assert_eq!(find(table, "/mnt/\\\t\n").unwrap().kind, "tmpfs");
        assert_eq!(find(table, "/mnt"), None);
        assert_eq!(find("nonsense - \n - ", "/mnt"), None);
        let before = |source| find_source(table, source);
        assert_eq!(before("host:9000").as_deref(), Some(Path::new("/mnt/a")));
        assert_eq!(before("host:/"), None, "another kind");
    }

    #[test]
    fn set_ids_and_devices_count_only_if_asked_for() {
        let words = |line: &str| line.split(',').map(str::to_owned).collect::<Vec<_>>();
        let safe = MountFlags::NOSUID | MountFlags::NODEV;
        assert_eq!(flags(false, &[]), safe);
        assert_eq!(
            flags(true, &words("noexec")),
            safe | MountFlags::RDONLY | MountFlags::NOEXEC
        );
        assert_eq!(flags(false, &words("suid,dev")), MountFlags::empty());
    }
}
