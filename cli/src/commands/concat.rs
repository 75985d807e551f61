//! `dfs concat`: joins files without moving data.

use std::ffi::OsString;

use cairn_client::Place;
use cairn_client::glob;
use clap::Args;

use crate::operands::{expand, file_path};
use crate::session::{Session, about_any};

/// Append the sources to the target file, in order, and then remove the sources. No data is copied.
#[derive(Debug, Args)]
pub(crate) struct Concat {
    /// File to append to.
    target: OsString,
    /// Files to append and remove.
    #[arg(required = true)]
    sources: Vec<OsString>,
}

impl Concat {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let target = file_path(session, &self.target).await;
        let target = target.map_err(anyhow::Error::msg)?;
        let target = glob::existing_name(&session.fs, &target).await?;
        let sources = expand(session, &self.sources).await;
        // A source that is missing would leave the others joined in an order that nobody asked for.
        if session.ending() == crate::session::Ending::Done {
            let places = sources.iter().cloned().map(Place::from);
            let joined = session.fs.concat(&target, places).await;
            let all = || sources.iter().map(Vec::as_slice);
            let all = || {
                [target.as_slice()]
                    .into_iter()
                    .chain(all())
                    .collect::<Vec<_>>()
            };
            session.check(joined.map_err(|error| about_any(&all(), &error)));
        }
        Ok(())
    }
}
