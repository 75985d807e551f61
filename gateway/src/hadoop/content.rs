//! Create, append, truncate and concat, and the write leases that they respect.

use cairn_client::{Error, Place, WriteOptions};
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::lease::SOFT_LIMIT;
use cairn_protocol::messages::operation::IfExists;
use md5::{Digest, Md5};

use super::{Exception, Refusal, Result, User, shown};

/// The bit of access(2).
const WRITE: u32 = 2;

/// Sources of one concat, as the cluster limits them.
const SOURCES_MAX: usize = 1024;

/// The holder of the leases of a user's client.
pub(crate) fn lease_holder(user: &str, client: &str) -> u64 {
    let digest: [u8; 16] = Md5::new()
        .chain_update(user)
        .chain_update([0])
        .chain_update(client)
        .finalize()
        .into();
    (u128::from_be_bytes(digest) as u64).max(1)
}

impl User {
    /// Creates an empty file with a lease. `block_size` is 0 for the cluster's default.
    pub(crate) async fn create(
        &self,
        path: &[u8],
        options: &WriteOptions,
        holder: u64,
        block_size: u64,
    ) -> Result<Attributes> {
        let least = self.shared.settings().hdfs_block_size_min.bytes();
        if block_size != 0 && (block_size < least || block_size.cast_signed() < 0) {
            let message = format!(
                "Specified block size {} is less than configured minimum value gateway.hdfs_block_size_min={least}",
                block_size.cast_signed()
            );
            return Err(Refusal::new(Exception::Io, message));
        }
        self.check_not_reserved(path).await?;
        if options.if_exists == IfExists::Replace && self.caller.uid != 0 {
            self.check_may_overwrite(path, holder).await?;
        }
        if options.if_exists == IfExists::Replace {
            self.check_space_to_replace(path, options.replication)
                .await?;
        }
        let created = self
            .step(0)
            .create_leased(path, options, holder, block_size)
            .await;
        if created
            .as_ref()
            .is_err_and(|error| error.code() == ErrorCode::AlreadyExists)
            && let Err(refusal) = self.expect_closed(path, "CREATE_FILE").await
            && refusal.exception == Exception::AlreadyBeingCreated
        {
            return Err(refusal);
        }
        created.map_err(|error| match error.code() {
            ErrorCode::AlreadyExists => already_exists(path, &self.name),
            ErrorCode::IsADirectory => exists_as_directory(path),
            _ => self.fail(error),
        })
    }

    /// HDFS overwrites only a file that the user may write. On a retry, the file is the request's own.
    async fn check_may_overwrite(&self, path: &[u8], holder: u64) -> Result<()> {
        let Ok(old) = self.fs.stat(path).await else {
            return Ok(());
        };
        if old.kind() != InodeKind::File || old.lease.is_some_and(|lease| lease.holder == holder) {
            return Ok(());
        }
        match self.check_access(path, WRITE).await {
            Err(refusal) if refusal.exception == Exception::AccessControl => Err(refusal),
            _ => Ok(()),
        }
    }

    /// Takes the file's lease.
    pub(crate) async fn append(&self, path: &[u8], holder: u64) -> Result<Attributes> {
        let mut leased = self.step(0).acquire_lease(self.place(path), holder).await;
        if is_blocked(&leased) {
            // On a retry the lease in the way can be the request's own, so the second step decides.
            let _ = self
                .revoke_if_silent(path, "APPEND_FILE", Some(holder))
                .await;
            leased = self.step(1).acquire_lease(self.place(path), holder).await;
        }
        leased.map_err(|error| match error.code() {
            ErrorCode::WouldBlock => being_written(path, "APPEND_FILE"),
            ErrorCode::NotFound => {
                let message = format!(
                    "File does not exist: {}: cannot append to a non-existent file",
                    shown(path)
                );
                Refusal::new(Exception::FileNotFound, message)
            }
            ErrorCode::IsADirectory => exists_as_directory(path),
            _ => self.fail(error),
        })
    }

    /// Fails if the file has a lease whose holder is active. Revokes that of a silent one.
    pub(crate) async fn expect_closed(&self, path: &[u8], operation: &str) -> Result<Attributes> {
        self.revoke_if_silent(path, operation, None).await
    }

