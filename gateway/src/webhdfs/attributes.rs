//! Owner, permission, times, replication, and what one may do.

use super::call::{boolean, empty};
use super::{Answer, Call, Refusal};
use crate::hadoop::QUOTA_UNCHANGED;

pub(super) async fn set_owner(call: &Call) -> Answer {
    let (owner, group) = (call.params.text("owner"), call.params.text("group"));
    call.user
        .set_owner(&call.path, owner.as_deref(), group.as_deref())
        .await?;
    Ok(empty())
}

pub(super) async fn set_permission(call: &Call) -> Answer {
    let mode = call.params.permission("permission")?.unwrap_or(0o755);
    call.user.set_permission(&call.path, mode).await?;
    Ok(empty())
}

pub(super) async fn set_quota(call: &Call) -> Answer {
    let limit = |name| match call.params.text(name) {
        None => Ok(QUOTA_UNCHANGED),
        Some(text) => text
            .parse()
            .map_err(|_| Refusal::parameter(name, format!("\"{text}\" is not a whole number"))),
    };
    let (names, space) = (limit("namespacequota")?, limit("storagespacequota")?);
    call.user.set_quota(&call.path, names, space).await?;
    Ok(empty())
}

pub(super) async fn set_times(call: &Call) -> Answer {
    let mtime_ms = call.params.time_ms("modificationtime")?;
    let atime_ms = call.params.time_ms("accesstime")?;
    call.user.set_times(&call.path, mtime_ms, atime_ms).await?;
    Ok(empty())
}

pub(super) async fn set_replication(call: &Call) -> Answer {
    let replication = match call.params.number("replication")? {
        Some(number) => u32::try_from(number).unwrap_or(u32::MAX),
        None => call.fs.settings().replication,
    };
    Ok(boolean(
        call.user.set_replication(&call.path, replication).await?,
    ))
}

pub(super) async fn check_access(call: &Call) -> Answer {
    let action = call.params.text("fsaction");
    let action = action.as_deref().unwrap_or("---");
    let bits = |letter: char, bit: u32| if action.contains(letter) { bit } else { 0 };
    let known = ["r", "w", "x"];
    let wanted: Vec<char> = action.chars().collect();
    let shape = wanted.len() == 3
        && wanted
            .iter()
            .zip(known)
            .all(|(&found, letter)| found == '-' || letter.starts_with(found));
    if !shape {
        return Err(Refusal::parameter(
            "fsaction",
            format!("\"{action}\" is not like \"r-x\""),
        ));
    }
    let mask = bits('r', 4) | bits('w', 2) | bits('x', 1);
    call.user.check_access(&call.path, mask).await?;
    Ok(empty())
}
