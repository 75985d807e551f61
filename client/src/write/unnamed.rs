//! A file that has no name yet. It goes when it is dropped, or with the session that created it.
//!
//! After the session's end the namenode answers `NotFound`, which a caller would take for the
//! absence of the path that it named. This module reports the real cause.

use std::sync::atomic::{AtomicBool, Ordering};

use cairn_protocol::ids::InodeId;
use cairn_protocol::{ErrorCode, Failure};

use crate::context::Context;
use crate::error::{Error, Result, Subject};

/// Owns the session's claim of an unnamed file, for writers, copies, objects and appends.
pub(crate) struct UnnamedFile {
    context: Context,
    inode: InodeId,
    session: u64,
    is_kept: AtomicBool,
}

impl UnnamedFile {
    /// For a file that this context has just created.
    pub(crate) fn new(context: &Context, inode: InodeId) -> Self {
        Self {
            context: context.clone(),
            inode,
            session: context.core().sessions.current_id(),
            is_kept: AtomicBool::new(false),
        }
    }

    pub(crate) fn inode(&self) -> InodeId {
        self.inode
    }

    /// Makes the drop do nothing, because the claim has ended or another owner ends it.
    pub(crate) fn keep(&self) {
        self.is_kept.store(true, Ordering::Relaxed);
    }

    /// Turns `NotFound` into `SessionExpired` if it is this file that is gone.
    pub(crate) async fn explain<T>(&self, subject: &Subject, result: Result<T>) -> Result<T> {
        if result.as_ref().err().map(Error::code) != Some(ErrorCode::NotFound) {
            return result;
        }
        // The inode stays for a while after its session, but can no longer get a name.
        let is_orphaned = self.context.core().sessions.current_id() != self.session;
        match self.context.stat(self.inode).await {
            Ok(attributes) if !is_orphaned || attributes.nlink > 0 => result,
            Err(error) if error.code() != ErrorCode::NotFound && !is_orphaned => Err(error),
            _ => {
                let message = "the client's session expired, and the unfinished file was discarded: write it again";
                let failure = Failure::new(ErrorCode::SessionExpired, message);
                Err(Error::refused(subject, failure))
            }
        }
    }
}

impl Drop for UnnamedFile {
    fn drop(&mut self) {
        if !*self.is_kept.get_mut() {
            self.context.release_later(self.inode);
        }
    }
}

impl std::fmt::Debug for UnnamedFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("UnnamedFile").field(&self.inode).finish()
    }
}
