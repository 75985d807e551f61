//! `dfs rmdir`: removes empty directories.

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;

use cairn_client::Error;
use cairn_protocol::ErrorCode;
use clap::Args;

use crate::operands::expand_guarded;
use crate::output::escape;
use crate::paths::parent;
use crate::session::{Session, about_any};
use crate::uri::is_uri;

/// Remove empty directories.
#[derive(Debug, Args)]
pub(crate) struct Rmdir {
    /// Also remove the parent directories named in the path if they become empty: -p a/b removes
    /// a/b and a.
    #[arg(short = 'p', long)]
    parents: bool,
    /// Do not treat a non-empty directory as an error.
    #[arg(long)]
    ignore_fail_on_non_empty: bool,
    /// Print each directory that is removed.
    #[arg(short = 'v', long)]
    verbose: bool,
    /// Directories to remove.
    #[arg(required = true)]
    paths: Vec<OsString>,
}

impl Rmdir {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        for typed in &self.paths {
            let paths = expand_guarded(session, typed, "remove").await;
            let paths = session.check(paths.map_err(|error| format!("{error:#}")));
            for path in paths.unwrap_or_default() {
                let levels = match self.parents {
                    true if is_uri(typed.as_bytes()) => levels(OsStr::from_bytes(&path)),
                    true => levels(typed),
                    false => 1,
                };
                self.remove(session, path, levels).await?;
            }
        }
        Ok(())
    }
    async fn remove(
        &self,
        session: &mut Session,
        mut path: Vec<u8>,
        levels: usize,
    ) -> io::Result<()> {
        for _ in 0..levels {
            let removed = session.fs.rmdir(&path).await;
            let is_full = |error: &Error| error.code() == ErrorCode::NotEmpty;
            if self.ignore_fail_on_non_empty && removed.as_ref().is_err_and(is_full) {
                return Ok(());
            }
            let removed = removed.map_err(|error| about_any(&[&path], &error));
            if session.check(removed).is_none() {
                return Ok(());
            }
            if self.verbose {
                writeln!(session.out, "removed {}", escape(&path))?;
            }
            path = parent(&path);
        }
        Ok(())
    }
}

/// How many directories a typed path names.
fn levels(typed: &OsStr) -> usize {
    let components = typed.as_encoded_bytes().split(|&byte| byte == b'/');
    components
        .filter(|component| !matches!(*component, b"" | b"."))
        .count()
}

#[cfg(test)]
mod tests {
    use super::levels;

    #[test]
    fn what_is_above_counts_as_far_as_it_is_typed() {
        for (typed, count) in [("a", 1), ("a/b", 2), ("/a//b/", 2), ("./a", 1)] {
            assert_eq!(levels(typed.as_ref()), count, "{typed}");
        }
    }
}
