//! Ways of typing that fingers bring along and the grammar has no words for: `hdfs dfs` puts a dash before its commands
//! and only one before long options, and `tail -5` is older than options with values.

use std::ffi::OsString;

use clap::error::ErrorKind;

use crate::arguments::grammar;

/// Options before the command that have a value behind them.
pub(crate) const WITH_VALUE: [&str; 7] = [
    "--cluster",
    "--user",
    "--timeout",
    "--ca",
    "--token-file",
    "--certificate",
    "--key",
];

/// Commands of `hdfs dfs` that are one of ours with an option or a subcommand.
const JOINED: [(&str, [&str; 2]); 11] = [
    ("allowSnapshot", ["snapshot", "allow"]),
    ("disallowSnapshot", ["snapshot", "disallow"]),
    ("createSnapshot", ["snapshot", "create"]),
    ("deleteSnapshot", ["snapshot", "rm"]),
    ("renameSnapshot", ["snapshot", "rename"]),
    ("snapshotDiff", ["snapshot", "diff"]),
    ("lsSnapshottableDir", ["snapshot", "ls"]),
    ("rmr", ["rm", "-r"]),
    ("lsr", ["ls", "-R"]),
    ("dus", ["du", "-s"]),
    ("moveFromLocal", ["put", "--remove-source"]),
];

const QUOTAS: &str = "`dfs quota` sets, clears and lists quotas, and `dfs count -q` shows them";
const STOPPING: &str = "to stop a cluster of `dfs up`, press Ctrl-C where it runs, or `kill` that process; the data is kept";

/// Commands that people know from HDFS and elsewhere, and what there is instead.
const ADVICE: [(&str, &str); 17] = [
    (
        "restore",
        "use `dfs trash restore`, `dfs snapshot restore`, `dfs backup restore` or `dfs namenode recover`",
    ),
    (
        "undelete",
        "`dfs trash ls` lists deleted files, and `dfs trash restore` brings them back",
    ),
    (
        "upgrade",
        "`dfs admin upgrade` raises the feature level once every node runs the new version",
    ),
    ("version", "use `dfs --version`"),
    ("down", STOPPING),
    ("stop", STOPPING),
    (
        "dfsadmin",
        "use `dfs status`, `dfs admin`, `dfs datanode` or `dfs namenode`",
    ),
    (
        "haadmin",
        "use `dfs namenode list` and `dfs namenode transfer`",
    ),
    (
        "balancer",
        "datanodes are balanced automatically (balance_threshold of the namenodes)",
    ),
    (
        "safemode",
        "there is no safe mode: files are readable as soon as there is a leader, and `dfs admin pause` stops deletion and repair",
    ),
    (
        "expunge",
        "`dfs trash purge /` empties your trash; as the superuser, that of every user",
    ),
    ("setQuota", QUOTAS),
    ("setSpaceQuota", QUOTAS),
    ("clrQuota", QUOTAS),
    ("ec", STORAGE),
    ("storagepolicies", STORAGE),
    ("mover", STORAGE),
];

const FSCK: &str = "`dfs fsck` lists the files that are at risk, and the console shows where a file's replicas are";
const STORAGE: &str = "`dfs storage` sets and shows erasure codes and storage classes";

/// Options of its commands that ask for what is not here.
const ADVICE_ON_OPTIONS: [(&str, &str, &str); 7] = [
    ("fsck", "-files", FSCK),
    ("fsck", "-blocks", FSCK),
    ("fsck", "-locations", FSCK),
    ("count", "-u", QUOTAS),
    ("count", "-t", STORAGE),
    ("count", "-e", STORAGE),
    ("ls", "-e", STORAGE),
];

/// What to say to somebody who types what only other programs have.
pub(crate) fn advice(line: &[OsString]) -> Option<String> {
    let place = place_of_command(line)?;
    let word = line.get(place)?.to_str()?;
    let options = line.iter().skip(place + 1).filter_map(|word| word.to_str());
    let options: Vec<&str> = options.take_while(|word| *word != "--").collect();
    let on_option = ADVICE_ON_OPTIONS.iter().find(|(command, option, _)| {
        word.trim_start_matches('-') == *command && options.contains(option)
    });
    if let Some((_, option, instead)) = on_option {
        return Some(format!("{word} {option}: {instead}"));
    }
    if word == "--version" {
        return None;
    }
    let bare = word.trim_start_matches('-');
    let (_, instead) = ADVICE.iter().find(|(name, _)| *name == bare)?;
    Some(format!("{word}: {instead}"))
}

