//! The command reference, from the grammar that also yields `--help` and the man pages.

use clap::{Arg, Command};

use super::markdown;
use crate::arguments::grammar;

pub(super) fn page() -> String {
    let mut dfs = grammar();
    dfs.build();
    let mut page = description(&dfs);
    page += "\n`dfs COMMAND --help` and `man dfs-COMMAND` show the same text.\n";
    page += "\n## Options of every command\n";
    page += &arguments(dfs.get_arguments().filter(|arg| arg.is_global_set()));
    page += "\n## Commands\n\n| Command | Purpose |\n|---|---|\n";
    for command in subcommands(&dfs) {
        let name = command.get_name();
        let about = command.get_about().map(ToString::to_string);
        let about = markdown(&about.unwrap_or_default());
        page += &format!("| [`{name}`](#dfs-{name}) | {about} |\n");
    }
    for command in subcommands(&dfs) {
        page += &section("dfs", command);
    }
    page
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    let all = command.get_subcommands();
    all.filter(|below| !below.is_hide_set() && below.get_name() != "help")
}

fn section(parent: &str, command: &Command) -> String {
    let name = format!("{parent} {}", command.get_name());
    let usage = command.clone().render_usage().to_string();
    let usage: Vec<&str> = usage
        .trim_start_matches("Usage:")
        .lines()
        .map(str::trim)
        .collect();
    let mut text = format!("\n### {name}\n\n```text\n{}\n```\n\n", usage.join("\n"));
    text += &description(command);
    let aliases: Vec<&str> = command.get_visible_aliases().collect();
    if !aliases.is_empty() {
        text += &format!("\nAlso named `{}`.\n", aliases.join("`, `"));
    }
    text += &arguments(command.get_arguments().filter(|arg| !arg.is_global_set()));
    if let Some(after) = command.get_after_long_help().or(command.get_after_help()) {
        text += &format!("\n```text\n{}\n```\n", after.to_string().trim_end());
    }
    for below in subcommands(command) {
        text += &section(&name, below);
    }
    text
}

fn description(command: &Command) -> String {
    let about = command.get_long_about().or(command.get_about());
    let about = about.map(ToString::to_string).unwrap_or_default();
    let paragraph = |text: &str| match text.trim_end().contains('\n') {
        // Clap joins the lines of prose, so what still has several was laid out on purpose.
        true => format!("```text\n{}\n```\n", text.trim_end()),
        false => sentence(text) + "\n",
    };
    let paragraphs: Vec<String> = about.split("\n\n").map(paragraph).collect();
    paragraphs.join("\n")
}

/// Restores the full stop that clap removes from a single sentence.
fn sentence(text: &str) -> String {
    let text = markdown(text);
    match text.is_empty() || text.ends_with(['.', ':', ']']) {
        true => text,
        false => text + ".",
    }
}

fn arguments<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let rows: String = arguments
        .filter(|arg| !arg.is_hide_set())
        .map(row)
        .collect();
    match rows.is_empty() {
        true => rows,
        false => format!("\n| Argument | Meaning |\n|---|---|\n{rows}"),
    }
}

fn row(arg: &Arg) -> String {
    let short = arg.get_long().and(arg.get_short());
    let short = short
        .map(|letter| format!("-{letter}, "))
        .unwrap_or_default();
    let help = arg.get_long_help().or(arg.get_help());
    let mut meaning = sentence(&help.map(ToString::to_string).unwrap_or_default());
    if arg.get_action().takes_values() {
        for value in arg
            .get_possible_values()
            .iter()
            .filter(|value| !value.is_hide_set())
        {
            meaning += &match value.get_help() {
                Some(help) => format!(" `{}`: {}", value.get_name(), sentence(&help.to_string())),
                None => format!(" `{}`", value.get_name()),
            };
        }
        for default in arg
            .get_default_values()
            .iter()
            .filter(|_| !arg.is_hide_default_value_set())
        {
            meaning += &format!(" Default: `{}`.", default.display());
        }
    }
    format!("| {} | {meaning} |\n", markdown(&format!("`{short}{arg}`")))
}
