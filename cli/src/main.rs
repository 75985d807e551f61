//! `dfs`, the one binary: every role of a cluster, and the commands of its users and operators.
//!
//! ```text
//! dispatch identity    run what was typed        completion habits hadoop overview   other ways to type it
//! cluster_paths        the operands that select a cluster
//! arguments            the grammar               commands/   one file per command
//! hdfs/                HDFS as a source of `dfs sync`
//! cluster credentials waiting   connecting       operands    sources and targets    global   common options
//! session progress     what file commands share  crew        many operations at once
//! paths uri mode users quantity instant output   what people read and type
//! ```
//!
//! Exit status: 0 all done, 1 something failed and was named on standard error, 2 the command line makes no sense,
//! 130 interrupted, 141 nobody reads standard output any more.

mod allocator;
mod arguments;
mod cluster;
mod cluster_paths;
mod commands;
mod completion;
mod credentials;
mod crew;
mod dispatch;
mod global;
mod habits;
mod hadoop;
mod hdfs;
mod identity;
mod instant;
mod local_file;
mod mode;
mod operands;
mod output;
mod overview;
mod paths;
mod progress;
mod quantity;
#[cfg(test)]
mod reference;
mod scope;
mod session;
mod uri;
mod users;
mod waiting;

use std::process::ExitCode;
use std::time::Duration;

use clap::FromArgMatches;

use arguments::{Arguments, grammar, with_whole_usage};
use session::Ending;

/// What still runs when the command is over, such as a read of a slow local disk, is not waited for.
const LEFT_BEHIND: Duration = Duration::from_millis(200);

fn main() -> ExitCode {
    if let Some(status) = cairn_fuse_mount::look_up_if_asked() {
        return status;
    }
    completion::complete();
    let line = match command_line() {
        Ok(line) => line,
        Err(cause) => {
            session::complain(cause);
            return Ending::Usage.into();
        }
    };
    // Only a line that ends in help or an error pays for the layout of the help.
    let matches = grammar()
        .try_get_matches_from(&line)
        .or_else(|_| overview::with_groups(grammar()).try_get_matches_from(&line));
    if matches
        .as_ref()
        .is_err_and(|error| habits::is_misread_help(error, &line))
    {
        session::complain(
            "-h is not an option of this command, and nothing was done; --help lists the options",
        );
        return Ending::Usage.into();
    }
    let matches = matches.unwrap_or_else(|error| with_whole_usage(error, &line).exit());
    let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            return ending(Err(anyhow::Error::new(error).context("start threads"))).into();
        }
    };
    let result = runtime.block_on(dispatch::run(arguments, &cluster_paths::of(&matches)));
    runtime.block_on(credentials::finish());
    runtime.shutdown_timeout(LEFT_BEHIND);
    ending(result).into()
}

/// The arguments in the words of the grammar, whatever name the program was called by.
fn command_line() -> Result<Vec<std::ffi::OsString>, String> {
    if let Some(line) = commands::mount::as_helper(std::env::args_os()) {
        return Ok(line);
    }
    let line = hadoop::translated(std::env::args_os())?;
    match habits::advice(&line) {
        Some(advice) => Err(advice),
        None => Ok(habits::translated(line.into_iter())),
    }
}

/// Says what went wrong, and what the shell is told.
fn ending(result: anyhow::Result<Ending>) -> Ending {
    let error = match result {
        Ok(ending) => return ending,
        Err(error) => error,
    };
    if session::is_broken_pipe(&error) {
        return Ending::Unread;
    }
    session::complain(session::told(&error));
    if error.is::<session::Usage>() {
        Ending::Usage
    } else if error.chain().any(|cause| {
        matches!(
            cause.downcast_ref(),
            Some(cairn_datanode::DatanodeError::Duplicate(_))
        )
    }) {
        Ending::Cloned
    } else {
        Ending::Failed
    }
}
