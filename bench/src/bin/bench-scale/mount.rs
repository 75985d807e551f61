//! Fake mounts. Each caches one directory that all share and one other, and polls for changes and
//! recalls as often as a real mount.

use std::time::Duration;

use anyhow::{Context, Result};
use cairn_protocol::Method;
use cairn_protocol::messages::caching::{
    InodeGroup, RecallsReply, RecallsRequest, ShareReply, ShareRequest, SubscribeReply,
    SubscribeRequest,
};
use cairn_protocol::messages::feed::{ChangesReply, ChangesRequest};
use cairn_protocol::messages::operation::{OperationKind, Share};
use cairn_protocol::messages::query::{QueryKind, Statfs};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::layout::directory_inode;
use crate::link::{Link, RETRY_PAUSE};
use crate::session::Session;

const CHANGES_WAIT_MS: u32 = 1000;
const RECALLS_WAIT_MS: u32 = 500;
const DORMANT_WAIT_MS: u32 = 20_000;
const STATFS_INTERVAL: Duration = Duration::from_secs(2);
/// Stays below the length of a listener's queue.
const CONNECTING_MAX: usize = 100;

pub struct Mounts {
    tasks: JoinSet<Result<()>>,
    stop: CancellationToken,
}

impl Mounts {
    /// Returns when all of them have a session and have had time to start polling.
    pub async fn start(cluster: &Cluster, count: u64) -> Result<Self> {
        let (mut connecting, mut mounts) = (JoinSet::new(), Vec::new());
        for number in 0..count {
            let directories = [0, number % cluster.size.directories()];
            let mut directories = directories.map(|it| directory_inode(it).0).to_vec();
            directories.dedup();
            connecting.spawn(Mount::connect(cluster.link(), directories));
            if connecting.len() == CONNECTING_MAX {
                mounts.extend(connecting.join_next().await.transpose()?);
            }
        }
        mounts.extend(connecting.join_all().await);
        let (mut tasks, stop) = (JoinSet::new(), CancellationToken::new());
        for (number, mount) in (0_u64..).zip(mounts) {
            let is_active = number.is_multiple_of(cluster.options.mounts_per_active);
            tasks.spawn(
                mount
                    .context("start a mount")?
                    .run(is_active, stop.child_token()),
            );
        }
        if count > 0 {
            // Each starts to poll at a random moment of the first interval.
            sleep(2 * Duration::from_millis(CHANGES_WAIT_MS.into())).await;
        }
        Ok(Self { tasks, stop })
    }

    /// Closes all sessions. Fails if a mount has failed, since the load was then too low.
    pub async fn stop(self) -> Result<()> {
        self.stop.cancel();
        let results = self.tasks.join_all().await.into_iter();
        results.collect::<Result<()>>().context("a mount failed")
    }
}

struct Mount {
    session: Session,
    directories: Vec<u64>,
}

impl Mount {
    async fn connect(mut link: Link, directories: Vec<u64>) -> Result<Self> {
        link.timeout += Duration::from_millis(DORMANT_WAIT_MS.into());
        let mut session = Session::open(link).await?;
        let announce = Share {
            give_back_all: true,
            ..Share::default()
        };
        session.mutate(OperationKind::Share(announce)).await?;
        Ok(Self {
            session,
            directories,
        })
    }

    async fn run(self, is_active: bool, stop: CancellationToken) -> Result<()> {
        sleep(Duration::from_millis(
            rand::random_range(0..CHANGES_WAIT_MS).into(),
        ))
        .await;
        let recalls_wait_ms = if is_active {
            RECALLS_WAIT_MS
        } else {
            DORMANT_WAIT_MS
        };
        tokio::select! {
            () = stop.cancelled() => {}
            result = self.poll_changes() => result?,
            result = self.poll_recalls(recalls_wait_ms) => result?,
            result = self.poll_space(), if is_active => result?,
        }
        self.session.close().await;
        Ok(())
    }

    async fn poll_changes(&self) -> Result<()> {
        let link = &self.session.link;
        loop {
            let reply = link
                .call(Method::Changes, &ChangesRequest::default())
                .await?;
            let after_index = reply.decode::<ChangesReply>()?.upto_index;
            let groups = self
                .directories
                .iter()
                .map(|it| InodeGroup::of(*it, after_index));
            let mut request = SubscribeRequest {
                after_index,
                with_attributes: true,
                without_session: self.session.id,
                add: groups.collect(),
                ..SubscribeRequest::default()
            };
            loop {
                let reply: SubscribeReply =
                    link.call(Method::Subscribe, &request).await?.decode()?;
                if reply.subscription == 0 || reply.changes.lost {
                    break;
                }
                request.subscription = reply.subscription;
                request.after_index = reply.changes.upto_index;
                request.wait_ms = CHANGES_WAIT_MS;
                request.add.clear();
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn poll_recalls(&self, wait_ms: u32) -> Result<()> {
        let (link, session) = (&self.session.link, self.session.id);
        let mut request = ShareRequest {
            session,
            ..ShareRequest::default()
        };
        request.share.take = self.directories.clone();
        request.share.give_back_all = true;
        loop {
            request.sequence += 1;
            let reply: ShareReply = link.call(Method::Share, &request).await?.decode()?;
            let poll = RecallsRequest {
                session,
                round: reply.shared.round,
                wait_ms,
            };
            loop {
                let reply: RecallsReply = link.call(Method::Recalls, &poll).await?.decode()?;
                if reply.revoked || !reply.directories.is_empty() {
                    break;
                }
            }
        }
    }

    async fn poll_space(&self) -> Result<()> {
        loop {
            self.session.query(QueryKind::Statfs(Statfs {})).await?;
            sleep(STATFS_INTERVAL).await;
        }
    }
}
