//! The query that locates many small files.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::{SMALL_FILE_BYTES_MAX, SMALL_FILES_MAX};
use cairn_protocol::messages::operation::CommitPlace;
use cairn_protocol::messages::query::{QueryKind, QueryResult, SmallFiles};

use super::cluster::{Cluster, piece};
use super::world::{mkdir, user};
use crate::namespace::retain_reachable;

fn located(cluster: &Cluster, inodes: &[u64]) -> Result<Vec<u64>, ErrorCode> {
    let inodes = inodes.to_vec();
    let query = QueryKind::SmallFiles(SmallFiles {
        inodes,
        any_size: false,
        paths: Vec::new(),
    });
    let QueryResult::LocatedFiles(located) = cluster.world.query(&user(0), &query)? else {
        panic!("another kind of answer");
    };
    Ok(located.files.iter().map(|it| it.attributes.inode).collect())
}

#[test]
fn files_that_are_gone_large_or_fragmented_are_left_out() {
    let mut cluster = Cluster::new();
    let [empty, full, large, fragmented, gone] =
        ["/a", "/b", "/c", "/d", "/e"].map(|path| cluster.create(path));
    cluster.truncate(full, SMALL_FILE_BYTES_MAX);
    cluster.truncate(large, SMALL_FILE_BYTES_MAX + 1);
    let grant = cluster.allocate(1, 0).unwrap();
    let pieces = (0..17).map(|at| piece(&grant, 2 * at, at, b"x")).collect();
    let written = cluster.commit(1, fragmented, pieces, CommitPlace::At);
    written.unwrap();
    cluster.unlink("/e");
    let all = [gone, full, InodeId::ROOT, large, fragmented, empty].map(|id| id.0);
    assert_eq!(located(&cluster, &all), Ok(vec![full.0, empty.0]));
    assert_eq!(located(&cluster, &[0, u64::MAX]), Ok(vec![]));
}

#[test]
fn a_query_is_bounded_in_files_and_bytes() {
    let mut cluster = Cluster::new();
    let file = cluster.create("/file");
    cluster.truncate(file, SMALL_FILE_BYTES_MAX);
    let most = located(&cluster, &[file.0; SMALL_FILES_MAX]);
    assert_eq!(most.unwrap().len(), 32);
    let too_many = located(&cluster, &[file.0; SMALL_FILES_MAX + 1]);
    assert_eq!(too_many, Err(ErrorCode::InvalidArgument));
}

#[test]
fn a_file_without_a_handle_is_left_out_unless_a_path_leads_to_it() {
    let mut cluster = Cluster::new();
    cluster.change(1, mkdir("/private", 0o700)).unwrap();
    let [open, hidden, proved] =
        ["/open", "/private/a", "/private/b"].map(|path| cluster.create(path).0);
    let mut query = SmallFiles {
        any_size: false,
        paths: Vec::new(),
        inodes: vec![hidden, open, proved],
    };
    let snapshot = cluster.world.store.snapshot();
    retain_reachable(&snapshot, &user(7), &mut query, &[open, hidden]).unwrap();
    assert_eq!(query.inodes, [open, proved]);
}

#[test]
fn paths_are_checked_like_an_open_and_count_towards_the_limit() {
    let mut cluster = Cluster::new();
    cluster.change(1, mkdir("/private", 0o700)).unwrap();
    let [open, _] = ["/open", "/private/a"].map(|path| cluster.create(path).0);
    let query = |paths: &[&str]| {
        let paths = paths.iter().map(|&path| path.into()).collect();
        let files = SmallFiles {
            inodes: vec![open],
            any_size: false,
            paths,
        };
        cluster.world.query(&user(7), &QueryKind::SmallFiles(files))
    };
    let Ok(QueryResult::LocatedFiles(located)) = query(&[
        "/gone",
        "/open",
        "/private/a",
        "private/a",
        "",
        "/",
        "/open",
    ]) else {
        panic!("another kind of answer");
    };
    assert_eq!((located.files.len(), located.path_indexes), (3, vec![1, 6]));
    assert_eq!(
        query(&["/open"; SMALL_FILES_MAX]),
        Err(ErrorCode::InvalidArgument)
    );
}
