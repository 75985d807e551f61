//! What stands behind `-o`: words of mount(8) and fstab(5), and our own.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use cairn_daemon::config::duration;
use cairn_fuse_mount::AccessTimes;
use cairn_protocol::config::path;

use super::journal::JournalSetting;
use crate::{cluster, quantity};

/// What may be read ahead by all open files together, in bytes.
const BUDGET: RangeInclusive<u64> = 2 << 20..=1 << 30;

/// Allowed values of `cache_size`, in bytes.
const CACHE: RangeInclusive<u64> = 16 << 20..=64 << 30;

/// Allowed values of `cache_disk`, in bytes.
const CACHE_DISK: RangeInclusive<u64> = 64 << 20..=64 << 40;

/// Options of one mount.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) read_only: bool,
    pub(super) allow_other: bool,
    /// The local user who stands for the mount's user in the cluster. Both are set, or neither.
    pub(super) uid: Option<u32>,
    pub(super) gid: Option<u32>,
    pub(super) hard: bool,
    /// Whether `nosharecache` or `sharecache` was given last.
    pub(super) nosharecache: Option<bool>,
    /// How long the mount command tries again while the cluster is unreachable.
    pub(super) retry: Option<Duration>,
    /// `_netdev`: an fstab entry that is mounted once the network is up.
    pub(super) is_netdev: bool,
    /// Names are told to the cluster before calls return.
    pub(super) wsync: bool,
    pub(super) journal: Option<JournalSetting>,
    /// Something that the kernel does not show encrypts the journal and the disk cache.
    pub(super) declare_encrypted: bool,
    /// The directory in a snapshot that is mounted instead of the cluster's root.
    pub(super) snapshot: Option<String>,
    pub(super) timeout: Option<Duration>,
    pub(super) log: Option<PathBuf>,
    /// A file with what proves who asks.
    pub(super) token_file: Option<PathBuf>,
    /// Most bytes that are held for what is read ahead.
    pub(super) read_ahead_bytes_max: Option<usize>,
    pub(super) write_back_bytes_max: Option<usize>,
    /// Memory for cached names, attributes and small files.
    pub(super) cache_bytes: Option<usize>,
    /// The directory and the size of the disk cache.
    pub(super) cache_dir: Option<PathBuf>,
    pub(super) cache_disk_bytes: Option<u64>,
    /// Which reads are noted.
    pub(super) access_times: AccessTimes,
    /// Only change how it is mounted already.
    pub(super) remount: bool,
    /// Words that the kernel understands.
    pub(super) kernel: Vec<String>,
}

impl Options {
    /// Whether this option of the kernel is in effect.
    pub(super) fn has(&self, option: &str) -> bool {
        self.kernel.iter().any(|word| word == option)
    }

    /// Whether the mount may exist beside another of the same cluster.
    pub(super) fn is_unshared(&self) -> anyhow::Result<bool> {
        let variable = std::env::var_os("CAIRN_NOSHARECACHE").unwrap_or_default();
        match (self.nosharecache, variable.as_encoded_bytes()) {
            (Some(given), _) => Ok(given),
            (None, b"" | b"0") => Ok(false),
            (None, b"1") => Ok(true),
            (None, _) => bail!("CAIRN_NOSHARECACHE must be 0 or 1"),
        }
    }

    /// The given options that only a new mount can apply.
    pub(super) fn fixed_at_mount(&self) -> Vec<&'static str> {
        let options = [
            ("uid", self.uid.is_some()),
            ("gid", self.gid.is_some()),
            ("hard", self.hard),
            ("wsync", self.wsync),
            ("nosharecache", self.nosharecache == Some(true)),
            ("journal", self.journal.is_some()),
            ("declare_encrypted", self.declare_encrypted),
            ("snapshot", self.snapshot.is_some()),
            ("timeout", self.timeout.is_some()),
            ("log", self.log.is_some()),
            ("token_file", self.token_file.is_some()),
            ("read_ahead_max", self.read_ahead_bytes_max.is_some()),
            ("write_back_max", self.write_back_bytes_max.is_some()),
            ("cache_size", self.cache_bytes.is_some()),
            ("cache_dir", self.cache_dir.is_some()),
            ("cache_disk", self.cache_disk_bytes.is_some()),
        ];
        options
            .into_iter()
            .filter_map(|(name, is_given)| is_given.then_some(name))
            .collect()
    }

    fn unset(&mut self, options: &[&str]) {
        self.kernel.retain(|word| !options.contains(&word.as_str()));
    }
}