/// Long options with one dash, by command.
const LONG: [(&str, &str, &str); 5] = [
    ("rm", "-skipTrash", "--skip-trash"),
    ("rm", "-safely", "--safely"),
    (
        "rmdir",
        "-ignore-fail-on-non-empty",
        "--ignore-fail-on-non-empty",
    ),
    ("getmerge", "-nl", "--newline"),
    ("getmerge", "-skip-empty-file", "--skip-empty-file"),
];

/// Options of `hdfs dfs` that change nothing here, by command, and whether a value stands behind them: no checksum is ever left out, nothing is
/// written in another way, as many threads work as can, and sums never include snapshots.
const IDLE: [(&str, &str, bool); 24] = [
    ("cat", "-ignoreCrc", false),
    ("text", "-ignoreCrc", false),
    ("get", "-ignoreCrc", false),
    ("get", "-crc", false),
    ("copyToLocal", "-ignoreCrc", false),
    ("copyToLocal", "-crc", false),
    ("put", "-l", false),
    ("put", "-d", false),
    ("put", "-t", true),
    ("copyFromLocal", "-l", false),
    ("copyFromLocal", "-d", false),
    ("copyFromLocal", "-t", true),
    ("put", "-q", true),
    ("copyFromLocal", "-q", true),
    ("get", "-t", true),
    ("get", "-q", true),
    ("copyToLocal", "-t", true),
    ("copyToLocal", "-q", true),
    ("cp", "-t", true),
    ("cp", "-q", true),
    ("count", "-x", false),
    ("tail", "-s", true),
    ("ls", "-q", false),
    ("du", "-x", false),
];

/// What `hdfs dfs` has without an option in front of it, or with an option that is none here. Only behind a dash: without it the words are
/// those of coreutils.
fn in_words_of_hdfs(command: &str, words: Vec<OsString>) -> Vec<OsString> {
    let mut line = Vec::with_capacity(words.len() + 1);
    // There nothing takes the place of a file unless it is said to.
    let is_option = |word: &OsString| word == "-f" || word == "-n";
    if matches!(command, "mv" | "cp") && !words.iter().any(is_option) {
        line.push("--no-clobber".into());
    }
    // Directories are copied, the number of replicas is that of all files below, and only what is empty is touched, without a word; scripts take
    // apart what the others print.
    if matches!(
        command,
        "ls" | "stat" | "du" | "df" | "cp" | "setrep" | "touchz"
    ) {
        line.push("--as-hdfs".into());
    }
    // HDFS takes any name.
    if matches!(command, "chown" | "chgrp" | "setfacl") {
        line.push("--add-names".into());
    }
    let is_other = |word: &OsString| word == "-f" || word == "-s";
    let says_how_much =
        |word: &OsString| word.as_encoded_bytes().starts_with(b"-") && !is_other(word);
    if matches!(command, "head" | "tail") && !words.iter().any(says_how_much) {
        line.extend(["-c", "1K"].map(OsString::from));
    }
    let before = line.len();
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        let text = word.to_str().unwrap_or_default();
        let idle = IDLE
            .iter()
            .find(|(of, option, _)| *of == command && *option == text);
        if let Some((_, _, has_value)) = idle {
            if *has_value {
                words.next();
            }
            continue;
        }
        let is_first = line.len() == before;
        match (command, text) {
            ("cp", text) if text.starts_with("-p") && text.len() > 2 => {
                line.push("-p".into());
                if text.contains('x') {
                    line.push("--xattrs".into());
                }
            }
            // It is done when this returns.
            ("truncate", "-w") => {}
            // It makes no file longer.
            ("truncate", text) if is_first && !text.starts_with('-') => {
                line.extend(["-s".into(), format!("<{text}").into()])
            }
            ("stat", text) if is_first && text.contains('%') => line.extend(["-c".into(), word]),
            _ => line.push(word),
        }
    }
    line
}

/// Commands that have files of this machine among their words, which HDFS names as addresses, too.
const LOCAL: [&str; 8] = [
    "put",
    "copyFromLocal",
    "moveFromLocal",
    "append",
    "appendToFile",
    "get",
    "copyToLocal",
    "getmerge",
];

/// The path of `file:///path`.
fn without_scheme(word: OsString) -> OsString {
    let path = word.to_str().and_then(|text| text.strip_prefix("file://"));
    match path.filter(|path| path.starts_with('/')) {
        Some(path) => path.into(),
        None => word,
    }
}