    /// The holder `active` is never taken for silent.
    async fn revoke_if_silent(
        &self,
        path: &[u8],
        operation: &str,
        active: Option<u64>,
    ) -> Result<Attributes> {
        let attributes = self.stat(path).await?;
        let Some(lease) = attributes.lease else {
            return Ok(attributes);
        };
        let fail = |error: Error| self.fail(error.about(Place::from(path).subject()));
        if active == Some(lease.holder)
            || self
                .gateway_fs
                .lease_silence(lease.holder)
                .await
                .map_err(fail)?
                < SOFT_LIMIT
        {
            return Err(being_written(path, operation));
        }
        self.fs
            .revoke_lease(InodeId(attributes.inode), lease.number)
            .await
            .map_err(fail)
    }

    pub(crate) async fn truncate(&self, path: &[u8], size: u64) -> Result<()> {
        if size.cast_signed() < 0 {
            let message = format!(
                "Cannot truncate to a negative file size: {}.",
                size.cast_signed()
            );
            return Err(Refusal::new(Exception::HadoopIllegalArgument, message));
        }
        let attributes = self.expect_closed(path, "TRUNCATE_FILE").await?;
        if attributes.kind() == InodeKind::File && size >= attributes.size {
            self.check_access(path, WRITE).await?;
            if size == attributes.size {
                return Ok(());
            }
            let message = format!(
                "Cannot truncate to a larger file size. Current size: {}, truncate size: {size}.",
                attributes.size
            );
            return Err(Refusal::new(Exception::HadoopIllegalArgument, message));
        }
        let cut = self
            .step(0)
            .respecting_leases()
            .truncate(self.place(path), size)
            .await;
        if is_blocked(&cut) {
            return Err(being_written(path, "TRUNCATE_FILE"));
        }
        cut.map(drop).map_err(|error| self.fail(error))
    }

    pub(crate) async fn concat(&self, target: &[u8], sources: &[&[u8]]) -> Result<()> {
        if sources.is_empty() || sources.len() > SOURCES_MAX {
            let message = format!("{} sources, 1 to {SOURCES_MAX} are possible", sources.len());
            return Err(Refusal::new(Exception::IllegalArgument, message));
        }
        let join = async |step: u8| {
            let places: Vec<_> = sources.iter().copied().map(Place::from).collect();
            self.step(step)
                .respecting_leases()
                .concat(self.place(target), places)
                .await
        };
        let mut joined = join(0).await;
        if is_blocked(&joined) {
            // A retry finds its sources gone, so the second step decides.
            let mut refusal = None;
            for path in [target].iter().chain(sources) {
                refusal = refusal.or(self.expect_closed(path, "concat").await.err());
            }
            joined = join(1).await;
            if is_blocked(&joined) {
                let mut refusal = refusal.unwrap_or_else(|| being_written(target, "concat"));
                if refusal.exception == Exception::AlreadyBeingCreated {
                    refusal.exception = Exception::HadoopIllegalArgument;
                }
                return Err(refusal);
            }
        }
        joined.map(drop).map_err(|error| match error.code() {
            ErrorCode::InvalidArgument => {
                Refusal::new(Exception::HadoopIllegalArgument, error.to_string())
            }
            _ => self.fail(error),
        })
    }
}

/// Whether a lease was in the way.
fn is_blocked(result: &std::result::Result<Attributes, Error>) -> bool {
    result
        .as_ref()
        .is_err_and(|error| error.code() == ErrorCode::WouldBlock)
}

pub(crate) fn being_written(path: &[u8], operation: &str) -> Refusal {
    let message = format!(
        "Failed to {operation} {}: the file lease is currently owned by a client that is writing it",
        shown(path)
    );
    Refusal::new(Exception::AlreadyBeingCreated, message)
}

pub(crate) fn already_exists(path: &[u8], client: impl std::fmt::Display) -> Refusal {
    Refusal::new(
        Exception::FileAlreadyExists,
        format!("{} for client {client} already exists", shown(path)),
    )
}

pub(crate) fn exists_as_directory(path: &[u8]) -> Refusal {
    Refusal::new(
        Exception::FileAlreadyExists,
        format!("{} already exists as a directory", shown(path)),
    )
}
