//! Derives default budgets from the memory that the process may use.

use std::fs::read_to_string;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::LazyLock;

/// One part in `divisor` of the memory of the machine or the cgroup, kept within `bytes`. Reads a
/// few files of /proc and /sys at its first call.
pub fn share(divisor: u64, bytes: RangeInclusive<u64>) -> u64 {
    static LIMIT: LazyLock<Option<u64>> = LazyLock::new(|| limit(Path::new("/")));
    // A simulation must not depend on its host.
    let limit = if cfg!(cairn_sim) { None } else { *LIMIT };
    (limit.unwrap_or(u64::MAX) / divisor).clamp(*bytes.start(), *bytes.end())
}

/// The least of the machine's memory and the limits of the process's cgroup and its ancestors.
fn limit(root: &Path) -> Option<u64> {
    let text = |path: &str| read_to_string(root.join(path)).unwrap_or_default();
    let mut limits = Vec::from_iter(text("proc/meminfo").lines().find_map(|line| {
        let kib = line.strip_prefix("MemTotal:")?.strip_suffix("kB")?;
        kib.trim().parse::<u64>().ok()?.checked_mul(1024)
    }));
    for line in text("proc/self/cgroup").lines() {
        let (mount, files, group) = match Vec::from_iter(line.splitn(3, ':'))[..] {
            [_, "", group] => ("", &["memory.max", "memory.high"][..], group),
            [_, controllers, group] if controllers.split(',').any(|it| it == "memory") => {
                ("memory", &["memory.limit_in_bytes"][..], group)
            }
            _ => continue,
        };
        // A container may have its own cgroup at the top, whatever its path.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let directory = root.join("sys/fs/cgroup").join(mount).join(group);
            let value = |file| {
                read_to_string(directory.join(file))
                    .ok()?
                    .trim()
                    .parse::<u64>()
                    .ok()
            };
            limits.extend(files.iter().filter_map(value));
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    const MACHINE: (&str, &str) = ("proc/meminfo", "MemTotal:   8 kB\nMemFree: 1 kB\n");

    fn limit(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        super::limit(root.path())
    }

    #[test]
    fn the_least_limit_of_the_machine_and_all_ancestors_counts() {
        assert_eq!((limit(&[]), limit(&[MACHINE])), (None, Some(8192)));
        let unified = [
            MACHINE,
            ("proc/self/cgroup", "0::/a/b:c\n"),
            ("sys/fs/cgroup/a/b:c/memory.max", "max\n"),
            ("sys/fs/cgroup/other/memory.max", "1\n"),
            ("sys/fs/cgroup/a/memory.max", "4096\n"),
            ("sys/fs/cgroup/a/b:c/memory.high", "2048\n"),
        ];
        assert_eq!(
            [4, 5, 6].map(|it| limit(&unified[..it])),
            [8192, 4096, 2048].map(Some)
        );
        let legacy = [
            MACHINE,
            ("proc/self/cgroup", "5:cpu:/x\n4:memory:/docker/1\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "1024\n"),
        ];
        assert_eq!(limit(&legacy), Some(1024));
    }

    #[test]
    fn no_list_of_cgroups_hides_the_memory_of_the_machine() {
        let mut rng = StdRng::seed_from_u64(1);
        let words = [
            "0",
            ":",
            "::",
            "/",
            "memory",
            ",",
            "\n",
            "ä",
            " (deleted)",
            "\0",
        ];
        for _ in 0..100 {
            let count = rng.random_range(0..12);
            let text = String::from_iter((0..count).map(|_| *words.choose(&mut rng).unwrap()));
            assert_eq!(
                limit(&[MACHINE, ("proc/self/cgroup", &text)]),
                Some(8192),
                "{text:?}"
            );
        }
    }
}
