//! Erasure coding over HTTP: policies in WebHDFS, and stripes in the API.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_client::{Layout, StorageClass, StoragePolicy};
use cairn_tests::harness::MiniCluster;
use reqwest::Method;
use serde_json::{Value, json};

use super::{Web, options};

fn policy(code: &str, class: StorageClass, after: Duration) -> Option<StoragePolicy> {
    Some(StoragePolicy::new(
        Layout::new(code.parse().ok(), class),
        after,
    ))
}

async fn listed(web: &Web) -> Vec<Value> {
    let list = web.get("/?op=GETECPOLICIES").await;
    list["ErasureCodingPolicies"]["ErasureCodingPolicyInfo"]
        .as_array()
        .unwrap()
        .clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_is_inherited_but_is_in_no_file_status() {
    let cluster = MiniCluster::start(options()).await.unwrap();
    let web = Web::new(&cluster);
    let ids = BTreeSet::from_iter(
        listed(&web)
            .await
            .iter()
            .map(|it| it["policy"]["id"].as_u64().unwrap()),
    );
    assert_eq!((ids.len(), ids.range(64..128).count()), (41, 38));
    assert_eq!(
        web.get("/?op=GETECCODECS").await["ErasureCodingCodecs"]["rs"],
        "cairn"
    );
    web.put("/d?op=MKDIRS&permission=777").await;
    web.create("/d/f", "x").await;
    web.put("/?op=ENABLEECPOLICY&ecpolicy=RS-3-2-1024k").await;
    let set = "/d?op=SETECPOLICY&ecpolicy=RS-3-2-1024k";
    Web::new(&cluster)
        .user("daemon")
        .refused(Method::PUT, set, 403, "AccessControlException")
        .await;
    web.put(set).await;
    assert_eq!(web.get("/d/f?op=GETECPOLICY").await["name"], "RS-3-2-1024k");
    assert_eq!(
        web.get("/d/f?op=GETCONTENTSUMMARY").await["ContentSummary"]["ecPolicy"],
        "RS-3-2-1024k"
    );
    let status = web.get("/d/f?op=GETFILESTATUS").await.to_string();
    assert!(
        !status.contains("RS-") && !status.contains("ecBit"),
        "{status}"
    );
    web.put("/d?op=ALLOWSNAPSHOT").await;
    web.put("/d?op=CREATESNAPSHOT&snapshotname=s").await;
    for path in ["/d/.snapshot", "/d/.snapshot/s", "/d/.snapshot/s/f"] {
        web.get(&format!("{path}?op=GETECPOLICY")).await;
    }
    web.post("/d?op=UNSETECPOLICY").await;
    assert_eq!(web.get("/d/f?op=GETECPOLICY").await, json!(null));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changing_the_code_keeps_the_class_and_the_delay() {
    let mut cluster = MiniCluster::start(options()).await.unwrap();
    let (web, fs) = (Web::new(&cluster), cluster.client().await.unwrap());
    let own = async |path| {
        let found = fs.storage_policy(path).await.unwrap();
        found.policy.filter(|_| found.is_own)
    };
    web.put("/a/b?op=MKDIRS").await;
    web.put("/a?op=SETECPOLICY&ecpolicy=RS-2-1-1024k").await;
    assert_eq!(
        own("/a").await,
        policy("rs-2-1", StorageClass::Any, StoragePolicy::DEFAULT_DELAY)
    );
    let on_hdd = |code| policy(code, StorageClass::Hdd, Duration::from_secs(7));
    fs.set_storage_policy("/a", on_hdd("rs-2-1")).await.unwrap();
    web.put("/a/b?op=SETECPOLICY&ecpolicy=RS-6-3-1024k").await;
    assert_eq!(own("/a/b").await, on_hdd("rs-6-3"));
    web.post("/a/b?op=UNSETECPOLICY").await;
    assert_eq!(own("/a/b").await, None);
    web.post("/a?op=UNSETECPOLICY").await;
    assert_eq!(own("/a").await, on_hdd("replicated"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_api_counts_stripes_and_lists_no_decoder_as_a_replica() {
    let mut cluster = MiniCluster::start(super::detecting_losses()).await.unwrap();
    let (web, fs) = (Web::new(&cluster), cluster.client().await.unwrap());
    let api = Web {
        base: web.base.replace("webhdfs", "api"),
        ..Web::new(&cluster)
    };
    web.create("/f", vec![7; 3 << 20]).await;
    fs.set_storage_policy("/", policy("rs-2-1", StorageClass::Any, Duration::ZERO))
        .await
        .unwrap();
    let chunk = async || api.get("/files/details?path=/f").await["chunks"][0].take();
    cluster
        .until("the file is coded", async || {
            anyhow::ensure!(chunk().await["fragment"] == true);
            Ok(())
        })
        .await
        .unwrap();
    let chunk = chunk().await;
    assert_eq!(chunk["replicas"], json!([]));
    assert_eq!(chunk["sources"].as_array().unwrap().len(), 3);
    cluster.kill_datanode(0).await;
    cluster
        .until("the rebuilt fragment shares a datanode", async || {
            let status = api.get("/status?").await;
            anyhow::ensure!(
                status["background"]["storage"]["stripes_misplaced"] == 1,
                "{status}"
            );
            anyhow::ensure!(
                status["verdict"]
                    .to_string()
                    .contains("1 of 1 stripe is misplaced"),
                "{status}"
            );
            Ok(())
        })
        .await
        .unwrap();
}
