//! Which peers may use the calls that gateways need for logins.

use cairn_client::{ClusterConfig, FileSystem, LoginConnection, Tls};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::login::{Credential, LoginRequest, Vouched};
use tempfile::tempdir;

use crate::program::Cluster;

#[tokio::test]
async fn only_a_namenode_may_vouch_or_fetch_a_delegation_token() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &["--secure", "--processes", "--datanodes", "1"]);
    let keys = cluster.directory().join("security");
    let directory = keys.to_str().unwrap();
    cluster
        .run([
            "admin",
            "ca",
            "issue",
            "dn",
            "--role=datanode",
            "--role=s3",
            "--host=localhost",
            "--dir",
            directory,
        ])
        .ok();
    assert_eq!(
        cluster
            .run(["token", "issue", "--hadoop", &format!("{directory}/job")])
            .status,
        Some(0)
    );
    let read = |name: &str| std::fs::read(keys.join(name)).unwrap();
    let config = |tls| ClusterConfig {
        tls: Some(tls),
        ..ClusterConfig::new(vec![cluster.address.clone()], Caller::default())
    };
    let vouched = Vouched {
        principal: "hdfs@CAIRN.TEST".to_owned(),
        ..Vouched::default()
    };
    let request = LoginRequest {
        credential: Some(Credential::Vouched(vouched)),
        ..LoginRequest::default()
    };
    let stranger = LoginConnection::new(&config(Tls::client(&read("ca.pem")).unwrap())).unwrap();
    assert_eq!(
        stranger.login(&request).await.unwrap_err().code(),
        ErrorCode::Unauthenticated
    );
    let tokens: serde_json::Value =
        serde_json::from_slice(&cluster.run(["token", "list", "--json"]).ok()).unwrap();
    let id = tokens.as_array().unwrap().last().unwrap()["id"]
        .as_u64()
        .unwrap();
    for name in ["operator", "dn", "node"] {
        let tls = Tls::node(
            &read("ca.pem"),
            &read(&format!("{name}.pem")),
            &read(&format!("{name}.key")),
        );
        let fs = FileSystem::connect(config(tls.unwrap())).await.unwrap();
        assert!(fs.login(&request).await.is_err());
        assert_eq!(fs.fetch_delegation_token(id).await.is_ok(), name == "node");
        assert_eq!(fs.block_keys().await.is_ok(), name != "operator");
    }
    let node = Tls::node(&read("ca.pem"), &read("node.pem"), &read("node.key")).unwrap();
    let grant = FileSystem::connect(config(node))
        .await
        .unwrap()
        .fetch_delegation_token(id)
        .await
        .unwrap();
    let user = ClusterConfig {
        token: grant.token.try_into().ok(),
        ..config(Tls::client(&read("ca.pem")).unwrap())
    };
    let stolen = FileSystem::connect(user)
        .await
        .unwrap()
        .on_behalf_of(Caller {
            token: grant.gateway_token,
            ..Caller::default()
        });
    assert_eq!(
        stolen.who_am_i().await.unwrap_err().code(),
        ErrorCode::Unauthenticated
    );
    // The namenode gets as far as the mapping, which this cluster lacks.
    let logs = std::fs::read_dir(cluster.directory().join("logs")).unwrap();
    let logs: String = logs
        .map(|it| std::fs::read_to_string(it.unwrap().path()).unwrap())
        .collect();
    assert_eq!(
        logs.matches("only a namenode may vouch").count(),
        3,
        "{logs}"
    );
    assert_eq!(logs.matches("no [security.kerberos]").count(), 1, "{logs}");
}
