//! The patterns of `--exclude`, with the rules of rsync.
//!
//! A pattern matches the end of a path, in whole names. A leading `/` anchors it at the top of the
//! tree, and a trailing `/` limits it to directories. `*` stays within a name, and `**` does not.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use globset::{GlobBuilder, GlobMatcher};

const RELATIVE: &str = "a pattern starts at the top of the tree";
/// Beginnings of a location, which would match nothing as a pattern.
const LOCATIONS: [&str; 4] = ["file:", "cairn:", "hdfs:", "~/"];

#[derive(Clone, Debug)]
pub(crate) struct Pattern {
    typed: String,
    glob: GlobMatcher,
    is_for_directories: bool,
}

impl Pattern {
    pub(crate) fn parse(typed: &str) -> Result<Self, String> {
        let lowercase = typed.to_ascii_lowercase();
        if let Some(start) = LOCATIONS.iter().find(|it| lowercase.starts_with(**it)) {
            return Err(format!("{RELATIVE}, as in `/logs`, and not with `{start}`"));
        }
        let names = typed.split('/').filter(|name| !matches!(*name, "" | "."));
        let names: Vec<_> = names.collect();
        if names.is_empty() || names.contains(&"..") {
            return Err("a pattern needs a name below the top of the tree".to_owned());
        }
        if names
            .iter()
            .any(|name| name.contains("**") && *name != "**")
        {
            return Err("`**` must stand alone between slashes, as in `logs/**/*.tmp`".to_owned());
        }
        let is_anchored = typed.starts_with('/') || typed.starts_with("./");
        let anywhere = if is_anchored { "" } else { "**/" };
        let glob = GlobBuilder::new(&format!("{anywhere}{}", names.join("/")))
            .literal_separator(true)
            .backslash_escape(true)
            .build()
            .map_err(|error| error.kind().to_string())?;
        Ok(Self {
            typed: typed.to_owned(),
            glob: glob.compile_matcher(),
            is_for_directories: typed.ends_with('/'),
        })
    }

    /// Refuses a pattern that begins with the path of a tree. It would miss the names that it was
    /// meant for, and `--delete` would remove them.
    pub(crate) fn check_relative_to(&self, top: &Path) -> Result<(), String> {
        let [pattern, top] =
            [Path::new(&self.typed), top].map(|it| it.strip_prefix(".").unwrap_or(it));
        let rest = pattern.strip_prefix(top).ok();
        let (Some(rest), Some(name)) =
            (rest.filter(|it| it.file_name().is_some()), top.file_name())
        else {
            return Ok(());
        };
        Err(format!(
            "--exclude {:?} begins with the path of the source or target, but {RELATIVE}: write {:?}. If the tree has that path inside it too, put one name in braces: {{{}}}",
            self.typed,
            Path::new("/").join(rest),
            name.to_string_lossy().escape_debug(),
        ))
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Excludes(pub(crate) Vec<Pattern>);

impl Excludes {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// `path` is relative to the top of the tree.
    pub(super) fn contains(&self, path: &[u8], is_directory: bool) -> bool {
        let mut patterns = self
            .0
            .iter()
            .filter(|it| is_directory || !it.is_for_directories);
        patterns.any(|it| it.glob.is_match(OsStr::from_bytes(path)))
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::{Excludes, Pattern};

    fn matches(pattern: &str, path: &[u8], is_directory: bool) -> bool {
        Excludes(vec![Pattern::parse(pattern).unwrap()]).contains(path, is_directory)
    }

    #[test]
    fn patterns_follow_the_rules_of_rsync() {
        for (pattern, path, expected) in [
            ("*.tmp", &b"a/b/\xff\n.tmp"[..], true),
            ("*.tmp", b"a.tmp.x", false),
            ("b/c", b"a/b/c", true),
            ("b/c", b"ab/c", false),
            ("/b", b"a/b", false),
            ("./b", b"b", true),
            ("/a/*", b"a/b/c", false),
            ("/a/**/c", b"a/x/y/c", true),
            ("b/", b"b", false),
        ] {
            assert_eq!(matches(pattern, path, false), expected, "{pattern}");
        }
        assert!(matches("b/", b"a/b", true));
        for bad in ["", "/", ".", "../a", "[", "a**", "~/a", "Cairn:/a"] {
            assert!(Pattern::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn only_a_pattern_below_the_path_of_a_tree_is_refused() {
        for (pattern, top, is_accepted) in [
            ("/srv/data/logs", "/srv/data/", false),
            ("/srv//data/*.tmp", "/srv/data", false),
            ("data/logs/", "./data", false),
            ("./data/logs", "data", false),
            ("/srv/database/logs", "/srv/data", true),
            ("/srv/{data}/logs", "/srv/data", true),
            ("/logs/", "/logs", true),
            ("/logs/old", "/", true),
            ("./logs/old", ".", true),
        ] {
            let checked = Pattern::parse(pattern)
                .unwrap()
                .check_relative_to(top.as_ref());
            assert_eq!(checked.is_ok(), is_accepted, "{pattern} in {top}");
        }
    }

    #[test]
    fn an_escaped_name_matches_only_itself() {
        let parts = ["a", "*", "?", "[", "]", "{", "}", ",", " ", "é", "\\", "!"];
        let mut rng = StdRng::seed_from_u64(51);
        for _ in 0..200 {
            let name = (0..rng.random_range(1..5)).map(|_| parts[rng.random_range(0..parts.len())]);
            let name: String = name.collect();
            let pattern: String = name.chars().flat_map(|char| ['\\', char]).collect();
            assert!(
                matches(&pattern, format!("d/{name}").as_bytes(), false),
                "{name}"
            );
            assert!(
                !matches(&pattern, format!("d/{name}x").as_bytes(), false),
                "{name}"
            );
        }
    }
}
