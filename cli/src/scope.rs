//! The options that limit a token, or the machines of a join token.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use cairn_client::Scope;
use clap::Args;

use crate::session::Usage;

#[derive(Debug, Args)]
pub(crate) struct ScopeOptions {
    /// Permit only this absolute path and all below it. It need not exist yet. Repeat the option for
    /// up to 16 paths.
    #[arg(long = "path", value_name = "PATH")]
    paths: Vec<OsString>,
    /// Permit no change.
    #[arg(long)]
    read_only: bool,
}

impl ScopeOptions {
    /// `None` if the options limit nothing.
    pub(crate) fn scope(&self) -> anyhow::Result<Option<Box<Scope>>> {
        let scope = Scope {
            paths: self.paths.iter().map(|it| it.as_bytes().to_vec()).collect(),
            is_read_only: self.read_only,
        };
        scope.normalised().or_else(|it| Usage::error(it.message))
    }
}
