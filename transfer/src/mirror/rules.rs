//! Keeps the expiry rules of one side from deleting what those of the other side keep (ADR 59).
//!
//! Every policy that a mirror sets is *held*: it keeps outer rules away and deletes nothing. A
//! mirror runs as the superuser, whose rule could delete more than its original may.

use std::collections::BTreeMap;

use anyhow::Result;
use cairn_client::{ErrorCode, InodeId};
use cairn_protocol::level;
use cairn_protocol::messages::expiry::{ExpiryAction, ExpiryPolicy, ExpiryStatus};

use super::site::Site;
use crate::expiry::describe;
use crate::paths::{found, is_below};
use crate::text::escape;

/// Copies the source's policies, and holds those of the target that differ from them.
pub(super) async fn carry(source: &Site, target: &Site) -> Result<()> {
    if !source.has_level(level::V0_5) || !target.has_level(level::V0_5) {
        return Ok(());
    }
    let (mut wanted, present) = (policies_below(source).await?, policies_below(target).await?);
    for (key, old) in &present {
        let is_same = |it: &ExpiryPolicy| {
            (&it.rules, it.allows_permanent) == (&old.rules, old.allows_permanent)
        };
        match wanted.get(key) {
            Some(new) if is_same(new) => drop(wanted.remove(key)),
            None if old.is_held => {}
            new => {
                if !old.is_held {
                    target.observer.warn(&format!(
                        "{}{}: the source has another expiry rule or none, so this one no longer applies: {}",
                        target.path,
                        escape(key),
                        describe(old)
                    ));
                }
                if new.is_none() {
                    wanted.insert(key.clone(), old.clone());
                }
            }
        }
    }
    for (key, policy) in wanted {
        hold(target, &key, policy).await?;
    }
    Ok(())
}

/// Keeps the rules above a promoted side away from it. Returns how many policies await a decision.
pub(super) async fn shield(site: &Site) -> Result<usize> {
    let all = list(site).await?;
    let has_policy = |id: u64| all.iter().any(|it| it.policy.directory == id);
    let (mut above, mut count) = (site.directory.0, 0);
    while !all.is_empty() && above != InodeId::ROOT.0 && !has_policy(above) {
        above = site.check(site.fs.stat(InodeId(above)).await)?.parent;
    }
    if has_policy(above) && above != site.directory.0 {
        hold(site, b"", ExpiryPolicy::default()).await?;
        count += usize::from(!site.has_level(level::V0_5));
    }
    Ok(count
        + policies_below(site)
            .await?
            .values()
            .filter(|it| it.is_held)
            .count())
}

async fn hold(site: &Site, key: &[u8], mut policy: ExpiryPolicy) -> Result<()> {
    (policy.path, policy.is_held) = ([&site.path.path[..], key].concat(), true);
    // Below level 16, the policy has no rule and would be refused where the trash is off.
    policy.allows_permanent |= !site.has_level(level::V0_5);
    match site
        .fs
        .internal()
        .change_expiry(ExpiryAction::Set, policy)
        .await
    {
        // The directory is newer than the round's snapshot.
        Err(error) if matches!(error.code(), ErrorCode::NotFound | ErrorCode::NotADirectory) => {
            Ok(())
        }
        set => site.check(set),
    }
}

async fn list(site: &Site) -> Result<Vec<ExpiryStatus>> {
    match site.has_level(level::V0_4) {
        true => site.check(site.fs.internal().list_expiry(0..=u64::MAX).await),
        false => Ok(Vec::new()),
    }
}

/// The policies at and below a side's directory, by the rest of their paths.
async fn policies_below(site: &Site) -> Result<BTreeMap<Vec<u8>, ExpiryPolicy>> {
    let (all, mut below) = (list(site).await?, BTreeMap::new());
    if all.is_empty() {
        return Ok(below);
    }
    let top = site.check(site.fs.internal().real_path(&site.path.path).await)?;
    for ExpiryStatus {
        policy, suspension, ..
    } in all
    {
        let mut path = policy.real_path.clone();
        if path.is_empty() || !suspension.is_empty() || policy.is_held {
            // A deleted directory has no path, and its policy waits under the old one.
            let current = site.check(found(site.fs.find_path(policy.directory.into()).await))?;
            path = current.unwrap_or(if path.is_empty() {
                policy.path.clone()
            } else {
                path
            });
        }
        if is_below(&path, &top) {
            let start = if top == b"/" { 0 } else { top.len() };
            below.insert(path[start..].to_vec(), policy);
        }
    }
    Ok(below)
}
