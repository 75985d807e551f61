//! Imports between the top-level modules of a crate point only down.
//!
//! The check reads the source as text. It relies on rustfmt's layout, and skips comments, files
//! named `tests.rs` and `#[cfg(test)]` modules.

use std::collections::BTreeSet;
use std::path::Path;

use crate::root;

/// The structure of one crate.
struct Crate {
    folder: &'static str,
    /// The module whose children are checked; empty for the crate's root.
    parent: &'static str,
    /// Every top-level module, highest layer first. A module may use its own and lower layers.
    layers: &'static [&'static [&'static str]],
    /// The type that callers hold, and the only module that may have `impl` blocks of it.
    facade: (&'static str, &'static str),
}

const CRATES: &[Crate] = &[
    Crate {
        folder: "cli",
        parent: "",
        layers: &[
            &["dispatch", "reference"],
            &[
                "cluster_paths",
                "completion",
                "hadoop",
                "identity",
                "overview",
            ],
            &["habits"],
            &["arguments"],
            &["commands"],
            &["hdfs"],
            &["cluster", "operands"],
            &["credentials", "global", "progress", "scope", "waiting"],
            &["session"],
            &["paths"],
            &["instant", "uri"],
            &[
                "allocator",
                "crew",
                "local_file",
                "mode",
                "output",
                "quantity",
                "scope",
                "users",
            ],
        ],
        facade: ("Session", "session"),
    },
    Crate {
        folder: "transfer",
        parent: "",
        layers: &[
            &["backup"],
            &["copy", "expiry", "mirror", "sync"],
            &["overlap"],
            &["endpoint"],
            &["engine"],
            &["cluster", "local", "owners"],
            &["policy", "report", "staging"],
            &["losses", "tree"],
            &[
                "delta", "exclude", "location", "mounted", "observer", "pieces", "xattrs",
            ],
            &["paths"],
            &["text"],
        ],
        facade: ("Run", "engine"),
    },
    Crate {
        folder: "client",
        parent: "",
        layers: &[
            &["shared_delegations"],
            &["glob", "walk"],
            &["fs"],
            &["status"],
            &["health"],
            &["io"],
            &["open_file"],
            &["write"],
            &["read"],
            &["context"],
            &["disk_cache"],
            &["memory"],
            &["session"],
            &["rpc"],
            &["agent", "discovery"],
            &["attribute_change", "background", "batches", "config"],
            // An error names its path in normal form, and checking a path can fail.
            &["error", "path"],
            &["acl"],
            &["boot_time", "cancel", "mutex"],
        ],
        facade: ("FileSystem", "fs"),
    },
    Crate {
        folder: "fuse-mount",
        parent: "",
        layers: &[
            &["holder", "mount"],
            &["fuse"],
            &["fs", "snapshot"],
            &["write_behind"],
            &["journal"],
            &["locks"],
            &["coherence"],
            &["inode"],
            &["ledger"],
            &["caller"],
            &["link", "record"],
            &["config", "errno", "sys"],
        ],
        facade: ("MountedFs", "fs"),
    },
    Crate {
        folder: "gateway",
        parent: "",
        layers: &[
            &["server"],
            &["http"],
            &["api"],
            &["s3"],
            &["hdfs"],
            &["webhdfs"],
            &["hadoop"],
            &["monitor"],
            &["request"],
            &["connections", "datanodes"],
            &[
                "connection_user",
                "error",
                "metrics",
                "reachability",
                "status",
            ],
        ],
        facade: ("Gateway", "server"),
    },
    Crate {
        folder: "namenode",
        parent: "controllers",
        layers: &[
            &["facade"],
            &["status"],
            &["leader"],
            &["namespace"],
            &["jobs"],
            &["chunks"],
            &["sessions"],
            &["datanodes"],
            &["memo"],
            &["term"],
            &["options"],
        ],
        facade: ("Controllers", "facade"),
    },
];

/// A file below `src`, without comments and tests.
struct Source {
    path: String,
    code: String,
}

impl Source {
    fn new(path: &str, text: &str) -> Self {
        let mut code = String::new();
        let mut lines = text.lines().peekable();
        while let Some(line) = lines.next() {
            let opens_module = |next: &&str| next.contains("mod ") && next.ends_with('{');
            if line == "#[cfg(test)]" && lines.peek().is_some_and(opens_module) {
                lines.find(|line| *line == "}");
            } else if !line.trim_start().starts_with("//") {
                code.extend([line, "\n"]);
            }
        }
        let path = path.to_owned();
        Self { path, code }
    }

    /// The top-level module that the file belongs to.
    fn module(&self) -> &str {
        self.path.split(['/', '.']).next().unwrap_or_default()
    }

    /// The first segment of every path that starts at `parent`.
    fn imports(&self, parent: &str) -> BTreeSet<&str> {
        let depth = self.path.trim_end_matches("/mod.rs").split('/').count();
        let mut imports = BTreeSet::new();
        let absolute = match parent {
            "" => "crate::".to_owned(),
            parent => format!("crate::{parent}::"),
        };
        for prefix in [&absolute, &"super::".repeat(depth)] {
            for (start, _) in self.code.match_indices(prefix) {
                if !self.code[..start].ends_with(is_identifier) {
                    imports.extend(first_segments(&self.code[start + prefix.len()..]));
                }
            }
        }
        imports
    }

