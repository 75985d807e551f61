//! Who can fetch the secret of an S3 key, and what a gateway can do with it.

use std::fs;
use std::time::Duration;

use cairn_client::{Caller, ClusterConfig, ErrorCode, FileSystem, Tls, TokenName, TokenWish};
use tempfile::tempdir;

use crate::program::Cluster;

async fn connect(cluster: &Cluster, certificate: &str) -> FileSystem {
    let read =
        |name: &str| fs::read(cluster.directory().join("security").join(name)).expect("a file");
    let own = ["pem", "key"].map(|suffix| read(&format!("{certificate}.{suffix}")));
    let mut config = ClusterConfig::new(vec![cluster.address.clone()], Caller::default());
    config.tls = Some(Tls::new(&read("ca.pem"), Some((&own[0], &own[1]))).expect("certificates"));
    FileSystem::connect(config).await.expect("a connection")
}

#[tokio::test]
async fn only_the_role_s3_fetches_a_secret_and_gets_no_lasting_token() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, super::SECURE);
    let authority = cluster.directory().join("security");
    let issue = [
        "admin",
        "ca",
        "issue",
        "plain",
        "--role",
        "datanode",
        "--host",
        "127.0.0.1",
        "--dir",
    ];
    cluster
        .run([issue.as_slice(), &[authority.to_str().unwrap()]].concat())
        .ok();
    let hour = Duration::from_secs(3600);
    let wish = TokenWish {
        user: "root".to_owned(),
        bearer: Caller::default(),
        lifetime: hour,
        renewable: hour,
        acts_for_others: false,
        name: String::new(),
    };
    let operator = connect(&cluster, "operator").await;
    let issued = operator.issue_s3_key(wish.clone()).await.unwrap();
    let (id, datanode) = (issued.info.id, connect(&cluster, "plain").await);
    let refused = datanode.fetch_s3_key(id).await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::Unauthenticated);

    let refused = datanode.fetch_bucket_settings("/".to_owned()).await;
    assert_eq!(refused.unwrap_err().code(), ErrorCode::Unauthenticated);

    let gateway = connect(&cluster, "node").await;
    let fetched = gateway.fetch_s3_key(id).await.unwrap();
    assert_eq!(fetched.secret, issued.secret);
    let user = gateway.on_behalf_of(Caller {
        token: fetched.token,
        ..Caller::default()
    });
    assert_eq!(user.who_am_i().await.unwrap().0.uid, 0);
    assert_eq!(
        user.issue_token(wish).await.unwrap_err().code(),
        ErrorCode::NotPermitted
    );
    let renewed = user.renew_token(TokenName::Id(id), hour).await;
    assert_eq!(renewed.unwrap_err().code(), ErrorCode::NotPermitted);
}
