//! Asks the other namenodes for their version and health every second, so that the status can name a fault even after its namenode
//! has exited. Also stops this process if it is a clone of a running namenode.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::ensure;
use cairn_protocol::messages::admin::GreetReply;
use cairn_protocol::messages::encryption::EncryptionReport;
use futures::future::join_all;
use tokio_util::sync::CancellationToken;

use crate::consensus::group::Group;
use crate::consensus::types::NodeId;
use crate::handover::Callers;
use crate::outages::OutageLog;

const INTERVAL: Duration = Duration::from_secs(1);

/// The last reply of each member. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Monitor {
    reports: Arc<Mutex<Reports>>,
    own_site: GreetReply,
    callers: Callers,
}

type Reports = BTreeMap<NodeId, GreetReply>;

impl Monitor {
    pub fn new(host: &str, rack: &str) -> Self {
        let mut monitor = Self::default();
        (monitor.own_site.host, monitor.own_site.rack) = (host.to_owned(), rack.to_owned());
        monitor
    }

    pub fn with_encryption(mut self, report: EncryptionReport) -> Self {
        self.own_site.encryption = Some(report);
        self
    }

    pub fn callers(&self) -> &Callers {
        &self.callers
    }

    /// The part of a reply that says where this namenode is, and how many datanodes it hears.
    pub fn own_site(&self) -> GreetReply {
        let mut site = self.own_site.clone();
        site.datanodes_heard = self.callers.count();
        site
    }

    /// What a member said last. Its counters are absent if it did not respond to the last request.
    pub fn report(&self, member: NodeId) -> Option<GreetReply> {
        self.lock().get(&member).cloned()
    }

    /// Runs until `stop`. `address` is where others reach this namenode.
    pub async fn run(
        self,
        group: Group,
        address: String,
        stop: CancellationToken,
    ) -> anyhow::Result<()> {
        let rounds = async {
            let mut outages = OutageLog::default();
            let mut has_reported_move = false;
            loop {
                let failed = self.ask_members(&group, &address).await?;
                outages.record(&group.members(), &failed);
                let members = group.members();
                let own = members
                    .iter()
                    .find(|it| it.id == group.id() && it.address != address);
                if let Some(own) =
                    own.filter(|_| !failed.is_empty() && failed.len() + 1 == members.len())
                    && !std::mem::replace(&mut has_reported_move, true)
                {
                    tracing::error!(
                        recorded = own.address,
                        address,
                        "this namenode has a new address, and reaches no member at a recorded one: if all namenodes have moved, \
                         make the old addresses work again, or run `dfs namenode recover` with one of them as the survivor"
                    );
                }
                tokio::time::sleep(INTERVAL).await;
            }
        };
        stop.run_until_cancelled(rounds).await.unwrap_or(Ok(()))
    }

    /// Returns the other members that did not reply.
    async fn ask_members(&self, group: &Group, address: &str) -> anyhow::Result<BTreeSet<NodeId>> {
        let mut members = group.members();
        // If the group lists this namenode at another address, it has either moved or been cloned.
        members.retain(|member| member.id != group.id() || member.address != address);
        let greetings = members.iter().map(|it| group.greet(&it.address, address));
        let replies = join_all(greetings).await;
        let mut failed = BTreeSet::new();
        let mut reports = self.lock();
        reports.retain(|id, _| members.iter().any(|member| member.id == *id));
        for (member, reply) in members.iter().zip(replies) {
            match reply {
                Ok(reply) if reply.namenode == member.id => {
                    ensure!(
                        member.id != group.id() || reply.address == address,
                        "namenode {} is already running at {}, and this directory is a copy of its directory: give this one an empty directory",
                        member.id,
                        member.address
                    );
                    reports.insert(member.id, reply);
                }
                _ => {
                    failed.insert(member.id);
                    if let Some(report) = reports.get_mut(&member.id) {
                        (report.requests, report.applied_index) = (None, None);
                        report.datanodes_heard = 0;
                    }
                }
            }
        }
        failed.remove(&group.id());
        Ok(failed)
    }

    fn lock(&self) -> MutexGuard<'_, Reports> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
