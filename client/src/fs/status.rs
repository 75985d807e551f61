//! Fetches the cluster's status from the leader, in pages. All of it is cancel-safe.

use cairn_protocol::messages::admin::{SlowRequest, StatusReply, StatusRequest};
use cairn_protocol::messages::background::BackgroundStatus;
use cairn_protocol::messages::mirror::Mirror;
use cairn_protocol::messages::status_page::{StatusDetail, StatusPageReply, StatusPageRequest};
use cairn_protocol::{ErrorCode, Failure, Method};

use super::FileSystem;
use crate::error::{Error, Result, Subject};

/// How often paging starts anew because the leader has changed.
const ATTEMPTS_MAX: usize = 4;

/// The status and the background work, as one leader reported them.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ClusterReport {
    /// See [`FileSystem::status`].
    pub status: StatusReply,
    /// `None` without a leader.
    pub background: Option<BackgroundStatus>,
    /// The directories that are one side of a mirror.
    pub mirrors: Vec<Mirror>,
}

impl From<StatusReply> for ClusterReport {
    fn from(status: StatusReply) -> Self {
        Self {
            status,
            background: None,
            mirrors: Vec::new(),
        }
    }
}

impl FileSystem {
    /// The cluster's status, with every datanode and volume.
    pub async fn status(&self) -> Result<StatusReply> {
        self.status_telling(Vec::new()).await
    }

    /// [`FileSystem::status`] for gateways, which exchange their slow requests through the leader.
    pub async fn status_telling(&self, slow: Vec<SlowRequest>) -> Result<StatusReply> {
        Ok(self.cluster_report(slow).await?.status)
    }

    /// [`FileSystem::status`] with the background work. `slow` is empty except in gateways.
    pub async fn cluster_report(&self, slow: Vec<SlowRequest>) -> Result<ClusterReport> {
        self.fetch_status(StatusDetail::Full, slow).await
    }

    /// [`FileSystem::status`] without `datanodes`: one small request in a cluster of any size.
    pub async fn status_summary(&self) -> Result<StatusReply> {
        Ok(self
            .fetch_status(StatusDetail::Summary, Vec::new())
            .await?
            .status)
    }

    /// [`FileSystem::status`] with the address and state of each datanode, but not its `volumes`.
    pub async fn status_without_volumes(&self) -> Result<StatusReply> {
        Ok(self
            .fetch_status(StatusDetail::Datanodes, Vec::new())
            .await?
            .status)
    }

    /// The progress and the limits of repair, balancing and other background work.
    pub async fn background_status(&self) -> Result<BackgroundStatus> {
        self.ask(Method::Background, &()).await
    }

    async fn fetch_status(
        &self,
        detail: StatusDetail,
        slow: Vec<SlowRequest>,
    ) -> Result<ClusterReport> {
        let request = StatusPageRequest {
            status: StatusRequest {
                caller: self.asker(),
                local: false,
                slow,
            },
            detail: detail.into(),
            start: 0,
        };
        for _ in 0..ATTEMPTS_MAX {
            // Boxed to keep the futures of all callers small.
            if let Some(report) = Box::pin(self.status_pages(request.clone())).await? {
                return Ok(report);
            }
        }
        let failure = Failure::new(ErrorCode::Unavailable, "the leader keeps changing");
        Err(Error::refused(&Subject::Cluster, failure))
    }

    /// `None` if the leader changed between two pages.
    async fn status_pages(&self, mut request: StatusPageRequest) -> Result<Option<ClusterReport>> {
        let StatusPageReply {
            mut status,
            mut next,
            background,
            mirrors,
        } = self.ask(Method::StatusPage, &request).await?;
        request.status.slow.clear();
        while let Some(start) = next {
            if start <= request.start {
                return Err(Error::unexpected(&Subject::Cluster));
            }
            request.start = start;
            let page: StatusPageReply = self.ask(Method::StatusPage, &request).await?;
            if page.status.term != status.term {
                return Ok(None);
            }
            status.datanodes.extend(page.status.datanodes);
            next = page.next;
        }
        Ok(Some(ClusterReport {
            status,
            background,
            mirrors,
        }))
    }
}
