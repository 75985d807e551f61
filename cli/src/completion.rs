//! What a shell offers for a word that is half typed: commands and options from the grammar, and names of the cluster, from the cluster
//! itself, where a path of it belongs.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::time::Duration;
use std::{env, process};

use cairn_protocol::messages::common::InodeKind;
use clap::Parser;
use clap_complete::CompleteEnv;
use clap_complete::engine::{
    ArgValueCompleter, CompletionCandidate, PathCompleter, ValueCompleter,
};
use tokio::time::timeout;

use crate::arguments::{Arguments, grammar};
use crate::cluster;
use crate::commands::completions::VARIABLE;
use crate::habits::is_command;
use crate::output::is_one_word;

/// Somebody waits at a prompt.
const PATIENCE: Duration = Duration::from_secs(1);
/// More are no help.
const NAMES_MAX: usize = 500;

/// Answers the shell and ends the process, if it is a shell that asks.
pub(crate) fn complete() {
    let Some(shell) = env::var_os(VARIABLE) else {
        return;
    };
    // The others do it themselves.
    let quotes = shell.as_bytes().ends_with(b"bash");
    let mut line = Vec::from_iter(env::args_os());
    // `-- dfs -ls /`, as those type it who come from HDFS.
    if let Some(command) = line.get_mut(3)
        && let Some(name) = command.to_str().and_then(|word| word.strip_prefix('-'))
        && is_command(name)
    {
        *command = name.into();
    }
    let with_names = || grammar().mut_subcommands(|command| with_paths(command, quotes));
    let completing = CompleteEnv::with_factory(with_names).var(VARIABLE);
    match completing.try_complete(line, env::current_dir().ok().as_deref()) {
        Ok(false) => {}
        Ok(true) => process::exit(0),
        Err(error) => error.exit(),
    }
}

fn with_paths(command: clap::Command, quotes: bool) -> clap::Command {
    let both = matches!(command.get_name(), "append" | "get" | "getmerge" | "put");
    let offer = move |typed: &OsStr| match quotes {
        true => {
            let typed = unescaped(typed.as_bytes());
            let paths = offered(&typed, both).into_iter();
            let quoted = paths.map(|path| escaped(path.get_value().as_bytes()));
            quoted.map(CompletionCandidate::new).collect()
        }
        false => offered(typed, both),
    };
    command.mut_args(|argument| {
        // Paths of this machine have a type of their own.
        let is_word = argument.get_value_parser().type_id() == TypeId::of::<OsString>();
        match argument.is_positional() && is_word {
            true => argument.add(ArgValueCompleter::new(offer)),
            false => argument,
        }
    })
}

/// As it is typed into a shell.
fn escaped(path: &[u8]) -> OsString {
    let mut typed = Vec::with_capacity(path.len());
    for byte in path {
        if !is_one_word(&[*byte]) && byte.is_ascii() {
            typed.push(b'\\');
        }
        typed.push(*byte);
    }
    OsString::from_vec(typed)
}

fn unescaped(typed: &[u8]) -> OsString {
    let (mut path, mut bytes) = (Vec::with_capacity(typed.len()), typed.iter());
    while let Some(byte) = bytes.next() {
        path.extend(match byte {
            b'\\' => bytes.next(),
            byte => Some(byte),
        });
    }
    OsString::from_vec(path)
}

fn offered(typed: &OsStr, both: bool) -> Vec<CompletionCandidate> {
    let mut paths = names(typed);
    if both {
        paths.extend(PathCompleter::any().complete(typed));
    }
    paths
}

/// Paths of the cluster that begin so; none if it does not answer.
fn names(typed: &OsStr) -> Vec<CompletionCandidate> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let Ok(runtime) = runtime else {
        return Vec::new();
    };
    let found = runtime.block_on(async { timeout(PATIENCE, find(typed.as_bytes())).await });
    let paths = found.ok().and_then(Result::ok).unwrap_or_default();
    paths.into_iter().map(CompletionCandidate::new).collect()
}

async fn find(typed: &[u8]) -> anyhow::Result<Vec<OsString>> {
    let arguments = Arguments::try_parse_from(["dfs", "ls"])?;
    let global = arguments
        .global
        .or_variables()?
        .for_paths(&[OsStr::from_bytes(typed)])?;
    let session = cluster::session(&global, "dfs completions").await?;
    let slash = typed.iter().rposition(|&byte| byte == b'/');
    let (directory, begun) = typed.split_at(slash.map_or(0, |slash| slash + 1));
    let place = match directory {
        b"" => session.home.clone(),
        directory => session.path(OsStr::from_bytes(directory))?,
    };
    let (mut paths, mut entries) = (Vec::new(), session.fs.list(place, false)?);
    while paths.len() < NAMES_MAX
        && let Some(entry) = entries.next().await?
    {
        let is_text = !entry.name.iter().any(u8::is_ascii_control);
        let is_hidden = entry.name.starts_with(b".") && !begun.starts_with(b".");
        if entry.name.starts_with(begun) && !is_hidden && is_text {
            let end: &[u8] = match entry.kind == InodeKind::Directory as i32 {
                true => b"/",
                false => b"",
            };
            paths.push(OsString::from_vec([directory, &entry.name, end].concat()));
        }
    }
    Ok(paths)
}
