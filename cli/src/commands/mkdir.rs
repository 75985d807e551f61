//! `dfs mkdir`: new directories.

use std::ffi::OsString;
use std::io::Write;

use cairn_protocol::ErrorCode;
use clap::Args;

use crate::mode::ModeChange;
use crate::output::escape;
use crate::session::Session;

/// Create directories.
#[derive(Debug, Args)]
pub(crate) struct Mkdir {
    /// Create missing parent directories; an existing directory is not an error.
    #[arg(short = 'p', long)]
    parents: bool,
    /// Set the mode, in chmod syntax; defaults to rwxrwxrwx minus the umask.
    #[arg(short = 'm', long, allow_hyphen_values = true)]
    mode: Option<String>,
    /// Print each directory that is created.
    #[arg(short = 'v', long)]
    verbose: bool,
    /// Directories to create.
    #[arg(required = true)]
    pub(crate) paths: Vec<OsString>,
}

impl Mkdir {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let plain = 0o777 & !session.umask;
        let mode = match &self.mode {
            Some(text) => Some(ModeChange::parse(text)?.apply(0o777, true, session.umask)),
            None => None,
        };
        for typed in &self.paths {
            let path = session.path(typed);
            let Some(path) = session.check(path) else {
                continue;
            };
            // With -p the mode is that of the last directory; those above get the usual one, as coreutils has it.
            let made = match (self.parents, mode) {
                (false, mode) => session.fs.mkdir(&path, mode.unwrap_or(plain)).await,
                (true, None) => session.fs.mkdir_all(&path, plain).await,
                (true, Some(mode)) => match session.fs.stat(&path).await {
                    Ok(_) => session.fs.mkdir_all(&path, plain).await,
                    Err(_) => {
                        let above = crate::paths::parent(&path);
                        match session.fs.mkdir_all(&above, plain).await {
                            Ok(_) => session.fs.mkdir_all(&path, mode).await,
                            Err(error) => Err(error),
                        }
                    }
                },
            };
            let made = made.map_err(|error| match error.code() {
                ErrorCode::NotFound if !self.parents => {
                    format!("{error} (mkdir -p creates missing parents)")
                }
                _ => error.to_string(),
            });
            if session.check(made).is_some() && self.verbose {
                writeln!(session.out, "made {}", escape(&path))?;
            }
        }
        Ok(())
    }
}
