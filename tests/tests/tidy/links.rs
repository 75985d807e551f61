//! Every relative link in the manual leads to a file of the repository, and to a heading if it names one.

use std::fs;
use std::path::{Path, PathBuf};

use super::root;

fn pages(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    paths
        .flat_map(|path| match path.extension() {
            Some(extension) if extension == "md" => vec![path],
            _ if path.is_dir() && path.starts_with(root().join("docs")) => pages(&path),
            _ => Vec::new(),
        })
        .collect()
}

/// The lines of a page that are outside its code blocks.
fn prose(page: &Path) -> Vec<String> {
    let text = fs::read_to_string(page).expect("a page");
    let outside = text.split("```").step_by(2);
    outside.flat_map(str::lines).map(str::to_owned).collect()
}

/// The fragment that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = title
        .chars()
        .filter(|char| char.is_alphanumeric() || " -_".contains(*char));
    kept.collect::<String>().replace(' ', "-")
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, fragment) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => page.to_owned(),
        _ => page.with_file_name(file),
    };
    let is_named = |line: &String| line.starts_with('#') && anchor(line) == fragment;
    target.exists() && (fragment.is_empty() || prose(&target).iter().any(is_named))
}

#[test]
fn the_summary_lists_every_page() {
    let docs = root().join("docs");
    let summary = fs::read_to_string(docs.join("SUMMARY.md")).expect("the summary");
    let mut missing = pages(&docs);
    missing.retain(|page| {
        let path = page.strip_prefix(&docs).expect("it is below").display();
        !page.ends_with("SUMMARY.md") && !summary.contains(&format!("]({path})"))
    });
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn every_link_of_the_manual_resolves() {
    let (mut count, mut broken) = (0, Vec::new());
    for page in pages(&root()) {
        let text = prose(&page).join("\n");
        let links = text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            count += 1;
            if !resolves(&page, link) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(count > 100, "only {count} links were found");
    assert!(broken.is_empty(), "{broken:#?}");
}
