use cairn_protocol::messages::common::InodeKind;

use super::*;

const MS: u64 = 1_000_000;

/// The path, the inode, the directory's inode, the milliseconds of creation and deletion, and flags.
type Row = (&'static str, u64, u64, u64, u64, &'static str);

/// Flags: `d`irectory, `t`ree, `r`eplaced, by an`o`ther user, by a `w`riter, it`s` own file,
/// `u`nknown, `R`estored, `P`urged, and a digit for the run. Ids count from 1.
fn trash(rows: &[Row]) -> Vec<Record> {
    let record = |(&(path, inode, directory, born, deleted, flags), id): (&Row, u64)| {
        let Record {
            mut entry,
            mut details,
        } = Record::default();
        (entry.id, entry.path, entry.directory) = (id, path.into(), directory);
        (entry.attributes.inode, entry.deleted_ns) = (inode, deleted * MS);
        (entry.attributes.btime_ns, entry.attributes.mtime_ns) = (born * MS, born * MS);
        details.set_kind(DeletionKind::Plain);
        for flag in flags.chars() {
            match flag {
                'd' => entry.attributes.set_kind(InodeKind::Directory),
                't' => entry.is_tree = true,
                'r' => entry.is_replaced = true,
                'o' => entry.deleter = 1,
                'w' => details.set_kind(DeletionKind::ByWriter),
                's' => details.set_kind(DeletionKind::OwnFile),
                'u' => details.set_kind(DeletionKind::Unknown),
                'R' => details.set_fate(Fate::Restored),
                'P' => details.set_fate(Fate::Purged),
                run => details.run_ns = run.to_digit(10).unwrap().into(),
            }
        }
        Record { entry, details }
    };
    rows.iter().zip(1..).map(record).collect()
}

const LAST: TrashFilter = TrashFilter {
    id: None,
    deleter: None,
    since_ns: None,
};

fn since(ms: u64) -> TrashFilter {
    TrashFilter {
        since_ns: Some(ms * MS),
        ..LAST
    }
}

fn id(id: u64) -> TrashFilter {
    TrashFilter {
        id: Some(id),
        ..LAST
    }
}

fn ids(rows: &[Row], path: &str, filter: TrashFilter, is_directory: bool) -> Vec<u64> {
    let request = Request {
        path: path.as_bytes(),
        filter,
        is_directory,
        ..Request::default()
    };
    let records = trash(rows);
    select(&records, request)
        .records
        .iter()
        .map(|it| it.entry.id)
        .collect()
}

#[test]
fn a_tree_comes_back_without_what_was_deleted_from_it_a_moment_before() {
    let at_once = [
        ("/d/old", 3, 2, 0, 99, ""),
        ("/d", 2, 1, 0, 100, "dt"),
        ("/d/db", 4, 2, 0, 100, ""),
    ];
    assert_eq!(ids(&at_once, "/d", LAST, false), [2, 3]);
    assert_eq!(ids(&at_once, "/", LAST, true), [2, 3]);
    let slowly = [
        ("/d/old", 3, 2, 0, 99, "1"),
        ("/d/db", 4, 2, 0, 100, "2"),
        ("/d", 2, 1, 0, 30_000, "d2"),
    ];
    assert_eq!(ids(&slowly, "/d", LAST, false), [3, 2]);
    assert_eq!(ids(&slowly, "/", LAST, true), [3, 2]);
}

#[test]
fn a_removal_by_many_processes_reaches_back_to_the_first_long_pause() {
    let rows = [
        ("/d/old", 3, 2, 0, 10_000, ""),
        ("/d/temporary", 8, 2, 88_000, 88_010, ""),
        ("/d/a", 4, 2, 0, 90_000, ""),
        ("/d/s/b", 6, 5, 0, 94_000, ""),
        ("/d/theirs", 7, 2, 0, 95_000, "o"),
        ("/d/s", 5, 2, 0, 98_000, "d"),
        ("/d", 2, 1, 0, 100_000, "d"),
    ];
    assert_eq!(ids(&rows, "/d", LAST, false), [7, 6, 3, 4]);
}

#[test]
fn names_that_never_existed_together_are_not_one_deletion() {
    let rows = [("/a", 2, 1, 0, 9_000, ""), ("/b", 3, 1, 9_100, 9_200, "")];
    assert_eq!(ids(&rows, "/", LAST, true), [2]);
}

#[test]
fn a_file_comes_back_in_its_last_version_or_the_one_asked_for_with_its_parents() {
    let rows = [
        ("/d/f", 3, 2, 0, 10, "r"),
        ("/d/f", 4, 2, 10, 20, ""),
        ("/d", 2, 1, 0, 30, "d"),
    ];
    assert_eq!(ids(&rows, "/d/f", LAST, false), [3, 2]);
    assert_eq!(ids(&rows, "/d/f", id(1), false), [3, 1]);
    assert_eq!(ids(&rows, "/d/f", id(3), false), [0; 0]);
    assert_eq!(ids(&rows[..1], "/d/f", since(0), false), [1]);
}

