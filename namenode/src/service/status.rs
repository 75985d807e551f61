//! The status of the cluster, and what this namenode reports of itself.

use std::sync::PoisonError;

use cairn_daemon::blocking;
use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::admin::{
    GreetReply, GreetRequest, MetricsReply, NamenodeStatus, SlowRequest, StatusReply, StatusRequest,
};
use cairn_protocol::messages::background::BackgroundStatus;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::mirror::Mirror;
use cairn_protocol::messages::status_page::{StatusDetail, StatusPageReply, StatusPageRequest};
use cairn_protocol::rpc::{Reply, Request, RpcError};
use cairn_protocol::{ErrorCode, level};
use prost::Message;

use super::principal::Principal;
use super::{NamenodeService, grants, internal, status_frame};
use crate::consensus::group::MemberStatus;
use crate::consensus::group::PADDING;
use crate::namespace::mirrors;
use crate::store::{Read, tail};

/// Most datanodes of a page, with and without their volumes.
const FULL_PAGE: usize = 200;
const BRIEF_PAGE: usize = 2000;

const HIDDEN: &str = "shown only to the superuser";

const SHORTENED_NAMED_MAX: usize = 20;
const SHORTENED_COUNTED_MAX: u64 = 10_000;

/// Names a mirror by its inode, unless the viewer could look its directory up.
fn hide_unless_reachable(read: &impl Read, viewer: Option<&Caller>, mirror: &mut Mirror) {
    if !viewer.is_some_and(|it| mirrors::is_reachable(read, it, mirror)) {
        mirror.path = format!("inode {}", mirror.directory).into_bytes();
    }
    // The other side may be private in its own cluster.
    mirror.peer = HIDDEN.to_owned();
}

/// The texts of failures may name paths.
fn hide_causes(status: &mut BackgroundStatus) {
    let stalls = status.stalled_clients.iter_mut().map(|it| &mut it.cause);
    for cause in stalls
        .chain([&mut status.snapshot_refusal])
        .filter(|it| it.contains('/'))
    {
        *cause = HIDDEN.to_owned();
    }
}

impl NamenodeService {
    /// The status in one frame, condensed if necessary.
    pub(crate) async fn status(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let mut status = self.summary(principal, request.decode()?).await?;
        let (controllers, own) = (self.controllers.clone(), self.group.id());
        blocking(move || {
            status.datanodes = controllers.datanode_statuses().map_err(internal)?;
            status_frame::shrink(&mut status, own);
            Ok(Reply::new(&status))
        })
        .await
    }

    pub(super) async fn status_page(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let StatusPageRequest {
            status,
            detail,
            start,
        } = request.decode()?;
        let detail = StatusDetail::try_from(detail).map_err(|_| {
            RpcError::new(
                ErrorCode::NotSupported,
                format!("status detail {detail} is unknown"),
            )
        })?;
        let viewer = match principal {
            Principal::Node if status.caller.token.is_empty() => None,
            _ if detail != StatusDetail::Full => None,
            _ => self.caller(principal, status.caller.clone()).await.ok(),
        };
        let sees_paths = viewer.as_ref().is_some_and(|it| it.uid == 0);
        let mut page = StatusPageReply::default();
        match start {
            0 => page.status = self.summary(principal, status).await?,
            _ => page.status.term = self.group.require_majority()?,
        }
        let (limit, is_full) = match detail {
            StatusDetail::Full => (FULL_PAGE, true),
            StatusDetail::Datanodes => (BRIEF_PAGE, false),
            StatusDetail::Summary => return Ok(Reply::new(&page)),
        };
        let (controllers, store) = (self.controllers.clone(), self.group.state().store());
        let mut page = blocking(move || {
            if is_full && start == 0 {
                page.mirrors = mirrors::with_current_paths(&store.snapshot()).map_err(internal)?;
                for mirror in page.mirrors.iter_mut().filter(|_| !sees_paths) {
                    hide_unless_reachable(&store.snapshot(), viewer.as_ref(), mirror);
                }
            }
            if is_full && start == 0 && !page.status.local {
                let background = page.background.insert(controllers.background_status()?);
                if !sees_paths {
                    hide_causes(background);
                }
                tail::scan_shortened(&store.snapshot(), Default::default(), |_, file| {
                    if sees_paths && background.shortened.len() < SHORTENED_NAMED_MAX {
                        background.shortened.push(file);
                    }
                    background.shortened_count += 1;
                    background.shortened_count < SHORTENED_COUNTED_MAX
                })
                .map_err(internal)?;
            }
            let datanodes = controllers.datanode_page(DatanodeId(start), limit + 1, is_full);
            let bytes = page.encoded_len();
            page.next =
                status_frame::fill(&mut page.status, bytes, datanodes.map_err(internal)?, limit);
            Ok::<_, RpcError>(page)
        })
        .await?;
        if let Some(background) = &mut page.background {
            self.limit_margin(background);
        }
        Ok(Reply::new(&page))
    }

    pub(super) fn background(&self, principal: &Principal) -> Result<Reply, RpcError> {
        self.group.require_majority()?;
        let mut status = self.controllers.background_status()?;
        match principal {
            Principal::Believed | Principal::Operator => {}
            Principal::User(_, token) if token.bearer.sees_all_paths() => {}
            _ => hide_causes(&mut status),
        }
        self.limit_margin(&mut status);
        Ok(Reply::new(&status))
    }

