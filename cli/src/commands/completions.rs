//! `dfs completions`: completions for a shell.

use std::io::{self, Write};

use anyhow::Context;
use clap::Args;
use clap_complete::Shell;
use clap_complete::env::Shells;

use crate::session::Ending;

/// Set by the script of `dfs completions`, which runs this program for each word.
pub(crate) const VARIABLE: &str = "CAIRN_COMPLETE";

/// Print a shell completion script.
///
/// Example: `dfs completions bash > /etc/bash_completion.d/dfs`. The script also completes cluster
/// paths, by querying the same cluster that `dfs ls` would use.
#[derive(Debug, Args)]
pub(crate) struct Completions {
    /// Shell to generate the script for.
    shell: Shell,
}

impl Completions {
    pub(crate) fn run(self) -> anyhow::Result<Ending> {
        let name = self.shell.to_string();
        let shells = Shells::builtins();
        let shell = shells.completer(&name).context("no such shell")?;
        let mut script = Vec::new();
        shell.write_registration(VARIABLE, "dfs", "dfs", "dfs", &mut script)?;
        io::stdout().write_all(&script)?;
        Ok(Ending::Done)
    }
}
