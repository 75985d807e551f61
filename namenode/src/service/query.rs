//! Answers queries. A short one runs in its connection's task, unless it has to wait for the disk.
//! Any other one runs on another thread, in a fair queue.

use std::sync::Arc;
use std::time::Duration;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::object::ObjectLocation;
use cairn_protocol::messages::query::{
    Freshness, QueryKind, QueryReply, QueryRequest, QueryResult,
};
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::buckets::take_anonymous_scope;
use super::client::op_error;
use super::handles::Handles;
use super::load::Payer;
use super::principal::Principal;
use super::{NamenodeService, grants, recall};
use crate::consensus::clock::ClusterClock;
use crate::controllers::Controllers;
use crate::namespace::{self, OpError};
use crate::store::Snapshot;

/// A query that scans more records starts again on another thread.
const INLINE_RECORDS_MAX: u64 = 32;

/// An authenticated query.
#[derive(Clone)]
struct Query {
    caller: Caller,
    kind: QueryKind,
    anonymous: Option<ObjectLocation>,
    unproved: Vec<u64>,
    handles: Handles,
}

impl Query {
    /// Blocks for as many records as the snapshot allows.
    fn run(
        &self,
        snapshot: &Snapshot<'_>,
        controllers: &Controllers,
        clock: &ClusterClock,
    ) -> Result<QueryResult, OpError> {
        let (caller, kind) = (&self.caller, &self.kind);
        let mut result = match (&self.anonymous, kind) {
            (Some(scope), _) => namespace::query_anonymously(snapshot, scope, kind)?,
            (None, QueryKind::SmallFiles(files)) => {
                let mut files = files.clone();
                namespace::retain_reachable(snapshot, caller, &mut files, &self.unproved)?;
                namespace::query(snapshot, caller, &QueryKind::SmallFiles(files))?
            }
            (None, _) => {
                namespace::check_reach(snapshot, caller, &self.unproved)?;
                namespace::query(snapshot, caller, kind)?
            }
        };
        let is_bare = matches!(kind, QueryKind::Extents(it) if it.without_locations);
        let order = |id| controllers.order_replicas(snapshot, id);
        let completed = match &mut result {
            QueryResult::LocatedExtents(located) if !is_bare => {
                controllers.note_read(located);
                grants::complete_extents(snapshot, clock, located, order)
            }
            QueryResult::LocatedFiles(located) => {
                grants::complete_files(snapshot, clock, located, order)
            }
            QueryResult::ObjectStatus(status) => status.extents.as_mut().map_or(Ok(()), |it| {
                controllers.note_read(it);
                grants::complete_extents(snapshot, clock, it, order)
            }),
            _ => Ok(()),
        };
        completed.map_err(|error| OpError::Failure(error.failure))?;
        self.handles.mint(&mut result);
        Ok(result)
    }
}

