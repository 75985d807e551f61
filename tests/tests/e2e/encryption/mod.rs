//! Encryption at rest, with nodes on ext4 images and fscrypt (ADR 61). The cases are in Python.

use std::path::Path;
use std::process::Command;

use crate::mounted::can_mount;
use crate::program::binary;
use crate::tools::{Tools, python_variables, repository, requires};

fn run(case: &str) {
    let can_run = rustix::process::geteuid().is_root() && can_mount();
    let Some(tools) = Tools::with(&["python", "fscrypt", "mkfs.ext4"]).filter(|_| can_run) else {
        return;
    };
    let has_fscrypt = Path::new("/sys/fs/ext4/features/encryption").exists();
    if !requires(has_fscrypt, "a kernel with fscrypt") {
        return;
    }
    let work = tempfile::tempdir().expect("a directory");
    // Mounts that a failed case leaves end with the namespace.
    let status = Command::new("unshare")
        .arg("--mount")
        .arg(tools.path("python"))
        .arg(repository("tests/tests/e2e/encryption/cases.py"))
        .arg(case)
        .current_dir(work.path())
        .env_clear()
        .envs([
            ("PATH", "/usr/bin:/bin:/usr/sbin:/sbin"),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ])
        .envs(python_variables())
        .env("HOME", work.path())
        .env("DFS", binary())
        .status();
    assert!(status.expect("run Python").success());
}

macro_rules! cases {
    ($($name:ident)*) => {$(
        #[test]
        fn $name() {
            run(stringify!($name));
        }
    )*};
}

cases! {
    encrypted_images_show_no_marker
    plain_images_show_every_marker
    plain_nodes_block_the_requirement_and_get_no_data
    mounts_mirrors_and_s3_follow_the_requirement
    a_locked_directory_stops_its_node_and_keeps_its_data
    a_scrub_reads_the_encrypted_disk_instead_of_the_cache
}
