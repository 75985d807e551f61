//! Keeps the expiry rules of one side from deleting what those of the other side keep (ADR 59).
//!
//! Every policy that a mirror sets is *held*: it keeps outer rules away and deletes nothing. A
//! mirror runs as the superuser, whose rule could delete more than its original may.

use std::collections::BTreeMap;

use anyhow::Result;
use cairn_client::{ErrorCode, InodeId, counted};
use cairn_protocol::messages::expiry::{ExpiryAction, ExpiryPolicy, ExpiryStatus};

use super::site::Site;
use crate::expiry::describe;
use crate::paths::found;
use crate::text::escape;

/// Copies the source's policies, and holds those of the target that differ from them.
pub(super) async fn carry(source: &Site, target: &Site) -> Result<()> {
    let (mut wanted, present) = (policies_below(source).await?, policies_below(target).await?);
    for (key, old) in &present {
        let new = wanted.entry(key.clone()).or_insert_with(|| disabled(old));
        if (&new.rules, new.allows_permanent) == (&old.rules, old.allows_permanent) {
            wanted.remove(key);
        } else if !old.is_held {
            let rules = describe(old);
            warn(
                target,
                key,
                &format!(
                    "the source has another expiry rule or none, so this one no longer applies: {rules}"
                ),
            );
        }
    }
    for (key, policy) in wanted {
        hold(target, &key, policy).await?;
    }
    Ok(())
}

/// A policy that the source lacks still keeps outer rules away, but resuming it deletes nothing.
fn disabled(policy: &ExpiryPolicy) -> ExpiryPolicy {
    let mut policy = policy.clone();
    policy.rules.iter_mut().for_each(|it| it.is_disabled = true);
    policy
}

/// Holds the policies of a promoted side, and keeps those above it away: any of them could delete
/// what the source kept. Returns the sentences that report this.
pub(super) async fn shield(site: &Site) -> Result<String> {
    let all = list(site).await?;
    let has_policy = |id: u64| all.iter().any(|it| it.policy.directory == id);
    let mut above = site.directory.0;
    while !all.is_empty() && above != InodeId::ROOT.0 && !has_policy(above) {
        above = site.check(site.fs.stat(InodeId(above)).await)?.parent;
    }
    let mut policies = policies_below(site).await?;
    if has_policy(above) {
        policies.entry(Vec::new()).or_default();
    }
    let count = counted(policies.len() as u64, "directory", "directories");
    if policies.is_empty() {
        return Ok(String::new());
    }
    for (key, policy) in policies.into_iter().filter(|it| !it.1.is_held) {
        hold(site, &key, policy).await?;
    }
    Ok(format!(
        " Expiry is suspended in {count}: see `dfs expire ls`."
    ))
}

async fn hold(site: &Site, key: &[u8], mut policy: ExpiryPolicy) -> Result<()> {
    let fs = site.fs.internal();
    let path = [top(site).await?, key.to_vec()].concat();
    let set = async {
        // A link at this path could lead the superuser's rule to any directory of the cluster.
        if site.fs.real_path(&path).await? != cairn_client::normalise(&path).unwrap_or_default() {
            return Ok(());
        }
        (policy.path, policy.is_held) = (path.clone(), true);
        match fs.change_expiry(ExpiryAction::Set, policy).await {
            Err(error) if error.code() == ErrorCode::InvalidArgument => {
                warn(
                    site,
                    key,
                    &format!("its expiry rules were not copied: {error}"),
                );
                let mut empty = ExpiryPolicy::default();
                (empty.path, empty.is_held) = (path, true);
                fs.change_expiry(ExpiryAction::Set, empty).await
            }
            set => set,
        }
    };
    // The path has changed since the round's snapshot.
    let changed = [
        ErrorCode::NotFound,
        ErrorCode::NotADirectory,
        ErrorCode::TooManyLinks,
    ];
    match set.await {
        Err(error) if changed.contains(&error.code()) => Ok(()),
        set => site.check(set),
    }
}

fn warn(site: &Site, key: &[u8], text: &str) {
    site.observer
        .warn(&format!("{}{}: {text}", site.path, escape(key)));
}

/// The path of a side without symbolic links; empty for the root.
async fn top(site: &Site) -> Result<Vec<u8>> {
    let path = site.check(site.fs.real_path(&site.path.path).await)?;
    Ok(if path == b"/" { Vec::new() } else { path })
}

async fn list(site: &Site) -> Result<Vec<ExpiryStatus>> {
    site.check(site.fs.internal().list_expiry(0..=u64::MAX).await)
}

/// The policies at and below a side's directory, by the rest of their paths.
async fn policies_below(site: &Site) -> Result<BTreeMap<Vec<u8>, ExpiryPolicy>> {
    let (all, mut below) = (list(site).await?, BTreeMap::new());
    if all.is_empty() {
        return Ok(below);
    }
    let top = top(site).await?;
    for status in all {
        let mut paths = vec![Some(status.direct_path).filter(|it| !it.is_empty())];
        // A rule also protects the directory that has taken the place of its moved one.
        let moved = paths[0]
            .is_none()
            .then_some([status.location, status.successor]);
        for inode in moved.into_iter().flatten().filter(|it| *it != 0) {
            paths.push(site.check(found(site.fs.find_path(inode.into()).await))?);
        }
        for path in paths.iter().flatten() {
            if let Some(rest) = path.strip_prefix(&top[..])
                && rest.first().is_none_or(|it| *it == b'/')
            {
                below.insert(rest.to_vec(), status.policy.clone());
            }
        }
    }
    Ok(below)
}
