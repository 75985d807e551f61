//! The file `OUT/PART/FILE` loses data at its close.

use cairn_protocol::ids::InodeId;

use super::{Decision, Ledger, Observation, Publication};
use crate::errno::Errno;

const OUT: InodeId = InodeId(10);
const PART: InodeId = InodeId(11);
const FILE: InodeId = InodeId(12);
const ELSEWHERE: InodeId = InodeId(20);
const USER: u32 = 1000;

fn after_loss(is_dirty: bool) -> Ledger {
    let ledger = Ledger::default();
    let file = Observation {
        is_dirty,
        has_lost: true,
        directories: vec![PART, OUT],
        user: Some(USER),
    };
    ledger.note_failed_close(FILE, Errno::EIO, &file);
    ledger
}

fn fails(ledger: &Ledger, directory: InodeId, named: &[InodeId], user: u32) -> bool {
    let directories = &[directory];
    let path_of = |_| [FILE, PART, OUT].into_iter();
    let decision = ledger.decide(Publication { directories, named }, path_of, Some(user));
    matches!(decision, Decision::Fail(_))
}

#[test]
fn a_report_above_the_file_does_not_count_for_its_own_directory() {
    let ledger = after_loss(false);
    assert!(!fails(&ledger, ELSEWHERE, &[], USER));
    assert!(!fails(&ledger, OUT, &[], USER + 1));
    let results = [OUT, OUT, PART, PART].map(|it| fails(&ledger, it, &[], USER));
    assert_eq!(results, [true, false, true, false]);
    assert!(fails(&ledger, ELSEWHERE, &[FILE], USER));
    assert!(ledger.is_settled());
}

#[test]
fn a_report_beside_the_file_or_its_removal_counts_for_all_directories() {
    let ledger = after_loss(false);
    let results = [PART, OUT].map(|it| fails(&ledger, it, &[], USER));
    assert_eq!(results, [true, false]);
    let ledger = after_loss(false);
    ledger.note_replaced(FILE);
    assert!(ledger.is_settled());
}

#[test]
fn a_directory_above_a_loss_cannot_be_renamed_at_once() {
    assert!(fails(&after_loss(false), ELSEWHERE, &[OUT], USER));
}

#[test]
fn a_loss_outlasts_the_commit_of_later_data() {
    let ledger = after_loss(true);
    ledger.note_committed(FILE);
    assert!(fails(&ledger, PART, &[], USER));
}

#[test]
fn a_successor_reports_a_loss_in_the_same_directories() {
    let successor = Ledger::default();
    successor.import(after_loss(false).export());
    let results = [OUT, OUT, PART, PART].map(|it| fails(&successor, it, &[], USER));
    assert_eq!(results, [true, false, true, false]);
}
