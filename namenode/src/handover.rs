//! Moves the leadership to a namenode that has a better network (ADR 56).
//!
//! A datanode calls the followers only while it cannot reach the leader. So no namenode takes over
//! from a leader that most datanodes reach, and none while all datanodes are down.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::consensus::group::Group;
use crate::consensus::types::NodeId;
use crate::controllers::Controllers;
use crate::monitor::Monitor;

const INTERVAL: Duration = Duration::from_secs(1);

/// A datanode that searches for the leader calls each namenode within this time.
const HEARD_FOR: Duration = Duration::from_secs(8);

const LINK_TEST_INTERVAL: Duration = Duration::from_secs(4);

/// Callers are not authenticated in every cluster.
const CALLERS_MAX: usize = 65_536;

/// When each datanode last called this namenode, whatever the reply was. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Callers(Arc<Mutex<BTreeMap<u64, Instant>>>);

impl Callers {
    pub fn note(&self, datanode: u64) {
        let mut callers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if callers.len() < CALLERS_MAX {
            callers.insert(datanode, Instant::now());
        }
    }

    pub fn count(&self) -> u32 {
        let mut callers = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        callers.retain(|_, at| now - *at < HEARD_FOR);
        callers.len() as u32
    }
}

/// Runs until `stop`.
pub(crate) async fn run(
    group: Group,
    controllers: Arc<Controllers>,
    monitor: Monitor,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let rounds = async {
        let (mut tenure, mut tested_at) = ((0, Instant::now()), Instant::now());
        loop {
            sleep(INTERVAL).await;
            let heard = monitor.callers().count();
            let term = group.require_majority().unwrap_or(0);
            if term != tenure.0 {
                tenure = (term, Instant::now());
            }
            // Until then the followers remember the calls from before this term.
            if term == 0 || tenure.1.elapsed() < HEARD_FOR + 2 * INTERVAL {
                continue;
            }
            let heard = heard.max(controllers.heard_datanodes());
            let mut successor = successor(&group, &controllers, &monitor, heard).await;
            if successor.is_none() && tested_at.elapsed() >= LINK_TEST_INTERVAL {
                successor = successor_by_links(&group).await;
                tested_at = Instant::now();
            }
            if let Some(successor) = successor {
                tracing::warn!(
                    successor,
                    "handing over to a namenode with a better network"
                );
                if let Err(error) = group.transfer(Some(successor)).await {
                    tracing::warn!(%error, "cannot hand over");
                    tenure.1 = Instant::now();
                }
            }
        }
    };
    stop.run_until_cancelled(rounds).await;
    Ok(())
}

async fn successor(
    group: &Group,
    controllers: &Controllers,
    monitor: &Monitor,
    heard: u32,
) -> Option<NodeId> {
    let mut others = group.members();
    others.retain(|it| it.voter && it.id != group.id());
    let counts = others
        .iter()
        .filter_map(|it| Some((monitor.report(it.id)?.datanodes_heard, it.id)));
    if let Some((_, id)) = counts.max().filter(|it| it.0 > heard) {
        return Some(id);
    }
    let datanode = controllers.unanswered_address()?;
    for other in others {
        let reply = group.greet_about(&other.address, "", &datanode).await;
        if reply.is_ok_and(|it| it.reaches_datanode) {
            return Some(other.id);
        }
    }
    None
}

/// A leader that drops large packets keeps its majority, but gets no large request. It is at fault
/// if, twice in a row, two or more followers exchange only small packets with it and none large ones.
async fn successor_by_links(group: &Group) -> Option<NodeId> {
    let (mut others, reachable) = (group.members(), group.reachable_members());
    others.retain(|it| it.voter && it.id != group.id() && reachable.contains(&it.id));
    others.get(1)?;
    for _ in 0..2 {
        let tests = others.iter().map(|it| async {
            !group.exchanges_large_packets(&it.address).await
                && group.greet(&it.address, "").await.is_ok()
        });
        if join_all(tests).await.contains(&false) {
            return None;
        }
    }
    Some(others[0].id)
}