/// The same line in the words of the grammar.
pub(crate) fn translated(line: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut line: Vec<OsString> = line.collect();
    let Some(place) = place_of_command(&line) else {
        return line;
    };
    let mut rest = line.split_off(place).into_iter();
    let command = rest.next().unwrap_or_default();
    let word = command.to_str().unwrap_or_default();
    let joined = JOINED
        .iter()
        .find(|(name, _)| *name == word.trim_start_matches('-'));
    let has_local = LOCAL.contains(&word.trim_start_matches('-'));
    let dashed = word.strip_prefix('-').filter(|name| name.len() > 1);
    let is_dashed = dashed.is_some();
    let mut words: Vec<OsString> = Vec::new();
    match (joined, dashed) {
        (Some((_, [name, option])), _) => {
            line.push(name.into());
            words.push(option.into());
        }
        (None, Some("help" | "usage")) => {
            line.extend(rest.next().map(|of| {
                let of = of.to_string_lossy();
                OsString::from(of.trim_start_matches('-'))
            }));
            line.push("--help".into());
            return line;
        }
        // What is longer than flags can sensibly be was meant as a command, and is told to be none.
        (None, Some(name)) if name.len() > 2 || is_command(name) => line.push(name.into()),
        (None, _) => line.push(command),
    }
    let name = line[place].to_string_lossy().into_owned();
    words.extend(rest);
    if has_local {
        words = words.into_iter().map(without_scheme).collect();
    }
    if is_dashed {
        words = in_words_of_hdfs(&name, words);
    }
    extend_with_options(&mut line, &name, words.into_iter());
    line
}

/// Whether the parser has printed help for an `-h` that stands beside operands or other options. It
/// then meant something else, as in `chown -Rh`, and exit 0 would say that the work was done.
pub(crate) fn is_misread_help(error: &clap::Error, line: &[OsString]) -> bool {
    if error.kind() != ErrorKind::DisplayHelp {
        return false;
    }
    let (mut command, mut words) = (grammar(), line.iter().skip(1));
    let mut has_others = false;
    while let Some(word) = words.next() {
        let name = word
            .to_str()
            .unwrap_or_default()
            .split('=')
            .next()
            .unwrap_or_default();
        match command.find_subcommand(word) {
            Some(below) if !has_others => command = below.clone(),
            _ if word == "--help" || (word == "help" && command.has_subcommands()) => return false,
            _ if WITH_VALUE.contains(&name) && word == name => drop(words.next()),
            _ => has_others |= word != "-h" && !WITH_VALUE.contains(&name),
        }
    }
    has_others
}

/// Behind the options of every command.
fn place_of_command(line: &[OsString]) -> Option<usize> {
    let mut words = line.iter().enumerate().skip(1);
    while let Some((place, word)) = words.next() {
        if !word.as_encoded_bytes().starts_with(b"--") {
            return Some(place);
        }
        if WITH_VALUE.iter().any(|option| word == option) {
            words.next();
        }
    }
    None
}

pub(crate) fn is_command(name: &str) -> bool {
    let grammar = grammar();
    grammar.find_subcommand(name).is_some()
}

fn extend_with_options(
    line: &mut Vec<OsString>,
    command: &str,
    rest: impl Iterator<Item = OsString>,
) {
    let (mut options, mut is_value) = (true, false);
    for word in rest {
        let text = word.to_str().unwrap_or_default();
        options &= text != "--";
        if options && !is_value {
            let long = LONG
                .iter()
                .find(|(of, long, _)| *of == command && *long == text);
            if let Some((_, _, ours)) = long {
                line.push(ours.into());
                continue;
            }
            let number = text.strip_prefix('-').unwrap_or_default();
            let digits = number.trim_end_matches('f');
            let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
            let follows = match number.len() - digits.len() {
                0 => Some(false),
                1 if command == "tail" => Some(true),
                _ => None,
            };
            if is_number
                && matches!(command, "head" | "tail")
                && let Some(follows) = follows
            {
                line.extend(["-n".into(), digits.into()]);
                line.extend(follows.then(|| "-f".into()));
                continue;
            }
        }
        // What stands behind these is theirs, also with a dash.
        is_value = matches!(text, "-n" | "-c" | "--lines" | "--bytes");
        line.push(word);
    }
}

#[cfg(test)]
mod tests {
    use super::{advice, translated};

    #[test]
    fn a_short_help_flag_beside_operands_is_a_usage_error() {
        let is_misread = |line: &str| {
            let words: Vec<_> = line
                .split_whitespace()
                .map(std::ffi::OsString::from)
                .collect();
            super::is_misread_help(
                &super::grammar().try_get_matches_from(&words).unwrap_err(),
                &words,
            )
        };
        for line in [
            "dfs -h",
            "dfs --user u rm -h",
            "dfs expire set -h",
            "dfs rm -r /a --help",
            "dfs help rm",
        ] {
            assert!(!is_misread(line), "{line}");
        }
        for line in [
            "dfs chown -Rh 1 /a",
            "dfs rm /a -h",
            "dfs touch -h /a",
            "dfs -h rm /a",
            "dfs rm -h help",
        ] {
            assert!(is_misread(line), "{line}");
        }
    }

