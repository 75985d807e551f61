//! Logs one line when another namenode or the quorum is lost, and one when it returns.

use std::collections::{BTreeMap, BTreeSet};

use tracing::{error, info, warn};

use crate::consensus::group::MemberStatus;
use crate::consensus::types::NodeId;

/// A condition is logged once it has lasted so many rounds, so that a quick restart logs nothing.
const ROUNDS: u64 = 3;

/// For how many rounds in a row each member has been unreachable, or has lagged.
#[derive(Debug, Default)]
pub(crate) struct OutageLog {
    unreachable: BTreeMap<NodeId, u64>,
    lagging: BTreeMap<NodeId, u64>,
    is_quorum_lost: bool,
}

impl OutageLog {
    /// Records one round of probes. `failed` has the members that did not reply.
    pub fn record(&mut self, members: &[MemberStatus], failed: &BTreeSet<NodeId>) {
        let unreachable = std::mem::take(&mut self.unreachable);
        let lagging = std::mem::take(&mut self.lagging);
        let (mut voters, mut reachable) = (0, 0);
        for member in members {
            let (namenode, address) = (member.id, member.address.as_str());
            let before = unreachable.get(&namenode).copied().unwrap_or(0);
            let missed = if failed.contains(&namenode) {
                before + 1
            } else {
                0
            };
            self.unreachable.insert(namenode, missed);
            if missed == ROUNDS {
                warn!(namenode, address, "namenode is unreachable");
            } else if missed == 0 && before >= ROUNDS {
                info!(namenode, address, "namenode is reachable again");
            }
            if missed == 0 && member.voter && member.lagging {
                let rounds = lagging.get(&namenode).map_or(1, |rounds| rounds + 1);
                self.lagging.insert(namenode, rounds);
                if rounds == ROUNDS {
                    warn!(namenode, address, "namenode lags behind the leader");
                }
            }
            voters += usize::from(member.voter);
            reachable += usize::from(member.voter && missed < ROUNDS);
        }
        let is_lost = voters > 0 && reachable <= voters / 2;
        match (
            std::mem::replace(&mut self.is_quorum_lost, is_lost),
            is_lost,
        ) {
            (false, true) => error!(
                reachable,
                voters, "quorum lost: this namenode cannot serve until it reaches a majority"
            ),
            (true, false) => info!(reachable, voters, "quorum restored"),
            _ => {}
        }
    }
}
