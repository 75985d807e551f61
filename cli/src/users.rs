//! Who uses this program, and as whom.

use anyhow::{Context, bail};
use cairn_accounts::Accounts;
use cairn_client::FileSystem;
use cairn_daemon::users::UnknownName;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::names::UNREGISTERED_ID;

/// The caller that `--user` names, as far as this machine can tell without the cluster's name table.
pub(crate) async fn local_caller(user: Option<&str>) -> anyhow::Result<Caller> {
    let Some(user) = user else {
        return Ok(cairn_client::discovery::process_caller());
    };
    let local = Accounts::default().local_caller(user).await;
    Ok(local.context("--user or CAIRN_USER")?.unwrap_or(Caller {
        uid: UNREGISTERED_ID,
        gid: UNREGISTERED_ID,
        ..Caller::default()
    }))
}

/// The caller that `--user` names, which must have an id already.
pub(crate) async fn registered_caller(fs: &FileSystem, user: &str) -> anyhow::Result<Caller> {
    let caller = Accounts::default().caller(fs, user).await;
    let caller = caller.context("--user or CAIRN_USER")?;
    if caller.uid == UNREGISTERED_ID {
        bail!(
            "--user or CAIRN_USER: {}",
            UnknownName::User(user.to_owned())
        );
    }
    Ok(caller)
}

/// This process's umask, as the kernel tells it; the usual one if it does not.
pub(crate) fn umask() -> u32 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("Umask:"));
    line.and_then(|octal| u32::from_str_radix(octal.trim(), 8).ok())
        .unwrap_or(0o022)
}
