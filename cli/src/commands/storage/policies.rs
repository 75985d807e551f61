//! `dfs storage ls` and `dfs storage set --dry-run`, which both find the policies in a tree.

use std::ffi::OsString;
use std::io::Write;

use cairn_client::walk::{Step, Walk};
use cairn_client::{EffectivePolicy, ErrorCode, FileSystem, Layout};
use clap::Args;
use serde_json::Map;

use super::status::{describe, policy_json};
use crate::operands::expand;
use crate::output::{JsonArray, escape, is_directory, json_name, size_with_unit};
use crate::session::{Session, complain};

/// List the directories that have a policy.
#[derive(Debug, Args)]
pub(super) struct Ls {
    /// Print a JSON array of objects.
    #[arg(long)]
    json: bool,
    /// Directories to search. The command lists every directory below them.
    #[arg(default_value = "/")]
    paths: Vec<OsString>,
}

impl Ls {
    pub(super) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let (fs, mut array) = (session.fs.clone(), JsonArray::default());
        for top in expand(session, &self.paths).await {
            let Some(attributes) = session.check(fs.stat(&top).await) else {
                continue;
            };
            let mut walk = Walk::from(&fs, &top, attributes);
            while let Some(found) = next_policy(&fs, &mut walk, false).await.transpose() {
                let Some((path, policy)) = session.check(found) else {
                    continue;
                };
                if self.json {
                    let mut object = Map::from_iter([("policy".to_owned(), policy_json(&policy))]);
                    json_name(&mut object, "path", &path);
                    array.element(&mut session.out, &object.into())?;
                } else {
                    writeln!(session.out, "{}: {}", escape(&path), describe(&policy))?;
                }
            }
        }
        if self.json {
            array.end(&mut session.out)?;
        }
        Ok(())
    }
}

/// With `exceptions_only`, skips the policy of the top and those below another one.
async fn next_policy(
    fs: &FileSystem,
    walk: &mut Walk,
    exceptions_only: bool,
) -> cairn_client::Result<Option<(Vec<u8>, EffectivePolicy)>> {
    while let Some(step) = walk.next().await? {
        let Step::Enter(found) = step else { continue };
        if !is_directory(&found.attributes) || (exceptions_only && found.depth == 0) {
            continue;
        }
        let policy = match fs.storage_policy(&found.path).await {
            Err(error) if error.code() == ErrorCode::NotFound => continue,
            policy => policy?,
        };
        if policy.is_own || (found.depth == 0 && policy.policy.is_some()) {
            if exceptions_only {
                walk.prune(&found);
            }
            return Ok(Some((found.path, policy)));
        }
    }
    Ok(None)
}

/// Prints what a policy would do to the space of a tree.
pub(super) async fn dry_run(
    session: &mut Session,
    path: &[u8],
    layout: Layout,
) -> anyhow::Result<()> {
    let fs = session.fs.clone();
    let attributes = fs.stat(path).await?;
    anyhow::ensure!(
        is_directory(&attributes),
        "{}: Not a directory",
        escape(path)
    );
    let [now, mut written, mut freed] = measure(&fs, path, layout).await?;
    let mut walk = Walk::from(&fs, path, attributes);
    while let Some((exception, _)) = next_policy(&fs, &mut walk, true).await? {
        let [_, not_written, not_freed] = measure(&fs, &exception, layout).await?;
        (written, freed) = (
            written.saturating_sub(not_written),
            freed.saturating_sub(not_freed),
        );
    }
    let [now, peak, last] = [now, now + written, now + written - freed].map(size_with_unit);
    writeln!(
        session.out,
        "{}: {layout} (dry run)\n  disk space of its files: {now} now, peak up to {peak}, final {last}",
        escape(path)
    )?;
    if written > 0 && fs.status_summary().await?.last_backup_ms > 0 {
        writeln!(
            session.out,
            "  the peak lasts while backups hold the originals (dfs admin holds)"
        )?;
    }
    let assessment = fs.assess_layout(layout).await?;
    super::print_tolerance(session, "new policy", layout, &assessment)?;
    if let Some(obstacle) = assessment.obstacle {
        complain(format_args!(
            "{}: the data would stay as it is for now: {obstacle}",
            escape(path)
        ));
    }
    Ok(())
}

/// The space that a tree takes, and what its conversion would write and free.
async fn measure(fs: &FileSystem, path: &[u8], layout: Layout) -> anyhow::Result<[u64; 3]> {
    let [mut now, mut written, mut freed] = [0; 3];
    for part in fs.storage_usage(path).await? {
        now += part.stored_bytes;
        if !layout.admits(part.layout) {
            freed += part.stored_bytes;
            written += match (layout.code, part.layout.code) {
                (Some(code), _) => part.bytes * code.width() as u64 / u64::from(code.data),
                (None, Some(_)) => part.bytes * u64::from(fs.settings().replication),
                (None, None) => part.stored_bytes,
            };
        }
    }
    Ok([now, written, freed])
}
