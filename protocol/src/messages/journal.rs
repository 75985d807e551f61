//! What a `WriteBehind` carries if its steps are in a mount's journal (ADR 41).

/// Makes each step take effect once, however often and in whichever session it is sent.
#[derive(Clone, PartialEq, prost::Message)]
pub struct JournalBatch {
    /// The session under whose delegations the steps were acknowledged. It may have ended, and
    /// must have the same owner as the sender's.
    #[prost(uint64, tag = "1")]
    pub session: u64,
    /// One for each step.
    #[prost(message, repeated, tag = "2")]
    pub steps: Vec<JournalStep>,
    /// Other clients may have used the directories, so apply checks what each step expects.
    /// Always true in effect if the sender is another session.
    #[prost(bool, tag = "3")]
    pub is_late: bool,
    /// The session's process is dead and has nothing more to commit. This revokes its delegations
    /// and keeps its locks.
    #[prost(bool, tag = "4")]
    pub retires: bool,
    /// The journal may be a copy, whose original is in use. From level 16, a step that is not yet
    /// applied fails with `WouldBlock` until the cluster has revoked the session's delegations.
    #[prost(bool, tag = "5")]
    pub may_be_copy: bool,
}

/// A step's place in the journal, and what the mount saw when it acknowledged the step.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct JournalStep {
    /// Rises within a session. 0 for a step that is not in the journal.
    #[prost(uint64, tag = "1")]
    pub position: u64,
    /// The inode whose name the step removes or moves.
    #[prost(uint64, tag = "2")]
    pub source: u64,
    /// The inode that a rename replaces; 0 if its target was free.
    #[prost(uint64, tag = "3")]
    pub target: u64,
    /// The removed or replaced file had another name.
    #[prost(bool, tag = "4")]
    pub keeps_link: bool,
    /// The mode of the inode whose attributes the step sets.
    #[prost(uint32, tag = "5")]
    pub mode: u32,
    /// Its owner.
    #[prost(uint32, tag = "6")]
    pub uid: u32,
    /// Its group.
    #[prost(uint32, tag = "7")]
    pub gid: u32,
    /// The version that the mount saw of the source, or of the file that the step empties; 0 if it
    /// saw none. From level 17, content that another client wrote after it is a conflict.
    #[prost(uint64, tag = "8")]
    pub source_version: u64,
    /// The same for the target.
    #[prost(uint64, tag = "9")]
    pub target_version: u64,
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::{JournalBatch, JournalStep};
    use crate::messages::session::MutateRequest;

    #[test]
    fn the_field_numbers_are_fixed() {
        let steps = vec![JournalStep {
            position: 2,
            source: 3,
            target: 4,
            keeps_link: true,
            mode: 5,
            uid: 6,
            gid: 7,
            source_version: 8,
            target_version: 9,
        }];
        let journal = Some(JournalBatch {
            session: 1,
            steps,
            is_late: true,
            retires: true,
            may_be_copy: false,
        });
        assert_eq!(
            MutateRequest {
                journal,
                ..Default::default()
            }
            .encode_to_vec()[MutateRequest::default().encoded_len()..],
            [
                0x82, 0x19, 26, 8, 1, 18, 18, 8, 2, 16, 3, 24, 4, 32, 1, 40, 5, 48, 6, 56, 7, 64,
                8, 72, 9, 24, 1, 32, 1
            ]
        );
    }
}