#[test]
fn a_filter_selects_the_last_version_of_all_that_a_user_deleted_since_a_time() {
    let rows = [
        ("/early", 2, 1, 0, 5_000, ""),
        ("/f", 3, 1, 0, 10_000, ""),
        ("/theirs", 4, 1, 0, 50_000, "o"),
        ("/g", 5, 1, 0, 60_000, ""),
        ("/f", 6, 1, 20_000, 200_000, ""),
        ("/saved", 7, 1, 0, 300_000, "r"),
    ];
    let filter = TrashFilter {
        deleter: Some(0),
        ..since(10_000)
    };
    assert_eq!(ids(&rows, "/", filter, true), [5, 4]);
}

#[test]
fn a_journal_comes_back_only_by_name() {
    for flags in ["s", "u"] {
        let rows = [
            ("/notes", 2, 1, 0, 10_000, "R"),
            ("/journal", 3, 1, 8_000, 10_001, flags),
        ];
        for filter in [LAST, since(0), since(9_000)] {
            assert_eq!(ids(&rows, "/", filter, true), [1]);
            assert_eq!(ids(&rows[1..], "/", filter, true), [0; 0]);
        }
        let notes_last = [rows[1], ("/notes", 2, 1, 0, 10_002, "u")];
        assert_eq!(ids(&notes_last, "/", LAST, true), [2]);
        assert_eq!(ids(&rows, "/journal", LAST, false), [2]);
    }
}

#[test]
fn a_program_that_removes_its_own_tree_gets_it_back_without_its_earlier_journal() {
    let rows = [
        ("/d/journal", 3, 2, 10, 99, "s1"),
        ("/d/db", 4, 2, 0, 100, "s2"),
        ("/d", 2, 1, 0, 101, "ds2"),
    ];
    assert_eq!(ids(&rows, "/d", LAST, false), [3, 2]);
    assert_eq!(ids(&rows, "/", id(2), true), [3, 2]);
    assert_eq!(ids(&rows, "/", since(0), true), [0; 0]);
}

#[test]
fn what_a_writer_cleans_up_comes_back_if_it_existed_at_the_time_asked_for() {
    let rows = [
        ("/notes", 2, 1, 10, 9_000, ""),
        ("/loose", 3, 1, 10, 20_000, "w"),
    ];
    assert_eq!(ids(&rows, "/", LAST, true), [1]);
    assert_eq!(ids(&rows, "/", since(0), true), [1]);
    assert_eq!(ids(&rows, "/", since(20), true), [2, 1]);
    assert_eq!(ids(&rows[1..], "/", LAST, true), [1]);
}

#[test]
fn a_stale_journal_that_a_user_removed_is_superseded_by_the_next_one() {
    let records = trash(&[
        ("/journal", 2, 1, 0, 9_000, ""),
        ("/journal", 3, 1, 9_500, 9_600, "s"),
    ]);
    let request = Request {
        path: b"/",
        is_directory: true,
        ..Request::default()
    };
    let selection = select(&records, request);
    assert_eq!(
        (
            selection.records.len(),
            selection.superseded.len(),
            selection.left_count
        ),
        (0, 1, 1)
    );
}

#[test]
fn a_purged_file_is_missing_from_its_tree_but_hides_no_other_deletion() {
    let rows = [
        ("/d", 2, 1, 0, 9_000, "dt"),
        ("/d/f", 3, 2, 0, 9_000, "P"),
        ("/g", 4, 1, 0, 90_000, "P"),
    ];
    assert_eq!(ids(&rows, "/", LAST, true), [1, 2]);
    assert_eq!(ids(&rows, "/", since(0), true), [1, 2]);
}

#[test]
fn an_older_directory_of_the_same_name_neither_hides_nor_joins_a_later_deletion() {
    let rows = [
        ("/d", 2, 1, 0, 10_000, "dt"),
        ("/d/f", 3, 2, 0, 10_000, ""),
        ("/d/g", 5, 4, 20_000, 100_000, ""),
        ("/d", 4, 1, 20_000, 100_001, "d"),
    ];
    assert_eq!(ids(&[rows[0], rows[2]], "/d", LAST, true), [2]);
    assert_eq!(ids(&rows[..3], "/d", LAST, true), [3]);
    assert_eq!(ids(&rows[..2], "/d", LAST, true), [1, 2]);
    assert_eq!(ids(&rows, "/", since(0), true), [4, 3]);
}

#[test]
fn processes_that_share_the_removal_of_a_tree_are_one_deletion() {
    for (second_rm, expected) in [(9_010, [4, 3, 2, 1].as_slice()), (10_000, &[4, 3])] {
        let rows = [
            ("/d/a", 3, 2, 0, 9_000, "1"),
            ("/d/b", 4, 2, 0, 9_001, "1"),
            ("/d/.hidden", 5, 2, 0, second_rm, "2"),
            ("/d", 2, 1, 0, second_rm + 1, "d2"),
        ];
        assert_eq!(ids(&rows, "/d", LAST, false), expected);
    }
}

#[test]
fn a_name_keeps_its_age_when_an_editor_replaces_the_file() {
    let rows = [
        ("/a", 2, 1, 10, 9_001, "r"),
        ("/a", 3, 1, 9_000, 9_002, ""),
        ("/b", 4, 1, 10, 90_000, ""),
    ];
    assert_eq!(ids(&rows, "/", since(0), true), [3, 2]);
}
