//! Generates the reference pages for commands, settings and metrics, and tests that the committed ones are current.
//! `make reference` rewrites them.

mod commands;
mod metrics;
mod settings;

use std::fs;
use std::path::{Path, PathBuf};

fn in_repository(path: &str) -> PathBuf {
    Path::new("..").join(path)
}

fn read(path: &str) -> String {
    fs::read_to_string(in_repository(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Escapes prose so that Markdown shows it as written, on one line of a table. Code spans stay code spans.
fn markdown(text: &str) -> String {
    let mut escaped = String::new();
    let mut in_code = false;
    for char in text
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
        .chars()
    {
        in_code ^= char == '`';
        if char == '|' || !in_code && "*<[\\".contains(char) {
            escaped.push('\\');
        }
        escaped.push(char);
    }
    escaped
}

fn assert_current(name: &str, title: &str, source: &str, body: &str) {
    let path = format!("docs/reference/{name}");
    let page = format!(
        "# {title}\n\n<!-- `make reference` generates this page from {source}. -->\n\n{body}"
    );
    if std::env::var_os("CAIRN_UPDATE_REFERENCE").is_some() {
        fs::write(in_repository(&path), &page).unwrap();
    }
    assert!(
        read(&path) == page,
        "{path} is out of date: run `make reference`"
    );
}

#[test]
fn the_command_reference_is_current() {
    assert_current(
        "cli.md",
        "Command line",
        "the help of dfs",
        &commands::page(),
    );
}

#[test]
fn the_settings_reference_is_current() {
    assert_current(
        "configuration.md",
        "Configuration",
        "deploy/config",
        &settings::page(),
    );
}

#[test]
fn the_metrics_reference_is_current() {
    assert_current(
        "metrics.md",
        "Metrics",
        "the code that registers them",
        &metrics::page(),
    );
}

#[test]
fn prose_is_escaped_and_code_is_kept() {
    assert_eq!(markdown("a * <b>\n `*|x` [c]"), r"a \* \<b> `*\|x` \[c]");
}
