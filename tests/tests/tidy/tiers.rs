//! Every end-to-end test runs in exactly one tier of `.config/nextest.toml`.

use std::fs;

use super::root;

/// Modules without tests of their own.
const SUPPORT: [&str; 4] = ["mounted", "nodes", "program", "tools"];

fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).expect(path)
}

#[test]
fn every_end_to_end_module_is_in_exactly_one_tier() {
    let config: toml::Table = read(".config/nextest.toml").parse().unwrap();
    let mut listed = Vec::from(SUPPORT);
    for tier in ["test", "ci", "long"] {
        let filter = config["profile"][tier]["default-filter"].as_str().unwrap();
        let globs = filter.split("test(#").skip(1);
        listed.extend(globs.map(|it| it.split_once("::*)").expect("a whole module").0));
    }
    listed.sort_unstable();
    let main = read("tests/tests/e2e/main.rs");
    let modules = main.lines().filter_map(|it| it.strip_prefix("mod "));
    let mut modules = Vec::from_iter(modules.map(|it| it.trim_end_matches([';', '{', ' '])));
    modules.sort_unstable();
    assert_eq!(listed, modules, "name each in .config/nextest.toml");

    for module in SUPPORT.iter().chain(&["main"]) {
        let source = read(&format!("tests/tests/e2e/{module}.rs"));
        let has_test = source.contains("#[test]") || source.contains("#[tokio::test");
        assert!(!has_test, "a test in {module}.rs is in no tier");
    }
}
