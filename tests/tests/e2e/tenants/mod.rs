//! Many users share one cluster (ADR 46). The cases are in Python.

use std::process::Command;

use crate::mounted::{can_mount, has};
use crate::program::binary;
use crate::tools::repository;

/// `test` is a module, class or method, as `unittest` names it.
fn run(test: &str) {
    if !can_mount() || !has("python3") {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    let modules = ["tests/rig", "tests/tests/e2e/identity/python"].map(repository);
    let status = Command::new("python3")
        .args(["-B", "-W", "ignore", "-m", "unittest", test])
        .current_dir(repository("tests/tests/e2e/tenants"))
        .env("DFS", binary())
        .env("PYTHONPATH", std::env::join_paths(modules).expect("paths"))
        .env("WORK", work.path())
        .status();
    assert!(status.expect("run Python").success());
}

mod long {
    #[test]
    fn a_limited_user_blocks_no_other_on_a_gateway() {
        super::run("limits.SharedGateway");
    }
}

mod upgrade {
    #[test]
    #[ignore = "needs the program of a release: make test-upgrade"]
    fn the_last_release_has_clients_that_wait_for_a_limit() {
        super::run("limits.ReleasedClient");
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
    top_names_the_load: "limits.Top",
    a_limit_slows_one_user_and_fails_nothing: "limits.Limits",
    slow_clients_of_any_interface_block_no_other_user: "slow_clients.EveryInterface",
    one_user_waits_for_memory_and_leaves_connections: "slow_clients.Shares",
}
