//! Passes a mount's options to the process that takes it over, in the form of a command line.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf, absolute};

use cairn_daemon::config::duration;
use clap::{Args, Command, FromArgMatches};

use super::Mount;
use super::journal::JournalSetting;
use super::options::{self, Options};
use crate::global::{Global, with_resolved_paths};
use crate::session::complain;

impl Mount {
    /// Adds the settings of the previous process that this command does not name.
    pub(super) fn inherit(&mut self, global: &mut Global, previous: &[u8]) {
        let Some((before, mount, mut options)) = decode(previous) else {
            return complain(
                "note: cannot read the options of the previous process, so only those of this command apply; repeat any that the mount needs, such as wsync",
            );
        };
        options
            .cache_disk_bytes
            .take_if(|_| options.cache_dir.is_none());
        let names_timeout = std::env::args_os().any(|it| it.as_bytes().starts_with(b"--timeout"));
        if !names_timeout {
            global.timeout = options.timeout.unwrap_or(before.timeout);
        }
        if global.cluster.is_empty() {
            global.cluster = before.cluster;
        }
        global.user = global.user.take().or(before.user);
        global.ca = global.ca.take().or(before.ca);
        if global.token_file.is_none()
            && global.certificate.is_none()
            && std::env::var_os("CAIRN_TOKEN").is_none()
        {
            global.token_file = options.token_file.clone().or(before.token_file);
            global.is_token_typed = global.token_file.is_some();
            (global.certificate, global.key) = (before.certificate, before.key);
        }
        if self.log.is_none() && !self.options.iter().any(|it| it.starts_with("log=")) {
            self.log = mount.log.clone().or(options.log.clone());
        }
        self.options.splice(..0, mount.lasting_words(&options));
    }

    /// Encodes this process's settings, independently of its working directory.
    pub(super) fn arguments(&self, global: &Global, options: &Options) -> Vec<u8> {
        let timeout = duration::display(options.timeout.unwrap_or(global.timeout));
        let mut words = vec![
            "dfs".to_owned(),
            "mount".to_owned(),
            "/".to_owned(),
            format!("--timeout={timeout}"),
        ];
        words.extend(global.cluster.iter().map(|it| format!("--cluster={it}")));
        words.extend(global.user.iter().map(|it| format!("--user={it}")));
        words.extend(
            self.lasting_words(options)
                .iter()
                .map(|it| format!("-o{it}")),
        );
        let mut words: Vec<OsString> = words.into_iter().map(Into::into).collect();
        for (flag, path) in [
            ("--log", self.log.as_ref().or(options.log.as_ref())),
            (
                "--token-file",
                options.token_file.as_ref().or(global.token_file.as_ref()),
            ),
            ("--ca", global.ca.as_ref()),
            ("--certificate", global.certificate.as_ref()),
            ("--key", global.key.as_ref()),
        ] {
            words.extend(
                path.into_iter()
                    .flat_map(|it| [flag.into(), anchored(it).into()]),
            );
        }
        words
            .iter()
            .flat_map(|it| [it.as_bytes(), b"\0"].concat())
            .collect()
    }

    /// The words behind `-o` that have no flag in [`Self::arguments`].
    fn lasting_words(&self, options: &Options) -> Vec<String> {
        let size = |name: &str, bytes: Option<u64>| bytes.map(|it| format!("{name}={it}"));
        let directory =
            |name: &str, path: &Path| format!("{name}=\"{}\"", anchored(path).display());
        let own = [
            (self.hard || options.hard).then(|| "hard".to_owned()),
            options.wsync.then(|| "wsync".to_owned()),
            options
                .declare_encrypted
                .then(|| "declare_encrypted".to_owned()),
            size(
                "read_ahead_max",
                options.read_ahead_bytes_max.map(|it| it as u64),
            ),
            size(
                "write_back_max",
                options.write_back_bytes_max.map(|it| it as u64),
            ),
            size("cache_size", options.cache_bytes.map(|it| it as u64)),
            size("cache_disk", options.cache_disk_bytes),
            options
                .cache_dir
                .as_ref()
                .map(|it| directory("cache_dir", it)),
            options.journal.as_ref().map(|it| match it {
                JournalSetting::None => "journal=none".to_owned(),
                JournalSetting::Directory(path) => directory("journal", path),
            }),
        ];
        let mut words: Vec<_> = own
            .into_iter()
            .flatten()
            .chain(options.kernel.clone())
            .collect();
        // Each takeover may repeat the same words.
        words.sort();
        words.dedup();
        words
    }
}

fn anchored(path: &Path) -> PathBuf {
    absolute(path).unwrap_or_else(|_| path.to_owned())
}

fn decode(line: &[u8]) -> Option<(Global, Mount, Options)> {
    let words = line
        .strip_suffix(b"\0")?
        .split(|&it| it == 0)
        .map(OsStr::from_bytes);
    let grammar = Global::augment_args(Command::new("dfs").disable_help_flag(true));
    let grammar = grammar.subcommand(Mount::augment_args(Command::new("mount")));
    let matches = with_resolved_paths(grammar)
        .try_get_matches_from(words)
        .ok()?;
    let global = Global::from_arg_matches(&matches).ok()?;
    let mount = Mount::from_arg_matches(matches.subcommand_matches("mount")?).ok()?;
    let options = options::parse(&mount.options, true).ok()?;
    Some((global, mount, options))
}

#[cfg(test)]
mod tests {
    use super::{decode, options};

    /// The settings after a takeover with these arguments, as it would pass them on.
    fn take_over(previous: &str, next: &str) -> String {
        let encode = |words: &str| format!("dfs mount / {words} ").replace(' ', "\0");
        let (mut global, mut mount, _) = decode(encode(next).as_bytes()).unwrap();
        mount.inherit(&mut global, encode(previous).as_bytes());
        let line = mount.arguments(&global, &options::parse(&mount.options, false).unwrap());
        String::from_utf8(line)
            .unwrap()
            .replace('\0', " ")
            .replace("dfs mount / ", "")
            .trim()
            .to_owned()
    }

    #[test]
    fn a_takeover_inherits_what_it_does_not_name() {
        let first = r#"--hard --cluster=a:1 -o wsync,timeout=3s,journal="/a,b",cache_size=16M,dirsync,log=/l"#;
        let second = take_over(first, "-odirsync");
        assert_eq!(
            second,
            r#"--timeout=3s --cluster=a:1 -ocache_size=16777216 -odirsync -ohard -ojournal="/a,b" -owsync --log /l"#
        );
        assert_eq!(take_over(&second, "--takeover"), second);
        assert_eq!(
            take_over(
                &second,
                "--cluster=b:1 -o soft,nowsync,journal=none,timeout=9s,log=/m"
            ),
            "--timeout=9s --cluster=b:1 -ocache_size=16777216 -odirsync -ojournal=none --log /m"
        );
    }
}
