//! Serves backups: commits a hold, takes a checkpoint, and lets the operator read it in pieces.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_daemon::blocking;
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::admin::AdminReply;
use cairn_protocol::messages::backup::{
    BackupFile, BeginBackupReply, BeginBackupRequest, EndBackupRequest, PIECE_BYTES,
    ReadBackupReply, ReadBackupRequest,
};
use cairn_protocol::rpc::{Reply, Request, RpcError};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::principal::Principal;
use super::{NamenodeService, internal};
use crate::consensus::export;
use crate::namespace::command::{BeginBackup, CommandKind, EndBackup};

/// The hold of a backup whose client has died ends after this time.
const UNFINISHED_HOLD_MS: u64 = 6 * 3600 * 1000;
/// A checkpoint pins table files, so one that is not read for this long is closed.
const IDLE_MAX: Duration = Duration::from_secs(300);

type Files = Arc<BTreeMap<String, File>>;

/// The open checkpoints by backup id, each with the time of its last use. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Exports(Arc<Mutex<BTreeMap<u64, (Files, Instant)>>>);

impl Exports {
    /// Closes idle checkpoints until `stop`.
    pub async fn expire(self, stop: CancellationToken) -> anyhow::Result<()> {
        while stop.run_until_cancelled(sleep(IDLE_MAX)).await.is_some() {
            self.lock().retain(|_, (_, used)| used.elapsed() < IDLE_MAX);
        }
        Ok(())
    }

    fn files(&self, backup: u64) -> Option<Files> {
        let mut exports = self.lock();
        let (files, used) = exports.get_mut(&backup)?;
        *used = Instant::now();
        Some(files.clone())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, (Files, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl NamenodeService {
    pub(super) async fn begin_backup(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let BeginBackupRequest { caller } = request.decode()?;
        self.require_operator(principal, caller, "back up the metadata")
            .await?;
        let hold_ms = UNFINISHED_HOLD_MS;
        let begin = CommandKind::BeginBackup(BeginBackup { hold_ms });
        let backup = self.commit(begin).await?.id;
        let state = self.group.state().clone();
        let exported = blocking(move || {
            let open = export(&state)?;
            let mut files = Vec::new();
            for (name, file) in &open {
                let (name, length) = (name.clone(), file.metadata()?.len());
                files.push(BackupFile { name, length });
            }
            io::Result::Ok((open, files))
        });
        let (open, files) = match exported.await {
            Ok(exported) => exported,
            Err(error) => {
                // The client never learns the id. If the release fails too, the hold expires.
                let release = EndBackup {
                    backup,
                    hold_ms: None,
                    releases_converted: false,
                };
                let _ = self.commit(CommandKind::EndBackup(release)).await;
                return Err(internal(error));
            }
        };
        let entry = (Arc::new(open), Instant::now());
        self.exports.lock().insert(backup, entry);
        Ok(Reply::new(&BeginBackupReply { backup, files }))
    }

    pub(super) async fn read_backup(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let ReadBackupRequest {
            caller,
            backup,
            file,
            offset,
        } = request.decode()?;
        self.require_operator(principal, caller, "back up the metadata")
            .await?;
        let Some(files) = self.exports.files(backup) else {
            let message = format!("the namenode that began backup {backup} is gone: start again");
            return Err(RpcError::new(ErrorCode::PreconditionFailed, message));
        };
        let bytes = blocking(move || {
            let Some(open) = files.get(&file) else {
                let message = format!("backup {backup} has no such file");
                return Err(RpcError::new(ErrorCode::NotFound, message));
            };
            let left = open
                .metadata()
                .map_err(internal)?
                .len()
                .saturating_sub(offset);
            let mut bytes = vec![0; left.min(PIECE_BYTES as u64) as usize];
            open.read_exact_at(&mut bytes, offset).map_err(internal)?;
            Ok(bytes.into())
        });
        Ok(Reply::new(&ReadBackupReply {
            bytes: bytes.await?,
        }))
    }

    pub(super) async fn end_backup(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let EndBackupRequest {
            caller,
            backup,
            hold_ms,
        } = request.decode()?;
        self.require_superuser(principal, caller, "end a backup")
            .await?;
        self.exports.lock().remove(&backup);
        self.commit(CommandKind::EndBackup(EndBackup {
            backup,
            hold_ms,
            releases_converted: hold_ms.is_none(),
        }))
        .await?;
        Ok(Reply::new(&AdminReply {}))
    }
}
