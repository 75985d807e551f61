//! What the clients of a release stored outside the cluster still opens: the journals of mounts, and
//! backups of files. `scripts/record-client-data` made the recordings, as root.

use super::mounted::{can_mount, tool};
use super::program::Cluster;
use super::released_data::unpack;

/// One after the other, because the recorded clusters use the same ports.
#[test]
fn a_released_journal_is_replayed_and_a_released_backup_restored() {
    if !rustix::process::geteuid().is_root() || !can_mount() {
        return;
    }
    for level in 15..=cairn_protocol::level::RECORDED {
        let work = unpack(&format!("clients-{level}"));
        let at = |name: &str| work.path().join(name).display().to_string();
        let cluster = Cluster::up(&work, &[]).with_superuser();
        let compare = |path: &str, copy: &str| {
            cluster.run(["get", path, &at(copy)]).ok();
            tool(
                "diff",
                &["-r", "--no-dereference", &at("expected"), &at(copy)],
            )
            .ok();
            let mode = cluster.run(["stat", "-c", "%a", &format!("{path}/deep/numbers")]);
            assert_eq!(mode.text(), "640\n");
        };

        cluster.run(["stat", "/job/deep"]).fails(1, "No such file");
        let journal = format!("journal={}", at("journal"));
        cluster.run(["mount", "--replay", "-o", &journal]).ok();
        compare("/job", "replayed");

        if level >= 16 {
            let (archive, manifest) = (at("backup.tar"), at("manifest.json"));
            let text = tool("tar", &["-xOf", &archive, "./.cairn-backup.json"]).ok();
            std::fs::write(&manifest, text).unwrap();
            let restore = ["backup", "restore", "--manifest", &manifest, "/restored"];
            let tar = [
                "--",
                "tar",
                "--xattrs",
                "--xattrs-include=*",
                "-xpf",
                &archive,
            ];
            cluster
                .run([&restore[..], &["--mounts", &at("mounts")], &tar].concat())
                .ok();
            compare("/restored", "restored");
            let quota = cluster.run(["quota", "ls", "/restored/deep"]).text();
            assert!(quota.contains("777"), "{quota}");
        }
        if level >= 17 {
            let synced = cluster.run(["cat", "/log/synced"]).text();
            assert_eq!(synced, "1\n2\n3\n4\n5\n");
            let attributes = cluster.run(["getfattr", "-d", "/job/small"]).text();
            assert!(attributes.contains("recorded"), "{attributes}");
            let storage = ["weekly", "/indexed", "--tar", &at("archives")];
            let restore = ["backup", "restore", "--mounts", &at("mounts")];
            cluster.run([&restore[..], &storage].concat()).ok();
            compare("/indexed", "indexed");
            cluster
                .run([&["backup", "verify"][..], &storage].concat())
                .ok();
        }
    }
}
