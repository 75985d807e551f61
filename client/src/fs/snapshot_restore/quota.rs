//! Predicts whether the restored tree fits its quotas, so that nothing is deleted in vain.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Attributes;
use cairn_protocol::messages::quota::{Allowance, NAME_QUOTA, SPACE_QUOTA};

use super::plan::{Name, Restore};
use super::{is_directory, refusal};
use crate::error::{Error, Result};

/// The planned change of names or of space in and below one directory.
#[derive(Clone, Copy, Default)]
struct Growth {
    net: i128,
    /// Some step adds more than it frees. A directory over its limit refuses only those.
    has_increase: bool,
}

impl Growth {
    fn of(added: u64, freed: u64) -> Self {
        Self {
            net: i128::from(added) - i128::from(freed),
            has_increase: added > freed,
        }
    }
}

impl AddAssign for Growth {
    fn add_assign(&mut self, other: Self) {
        self.net += other.net;
        self.has_increase |= other.has_increase;
    }
}

/// The growth of names and of space, for each directory of the plan.
struct Tally {
    directories: Vec<[Growth; 2]>,
    /// How many names of each hard-linked file are removed.
    unlinked: BTreeMap<u64, u32>,
}

fn space(file: &Attributes) -> u64 {
    file.allocated.saturating_mul(file.replication.into())
}

impl Restore<'_> {
    /// The first quota that the result would exceed.
    pub(super) async fn predict_quota(&self) -> Result<Option<Error>> {
        if !self.fs.statfs().await?.has_quotas {
            return Ok(None);
        }
        let mut growth = self.tally().await?.directories;
        for (index, directory) in self.directories.iter().enumerate().rev() {
            let own = growth[index];
            for (parent, own) in growth[directory.name.parent].iter_mut().zip(own) {
                *parent += own;
            }
            let Some(live) = directory
                .live
                .as_ref()
                .filter(|_| own.iter().any(|it| it.has_increase))
            else {
                continue;
            };
            let limits = self.allowances(live, index == 0).await?;
            let kinds = [(NAME_QUOTA, "names"), (SPACE_QUOTA, "bytes with replicas")];
            for ((allowance, growth), (which, unit)) in limits.into_iter().zip(own).zip(kinds) {
                if let Some(Allowance { limit, used }) = allowance
                    && let needed = i128::from(used) + growth.net
                    && growth.has_increase
                    && needed > limit.into()
                {
                    let message =
                        format!("{which} is {limit} {unit}, and the restore needs {needed}");
                    return Ok(Some(refusal(
                        &directory.name.path,
                        ErrorCode::QuotaExceeded,
                        &message,
                    )));
                }
            }
        }
        Ok(None)
    }

    /// A directory's own limits on names and space. For the top, also those above it.
    async fn allowances(&self, live: &Attributes, is_top: bool) -> Result<[Option<Allowance>; 2]> {
        let id = InodeId(live.inode);
        if is_top {
            let limits = self.fs.limits(id).await?;
            return Ok([limits.tightest_names, limits.tightest_space]);
        }
        if self.fs.properties(id).await?.quota.is_none() {
            let parent = self.fs.properties(InodeId(live.parent)).await?;
            if !parent.quota.is_some_and(|it| it.limits_children()) {
                return Ok([None; 2]);
            }
        }
        let usage = self.fs.usage(id, false).await?.unwrap_or_default();
        let own = [
            (usage.quota.names, usage.totals.used_names()),
            (usage.quota.space, usage.totals.used_space()),
        ];
        Ok(own.map(|(limit, used)| limit.map(|limit| Allowance { limit, used })))
    }

    async fn tally(&self) -> Result<Tally> {
        let mut tally = Tally {
            directories: vec![Default::default(); self.directories.len()],
            unlinked: BTreeMap::new(),
        };
        for directory in &self.directories {
            if directory.is_missing() {
                self.count(&mut tally, &directory.name, [1, 0]).await?;
            }
        }
        for step in &self.steps {
            for file in &step.files {
                for (index, name) in file.names.iter().enumerate() {
                    let is_charged = file.intact.is_none() && index + 1 == file.names.len();
                    let added = if is_charged { space(&file.source) } else { 0 };
                    self.count(&mut tally, name, [1, added]).await?;
                }
            }
            for journal in &step.journals {
                self.count(&mut tally, journal, [0, 0]).await?;
            }
        }
        if self.options.delete {
            for extra in &self.extras {
                self.count(&mut tally, extra, [0, 0]).await?;
            }
        }
        Ok(tally)
    }

    /// Counts the names and space that take the place of whatever has this name.
    async fn count(&self, tally: &mut Tally, name: &Name, added: [u64; 2]) -> Result<()> {
        let freed = match &name.existing {
            None => [0, 0],
            Some(tree) if is_directory(tree) => {
                let totals = match self.fs.usage(InodeId(tree.inode), false).await {
                    Err(Error::Refused { .. }) => Default::default(),
                    usage => usage?.unwrap_or_default().totals,
                };
                [totals.used_names(), totals.used_space()]
            }
            Some(file) => {
                let removed = tally.unlinked.entry(file.inode).or_default();
                *removed += 1;
                [
                    1,
                    if *removed == file.nlink {
                        space(file)
                    } else {
                        0
                    },
                ]
            }
        };
        for ((growth, added), freed) in tally.directories[name.parent]
            .iter_mut()
            .zip(added)
            .zip(freed)
        {
            *growth += Growth::of(added, freed);
        }
        Ok(())
    }
}