impl NamenodeService {
    pub(crate) async fn query(
        &self,
        from: &str,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let mut request: QueryRequest = request.decode()?;
        let anonymous = take_anonymous_scope(principal, &mut request.caller);
        let (mut caller, handles) = self.caller_and_handles(principal, request.caller).await?;
        if matches!(principal, Principal::Believed) {
            caller.session = request.session;
        }
        let Some(kind) = request.kind else {
            let message = "a query without a kind, or one that this version does not know";
            return Err(RpcError::new(ErrorCode::NotSupported, message));
        };
        if matches!(kind, QueryKind::Statfs(_) | QueryKind::TestLock(_)) {
            // Nobody else hears datanodes and clients.
            self.group.require_leader()?;
        }
        let unproved = handles.unproved(&kind, &request.handles);
        // This query skips delegated files instead of failing, so the session is proved up front.
        if matches!(kind, QueryKind::SmallFiles(_))
            && caller.session != request.session
            && self.check_session(principal, request.session)?
        {
            caller.session = request.session;
        }
        if let QueryKind::TestLock(test) = &kind {
            self.clear_locks(&caller, test.session, &test.lock, &unproved)
                .await?;
        }
        match Freshness::try_from(request.freshness) {
            Ok(Freshness::Linearizable) => self.group.linearize().await?,
            Ok(Freshness::Stale) => {}
            Err(_) => return Err(RpcError::new(ErrorCode::Malformed, "unknown freshness")),
        }
        if matches!(&kind, QueryKind::GetUsage(usage) if !usage.limits_only)
            && request.freshness == Freshness::Linearizable as i32
        {
            self.group.require_leader()?;
            self.controllers.settle_usage().await?;
        }
        let payer = Payer::new(from, &caller, request.charged_uid);
        if !matches!(kind, QueryKind::Statfs(_)) {
            self.load.contention.record(payer.uid);
        }
        let mut query = Query {
            caller,
            kind,
            anonymous,
            unproved,
            handles,
        };
        let until = recall::patience();
        let (applied_index, mut result) = loop {
            let applied_index = self.applied_index();
            match self.read(payer, request.session, &query).await? {
                Ok(result) => break (applied_index, result),
                Err(OpError::Delegated(directory)) => {
                    // Whose session it is has to be proved only where it makes a difference.
                    let is_claimed = query.caller.session == 0 && request.session != 0;
                    if is_claimed && self.check_session(principal, request.session)? {
                        query.caller.session = request.session;
                    } else {
                        self.recall(directory, (query.caller.session.into(), payer.host), until)
                            .await?;
                    }
                }
                Err(error) => return Err(op_error(error)),
            }
        };
        // After the snapshot: whatever is in it has been noted.
        let changed_index = self.changed_by_others(request.session);
        if let QueryResult::Space(space) = &mut result {
            let all = self.controllers.space()?;
            space.capacity_bytes = all.capacity_bytes;
            space.used_bytes = all.used_bytes;
            space.available_bytes = all.available_bytes;
            space.writable_bytes = self.controllers.writable_bytes()?;
            space.namenodes_full = self.group.is_short_of_room();
        }
        self.footprints.note_reply(request.session, &mut result);
        Ok(Reply::new(&QueryReply {
            applied_index,
            changed_index,
            members_index: self.group.state().members_index(),
            result: Some(result),
        }))
    }

    async fn read(
        &self,
        payer: Payer<'_>,
        session: u64,
        query: &Query,
    ) -> Result<Result<QueryResult, OpError>, RpcError> {
        let mut charge = payer.for_query(&query.kind);
        let _turn = match self.await_limit(charge).await {
            Err(_) if self.recalls.is_recalled(session) => None,
            turn => turn?,
        };
        let (result, mut scanned, has_missed) = {
            let store = self.group.state().store();
            let snapshot = store
                .snapshot()
                .scanning_at_most(INLINE_RECORDS_MAX)
                .cache_only();
            let result = query.run(&snapshot, &self.controllers, self.group.clock());
            (result, snapshot.scanned(), snapshot.has_missed())
        };
        let again = || {
            let (query, controllers) = (query.clone(), Arc::clone(&self.controllers));
            let clock = self.group.clock().clone();
            move |it: &Snapshot<'_>| (query.run(it, &controllers, &clock), it.scanned())
        };
        if has_missed {
            let read = self.read_in_turn(&self.load.misses, charge, INLINE_RECORDS_MAX, again());
            let result;
            (result, scanned) = Box::pin(read).await?;
            if scanned <= INLINE_RECORDS_MAX {
                return Ok(result);
            }
        }
        if scanned > INLINE_RECORDS_MAX {
            return Ok(
                Box::pin(self.scan_in_turn(&self.load.scans, charge, again()))
                    .await?
                    .0,
            );
        }
        // A mount names a file by its inode, which would get a row of its own.
        match (&result, &mut charge.directory) {
            (Ok(QueryResult::Attributes(it)), Some((inode, _))) if it.inode == *inode => {
                *inode = it.parent
            }
            (Ok(QueryResult::LocatedExtents(it)), Some((inode, _)))
                if it.attributes.inode == *inode =>
            {
                *inode = it.attributes.parent
            }
            _ => {}
        }
        if let Some((directory, _)) = charge.directory {
            self.readers.note_read(InodeId(directory), session.into());
        }
        self.pay(charge, scanned, Duration::ZERO);
        Ok(result)
    }
}
