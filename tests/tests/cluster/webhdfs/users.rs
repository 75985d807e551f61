//! Users and groups that have no account on the gateway's machine.

use cairn_accounts::Accounts;
use cairn_client::{AttributeChange, FileSystem};
use cairn_protocol::ErrorCode;
use cairn_protocol::names::UNREGISTERED_ID;
use cairn_tests::harness::{ClusterOptions, MiniCluster};
use reqwest::Method;
use serde_json::{Value, json};

use super::{Web, options};

/// A cluster with a directory `/tmp` in which everyone may create, and the superuser's client.
async fn start(options: ClusterOptions) -> (MiniCluster, FileSystem) {
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    fs.mkdir("/tmp", 0o1777).await.unwrap();
    fs.mkdir("/closed", 0o755).await.unwrap();
    (cluster, fs)
}

async fn is_registered(fs: &FileSystem, name: &str) -> bool {
    !fs.look_up_names(&[name], &[]).await.unwrap().is_empty()
}

async fn denied(web: &Web, method: Method, rest: &str) {
    web.refused(method, rest, 403, "AccessControlException")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_is_registered_by_its_first_permitted_creation() {
    let (cluster, fs) = start(options()).await;
    let web = Web::new(&cluster).user("jovyan_x");
    let other_gateway = Web::at(cluster.datanode_http(0).unwrap()).user("jovyan_x");
    let home = web.get("/?op=GETHOMEDIRECTORY").await;
    assert_eq!(home["Path"], "/user/jovyan_x");
    other_gateway.get("/?op=LISTSTATUS").await;
    denied(&web, Method::PUT, "/closed/a/b?op=MKDIRS").await;
    denied(&web, Method::PUT, "/closed/f?op=CREATE").await;
    denied(&web, Method::PUT, "/closed?op=SETOWNER&owner=7").await;
    assert!(!is_registered(&fs, "jovyan_x").await);

    web.put("/tmp/a/b?op=MKDIRS&permission=700").await;
    // The other gateway saw the name while it had no id.
    other_gateway.get("/tmp/a/b?op=LISTSTATUS").await;
    web.create("/tmp/a/b/f", "mine").await;
    assert_eq!(web.read("/tmp/a/b/f?op=OPEN").await, b"mine");
    let file = fs.stat("/tmp/a/b/f").await.unwrap();
    assert_eq!([file.uid, file.gid], [UNREGISTERED_ID + 1, 0]);
    let stranger = Web::new(&cluster).user("stranger_x");
    denied(&stranger, Method::GET, "/tmp/a/b?op=LISTSTATUS").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_has_no_right_of_another_user_or_group() {
    let (cluster, fs) = start(options()).await;
    let accounts = Accounts::default();
    let names = accounts.resolve(&fs, &[], &["supergroup"], true).await;
    let supergroup = names.unwrap().gid("supergroup").unwrap();
    for (path, uid, gid) in [("/nobody", 65_534, 65_534), ("/super", 0, supergroup)] {
        fs.mkdir(path, 0o770).await.unwrap();
        let change = AttributeChange {
            uid: Some(uid),
            gid: Some(gid),
            ..AttributeChange::default()
        };
        fs.set_attributes(path, change).await.unwrap();
    }
    let web = Web::new(&cluster).user("supergroup");
    for _unregistered_then_registered in 0..2 {
        denied(&web, Method::GET, "/nobody?op=LISTSTATUS").await;
        denied(&web, Method::GET, "/super?op=LISTSTATUS").await;
        web.put("/tmp/d?op=MKDIRS").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_acl_adds_no_name() {
    let (cluster, fs) = start(options()).await;
    let web = Web::new(&cluster).user("root");
    web.create("/tmp/f", "x").await;
    let default_on_a_file = "/tmp/f?op=MODIFYACLENTRIES&aclspec=default:user:erin_x:r--";
    web.refused(Method::PUT, default_on_a_file, 403, "AclException")
        .await;
    assert!(!is_registered(&fs, "erin_x").await);
    web.put("/tmp/f?op=MODIFYACLENTRIES&aclspec=user:erin_x:r--")
        .await;
    assert!(is_registered(&fs, "erin_x").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_api_registers_and_shows_names() {
    let (cluster, fs) = start(options()).await;
    fs.write_file("/tmp/f", "x".into(), &Default::default())
        .await
        .unwrap();
    let api = format!("http://{}/api/v1", cluster.namenode_http(0).unwrap());
    let client = crate::http_client().build().unwrap();
    let mkdir = json!({ "operations": [{ "op": "mkdir", "path": "/tmp/d" }] });
    let clone = json!({ "source": "/tmp/f", "target": "/tmp/g" });
    for (route, body) in [
        ("transactions?user.name=first_x", mkdir),
        ("files/clone?user.name=second_x", clone),
    ] {
        let response = client.post(format!("{api}/{route}")).json(&body).send();
        response.await.unwrap().error_for_status().unwrap();
    }
    let listing = client.get(format!("{api}/files?path=/tmp&user.name=third_x"));
    let listing: Value = listing.send().await.unwrap().json().await.unwrap();
    let entries = listing["entries"].as_array().unwrap().iter();
    let owners = Vec::from_iter(entries.map(|entry| json!([entry["owner"], entry["group"]])));
    let expected = ["first_x", "root", "second_x"].map(|name| json!([name, name]));
    assert_eq!(owners, expected);
    assert!(!is_registered(&fs, "third_x").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_registrations_agree_and_survive_a_restart() {
    let (mut cluster, fs) = start(ClusterOptions::of_namenodes(3)).await;
    let gateways = [(); 8].map(|()| Accounts::default());
    let creators = gateways.iter().map(|it| it.creator(&fs, "hive_x"));
    for creator in futures::future::join_all(creators).await {
        assert_eq!(creator.unwrap().uid, UNREGISTERED_ID + 1);
    }
    cluster.kill_all().await;
    cluster.start_all().await.unwrap();
    let ids = [UNREGISTERED_ID + 1, UNREGISTERED_ID + 2];
    let names = Accounts::default().describe(&fs, &ids, &[]).await.unwrap();
    assert_eq!(ids.map(|id| names.user_name(id)), ["hive_x", "2100000002"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_table_refuses_invalid_names_and_accounts_of_the_namenode() {
    let (cluster, fs) = start(options()).await;
    for (name, reason) in [("nobody", "on namenode"), ("a:b", "cannot contain")] {
        let error = fs.register_names(&["hive_x", name], &[]).await.unwrap_err();
        assert_eq!(error.code(), ErrorCode::InvalidArgument);
        assert!(error.to_string().contains(reason), "{error}");
    }
    assert!(!is_registered(&fs, "hive_x").await);
    let web = Web::new(&cluster).user("..");
    let message = web
        .refused(Method::GET, "/?op=LISTSTATUS", 401, "SecurityException")
        .await;
    assert!(message.contains("`..` cannot be added"), "{message}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_can_be_set_to_register_no_user() {
    let mut options = options();
    options.http.as_mut().unwrap().register_users = false;
    let (cluster, fs) = start(options).await;
    let web = Web::new(&cluster).user("jovyan_x");
    denied(&web, Method::PUT, "/tmp/d?op=MKDIRS").await;
    assert!(!is_registered(&fs, "jovyan_x").await);
    fs.register_names(&["jovyan_x"], &[]).await.unwrap();
    web.put("/tmp/d?op=MKDIRS").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trash_roots_are_those_that_exist_and_that_the_user_can_reach() {
    let (cluster, _fs) = start(options()).await;
    let roots = async |user: &str, all: bool| {
        let rest = format!("/?op=GETTRASHROOTS&allusers={all}");
        let reply = Web::new(&cluster).user(user).get(&rest).await;
        Vec::from_iter(
            reply["Paths"]
                .as_array()
                .unwrap()
                .iter()
                .map(|it| it["path"].clone()),
        )
    };
    assert!(roots("root", true).await.is_empty());
    let web = Web::new(&cluster).user("root");
    let (other, own) = ("/user/a/.Trash", "/user/root/.Trash");
    for path in [other, own, "/user/b"] {
        web.put(&format!("{path}?op=MKDIRS")).await;
    }
    web.put("/user/root?op=SETPERMISSION&permission=700").await;
    assert_eq!(roots("root", false).await, [own]);
    assert_eq!(roots("root", true).await, [other, own]);
    assert_eq!(roots("nobody", true).await, [other]);
}
