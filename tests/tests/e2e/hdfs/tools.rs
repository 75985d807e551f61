//! Builds the commands that run Hadoop's client.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use crate::program::finish;
pub(super) use crate::tools::{Tools, repository};

/// A file below this module's directory.
pub(super) fn source(path: &str) -> PathBuf {
    repository("tests/tests/e2e/hdfs").join(path)
}

impl Tools {
    /// Puts `hadoop` on the command's `PATH`, with Hadoop 3's client behind it.
    pub(super) fn add_hadoop(&self, command: &mut Command) {
        let inherited = env::var_os("PATH").unwrap_or_default();
        let path = [source("bin")].into_iter();
        let path = env::join_paths(path.chain(env::split_paths(&inherited)));
        command
            .env("PATH", path.expect("a valid PATH"))
            .env("HADOOP_JARS", self.path("jars"));
    }

    /// The compiled programs of `java/`. All tests share them until a source changes.
    pub(super) fn classes(&self) -> PathBuf {
        let entries = fs::read_dir(source("java")).expect("list the sources");
        let mut sources: Vec<PathBuf> = entries.map(|it| it.expect("a source").path()).collect();
        sources.sort();
        let mut hasher = DefaultHasher::new();
        for path in &sources {
            fs::read(path).expect("read a source").hash(&mut hasher);
        }
        let cache = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let classes = cache.join(format!("hdfs-classes-{:x}", hasher.finish()));
        fs::create_dir_all(&classes).expect("create the directory");
        let lock = fs::File::create(classes.join("lock")).expect("create the lock");
        lock.lock().expect("take the lock");
        if !classes.join("done").exists() {
            let mut javac = Command::new("javac");
            javac
                .args(["-J-XX:TieredStopAtLevel=1", "-proc:none"])
                .args(["-encoding", "UTF-8", "-cp"])
                .arg(self.path("jars").join("*"))
                .arg("-d")
                .arg(&classes)
                .args(&sources);
            let compiled = finish(&mut javac, b"");
            assert_eq!(compiled.status, Some(0), "{}", compiled.err);
            fs::write(classes.join("done"), "").expect("mark the classes as complete");
        }
        classes
    }
}