    #[test]
    fn down_and_stop_say_how_a_cluster_is_stopped() {
        for word in ["down", "stop"] {
            let said = advice(&["dfs".into(), word.into()]).unwrap();
            assert!(said.contains("Ctrl-C"), "{said}");
            assert_eq!(advice(&["dfs".into(), "ls".into(), word.into()]), None);
        }
    }

    fn translate(line: &str) -> String {
        let words = translated(line.split(' ').map(Into::into));
        let words: Vec<&str> = words.iter().map(|word| word.to_str().unwrap()).collect();
        words.join(" ")
    }

    #[test]
    fn the_words_of_hdfs_are_understood() {
        for (typed, meant) in [
            ("dfs -ls /", "dfs ls --as-hdfs /"),
            ("dfs -lsr /", "dfs ls --as-hdfs -R /"),
            ("dfs -du -s -h /", "dfs du --as-hdfs -s -h /"),
            ("dfs -tail -f /x", "dfs tail -c 1K -f /x"),
            ("dfs -tail -5 /x", "dfs tail -n 5 /x"),
            ("dfs -tail -f -s 3 /x", "dfs tail -c 1K -f /x"),
            ("dfs -rmr -skipTrash /x", "dfs rm -r --skip-trash /x"),
            (
                "dfs --cluster a --user root -mkdir -p /x",
                "dfs --cluster a --user root mkdir -p /x",
            ),
            ("dfs -copyFromLocal -f a /b", "dfs copyFromLocal -f a /b"),
            ("dfs -rm -r -skipTrash /x", "dfs rm -r --skip-trash /x"),
            ("dfs -rmr /x", "dfs rm -r /x"),
            ("dfs moveFromLocal x /y", "dfs put --remove-source x /y"),
            ("dfs -getmerge -nl /x y", "dfs getmerge --newline /x y"),
            ("dfs -cat -ignoreCrc /x", "dfs cat /x"),
            ("dfs -put -l -t 4 -q 9 -f x /y", "dfs put -f x /y"),
            (
                "dfs -cp -ptopax /x /y",
                "dfs cp --no-clobber --as-hdfs -p --xattrs /x /y",
            ),
            ("dfs -cp -f -p -t 3 /x /y", "dfs cp --as-hdfs -f -p /x /y"),
            ("dfs -setrep -R -w 3 /x", "dfs setrep --as-hdfs -R -w 3 /x"),
            ("dfs -mv /x /y", "dfs mv --no-clobber /x /y"),
            ("dfs -truncate -w 5 /x", "dfs truncate -s <5 /x"),
            (
                "dfs -stat %n:%s /x /%y",
                "dfs stat --as-hdfs -c %n:%s /x /%y",
            ),
            ("dfs -put file:///a /b", "dfs put /a /b"),
            ("dfs cp file:///a /b", "dfs cp file:///a /b"),
            ("dfs -df -h", "dfs df --as-hdfs -h"),
            ("dfs -help ls", "dfs ls --help"),
            ("dfs -help", "dfs --help"),
            ("dfs -frob", "dfs frob"),
            ("dfs tail -5 /x", "dfs tail -n 5 /x"),
            ("dfs tail -5f /x", "dfs tail -n 5 -f /x"),
            ("dfs tail -n -5 /x", "dfs tail -n -5 /x"),
            ("dfs head -- -5", "dfs head -- -5"),
        ] {
            assert_eq!(translate(typed), meant);
        }
    }

    #[test]
    fn administrators_of_hdfs_hear_what_there_is_instead() {
        let told = |line: &str| {
            let words: Vec<_> = line.split(' ').map(Into::into).collect();
            super::advice(&words)
        };
        for line in [
            "dfs -dfsadmin -report",
            "dfs balancer",
            "dfs --cluster a -safemode get",
        ] {
            assert!(told(line).is_some(), "{line}");
        }
        assert!(told("dfs -count -q -u /").is_some() && told("dfs -count -q /").is_none());
        assert!(told("dfs ls").is_none() && told("dfs").is_none());
    }

    #[test]
    fn everything_else_stays() {
        for line in [
            "dfs",
            "dfs --help",
            "dfs -h",
            "dfs -hV",
            "dfs --cluster",
            "dfs ls -ls",
            "dfs rm -- -skipTrash",
            "dfs find / -name -ls",
            "dfs truncate -s -5 /x",
            "dfs stat %n",
            "dfs cp -pv /x /y",
        ] {
            assert_eq!(translate(line), line);
        }
    }
}
