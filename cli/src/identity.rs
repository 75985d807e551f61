//! Resolves `--user NAME` through the cluster's name table, and registers a name that has no id
//! when its command is about to create something.

use std::ffi::OsStr;
use std::slice;

use anyhow::Context;
use cairn_accounts::Accounts;
use cairn_protocol::names::UNREGISTERED_ID;

use crate::arguments::Command;
use crate::output::is_directory;
use crate::paths::join;
use crate::session::Session;

/// Makes the session act as the user that `--user` names, if it names one.
pub(super) async fn assume(session: &mut Session, command: &Command) -> anyhow::Result<()> {
    let Some(name) = session.claimed_user.clone() else {
        return Ok(());
    };
    // The status must appear without a quorum too, when the table cannot be read.
    if matches!(command, Command::Status(_)) {
        return Ok(());
    }
    let caller = session.accounts.caller(&session.fs, &name).await;
    let mut caller = caller.context("--user or CAIRN_USER")?;
    if caller.uid == UNREGISTERED_ID && may_create(session, command).await? {
        let creator = session.accounts.creator(&session.fs, &name).await;
        caller = creator.context("--user or CAIRN_USER")?;
    }
    if caller.uid != session.uid {
        (session.uid, session.gid) = (caller.uid, caller.gid);
        session.fs = session.fs.on_behalf_of(caller);
    }
    Ok(())
}

/// Whether the session's unregistered user would be permitted to create one of the command's targets.
async fn may_create(session: &Session, command: &Command) -> anyhow::Result<bool> {
    for typed in targets(command) {
        let Ok(mut path) = session.path(typed) else {
            continue;
        };
        let found = session.fs.stat(&path).await;
        if found.is_ok_and(|attributes| is_directory(&attributes)) {
            path = join(&path, b"entry");
        }
        if Accounts::may_create(&session.fs, &session.fs.asker(), &path).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The paths at which, or in which, a command creates inodes.
fn targets(command: &Command) -> Vec<&OsStr> {
    let typed = match command {
        Command::Mkdir(mkdir) => &mkdir.paths[..],
        Command::Touch(touch) => &touch.paths,
        Command::Ln(ln) => slice::from_ref(&ln.name),
        Command::Put(put) if put.paths.len() == 1 => return vec![OsStr::new(".")],
        Command::Put(put) => last(&put.paths),
        Command::Cp(cp) => last(&cp.paths),
        Command::Append(append) => last(&append.paths),
        _ => &[],
    };
    typed.iter().map(AsRef::as_ref).collect()
}

fn last<T>(all: &[T]) -> &[T] {
    all.last().map_or(&[], slice::from_ref)
}
