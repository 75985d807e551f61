//! What a cluster shows and allows to callers who have no right to it. The cases are in Python.

use std::process::Command;

use crate::mounted::can_mount;
use crate::program::binary;
use crate::tools::{Tools, python_variables, repository};

/// Runs a case of `MODULE/cases.py` as root, with the default ports and a mount table of its own.
pub(crate) fn run(module: &str, case: &str) {
    let can_run = rustix::process::geteuid().is_root() && can_mount();
    let Some(tools) = Tools::with(&["python"]).filter(|_| can_run) else {
        return;
    };
    let work = tempfile::tempdir().expect("a directory");
    let status = Command::new("unshare")
        .args(["--mount", "--net"])
        .arg(tools.path("python"))
        .arg(repository(&format!("tests/tests/e2e/{module}/cases.py")))
        .arg(case)
        .current_dir(work.path())
        .env_clear()
        .env("PATH", "/usr/bin:/bin:/usr/sbin:/sbin")
        .envs(python_variables())
        .envs(std::env::vars().filter(|(name, _)| name == "NEW_SEED"))
        .env("HOME", work.path())
        .env("DFS", binary())
        .status();
    assert!(status.expect("run Python").success());
}

macro_rules! cases {
    ($($name:ident)*) => {$(
        #[test]
        fn $name() {
            run("exposure", stringify!($name));
        }
    )*};
}

cases! {
    another_local_user_acts_only_as_that_user
    a_node_is_open_only_if_its_settings_say_so
    a_secured_cluster_shows_no_path_and_no_lasting_token
    a_number_joins_no_group_by_coincidence
    a_node_reports_the_authority_that_issued_its_certificate
    http_shows_the_certificate_of_the_site
    a_namenode_reports_that_all_addresses_have_changed
}