    /// True if the file has an inherent or trait `impl` of the type.
    fn implements(&self, name: &str) -> bool {
        self.code.lines().map(str::trim_start).any(|line| {
            let target = line.rsplit([' ', ':']).find(|word| !word.starts_with('{'));
            (line.starts_with("impl ") || line.starts_with("impl<")) && target == Some(name)
        })
    }
}

fn is_identifier(char: char) -> bool {
    char.is_alphanumeric() || char == '_'
}

/// `a` of `a::b`, and `a` and `c` of `{a::{b}, c}`.
fn first_segments(path: &str) -> Vec<&str> {
    let mut starts = Vec::new();
    let mut depth = 0;
    for (index, char) in path.char_indices() {
        depth += i32::from(char == '{') - i32::from(char == '}');
        if depth == 0 {
            break;
        }
        if depth == 1 && matches!(char, '{' | ',') {
            starts.push(path[index + 1..].trim_start());
        }
    }
    let starts = starts.into_iter().chain([path]);
    let segments = starts.filter_map(|start| start.split(|char| !is_identifier(char)).next());
    segments.filter(|segment| !segment.is_empty()).collect()
}

/// The product files in `directory`, which is `prefix` below `src`, except the crate's root.
fn sources(directory: &Path, prefix: &str) -> Vec<Source> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).expect("a directory") {
        let entry = entry.expect("an entry");
        let name = entry.file_name().into_string().expect("a name");
        let path = format!("{prefix}{name}");
        if name == "tests"
            || name == "tests.rs"
            || ["lib.rs", "main.rs", "mod.rs"].contains(&path.as_str())
        {
            continue;
        }
        if entry.path().is_dir() {
            found.extend(sources(&entry.path(), &format!("{path}/")));
        } else if entry.path().extension().is_some_and(|end| end == "rs") {
            let text = std::fs::read_to_string(entry.path()).expect("read");
            found.push(Source::new(&path, &text));
        }
    }
    found
}

impl Crate {
    fn layer(&self, module: &str) -> Option<usize> {
        self.layers.iter().position(|layer| layer.contains(&module))
    }

    fn violations(&self, sources: &[Source]) -> Vec<String> {
        let mut found = Vec::new();
        let (facade, home) = self.facade;
        for source in sources {
            let (path, module) = (&source.path, source.module());
            if module != home && source.implements(facade) {
                found.push(format!("{path}: impl {facade} belongs in {home}"));
            }
            let Some(own) = self.layer(module) else {
                found.push(format!("{path}: {module} is in no layer"));
                continue;
            };
            // A name in no layer is a re-export of the root, which is above all modules.
            for import in source.imports(self.parent) {
                if self.layer(import).is_none_or(|layer| layer < own) {
                    found.push(format!("{path}: crate::{import} points up"));
                }
            }
        }
        for module in self.layers.iter().copied().flatten() {
            if !sources.iter().any(|source| source.module() == *module) {
                found.push(format!("{module} does not exist"));
            }
        }
        found
    }
}

#[test]
fn modules_import_only_downwards_and_the_facade_stays_in_its_module() {
    for krate in CRATES {
        let violations = krate.violations(&sources(
            &root().join(krate.folder).join("src").join(krate.parent),
            "",
        ));
        assert!(violations.is_empty(), "{}: {violations:#?}", krate.folder);
    }
}

#[test]
fn each_kind_of_violation_is_found() {
    let krate = Crate {
        folder: "example",
        parent: "",
        layers: &[&["top"], &["low"]],
        facade: ("Api", "top"),
    };
    let check = |path, text| {
        let top = Source::new("top/mod.rs", "use crate::low::A;\nimpl Api {\n}");
        krate.violations(&[top, Source::new(path, text)])
    };
    for (path, text) in [
        ("low.rs", "use crate::top::A;"),
        ("low.rs", "use crate::{\n    low::{A, B},\n    top,\n};"),
        (
            "low.rs",
            "#[cfg(test)]\nmod tests;\nfn f() { crate::top::g() }",
        ),
        ("low.rs", "#[cfg(test)]\nmod tests {\n}\nuse crate::top::A;"),
        ("low/mod.rs", "use super::top::A;"),
        ("low/a.rs", "use super::super::top::A;"),
    ] {
        assert_eq!(check(path, text), [format!("{path}: crate::top points up")]);
    }
    assert_eq!(
        check("low.rs", "use crate::Api;"),
        ["low.rs: crate::Api points up"]
    );
    for text in ["impl Api {", "impl<T> From<T> for Api {"] {
        assert_eq!(check("low.rs", text), ["low.rs: impl Api belongs in top"]);
    }
    assert_eq!(
        check("new.rs", ""),
        ["new.rs: new is in no layer", "low does not exist"]
    );
    let nested = Crate {
        parent: "inner",
        ..krate
    };
    let low = Source::new(
        "low/a.rs",
        "use crate::store::A;\nuse crate::inner::top::B;",
    );
    assert_eq!(
        nested.violations(&[Source::new("top.rs", ""), low]),
        ["low/a.rs: crate::top points up"]
    );
    let allowed = "/// [`crate::Api`]\nuse super::top;\nimpl From<Api> for A {\n}\n\
                   #[cfg(test)]\nmod tests {\n    use crate::top::A;\n}";
    assert!(check("low/a.rs", allowed).is_empty());
}
