//! Gives the trash what it needs of a deletion: the user, and the program's relation to the file.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::trash::{DeletionKind, DeletionOrigin};

use super::{MountedFs, entry};
use crate::caller::{Requester, Target, Thread};

impl MountedFs {
    /// Describes the deletion of a name that a process is about to make.
    pub(crate) async fn origin(
        &self,
        who: Requester,
        parent: InodeId,
        name: &[u8],
    ) -> DeletionOrigin {
        let thread = Thread(who.pid);
        let now_ns = self.client.past_cluster_time_ms() * 1_000_000;
        let mut origin = self.activity.note_deletion(thread, now_ns);
        origin.deleter = Some(who.uid);
        if origin.kind() == DeletionKind::ByWriter && self.is_written_by(thread, parent, name).await
        {
            origin.set_kind(DeletionKind::OwnFile);
        }
        origin
    }

    async fn is_written_by(&self, thread: Thread, parent: InodeId, name: &[u8]) -> bool {
        if self
            .activity
            .has_written(thread, Target::Name(parent.0, name))
        {
            return true;
        }
        let inode = match self.write_behind.find(parent, name) {
            Some(found) => found.map(|it| it.inode.0),
            None => Box::pin(self.client.stat_link(entry(parent, name)))
                .await
                .ok()
                .map(|it| it.inode),
        };
        inode.is_some_and(|inode| self.activity.has_written(thread, Target::Inode(inode)))
    }
}
