//! The examples for a datanode's systemd drop-in let the service start when a disk is missing.

use std::fs;

use super::root;

/// Without the prefix, systemd fails the unit if the path does not exist (systemd.exec(5)). The
/// namenode's unit is exempt: a namenode cannot run without its one directory.
#[test]
fn every_data_disk_in_read_write_paths_is_optional() {
    let mut count = 0;
    for folder in ["deploy/systemd", "docs/guide"] {
        for entry in fs::read_dir(root().join(folder)).unwrap() {
            let file = entry.unwrap().path();
            if !file.is_file() || file.ends_with("cairn-namenode.service") {
                continue;
            }
            let text = fs::read_to_string(&file).unwrap();
            for rest in text.split("ReadWritePaths=").skip(1) {
                let value = rest.split(['\n', '`']).next().unwrap();
                for path in value.split_whitespace() {
                    assert!(path.starts_with("-/"), "{}: {path}", file.display());
                    count += 1;
                }
            }
        }
    }
    assert!(count >= 2, "only {count} paths were found");
}