/// Reads the list, in which the later of two opposite options wins; `sloppy` lets unknown words pass.
///
/// # Errors
/// The word that is not understood.
pub(super) fn parse(words: &[String], sloppy: bool) -> anyhow::Result<Options> {
    let mut options = Options::default();
    let remounts = words.iter().any(|word| word == "remount");
    for word in &rejoin_quoted(words)? {
        let (key, value) = match word.split_once('=') {
            Some((key, value)) => (key, Some(value)),
            None => (word.as_str(), None),
        };
        match (key, value) {
            ("ro", None) => options.read_only = true,
            ("rw", None) => options.read_only = false,
            ("hard", None) => options.hard = true,
            ("wsync", None) => options.wsync = true,
            ("declare_encrypted", None) => options.declare_encrypted = true,
            ("nowsync", None) => options.wsync = false,
            ("journal", value) => {
                let journal = JournalSetting::parse(value.unwrap_or_default());
                options.journal = Some(journal.with_context(|| format!("mount option `{word}`"))?);
            }
            ("snapshot", value) => {
                let value = value.unwrap_or_default();
                let unquoted = value.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
                let path = Some(unquoted.unwrap_or(value)).filter(|it| it.starts_with('/'));
                let advice = || {
                    format!(
                        "mount option `{word}` needs a path, as in snapshot=/data/.snapshot/monday"
                    )
                };
                options.snapshot = Some(path.with_context(advice)?.to_owned());
            }
            ("nosharecache", None) => options.nosharecache = Some(true),
            ("sharecache", None) => options.nosharecache = Some(false),
            ("_netdev", None) => options.is_netdev = true,
            ("retry", Some("forever")) => options.retry = Some(cluster::FOR_EVER),
            ("retry", Some("0")) => options.retry = Some(Duration::ZERO),
            ("retry", value) => {
                let retry = duration::parse(value.unwrap_or_default()).map_err(anyhow::Error::msg);
                options.retry = Some(retry.with_context(|| format!("mount option `{word}`"))?);
            }
            ("soft", None) => options.hard = false,
            ("allow_other", None) => options.allow_other = true,
            ("uid", _) => options.uid = Some(id(word, value)?),
            ("gid", _) => options.gid = Some(id(word, value)?),
            ("remount", None) => options.remount = true,
            ("timeout", Some(value)) => {
                let timeout = duration::parse(value).map_err(anyhow::Error::msg);
                let timeout = timeout.with_context(|| format!("mount option `{word}`"))?;
                options.timeout = Some(timeout);
            }
            ("log", Some(value)) => {
                let log = path::resolve(value.into());
                options.log = Some(log.with_context(|| format!("mount option `{word}`"))?);
            }
            ("token_file", Some(value)) => options.token_file = Some(value.into()),
            (name @ ("read_ahead_max" | "write_back_max"), Some(value)) => {
                let bytes = quantity::size(value).map_err(anyhow::Error::msg);
                let bytes = bytes.with_context(|| format!("mount option `{word}`"))?;
                if !BUDGET.contains(&bytes) {
                    bail!("mount option `{word}`: the size must be from 2M to 1G, where M is MiB");
                }
                let budget = match name {
                    "read_ahead_max" => &mut options.read_ahead_bytes_max,
                    _ => &mut options.write_back_bytes_max,
                };
                *budget = Some(bytes as usize);
            }
            ("cache_size", Some(value)) => {
                let bytes = quantity::size(value).map_err(anyhow::Error::msg);
                let bytes = bytes.with_context(|| format!("mount option `{word}`"))?;
                if !CACHE.contains(&bytes) {
                    bail!(
                        "mount option `{word}`: the size must be from 16M to 64G, where M is MiB"
                    );
                }
                options.cache_bytes = Some(usize::try_from(bytes)?);
            }
            ("cache_dir", None | Some("")) => {
                bail!("mount option `{word}` needs a directory, as in cache_dir=/var/cache/cairn")
            }
            ("cache_dir", Some(value)) => {
                let unquoted = value.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
                let directory = path::resolve(unquoted.unwrap_or(value).into());
                options.cache_dir =
                    Some(directory.with_context(|| format!("mount option `{word}`"))?);
            }
            ("cache_disk", value) => {
                let bytes = quantity::size(value.unwrap_or_default()).map_err(anyhow::Error::msg);
                let bytes = bytes.with_context(|| format!("mount option `{word}`"))?;
                if !CACHE_DISK.contains(&bytes) {
                    bail!(
                        "mount option `{word}`: the size must be from 64M to 64T, where M is MiB"
                    );
                }
                options.cache_disk_bytes = Some(bytes);
            }
            ("noatime" | "relatime" | "strictatime", None) => {
                options.unset(&["noatime", "relatime", "strictatime"]);
                options.kernel.push(word.clone());
            }
            (
                "suid" | "dev" | "noexec" | "dirsync" | "sync" | "nodiratime" | "nosymfollow",
                None,
            ) => {
                options.kernel.push(word.clone());
            }
            ("nosuid" | "nodev" | "norelatime" | "nostrictatime", None) => {
                options.unset(&[&key[2..]])
            }
            ("exec" | "atime" | "diratime" | "symfollow", None) => {
                options.unset(&[&format!("no{key}")])
            }
            ("async", None) => options.unset(&["sync"]),
            ("context" | "fscontext" | "defcontext" | "rootcontext", Some(_)) => {
                options.kernel.push(word.clone());
            }
            // These are for mount(8) and systemd.
            (
                "" | "defaults" | "auto" | "noauto" | "nofail" | "user" | "nouser" | "users"
                | "nousers" | "owner" | "noowner" | "group" | "nogroup",
                None,
            )
            | ("comment" | "user" | "helper" | "uhelper", Some(_)) => {}
            // These make no difference here. Linux itself ignores `mand` since 5.15.
            (
                "lazytime" | "nolazytime" | "iversion" | "noiversion" | "mand" | "nomand"
                | "silent" | "loud" | "seclabel",
                None,
            ) => {}
            (
                "shared" | "rshared" | "private" | "rprivate" | "slave" | "rslave" | "unbindable"
                | "runbindable",
                None,
            ) if !sloppy => {
                bail!("mount option `{word}`: mount first, then run `mount --make-{word}`");
            }
            ("bind" | "rbind" | "X-mount.subdir", _) => {
                bail!(
                    "mount option `{word}`: name the directory in the source, as in cairn:/home, or use `mount --bind`"
                );
            }
            // When a mount is changed, mount(8) repeats what the kernel's table says of it.
            ("default_permissions", None)
            | ("user_id" | "group_id" | "max_read" | "blksize", Some(_))
                if remounts => {}
            (key, _) if key.starts_with("x-") || key.starts_with("X-") => {}
            _ if sloppy => {}
            _ => bail!("unknown mount option `{word}`; see `dfs mount --help`"),
        }
    }
    if options.cache_disk_bytes.is_some() && options.cache_dir.is_none() {
        bail!("mount option `cache_disk` needs cache_dir=DIR");
    }
    if let (Some(id), None) | (None, Some(id)) = (options.uid, options.gid) {
        bail!("mount options `uid` and `gid` need each other, as in uid={id},gid={id}");
    }
    if options.has("noatime") {
        options.access_times = AccessTimes::Off;
    } else if options.has("nodiratime") {
        options.access_times = AccessTimes::NotOfDirectories;
    }
    Ok(options)
}

