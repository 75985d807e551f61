//! What a caching client exchanges with a namenode from level 10 on: a subscription to the changes
//! of some inodes, and shared delegations. Namenodes keep both in memory only.

use bytes::Bytes;

use super::common::{Attributes, Caller};
use super::feed::ChangesReply;
use super::operation::{Share, Shared};

/// Most inode groups in one subscription. All of them fit into one request.
pub const GROUPS_MAX: usize = 32_768;

/// Some of 64 consecutive inodes.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct InodeGroup {
    /// The inode numbers divided by 64.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// Bit `n` stands for inode `64 * number + n`.
    #[prost(fixed64, tag = "2")]
    pub mask: u64,
    /// The client needs their changes after this log index, even if it has polled past it.
    #[prost(uint64, tag = "3")]
    pub after_index: u64,
}

impl InodeGroup {
    /// The group that contains only this inode.
    pub fn of(inode: u64, after_index: u64) -> Self {
        Self {
            number: inode / 64,
            mask: 1 << (inode % 64),
            after_index,
        }
    }
}

/// Waits for changes of the subscribed inodes, of names in them, and of snapshots. Any namenode
/// answers, after it has applied everything that was acknowledged before the request.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SubscribeRequest {
    /// Names in directories that the caller may not read are left out.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// From the previous reply. 0 starts a subscription.
    #[prost(uint64, tag = "2")]
    pub subscription: u64,
    /// The client has processed all changes up to this log index.
    #[prost(uint64, tag = "3")]
    pub after_index: u64,
    /// Changes by this session are left out; 0 for none.
    #[prost(uint64, tag = "4")]
    pub without_session: u64,
    /// Inodes to add. The client repeats them until it has a reply.
    #[prost(message, repeated, tag = "5")]
    pub add: Vec<InodeGroup>,
    /// How long to wait for a change, at most 30,000. A later request ends the wait.
    #[prost(uint32, tag = "6")]
    pub wait_ms: u32,
    /// Requests [`SubscribeReply::attributes`].
    #[prost(bool, tag = "460")]
    pub with_attributes: bool,
    /// Directories in which the names of files outside the subscription do not end the wait. The
    /// reply still reports them. A namenode may ignore any of these directories.
    #[prost(uint64, repeated, tag = "461")]
    pub batched: Vec<u64>,
}

/// The reply to [`SubscribeRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct SubscribeReply {
    /// 0 if this namenode does not know the subscription: the client must start another one.
    #[prost(uint64, tag = "1")]
    pub subscription: u64,
    /// The changes. `lost` ends the subscription.
    #[prost(message, required, tag = "2")]
    pub changes: ChangesReply,
    /// Some of the changed inodes, as the caller's `Stat` finds them at `upto_index` or later.
    #[prost(message, repeated, tag = "460")]
    pub attributes: Vec<Attributes>,
    /// Files whose content has changed only within a range. Any other may have changed anywhere.
    #[prost(message, repeated, tag = "461")]
    pub ranges: Vec<ChangedRange>,
}

/// Covers all changes of a file's content in one reply.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ChangedRange {
    /// The file.
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    /// The first byte. If the file has grown, this is at most its old size.
    #[prost(uint64, tag = "2")]
    pub from: u64,
    /// The byte after the last, or `u64::MAX` if the file has grown.
    #[prost(uint64, tag = "3")]
    pub to: u64,
}

/// Requests and returns shared delegations at the leader, without a log entry. The session must
/// have committed one `Share` operation with `give_back_all`, by which later leaders know of it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShareRequest {
    /// Must be allowed to read and search the directories.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The holder.
    #[prost(uint64, tag = "2")]
    pub session: u64,
    /// Grows with each request, from 1, so that a delayed copy returns nothing.
    #[prost(uint64, tag = "3")]
    pub sequence: u64,
    /// The directories.
    #[prost(message, required, tag = "4")]
    pub share: Share,
    /// Handles of the requested directories.
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub handles: Vec<Bytes>,
}

/// The reply to [`ShareRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct ShareReply {
    /// The grants. A new round voids all earlier ones.
    #[prost(message, required, tag = "1")]
    pub shared: Shared,
    /// The last log entry in which another session changed anything.
    #[prost(uint64, tag = "2")]
    pub changed_index: u64,
}

/// Waits at the leader for recalls. An empty reply renews the holder's lease.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct RecallsRequest {
    /// The holder.
    #[prost(uint64, tag = "1")]
    pub session: u64,
    /// The only round whose grants the holder uses.
    #[prost(uint64, tag = "2")]
    pub round: u64,
    /// How long to wait for a recall, at most 30,000. A later poll ends the wait.
    #[prost(uint32, tag = "3")]
    pub wait_ms: u32,
}

/// The reply to [`RecallsRequest`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct RecallsReply {
    /// The round is over, with all of its grants.
    #[prost(bool, tag = "1")]
    pub revoked: bool,
    /// Directories that the holder must return.
    #[prost(uint64, repeated, tag = "2")]
    pub directories: Vec<u64>,
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::{Attributes, ChangedRange, SubscribeReply, SubscribeRequest};

    #[test]
    fn the_options_and_the_pushed_attributes_are_golden() {
        let request = SubscribeRequest {
            with_attributes: true,
            batched: vec![2],
            ..SubscribeRequest::default()
        };
        assert!(
            request
                .encode_to_vec()
                .ends_with(&[0xE0, 0x1C, 1, 0xEA, 0x1C, 1, 2])
        );
        let attributes = vec![Attributes::default()];
        let ranges = vec![ChangedRange {
            inode: 1,
            from: 2,
            to: 3,
        }];
        let reply = SubscribeReply {
            attributes,
            ranges,
            ..SubscribeReply::default()
        }
        .encode_to_vec();
        assert_eq!(
            reply[SubscribeReply::default().encoded_len()..][..2],
            [0xE2, 0x1C]
        );
        assert!(reply.ends_with(&[0xEA, 0x1C, 6, 8, 1, 16, 2, 24, 3]));
    }
}
