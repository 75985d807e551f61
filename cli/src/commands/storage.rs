//! `dfs storage`: erasure coding and storage classes.

mod policies;
mod status;

use std::ffi::OsString;
use std::io::Write;
use std::time::Duration;

use cairn_client::{Layout, LayoutAssessment, StorageClass, StoragePolicy, counted};
use cairn_daemon::config::duration;
use clap::{Args, Subcommand};

use crate::operands::expand;
use crate::output::escape;
use crate::session::{Session, about, complain};

/// Set and show how directories store their data: erasure coded or replicated, on SSDs or hard disks.
///
/// New data is always replicated. The cluster converts it in the background, and files stay
/// readable and writable throughout.
#[derive(Debug, Args)]
pub(crate) struct Storage {
    #[command(subcommand)]
    command: StorageCommand,
}

#[derive(Debug, Subcommand)]
enum StorageCommand {
    /// Set the policy of directories, for existing and future files. It replaces the whole previous policy.
    Set {
        /// `replicated`, or rs-K-M such as rs-6-3, which needs K + M datanodes and survives the loss of M.
        #[arg(value_parser = parse_layout)]
        policy: Layout,
        /// Convert data once its chunk has been sealed for this long; 0 converts it at once.
        #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_delay)]
        after: Duration,
        /// Move the data to datanodes of this class: ssd or hdd.
        #[arg(long, value_parser = |text: &str| text.parse::<StorageClass>().map_err(|it| it.message))]
        class: Option<StorageClass>,
        /// Change nothing, and estimate the peak and the final disk space.
        #[arg(short = 'n', long)]
        dry_run: bool,
        /// Directories that you own.
        #[arg(required = true)]
        paths: Vec<OsString>,
    },
    /// Remove the policy of directories. Their data then follows the next policy above, or is replicated.
    Unset {
        /// Directories that you own.
        #[arg(required = true)]
        paths: Vec<OsString>,
    },
    Ls(policies::Ls),
    Status(status::Status),
}

/// Only zero needs no unit.
fn parse_delay(text: &str) -> Result<Duration, String> {
    match text.trim() {
        "0" | "now" => Ok(Duration::ZERO),
        text => duration::parse(text).map_err(|error| error.to_string()),
    }
}

fn parse_layout(text: &str) -> Result<Layout, String> {
    if ["replicated", "replication"].contains(&text.trim().to_ascii_lowercase().as_str()) {
        return Ok(Layout::default());
    }
    match text.parse() {
        Ok(code) => Ok(Layout::new(Some(code), StorageClass::Any)),
        Err(failure) => Err(format!(
            "{}. The policy is a code or `replicated`, and comes before the directories; --class takes ssd or hdd",
            failure.message
        )),
    }
}

impl Storage {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let (policy, paths) = match self.command {
            StorageCommand::Set {
                policy,
                after,
                class,
                paths,
                dry_run: false,
            } => (
                Some(StoragePolicy::new(
                    Layout::new(policy.code, class.unwrap_or_default()),
                    after,
                )),
                paths,
            ),
            StorageCommand::Set {
                policy,
                class,
                paths,
                ..
            } => {
                for path in expand(session, &paths).await {
                    policies::dry_run(
                        session,
                        &path,
                        Layout::new(policy.code, class.unwrap_or_default()),
                    )
                    .await?;
                }
                return Ok(());
            }
            StorageCommand::Ls(list) => return list.run(session).await,
            StorageCommand::Unset { paths } => (None, paths),
            StorageCommand::Status(status) => return status.run(session).await,
        };
        let mut has_changed = false;
        for path in expand(session, &paths).await {
            has_changed |= change(session, &path, policy).await?;
        }
        if has_changed
            && session
                .fs
                .background_status()
                .await?
                .storage
                .newest_backup
                .is_some()
        {
            complain(
                "backups hold the originals of converted data, so their space returns only after the next backup, \
                 once the older holds have ended. Older backups then no longer restore converted files (dfs admin holds)",
            );
        }
        Ok(())
    }
}

/// Returns whether the directory has another layout now.
async fn change(
    session: &mut Session,
    path: &[u8],
    policy: Option<StoragePolicy>,
) -> anyhow::Result<bool> {
    let fs = session.fs.clone();
    let changed = async {
        let before = fs.storage_policy(path).await?;
        fs.set_storage_policy(path, policy).await?;
        Ok((before, fs.storage_policy(path).await?))
    };
    let Some((before, after)) = session.check(changed.await.map_err(|error| about(path, &error)))
    else {
        return Ok(false);
    };
    writeln!(
        session.out,
        "{}: {}",
        escape(path),
        status::describe(&after)
    )?;
    let [before, after] = [before, after].map(|it| it.policy.unwrap_or_default().layout);
    if before != after {
        print_tolerance(
            session,
            "old policy",
            before,
            &fs.assess_layout(before).await?,
        )?;
    }
    let assessment = fs.assess_layout(after).await?;
    print_tolerance(session, "new policy", after, &assessment)?;
    if let Some(obstacle) = assessment.obstacle {
        complain(format_args!(
            "{}: the data stays as it is for now: {obstacle}",
            escape(path)
        ));
    }
    Ok(before != after)
}

fn print_tolerance(
    session: &mut Session,
    when: &str,
    layout: Layout,
    assessment: &LayoutAssessment,
) -> std::io::Result<()> {
    if assessment.obstacle.is_some() {
        return Ok(());
    }
    let survived = assessment.tolerance;
    let name = match layout.code {
        Some(_) => layout.to_string(),
        None => format!(
            "each file has its own replication (dfs setrep); the default of {}",
            session.fs.settings().replication
        ),
    };
    writeln!(
        session.out,
        "  {when}: {name} survives the loss of {}, {} or {}",
        counted(u64::from(survived.datanodes), "datanode", "datanodes"),
        counted(u64::from(survived.hosts), "host", "hosts"),
        counted(u64::from(survived.racks), "rack", "racks")
    )
}
