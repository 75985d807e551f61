//! Secured clusters with a real KDC and a real OIDC issuer. The tests are the `unittest` modules in
//! `python/`, and `python/rig.py` starts their servers.

mod long;
mod vouching;

use std::process::Command;

use crate::mounted::can_mount;
use crate::program::binary;
use crate::tools::{Tools, python_variables, repository};

/// Runs a module, class or method.
fn run(test: &str) {
    if !can_mount() {
        return;
    }
    let needed = [
        "kdc",
        "issuer",
        "python",
        "jars",
        "hdfs-cli",
        "chromium",
        "playwright",
        "git",
        "rsync",
    ];
    let Some(Tools(mut tools)) = Tools::with(&needed) else {
        return;
    };
    tools.insert("modules".to_owned(), tools["playwright"].clone());
    let status = Command::new(&tools["python"])
        .args(["-m", "unittest", "--verbose", test])
        .current_dir(repository("tests/tests/e2e/identity/python"))
        .envs(python_variables())
        .env("DFS", binary())
        .env("TOOLS", serde_json::to_string(&tools).expect("JSON"))
        .env_remove("PYTHONOPTIMIZE")
        .status();
    assert!(status.expect("run Python").success(), "{test}");
}

mod upgrade {
    #[test]
    #[ignore = "needs the program of a release: make test-upgrade"]
    fn the_last_release_keeps_its_logins() {
        super::run("released.Released");
    }
}

macro_rules! python_tests {
    ($($name:ident: $test:literal,)*) => {$(
        #[test]
        fn $name() {
            run($test);
        }
    )*};
}

python_tests! {
    users_log_in_by_kerberos_and_oidc: "logins",
    a_login_is_one_person: "accounts",
    logins_outlast_a_strict_and_unreliable_issuer: "oauth",
    keys_and_the_ca_rotate_while_serving: "rotation",
    no_interface_opens_a_private_file_to_bad_credentials: "denials",
    hadoop_clients_read_and_write_at_each_protection: "hadoop_clients",
    hadoop_ports_refuse_altered_and_misused_tokens: "hadoop_misuse",
    a_login_uses_its_mount_under_another_local_uid: "local_users",
    spnego_works_and_warns_with_a_shared_key: "shared_key",
    s3_lists_the_buckets_that_the_caller_can_use: "s3_buckets",
    owners_publish_s3_buckets: "s3_public",
    web_identities_use_s3_from_boto3_and_a_browser: "s3_web",
}
