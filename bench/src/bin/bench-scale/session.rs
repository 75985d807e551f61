//! A client session with one mutation in flight at a time.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use cairn_protocol::Method;
use cairn_protocol::messages::common::{InodeKind, Location};
use cairn_protocol::messages::operation::{
    CloseSession, CommitExtent, Create, OperationKind, OutcomeKind,
};
use cairn_protocol::messages::query::{QueryKind, QueryRequest};
use cairn_protocol::messages::session::{
    KeepAliveRequest, MutateReply, MutateRequest, OpenSessionReply, OpenSessionRequest,
};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::link::Link;

pub struct Session {
    pub link: Arc<Link>,
    pub id: u64,
    sequence: u64,
    _keep_alive: JoinSet<()>,
}

impl Session {
    pub async fn open(link: Link) -> Result<Self> {
        let request = OpenSessionRequest {
            client_name: "bench-scale".to_owned(),
            nonce: rand::random::<[u8; 16]>().to_vec(),
            ..OpenSessionRequest::default()
        };
        let reply: OpenSessionReply = link.call(Method::OpenSession, &request).await?.decode()?;
        let (link, id) = (Arc::new(link), reply.session);
        let mut task = JoinSet::new();
        task.spawn(keep_alive(
            link.clone(),
            id,
            Duration::from_millis(reply.ttl_ms / 4),
        ));
        Ok(Self {
            link,
            id,
            sequence: 0,
            _keep_alive: task,
        })
    }

    pub async fn mutate(&mut self, operation: OperationKind) -> Result<Option<OutcomeKind>> {
        self.sequence += 1;
        let request = MutateRequest {
            session: self.id,
            sequence: self.sequence,
            lowest_unanswered: self.sequence,
            operation: Some(operation.into()),
            ..MutateRequest::default()
        };
        let reply: MutateReply = self.link.call(Method::Mutate, &request).await?.decode()?;
        Ok(reply.outcome.and_then(|outcome| outcome.kind))
    }

    /// Creates a file in this session's own directory.
    pub async fn create(&mut self, extents: Vec<CommitExtent>) -> Result<()> {
        let create = Create {
            location: Location::path(format!("/writers/{}/{}", self.id, self.sequence)),
            kind: InodeKind::File as i32,
            mode: 0o644,
            parents: true,
            extents,
            ..Create::default()
        };
        self.mutate(OperationKind::Create(create)).await.map(drop)
    }

    pub async fn query(&self, kind: QueryKind) -> Result<()> {
        let request = QueryRequest {
            session: self.id,
            kind: Some(kind),
            ..QueryRequest::default()
        };
        self.link.call(Method::Query, &request).await?;
        Ok(())
    }

    pub async fn close(mut self) {
        // A retry fails if the first attempt took effect, and an unclosed session only expires.
        let _ = self
            .mutate(OperationKind::CloseSession(CloseSession {}))
            .await;
    }
}

async fn keep_alive(link: Arc<Link>, session: u64, interval: Duration) {
    // Sessions that open together must not renew together.
    sleep(interval.mul_f64(rand::random())).await;
    while link
        .call(
            Method::KeepAlive,
            &KeepAliveRequest {
                session,
                ..KeepAliveRequest::default()
            },
        )
        .await
        .is_ok()
    {
        sleep(interval).await;
    }
}
