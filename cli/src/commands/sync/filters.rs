//! `--exclude`, `--include` and their files, in the order in which they were typed.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;

use cairn_protocol::config;
use cairn_transfer::exclude::Excludes;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, value_parser};

use crate::output::escape;

const FILE_BYTES_MAX: u64 = 16 << 20;

/// Name, value and help of each option.
const OPTIONS: [[&str; 3]; 4] = [
    [
        "exclude",
        "GLOB",
        "Neither copy nor delete names that match, such as `*.tmp`, `/logs` or `cache/`. May be repeated",
    ],
    [
        "include",
        "GLOB",
        "Exempt names that match from the exclusions after this option, as in rsync",
    ],
    [
        "exclude-from",
        "FILE",
        "Read patterns for --exclude from a file, one per line; `-` is standard input",
    ],
    ["include-from", "FILE", "The same for --include"],
];

/// Each option's position, name and value.
#[derive(Clone, Debug)]
pub(super) struct Filters(Vec<(usize, &'static str, OsString)>);

impl Filters {
    /// Blocks.
    pub(super) fn read(&self) -> Result<Excludes, String> {
        let mut rules = Excludes::default();
        for (_, option, value) in &self.0 {
            let excludes = option.starts_with("exclude");
            let added = match option.ends_with("-from") {
                true => read_file(value)
                    .map_err(|it| it.to_string())
                    .and_then(|it| rules.add_lines(&it, excludes)),
                false => rules.add(value.as_bytes(), excludes),
            };
            added.map_err(|cause| format!("--{option} '{}': {cause}", escape(value.as_bytes())))?;
        }
        Ok(rules)
    }
}

fn read_file(name: &OsString) -> anyhow::Result<Vec<u8>> {
    let file: Box<dyn Read> = match name.as_bytes() {
        b"-" => Box::new(io::stdin()),
        _ => Box::new(File::open(config::path::resolve(name.into())?)?),
    };
    let mut text = Vec::new();
    file.take(FILE_BYTES_MAX + 1).read_to_end(&mut text)?;
    anyhow::ensure!(
        text.len() as u64 <= FILE_BYTES_MAX,
        "it is larger than 16 MiB"
    );
    Ok(text)
}

impl FromArgMatches for Filters {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut all = Vec::new();
        for [option, ..] in OPTIONS {
            let values = matches.get_many::<OsString>(option).unwrap_or_default();
            let positions = matches.indices_of(option).unwrap_or_default();
            all.extend(
                positions
                    .zip(values)
                    .map(|(position, value)| (position, option, value.clone())),
            );
        }
        all.sort();
        Ok(Self(all))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|it| *self = it)
    }
}

impl Args for Filters {
    fn augment_args(command: Command) -> Command {
        command.args(OPTIONS.map(|[option, value, help]| {
            Arg::new(option)
                .long(option)
                .value_name(value)
                .help(help)
                .action(ArgAction::Append)
                .value_parser(value_parser!(OsString))
        }))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}
