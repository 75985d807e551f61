//! Secured clusters with a real KDC and a real OIDC issuer. The tests are the `unittest` modules in
//! `python/`, and `python/rig.py` starts their servers.

mod vouching;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use crate::mounted::can_mount;
use crate::program::binary;

/// Runs a module, class or method. `scripts/s3-clients` comes last, so `python` has boto3 and hdfs-native.
fn run(test: &str) {
    if !can_mount() {
        return;
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut tools = BTreeMap::new();
    for script in ["identity-tools", "web-tools", "hdfs-clients", "s3-clients"] {
        let output = Command::new(root.join("scripts").join(script))
            .output()
            .expect("run the script");
        assert!(output.status.success(), "{output:?}");
        let text = String::from_utf8(output.stdout).expect("text");
        let lines = text.lines().filter_map(|line| line.split_once(' '));
        tools.extend(lines.map(|(name, path)| (name.to_owned(), path.to_owned())));
    }
    let needed = [
        "kdc", "issuer", "python", "jars", "hdfs-cli", "chromium", "modules",
    ];
    if let Some(name) = needed.iter().find(|name| !tools.contains_key(**name)) {
        return eprintln!("skipped: the tests of logins need the tool `{name}`");
    }
    let status = Command::new(&tools["python"])
        .args(["-B", "-m", "unittest", "--verbose", test])
        .current_dir(root.join("tests/tests/e2e/identity/python"))
        .env("DFS", binary())
        .env("TOOLS", serde_json::to_string(&tools).expect("JSON"))
        .env_remove("PYTHONOPTIMIZE")
        .status();
    assert!(status.expect("run Python").success(), "{test}");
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
    mounts_renew_their_logins_and_outlast_outages: "renewal",
    keys_and_the_ca_rotate_while_serving: "rotation",
    no_interface_opens_a_private_file_to_bad_credentials: "denials",
    hadoop_clients_read_and_write_at_each_protection: "hadoop_clients",
    hadoop_jobs_delegate_and_outlive_their_credentials: "hadoop_credentials",
    hadoop_ports_refuse_altered_and_misused_tokens: "hadoop_misuse",
    owners_publish_s3_buckets: "s3_public",
    web_identities_use_s3_from_boto3_and_a_browser: "s3_web",
}
