//! Finds the programs and privileges that a test needs. Tests install nothing: `make test-tools` does.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::program::finish;

/// A file of the repository.
pub(crate) fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// Lets Python find the shared rig, and cache the modules that it compiles outside the checkout.
pub(crate) fn python_variables() -> [(&'static str, PathBuf); 2] {
    let cache = Path::new(env!("CARGO_TARGET_TMPDIR")).join("pycache");
    [
        ("PYTHONPATH", repository("tests/rig")),
        ("PYTHONPYCACHEPREFIX", cache),
    ]
}

/// Returns `is_met`. If it is false, the test is reported as skipped; in CI it fails.
pub(crate) fn requires(is_met: bool, requirement: impl Display) -> bool {
    if !is_met {
        let is_required = std::env::var("CAIRN_TOOLS").is_ok_and(|it| it == "required");
        assert!(!is_required, "this test needs {requirement}");
        eprintln!("skipped: needs {requirement}");
    }
    is_met
}

/// Whether a program exists and exits with 0.
pub(crate) fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|it| it.status.success())
}

/// Requires a program on the `PATH`.
pub(crate) fn has(program: &str) -> bool {
    let line = format!("command -v {program}");
    requires(succeeds(Command::new("sh").args(["-c", &line])), program)
}

/// Requires the right to create namespaces, which root lacks in an unprivileged container.
pub(crate) fn can_unshare() -> bool {
    let arguments = ["--net", "--pid", "--fork", "--mount-proc", "true"];
    let works = succeeds(Command::new("unshare").args(arguments));
    requires(works, "root and namespaces")
}

/// The paths of the installed tools, by their names in `scripts/tools.txt`.
pub(crate) struct Tools(pub(crate) BTreeMap<String, PathBuf>);

impl Tools {
    /// Requires the `needed` tools.
    pub(crate) fn with(needed: &[&str]) -> Option<Self> {
        let listing = finish(&mut Command::new(repository("scripts/tools")), b"");
        assert_eq!(listing.status, Some(0), "{}", listing.err);
        let listing = String::from_utf8(listing.out).expect("text");
        let lines = listing.lines().filter_map(|line| line.split_once(' '));
        let paths = BTreeMap::from_iter(lines.map(|(name, path)| (name.to_owned(), path.into())));
        let is_installed = |name: &&str| {
            requires(
                paths.contains_key(*name),
                format!("{name} (make test-tools)"),
            )
        };
        needed.iter().all(is_installed).then_some(Self(paths))
    }

    pub(crate) fn path(&self, name: &str) -> &Path {
        &self.0[name]
    }
}
