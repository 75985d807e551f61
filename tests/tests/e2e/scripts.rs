//! The scripts that run the tests: they install only when asked, and hide no failure or skip.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;

use tempfile::{TempDir, tempdir};

use crate::program::{Finished, finish};
use crate::tools::repository;

/// A machine with an empty cache and only basic programs, so that no real installer can run.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(tempdir().expect("a directory"));
        let path = std::env::var_os("PATH").expect("a PATH");
        for name in "awk bash cat cp dirname flock grep mkdir mktemp nice rm sed sort wc".split(' ')
        {
            let mut places = std::env::split_paths(&path).map(|it| it.join(name));
            let program = places.find(|it| it.exists()).expect(name);
            symlink(program, machine.0.path().join(name)).expect("a link");
        }
        machine.add("id", "echo 0");
        machine.add("apt-get", "");
        machine
    }

    /// Adds a program that records its calls and then runs `script`.
    fn add(&self, name: &str, script: &str) {
        let path = self.0.path().join(name);
        let text = format!("#!/bin/sh\necho {name} \"$@\" >>\"$HOME/calls\"\n{script}\n");
        fs::write(&path, text).expect("write a program");
        fs::set_permissions(path, PermissionsExt::from_mode(0o755)).expect("make it executable");
    }

    fn calls(&self) -> String {
        fs::read_to_string(self.0.path().join("calls")).unwrap_or_default()
    }

    fn run(&self, line: &str) -> Finished {
        let mut command = Command::new(self.0.path().join("bash"));
        command.args(["-c", line]).current_dir(repository("."));
        let variables = ["PATH", "HOME", "CAIRN_CACHE"].map(|name| (name, self.0.path()));
        finish(command.env_clear().envs(variables), b"")
    }
}

#[test]
fn looking_for_a_tool_names_what_is_missing_and_installs_nothing() {
    let machine = Machine::new();
    for name in ["javac", "node", "chromium", "fio", "git", "rsync", "jars"] {
        assert!(
            !machine
                .run("scripts/tools")
                .text()
                .contains(&format!("{name} "))
        );
        let advice = format!("scripts/tools --install {name}");
        machine
            .run(&format!("scripts/tools {name}"))
            .fails(1, &advice);
    }
    machine
        .run("scripts/tools --install fio fi")
        .fails(2, "unknown tool 'fi'");
    assert_eq!(machine.calls(), "");
}

#[test]
fn a_tool_is_ready_only_after_its_listed_version_was_installed() {
    let machine = Machine::new();
    machine.add("node", "");
    machine.add("npm", "exit 1");
    machine
        .run("scripts/tools --install issuer")
        .fails(1, "could not install issuer");
    machine
        .run("scripts/tools issuer")
        .fails(1, "not installed");

    machine.add("npm", "mkdir \"$CAIRN_CACHE/tools/issuer/node_modules\"");
    machine
        .run("scripts/tools --install fio issuer")
        .fails(1, "could not install fio");
    assert!(
        machine
            .run("scripts/tools issuer")
            .text()
            .ends_with("/node_modules\n")
    );
    let calls = machine.calls();
    assert!(calls.contains("--no-install-recommends fio\n"), "{calls}");
    machine.run("scripts/tools --install issuer").ok();
    assert_eq!(machine.calls(), calls);

    let modules = machine.0.path().join("tools/issuer/node_modules");
    fs::remove_dir(&modules).unwrap();
    machine
        .run("scripts/tools issuer")
        .fails(1, "not installed");
    fs::create_dir(&modules).unwrap();

    fs::write(
        machine.0.path().join("tools/issuer/.done"),
        "oidc-provider@1",
    )
    .unwrap();
    machine
        .run("scripts/tools issuer")
        .fails(1, "not installed");
}

#[test]
fn a_program_that_cannot_be_had_is_named_and_where_it_is_required_a_failure() {
    let machine = Machine::new();
    for (script, words) in [
        ("tests/csi/run", "no Go"),
        ("scripts/test-python URL", "no Python"),
    ] {
        machine.run(script).fails(0, words);
        machine
            .run(&format!("CAIRN_TOOLS=required {script}"))
            .fails(1, words);
    }
}

#[test]
fn the_bootstrap_refuses_a_compiler_that_exists_but_does_not_work() {
    let machine = Machine::new();
    machine.add("cargo", "echo cargo 1.100.1");
    machine.add("make", "");
    machine.add("g++", "exit 1");
    let done = machine.run("scripts/bootstrap");
    for advice in ["Ubuntu", "dnf install gcc-c++", "pacman -S gcc"] {
        assert!(done.err.contains(advice), "{}", done.err);
    }
    done.fails(2, "GCC 11");
    assert!(machine.calls().contains("--no-install-recommends g++"));
}

#[test]
fn the_bootstrap_refuses_a_libclang_that_does_not_load_or_finds_no_headers() {
    let path = std::env::var("PATH").unwrap();
    for fault in [
        "LIBCLANG_PATH=$HOME",
        "BINDGEN_EXTRA_CLANG_ARGS='-nostdinc -idirafter /none'",
    ] {
        let machine = Machine::new();
        machine.add("cargo", "echo cargo 1.100.1");
        machine.add("libclang.so", "");
        // Should the bootstrap go on, it fails here instead of compiling RocksDB.
        fs::write(machine.0.path().join("target"), "").unwrap();
        let line = format!("PATH=$PATH:'{path}' {fault} scripts/bootstrap");
        machine.run(&line).fails(2, "can parse a C header");
        assert!(
            machine
                .calls()
                .contains("--no-install-recommends libclang-dev\n")
        );
    }
}

#[test]
fn a_failed_step_fails_the_run_and_only_a_failed_build_ends_it() {
    let machine = Machine::new();
    let make =
        r#"[ $1 != partial ] || printf 'no root\tmounts\n' >>"$CAIRN_SKIPPED"; [ $1 != bad ]"#;
    machine.add("make", make);
    assert_eq!(machine.run("scripts/steps bad -- later").status, Some(1));
    assert_eq!(machine.calls(), "make bad\n");

    let done = machine.run("scripts/steps build -- bad partial");
    assert_eq!(done.status, Some(1));
    let report = String::from_utf8(done.out).unwrap();
    let words = Vec::from_iter(report.split_whitespace()).join(" ");
    for row in [
        "build passed 0",
        "bad FAILED 0",
        "partial passed 1",
        "no root mounts",
    ] {
        assert!(words.contains(row), "{report}");
    }
    machine.run("scripts/steps build -- '&partial' later").ok();
    assert_eq!(machine.run("scripts/steps '&bad' later").status, Some(1));
}
