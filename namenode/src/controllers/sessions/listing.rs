//! Describes sessions for operators. All of it blocks.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_protocol::ids::SessionId;
use cairn_protocol::messages::clients::{ClientStatus, ListClientsReply, StalledClient};
use cairn_protocol::messages::common::Caller;
use tokio::time::Instant;

use super::Sessions;
use crate::controllers::term::lock;
use crate::namespace::Paths;
use crate::store::records::SessionRecord;
use crate::store::{Read, SESSIONS, StoreError};

/// The status names a client whose pending changes have been stalled for longer.
const STALLED_AFTER: Duration = Duration::from_secs(10);

const STALLED_NAMED_MAX: usize = 20;
const WAITERS_MAX: usize = 8;

/// A page ends after this many sessions, or bytes.
const SCANNED_MAX: usize = 2000;
const PAGE_BYTES: usize = 256 << 10;

/// The program, process, host and address of a client.
pub(crate) fn client_name(record: &SessionRecord) -> String {
    let name = format!("{} at {}", record.client_name, record.host);
    name.trim_start().replace(char::is_control, " ")
}

/// Some stalled clients, those that block others first.
pub(crate) fn stalled(sessions: &Sessions) -> Result<Vec<StalledClient>, StoreError> {
    let mut ids = BTreeSet::from_iter(lock(&sessions.holders).sessions());
    ids.extend(lock(&sessions.deadlines).stalled_for(STALLED_AFTER));
    let (store, mut all) = (sessions.term.store(), Vec::new());
    let snapshot = store.snapshot();
    for id in ids {
        let record = SESSIONS.get(&snapshot, id)?.filter(|it| !it.ended);
        all.extend(record.and_then(|it| stall(sessions, id, &it)));
    }
    all.sort_by_key(|it| !it.is_blocking);
    all.truncate(STALLED_NAMED_MAX);
    Ok(all)
}

fn stall(sessions: &Sessions, id: SessionId, record: &SessionRecord) -> Option<StalledClient> {
    let (blocking, revoked) = {
        let (holders, now) = (lock(&sessions.holders), Instant::now());
        (holders.blocking_for(id, now), holders.revoked_for(id, now))
    };
    let description = lock(&sessions.deadlines).current_description(id);
    let description = description.unwrap_or_default();
    let reported = Duration::from_millis(description.stalled_ms);
    let times = [
        blocking,
        revoked,
        Some(reported).filter(|it| *it > STALLED_AFTER),
    ];
    let mut stall = StalledClient {
        stalled_ms: times.into_iter().max()??.as_millis() as u64,
        ..StalledClient::default()
    };
    (stall.id, stall.name, stall.is_blocking) = (id.0, client_name(record), blocking.is_some());
    stall.cause = match description.stall_cause {
        cause if cause.is_empty() && revoked.is_some() => {
            "it lost its delegations for lack of progress".to_owned()
        }
        cause => cause,
    };
    Some(stall)
}

/// The clients from `start` on that the caller may see.
pub(crate) fn page(
    sessions: &Sessions,
    caller: &Caller,
    start: SessionId,
) -> Result<ListClientsReply, StoreError> {
    let (store, mut reply) = (sessions.term.store(), ListClientsReply::default());
    let snapshot = store.snapshot();
    let (mut paths, mut scanned, mut bytes) = (Paths::new(&snapshot, caller), 0, 0);
    SESSIONS.scan(&snapshot, start, &mut |id, record| {
        if scanned == SCANNED_MAX || bytes > PAGE_BYTES {
            reply.next = id.0;
            return Ok(false);
        }
        scanned += 1;
        let mut client = describe(sessions, id, &record);
        if !record.ended && (caller.uid == 0 || client.uid == Some(caller.uid)) {
            add_waits(sessions, &snapshot, &mut paths, &mut client)?;
            client.unnamed_bytes = crate::namespace::unnamed::bytes_of(&snapshot, id)?;
            bytes += prost::Message::encoded_len(&client);
            reply.clients.push(client);
        }
        Ok(true)
    })?;
    Ok(reply)
}

fn describe(sessions: &Sessions, id: SessionId, record: &SessionRecord) -> ClientStatus {
    let mut client = ClientStatus::default();
    (client.id, client.locks) = (id.0, record.lock_count);
    (client.name, client.address) = (record.client_name.clone(), record.host.clone());
    client.stall = stall(sessions, id, record);
    if let Some(contact) = lock(&sessions.deadlines).contact(id) {
        client.silent_ms = Some(contact.at.elapsed().as_millis() as u64);
        client.open_files = contact.open_files.inodes.len() as u64;
        client.description.clone_from(&contact.description);
    }
    client.uid = match record.owner.as_str() {
        owner if crate::namespace::session_owner::is_unproved(owner) => {
            client.description.as_ref().map(|it| it.uid)
        }
        owner => crate::namespace::session_owner::uid_of(owner).or(Some(0)),
    };
    client
}

fn add_waits<R: Read>(
    sessions: &Sessions,
    read: &R,
    paths: &mut Paths<'_, R>,
    client: &mut ClientStatus,
) -> Result<(), StoreError> {
    let (id, mut waiters) = (SessionId(client.id), BTreeSet::new());
    let recalls = lock(&sessions.holders).recalls(id);
    for (directory, recall) in recalls {
        client.recalled.push(match paths.of(directory)? {
            Some(path) => String::from_utf8_lossy(&path).into_owned(),
            None => format!("directory inode {directory}"),
        });
        waiters.extend(recall.waiters);
    }
    if client.locks > 0 {
        for waiter in sessions.lock_waits.waiters(read, id, WAITERS_MAX)? {
            waiters.extend(SESSIONS.get(read, waiter)?.map(|it| it.host));
        }
    }
    client.waiters = waiters.into_iter().take(WAITERS_MAX).collect();
    Ok(())
}