fn id(word: &str, value: Option<&str>) -> anyhow::Result<u32> {
    let id = value.and_then(|it| it.parse().ok());
    // The kernel reserves -1.
    id.filter(|&it| it != u32::MAX)
        .with_context(|| format!("mount option `{word}` needs a number, as `id` prints it"))
}

/// Undoes the split at commas between double quotes, as in `context="u:r:t:s0:c1,c2"`.
fn rejoin_quoted(parts: &[String]) -> anyhow::Result<Vec<String>> {
    let is_open = |word: &str| word.matches('"').count() % 2 == 1;
    let mut words: Vec<String> = Vec::new();
    for part in parts {
        match words.last_mut() {
            Some(word) if is_open(word) => *word = format!("{word},{part}"),
            _ => words.push(part.clone()),
        }
    }
    if let Some(word) = words.last().filter(|word| is_open(word)) {
        bail!("mount option `{word}` lacks its closing quote");
    }
    Ok(words)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cairn_fuse_mount::AccessTimes;

    use super::{Options, parse};

    fn words(line: &str) -> Vec<String> {
        line.split(',').map(str::to_owned).collect()
    }

    #[test]
    fn the_cache_size_has_limits() {
        let size = |line| parse(&words(line), false).map(|options| options.cache_bytes);
        assert_eq!(size("cache_size=64M").unwrap(), Some(64 << 20));
        assert!(
            size("cache_size=64")
                .unwrap_err()
                .to_string()
                .contains("from 16M to 64G")
        );
    }

    #[test]
    fn the_disk_cache_needs_a_directory_and_a_sensible_size() {
        let options = parse(&words(r#"cache_dir="/var/a,b",cache_disk=2G"#), false).unwrap();
        assert_eq!(
            (options.cache_dir, options.cache_disk_bytes),
            (Some("/var/a,b".into()), Some(2 << 30))
        );
        for (line, cause) in [
            ("cache_disk=2G", "needs cache_dir"),
            ("cache_dir=", "needs a directory"),
            ("cache_dir=/c,cache_disk=102400", "from 64M to 64T"),
        ] {
            assert!(
                parse(&words(line), true)
                    .unwrap_err()
                    .to_string()
                    .contains(cause),
                "{line}"
            );
        }
    }

    #[test]
    fn words_of_fstab_are_understood() {
        let line = "rw,_netdev,nofail,x-systemd.automount,comment=data,timeout=5m,hard,suid,log=/var/log/m,user=ada,token_file=/etc/t,read_ahead_max=256M,write_back_max=1G";
        let expected = Options {
            hard: true,
            is_netdev: true,
            timeout: Some(Duration::from_secs(300)),
            log: Some("/var/log/m".into()),
            token_file: Some("/etc/t".into()),
            read_ahead_bytes_max: Some(256 << 20),
            write_back_bytes_max: Some(1 << 30),
            kernel: words("suid"),
            ..Options::default()
        };
        assert_eq!(parse(&words(line), false).unwrap(), expected);
        for (line, which) in [
            ("noatime", AccessTimes::Off),
            ("noatime,nodiratime", AccessTimes::Off),
            ("nodiratime", AccessTimes::NotOfDirectories),
            ("noatime,relatime", AccessTimes::On),
        ] {
            let options = parse(&words(line), false).unwrap();
            assert_eq!(options.access_times, which, "{line}");
        }
        assert!(parse(&words("ro,defaults"), false).unwrap().read_only);
        let repeated =
            "ro,nosuid,relatime,remount,user_id=0,group_id=0,default_permissions,allow_other";
        let again = parse(&words(repeated), false).unwrap();
        assert!(again.read_only && again.remount);
        assert!(again.fixed_at_mount().is_empty());
    }

    #[test]
    fn the_later_of_two_opposite_options_wins() {
        let kernel = |line: String| parse(&words(&line), false).unwrap().kernel;
        for (on, off) in [
            ("suid", "nosuid"),
            ("dev", "nodev"),
            ("noexec", "exec"),
            ("sync", "async"),
            ("noatime", "atime"),
            ("nodiratime", "diratime"),
            ("strictatime", "nostrictatime"),
            ("nosymfollow", "symfollow"),
        ] {
            assert_eq!(kernel(format!("{off},{on}")), [on]);
            assert!(kernel(format!("{on},{off}")).is_empty(), "{off}");
        }
    }

    #[test]
    fn a_quoted_value_keeps_its_commas() {
        let context = r#"context="u:r:t:s0:c1,suid,c2""#;
        let options = parse(&words(&format!("{context},noexec")), false).unwrap();
        assert_eq!(options.kernel, [context, "noexec"]);
    }

    #[test]
    fn an_unknown_word_is_named_unless_the_caller_is_sloppy() {
        for word in [
            "bogus",
            "journal",
            "journal=",
            "journal=off",
            "journal=True",
            "context=\"a,ro",
            "X-mount.subdir=a",
            "timeout",
            "timeout=soon",
            "retry",
            "retry=2",
            "ro=1",
            "size=3",
            "user_id=3",
            "uid=3",
            "gid=3",
            "uid=ada",
            "uid=4294967295",
            "read_ahead_max=much",
            "read_ahead_max=1M",
            "read_ahead_max=2G",
            "write_back_max=1M",
        ] {
            let error = parse(&words(word), false).unwrap_err();
            assert!(format!("{error:#}").contains(word), "{error:#}");
        }
        assert_eq!(parse(&words("bogus"), true).unwrap(), Options::default());
    }
}
