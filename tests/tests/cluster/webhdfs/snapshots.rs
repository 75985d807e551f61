//! Hadoop's snapshot operations, and the administration API's.

use cairn_tests::harness::MiniCluster;
use reqwest::Method;
use serde_json::json;

use super::{Web, options};

/// `/d` has the snapshot `one`, with the files `f` and `g`.
async fn start() -> (MiniCluster, Web) {
    let cluster = MiniCluster::start(options()).await.unwrap();
    let web = Web::new(&cluster);
    web.create("/d/f", "first").await;
    web.create("/d/g", "second").await;
    web.put("/d?op=ALLOWSNAPSHOT").await;
    let created = web.put("/d?op=CREATESNAPSHOT&snapshotname=one").await;
    assert_eq!(created, json!({ "Path": "/d/.snapshot/one" }));
    (cluster, web)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_are_taken_listed_compared_renamed_and_deleted() {
    let (cluster, web) = start().await;
    web.delete("/d/f?op=DELETE").await;
    web.put("/d/g?op=RENAME&destination=/d/h").await;
    web.create("/d/new", "third").await;
    assert_eq!(web.read("/d/.snapshot/one/f?op=OPEN").await, b"first");
    assert_eq!(
        web.get("/d?op=GETFILESTATUS").await["FileStatus"]["snapshotEnabled"],
        true
    );
    let listed = web.get("/d/.snapshot?op=LISTSTATUS").await;
    assert_eq!(listed["FileStatuses"]["FileStatus"][0]["pathSuffix"], "one");

    let report = web
        .get("/d?op=GETSNAPSHOTDIFF&oldsnapshotname=one&snapshotname=")
        .await;
    assert_eq!(
        report["SnapshotDiffReport"]["diffList"],
        json!([
            { "sourcePath": "", "type": "MODIFY" },
            { "sourcePath": "new", "type": "CREATE" },
            { "sourcePath": "f", "type": "DELETE" },
            { "sourcePath": "g", "targetPath": "h", "type": "RENAME" },
        ])
    );
    let listing = web
        .get("/d?op=GETSNAPSHOTDIFFLISTING&oldsnapshotname=one&snapshotname=")
        .await;
    assert_eq!(
        listing["SnapshotDiffReportListing"]["createList"][1]["sourcePath"],
        "new"
    );

    web.put("/d?op=RENAMESNAPSHOT&oldsnapshotname=one&snapshotname=two")
        .await;
    let unnamed = web.put("/d?op=CREATESNAPSHOT").await;
    let unnamed = unnamed["Path"].as_str().unwrap();
    let snapshots = &web.get("/d?op=GETSNAPSHOTLIST").await["SnapshotList"];
    assert_eq!(
        [&snapshots[0]["fullPath"], &snapshots[1]["fullPath"]],
        [unnamed, "/d/.snapshot/two"]
    );
    let directories = web.get("/?op=GETSNAPSHOTTABLEDIRECTORYLIST").await;
    let directory = &directories["SnapshottableDirectoryList"][0];
    assert_eq!(
        [
            &directory["parentFullPath"],
            &directory["dirStatus"]["pathSuffix"]
        ],
        ["/", "d"]
    );
    assert_eq!(directory["snapshotNumber"], 2);
    assert!(directory["dirStatus"]["snapshotEnabled"].is_null());
    let stranger = Web::new(&cluster).user("nobody");
    assert_eq!(
        stranger.get("/?op=GETSNAPSHOTTABLEDIRECTORYLIST").await,
        json!({ "SnapshottableDirectoryList": [] })
    );

    for name in ["two", unnamed.strip_prefix("/d/.snapshot/").unwrap()] {
        web.delete(&format!("/d?op=DELETESNAPSHOT&snapshotname={name}"))
            .await;
    }
    web.put("/d?op=DISALLOWSNAPSHOT").await;
    assert_eq!(
        web.delete("/d?op=DELETE&recursive=true").await["boolean"],
        true
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_have_the_exceptions_of_hdfs() {
    const SNAPSHOT: &str = "SnapshotException";
    const READ_ONLY: &str = "SnapshotAccessControlException";
    let (cluster, web) = start().await;
    for (method, rest, exception, words) in [
        (
            Method::PUT,
            "/d?op=CREATESNAPSHOT&snapshotname=one",
            SNAPSHOT,
            "the same name",
        ),
        (
            Method::PUT,
            "/?op=CREATESNAPSHOT&snapshotname=s",
            SNAPSHOT,
            "not a snapshottable directory",
        ),
        (
            Method::GET,
            "/?op=GETSNAPSHOTDIFF&oldsnapshotname=one",
            SNAPSHOT,
            "neither snapshottable nor under",
        ),
        (
            Method::GET,
            "/d/f?op=GETSNAPSHOTDIFF&oldsnapshotname=one",
            "PathIsNotDirectoryException",
            "Is not a directory",
        ),
        (Method::PUT, "/?op=ALLOWSNAPSHOT", SNAPSHOT, "Nested"),
        (
            Method::PUT,
            "/d?op=DISALLOWSNAPSHOT",
            SNAPSHOT,
            "has snapshot(s)",
        ),
        (
            Method::PUT,
            "/d?op=RENAMESNAPSHOT&oldsnapshotname=x&snapshotname=y",
            SNAPSHOT,
            "does not exist",
        ),
        (
            Method::DELETE,
            "/d?op=DELETESNAPSHOT&snapshotname=x",
            SNAPSHOT,
            "does not exist",
        ),
        (
            Method::GET,
            "/d?op=GETSNAPSHOTDIFF&oldsnapshotname=one&snapshotname=x",
            SNAPSHOT,
            "with name x",
        ),
        (
            Method::DELETE,
            "/d?op=DELETE&recursive=true",
            SNAPSHOT,
            "already has snapshots",
        ),
        (
            Method::DELETE,
            "/d/.snapshot/one/f?op=DELETE",
            READ_ONLY,
            "read-only",
        ),
        (
            Method::PUT,
            "/d/.snapshot/one/new?op=MKDIRS",
            READ_ONLY,
            "read-only",
        ),
        (
            Method::PUT,
            "/d/.snapshot/one/f?op=SETPERMISSION&permission=600",
            READ_ONLY,
            "read-only",
        ),
    ] {
        let message = web.refused(method, rest, 403, exception).await;
        assert!(message.contains(words), "{rest}: {message}");
    }
    web.refused(
        Method::PUT,
        "/none?op=ALLOWSNAPSHOT",
        404,
        "FileNotFoundException",
    )
    .await;
    let stranger = Web::new(&cluster).user("nobody");
    for rest in ["/d?op=CREATESNAPSHOT&snapshotname=s", "/d?op=ALLOWSNAPSHOT"] {
        stranger
            .refused(Method::PUT, rest, 403, "AccessControlException")
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_api_lists_and_restores() {
    let (cluster, web) = start().await;
    let mut api = Web::new(&cluster);
    api.base = api.base.replace("/webhdfs/", "/api/");
    assert_eq!(api.get("/snapshots/directories?").await[0]["path"], "/d");
    assert_eq!(
        api.get("/snapshots?path=/d").await[0]["path"],
        "/d/.snapshot/one"
    );
    web.delete("/d/f?op=DELETE").await;
    let report = api
        .post("/snapshots/restore?path=/d/.snapshot/one&to=/d")
        .await;
    assert_eq!(
        [&report["restored"], &report["unchanged"], &report["failed"]],
        [1, 1, 0]
    );
    assert_eq!(web.read("/d/f?op=OPEN").await, b"first");
    let live = api
        .send(Method::POST, "/snapshots/restore?path=/d/f&to=/g", "")
        .await;
    assert_eq!(live.status(), 400);
}
