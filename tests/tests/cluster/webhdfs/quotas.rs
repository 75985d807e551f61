//! Quotas with Hadoop's parameters, answers and exceptions.

use cairn_tests::harness::MiniCluster;
use reqwest::Method;

use super::{Web, options, refusal};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quotas_are_set_reported_enforced_and_cleared() {
    let cluster = MiniCluster::start(options()).await.unwrap();
    let web = Web::new(&cluster);
    web.create("/q/f", "12345").await;
    web.put("/q?op=SETQUOTA&namespacequota=2").await;
    web.put("/q?op=SETQUOTA&namespacequota=9223372036854775807&storagespacequota=20")
        .await;
    let usage = &web.get("/q?op=GETQUOTAUSAGE").await["QuotaUsage"];
    let fields = [
        "quota",
        "fileAndDirectoryCount",
        "spaceQuota",
        "spaceConsumed",
    ];
    assert_eq!(
        fields.map(|name| usage[name].as_i64().unwrap()),
        [2, 2, 20, 15]
    );
    let said = web
        .refused(
            Method::PUT,
            "/q/d?op=MKDIRS",
            403,
            "NSQuotaExceededException",
        )
        .await;
    assert!(said.contains("of /q is 2 names"), "{said}");
    web.put("/q?op=SETQUOTA&namespacequota=-1").await;
    let upload = web.send(Method::PUT, "/q/g?op=CREATE", "12").await;
    refusal(upload, 403, "DSQuotaExceededException").await;
    assert_eq!(
        web.get("/q?op=GETCONTENTSUMMARY").await["ContentSummary"]["quota"],
        -1
    );
    for (rest, status, exception) in [
        (
            "/q?op=SETQUOTA&namespacequota=0",
            400,
            "IllegalArgumentException",
        ),
        (
            "/q?op=SETQUOTA&storagespacequota=1G",
            400,
            "IllegalArgumentException",
        ),
        (
            "/q/f?op=SETQUOTA&namespacequota=1",
            403,
            "PathIsNotDirectoryException",
        ),
        (
            "/none?op=SETQUOTA&namespacequota=1",
            404,
            "FileNotFoundException",
        ),
    ] {
        web.refused(Method::PUT, rest, status, exception).await;
    }
    let stranger = Web::new(&cluster).user("77");
    stranger
        .refused(
            Method::PUT,
            "/q?op=SETQUOTA&storagespacequota=-1",
            403,
            "AccessControlException",
        )
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_summary_counts_links_as_files_and_calls_a_file_replicated() {
    let cluster = MiniCluster::start(options()).await.unwrap();
    let web = Web::new(&cluster);
    web.create("/q/f", "12345").await;
    web.put("/q/link?op=CREATESYMLINK&destination=/q/f").await;
    for (path, files, policy) in [("/q", 2, ""), ("/q/f", 1, "Replicated")] {
        let summary = &web.get(&format!("{path}?op=GETCONTENTSUMMARY")).await["ContentSummary"];
        assert_eq!(summary["fileCount"], files);
        assert_eq!(summary["ecPolicy"], policy);
    }
}
