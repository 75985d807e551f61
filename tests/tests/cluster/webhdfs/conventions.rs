//! Conventions of HDFS that programs rely on: reserved paths, attribute namespaces, ACLs and times.

use cairn_tests::harness::MiniCluster;
use reqwest::Method;
use serde_json::{Value, json};

use super::{Web, options};

const DENIED: &str = "AccessControlException";

async fn status(web: &Web, path: &str) -> Value {
    web.get(&format!("{path}?op=GETFILESTATUS")).await["FileStatus"].take()
}

async fn open_by_id(web: &Web, path: &str) -> String {
    format!(
        "/.reserved/.inodes/{}?op=OPEN",
        status(web, path).await["fileId"]
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_id_follows_its_file_and_grants_no_access() {
    let cluster = MiniCluster::start(options()).await.unwrap();
    let (web, other) = (Web::new(&cluster), Web::new(&cluster).user("4000"));
    web.create("/a/b/f", "first").await;
    web.put("/a?op=ALLOWSNAPSHOT").await;
    web.put("/a?op=CREATESNAPSHOT&snapshotname=s").await;
    let (live, frozen) = (
        open_by_id(&web, "/a/b/f").await,
        open_by_id(&web, "/a/.snapshot/s/b/f").await,
    );
    web.put("/a/b?op=RENAME&destination=/.reserved/raw/c").await;
    web.create("/a/b/f", "second").await;
    web.put("/c?op=SETPERMISSION&permission=711").await;
    assert_eq!(other.read(&live).await, b"first");
    web.refused(
        Method::DELETE,
        &live.replace("OPEN", "DELETE"),
        400,
        "InvalidPathException",
    )
    .await;
    web.put(&live.replace("OPEN", "SETPERMISSION&permission=604"))
        .await;
    assert_eq!(status(&web, "/c/f").await["permission"], "604");
    web.put("/c?op=SETPERMISSION&permission=700").await;
    other.refused(Method::GET, &live, 403, DENIED).await;
    web.delete("/c?op=DELETE&recursive=true").await;
    web.refused(Method::GET, &live, 404, "FileNotFoundException")
        .await;
    assert_eq!(web.read(&frozen).await, b"first");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_creates_the_reserved_directory_or_mistakes_a_real_one() {
    let mut cluster = MiniCluster::start(options()).await.unwrap();
    let web = Web::new(&cluster);
    web.create("/.reserved/raw/f", "x").await;
    for path in [
        "/.reserved",
        "/.reserved/x",
        "/.reserved/raw/.reserved",
        "/.reserved/.inodes/1/.reserved",
    ] {
        web.refused(
            Method::PUT,
            &format!("{path}?op=MKDIRS"),
            400,
            "InvalidPathException",
        )
        .await;
    }
    assert_eq!(status(&web, "/").await["childrenNum"], 1);
    cluster
        .client()
        .await
        .unwrap()
        .mkdir_all("/.reserved/raw/f", 0o755)
        .await
        .unwrap();
    web.refused(
        Method::DELETE,
        "/.reserved/raw/f?op=DELETE",
        400,
        "InvalidPathException",
    )
    .await;
    assert_eq!(web.read("/f?op=OPEN").await, b"x");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attributes_are_visible_by_namespace_and_an_empty_value_is_null() {
    let cluster = MiniCluster::start(options()).await.unwrap();
    let (web, other) = (Web::new(&cluster), Web::new(&cluster).user("4000"));
    web.create("/f", "").await;
    for name in ["USER.A", "trusted.b", "raw.c"] {
        web.put(&format!("/.reserved/raw/f?op=SETXATTR&xattr.name={name}"))
            .await;
    }
    assert_eq!(
        other.get("/f?op=GETXATTRS").await["XAttrs"],
        json!([{ "name": "user.A", "value": null }])
    );
    assert_eq!(
        web.get("/.reserved/raw/f?op=LISTXATTRS").await["XAttrNames"],
        r#"["raw.c","trusted.b","user.A"]"#
    );
    for name in ["raw.c", "security.raw.c", "system.x"] {
        web.refused(
            Method::PUT,
            &format!("/f?op=SETXATTR&xattr.name={name}"),
            403,
            DENIED,
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_permission_is_enough_to_set_times() {
    let cluster = MiniCluster::start(options()).await.unwrap();
    let (web, other) = (Web::new(&cluster), Web::new(&cluster).user("4000"));
    web.create("/f", "").await;
    let set = "/f?op=SETTIMES&modificationtime=1000";
    other.refused(Method::PUT, set, 403, DENIED).await;
    web.put("/f?op=SETPERMISSION&permission=666").await;
    other.put(set).await;
    assert_eq!(status(&web, "/f").await["modificationTime"], 1000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parents_of_a_new_file_inherit_from_their_directory() {
    let cluster = MiniCluster::start(options()).await.unwrap();
    let web = Web::new(&cluster);
    web.put("/d?op=MKDIRS&permission=770").await;
    web.put("/d?op=SETOWNER&group=team").await;
    web.put("/d?op=SETACL&aclspec=default:user:zoe:rwx").await;
    web.put("/d?op=MODIFYACLENTRIES&aclspec=default:user:ann:r-x")
        .await;
    web.create("/d/e/f", "x").await;
    let acl = web.get("/d/e?op=GETACLSTATUS").await["AclStatus"].take();
    assert_eq!(
        [&acl["permission"], &acl["group"], &acl["entries"][0]],
        ["750", "team", "user:ann:r-x"]
    );
    assert_eq!(status(&web, "/d/e/f").await["group"], "team");
    web.put("/tmp?op=MKDIRS&permission=1777").await;
    web.create("/tmp/job/f", "x").await;
    assert_eq!(status(&web, "/tmp/job").await["permission"], "755");
}
