//! The user that Hadoop's operations act for.

use std::sync::Arc;

use cairn_client::{Error, FileSystem, InodeId, Subject};
use cairn_daemon::users::Users;
use cairn_protocol::messages::common::{Attributes, Caller};
use md5::{Digest, Md5};

use super::{Refusal, Result};
use crate::request::Shared;
use crate::request::budget::Budget;

/// An authenticated user, for the duration of one request.
#[derive(Clone)]
pub(crate) struct User {
    pub(crate) shared: Arc<Shared>,
    pub(crate) name: String,
    pub(crate) caller: Caller,
    /// Acts as the user.
    pub(crate) fs: FileSystem,
    /// Acts as the superuser, but with `auth = "tokens"` has no access to users' files.
    pub(crate) gateway_fs: FileSystem,
    /// Identifies the request across retries at other gateways.
    pub(crate) request_key: Option<[u8; 16]>,
    /// The request names its file below `/.reserved/raw`.
    pub(super) is_raw: bool,
    /// The path and inode of a file that the request names by its id.
    pub(super) named_by_id: Option<(Vec<u8>, InodeId)>,
}

impl User {
    pub(crate) async fn new(shared: &Arc<Shared>, name: String, caller: Caller) -> Result<Self> {
        let gateway_fs = shared
            .fs()
            .await
            .map_err(|error| Refusal::of(&error, &name))?;
        Ok(Self {
            shared: Arc::clone(shared),
            fs: gateway_fs.on_behalf_of(caller.clone()),
            gateway_fs: gateway_fs.clone(),
            request_key: None,
            is_raw: false,
            named_by_id: None,
            name,
            caller,
        })
    }

    /// The file system for a file whose lease the user holds. With tokens a gateway has no rights
    /// of its own: the user's inode handle finds the file, and the lease permits the write.
    pub(crate) fn lease_fs(&self) -> &FileSystem {
        match self.shared.wants_tokens() {
            true => &self.fs,
            false => &self.gateway_fs,
        }
    }

    pub(crate) fn budget(&self) -> Budget {
        self.shared.budget(self.caller.uid)
    }

    pub(crate) fn fail(&self, error: Error) -> Refusal {
        Refusal::of(&error, &self.name)
    }

    /// The file system for one mutation of the request. A retry gets the first outcome of each step,
    /// so an operation repeats exactly if its steps depend on nothing but those outcomes.
    pub(crate) fn step(&self, number: u8) -> FileSystem {
        match self.request_key {
            Some(key) => self.fs.with_request_key(
                Md5::new()
                    .chain_update(key)
                    .chain_update([number])
                    .finalize()
                    .into(),
            ),
            None => self.fs.clone(),
        }
    }

    /// The user with a umask, and the mode to create with. Hadoop sends the mode both with and
    /// without its umask, which does not apply below a default ACL; only the namenode knows of one.
    pub(crate) fn creating(&self, masked: u32, unmasked: Option<u32>) -> (Self, u32) {
        // The owner needs its rights to parents that are made on the way.
        // Java's umask also clears the sticky bit.
        let taken = unmasked.unwrap_or(masked) & !masked & 0o1077;
        let mut user = self.clone();
        user.caller.umask = (taken | (taken & 0o044) >> 2) & !masked;
        user.fs = self.fs_with_hdfs_rules().on_behalf_of(user.caller.clone());
        (user, masked | taken)
    }

    /// The file system with HDFS's rules for groups, parents, renames and times.
    pub(super) fn fs_with_hdfs_rules(&self) -> FileSystem {
        self.fs.with_inherited_group()
    }

    pub(crate) async fn stat(&self, path: &[u8]) -> Result<Attributes> {
        self.fs
            .stat(self.place(path))
            .await
            .map_err(|error| self.fail(error))
    }

    /// The names of these ids.
    pub(super) async fn describe(&self, uids: &[u32], gids: &[u32]) -> Result<Users> {
        let described = self
            .shared
            .accounts()
            .describe(&self.gateway_fs, uids, gids)
            .await;
        described.map_err(|error| self.fail(error))
    }

    /// The ids of these names. Unknown ones are added to the cluster's table if `register` is set.
    pub(super) async fn resolve(
        &self,
        users: &[&str],
        groups: &[&str],
        register: bool,
        is_shared: bool,
    ) -> Result<Users> {
        let resolved = self
            .shared
            .accounts()
            .resolve_shared(&self.gateway_fs, users, groups, register, is_shared)
            .await;
        resolved.map_err(|error| self.fail(error))
    }
}

/// A path as text, with control characters escaped.
pub(crate) fn shown(path: &[u8]) -> String {
    Subject::Path(path.to_vec()).to_string()
}