    /// The status without datanodes.
    async fn summary(
        &self,
        principal: &Principal,
        request: StatusRequest,
    ) -> Result<StatusReply, RpcError> {
        let StatusRequest {
            caller,
            local,
            slow,
        } = request;
        if self.removed.get() {
            // What it knows is of a time when it was one of them.
            let message = format!(
                "the namenode at {} was removed from its cluster or replaced: stop it and remove its directory",
                self.address
            );
            return Err(RpcError::new(ErrorCode::Unavailable, message));
        }
        let (term, leader) = if local {
            let leadership = self.group.leadership();
            let now = leadership.borrow();
            (now.term, now.leader.unwrap_or(0))
        } else {
            (self.group.require_majority()?, self.group.id())
        };
        let controllers = self.controllers.clone();
        let counts = blocking(move || controllers.counts()).await;
        let store = self.group.state().store();
        let cluster = store.snapshot().cluster_record().map_err(internal)?;
        let recovery = self.controllers.recovery_status(&cluster);
        let settings = cluster.settings.as_ref();
        let replication = settings.map_or(0, |settings| settings.replication);
        let time_ms = grants::cluster_time_ms(self.group.clock(), &cluster);
        let time_ahead = self.controllers.time_ahead(&cluster);
        let timeline = self.group.clock().timeline(&store.snapshot());
        Ok(StatusReply {
            open: self.open_status(),
            timeline: Some(timeline.map_err(internal)?),
            cluster_id: cluster.cluster_id,
            term,
            leader,
            applied_index: self
                .group
                .state()
                .applied_log_id()
                .map_or(0, |log_id| log_id.index),
            namenodes: self.namenode_statuses(leader),
            datanodes: Vec::new(),
            counts,
            time_ms,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            session_count: cluster.session_count,
            local,
            time_ahead_ms: time_ahead.as_millis() as u64,
            replication,
            slow: match principal.is_gateway(&caller) {
                true => self.learn_slow(slow),
                false => Vec::new(),
            },
            level: cluster.feature_level,
            settings: cluster.settings,
            paused: cluster.paused,
            recovery,
            last_backup_ms: cluster.last_backup_ms,
            holds: cluster.holds,
            refused: self.controllers.refused_datanodes(),
        })
    }

    /// What any gateway and this leader know of slow requests. A new leader learns it from their next questions.
    pub(super) fn learn_slow(&self, told: Vec<SlowRequest>) -> Vec<SlowRequest> {
        let mut known = self.slow.lock().unwrap_or_else(PoisonError::into_inner);
        SlowRequest::merge(&mut known, told);
        known.clone()
    }

    fn namenode_statuses(&self, leader: u64) -> Vec<NamenodeStatus> {
        let own = self.group.id();
        let reachable = self.group.reachable_members();
        let role = |voter: bool, id| match (voter, id == leader) {
            (_, true) => "leader",
            (true, false) => "follower",
            (false, false) => "learner",
        };
        let lag_mark = self.group.lag_mark();
        let status = |member: MemberStatus| {
            let report = match member.id == own {
                true => Some(self.own_report()),
                false => self.monitor.report(member.id),
            };
            let level = report.as_ref().map_or(0, |it| level::reported(it.level));
            let report = report.unwrap_or_default();
            let reachable = member.id == own || reachable.contains(&member.id);
            let applies_late = report.applied_index.is_some_and(|index| index < lag_mark);
            NamenodeStatus {
                namenode: member.id,
                role: role(member.voter, member.id).to_owned(),
                matched_index: member.matched_index.unwrap_or(0),
                reachable,
                address: member.address,
                disk_low: member.disk_low,
                version: report.version,
                level,
                fault: report.fault,
                lagging: reachable && (member.lagging || applies_late),
                certificates: report.certificates,
                requests: report.requests,
                hdfs_rpc_address: report.hdfs_rpc_address,
                hdfs_data_address: report.hdfs_data_address,
            }
        };
        self.group.members().into_iter().map(status).collect()
    }

    pub(super) fn metrics(&self, principal: &Principal) -> Result<Reply, RpcError> {
        let text = match principal.is_user() {
            true => self.metrics.render_without_paths(),
            false => self.metrics.render(),
        };
        Ok(Reply::new(&MetricsReply { text }))
    }

    pub(super) async fn greet(&self, request: Request) -> Result<Reply, RpcError> {
        let echo = request
            .payload
            .slice(..request.payload.len().min(PADDING.len()));
        let GreetRequest {
            namenode,
            address,
            is_stopping,
            datanode,
        } = request.decode()?;
        if namenode == self.group.id() && !address.is_empty() && address != self.address {
            tracing::error!(address, "another process has the id of this namenode");
            self.group.health().note_clone(address);
        }
        if is_stopping {
            self.group.note_stop(namenode);
        }
        let report = GreetReply {
            reaches_datanode: !datanode.is_empty() && self.controllers.reaches(&datanode).await,
            in_group: self.group.is_initialized().await.map_err(internal)?,
            ..self.own_report()
        };
        Ok(Reply::new(&report).with_payload(echo))
    }

    /// Everything but `in_group`, which only the Raft library knows.
    fn own_report(&self) -> GreetReply {
        let applied = self.group.state().applied_log_id();
        GreetReply {
            namenode: self.group.id(),
            address: self.address.clone(),
            cluster_id: self.cluster.get().map(|id| id.to_vec()).unwrap_or_default(),
            in_group: false,
            hdfs_rpc_address: self.hdfs.rpc.clone(),
            hdfs_data_address: self.hdfs.data.clone(),
            level: level::SUPPORTED,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            fault: self.group.health().fault().unwrap_or_default(),
            is_unfit: !self.group.health().is_fit(),
            certificates: *self.certificates.borrow(),
            requests: Some(self.counters.client_requests()),
            applied_index: Some(applied.map_or(0, |log_id| log_id.index)),
            ..self.monitor.own_site()
        }
    }
}
