//! The settings reference, from the files in `deploy/config`. Tests in `roles` hold those equal to the defaults.
//!
//! A file is a series of blocks with blank lines between them. The first describes the file. Each other one is a
//! comment followed by one `key = value` or `[section]`, which is commented out if it has no default.

use super::{markdown, read};

pub(super) fn page() -> String {
    let mut page = String::from(
        "Each role reads one TOML file. The packages install commented copies in `/etc/cairn`.\n",
    );
    let [namenode, datanode, cluster] = ["namenode", "datanode", "cluster"]
        .map(|name| file(&read(&format!("deploy/config/{name}.toml"))));
    let (namenode, shared) = split_shared(&namenode);
    let (datanode, also_shared) = split_shared(&datanode);
    let start = shared
        .find("| `login_lifetime`")
        .expect("the settings of logins");
    let logins = &shared[start..shared.find("\n### `[tracing]`").expect("a tracing section")];
    assert_eq!(
        shared.replace(logins, ""),
        also_shared,
        "the daemons' shared sections differ"
    );
    page += &format!(
        "\n## namenode.toml\n\n{namenode}\n## datanode.toml\n\n{datanode}\
         \n## Sections of both namenode.toml and datanode.toml\n{shared}\n## cluster.toml\n\n{cluster}"
    );
    page
}

/// Splits a daemon's settings into its own and those that both daemons have.
fn split_shared(text: &str) -> (&str, &str) {
    text.split_at(text.find("\n### `[gateway]`").expect("a gateway section"))
}

const TABLE: &str = "\n| Key | Value | Meaning |\n|---|---|---|\n";

fn file(text: &str) -> String {
    let mut blocks = text.trim_end().split("\n\n");
    let mut page = prose(blocks.next().expect("a description")) + "\n" + TABLE;
    for block in blocks {
        let (comment, last) = block
            .rsplit_once('\n')
            .unwrap_or_else(|| panic!("no comment: {block}"));
        let setting = last.trim_start_matches("# ");
        if setting.starts_with('[') {
            page += &format!("\n### `{setting}`\n\n{}\n{TABLE}", prose(comment));
            continue;
        }
        let (key, value) = setting
            .split_once(" = ")
            .unwrap_or_else(|| panic!("no setting: {block}"));
        let example = if setting == last {
            ""
        } else {
            "unset; for example "
        };
        page += &format!("| `{key}` | {example}`{value}` | {} |\n", prose(comment));
    }
    page
}

fn prose(comment: &str) -> String {
    let text = |line: &str| match line.strip_prefix('#') {
        Some(text) => format!("{text} "),
        None => panic!("a setting needs a block of its own: {line}"),
    };
    markdown(&comment.lines().map(text).collect::<String>())
}
