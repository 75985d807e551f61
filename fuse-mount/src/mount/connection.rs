//! The descriptors that make up a mount, in the order in which processes pass them.

use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use anyhow::Context;

use crate::link::load;
use crate::record::{Identity, MountState};

/// What lasts as long as the mount. A holder keeps it.
pub(super) struct Connection {
    /// Requests are read only from clones, so that they fail when their process dies.
    pub(super) device: OwnedFd,
    pub(super) identity: Identity,
    pub(super) identity_file: File,
    pub(super) open_list: File,
}

/// What a process adds when it stops in an orderly way.
pub(super) struct Snapshot {
    /// The clone from which the waiting requests were read.
    pub(super) channel: OwnedFd,
    pub(super) state: MountState,
}

impl Connection {
    pub(super) fn descriptors(&self) -> [BorrowedFd<'_>; 3] {
        [
            self.device.as_fd(),
            self.identity_file.as_fd(),
            self.open_list.as_fd(),
        ]
    }

    /// Takes [`Self::descriptors`], which a channel and a state may follow.
    pub(super) fn receive(descriptors: Vec<OwnedFd>) -> anyhow::Result<(Self, Option<Snapshot>)> {
        let mut descriptors = descriptors.into_iter();
        let mut next = || {
            descriptors
                .next()
                .context("a descriptor of the mount is missing")
        };
        let (device, identity_file, open_list) = (next()?, next()?.into(), next()?.into());
        let identity = load(&identity_file).context("read the mount's identity")?;
        let snapshot = match next() {
            Ok(channel) => Some(Snapshot {
                channel,
                state: load(&next()?.into()).context("read the mount's state")?,
            }),
            Err(_) => None,
        };
        Ok((
            Self {
                device,
                identity,
                identity_file,
                open_list,
            },
            snapshot,
        ))
    }
}
