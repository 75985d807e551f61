//! Counts in English phrases.

use std::fmt::Display;

use cairn_protocol::messages::admin::StatusReply;

/// `1 file`, `2 files`.
pub fn counted(count: impl Display + PartialEq + From<u8>, one: &str, many: &str) -> String {
    let word = if count == 1_u8.into() { one } else { many };
    format!("{count} {word}")
}

/// `1 of 3 datanodes is`, `2 of 3 datanodes are`.
pub(super) fn part(
    count: impl Display + PartialEq + From<u8>,
    of: &str,
    one: &str,
    many: &str,
) -> String {
    // `0 of 1 datanode is`.
    let many = if of.starts_with("1 ") { one } else { many };
    counted(count, &format!("of {of} {one}"), &format!("of {of} {many}"))
}

pub(super) fn all_chunks(status: &StatusReply) -> String {
    counted(status.counts.chunks, "chunk", "chunks")
}

pub(super) fn all_datanodes(status: &StatusReply) -> String {
    counted(status.datanodes.len(), "datanode", "datanodes")
}

/// Names the first few items, and counts the rest.
pub(super) fn list(items: impl IntoIterator<Item = impl Display>, separator: &str) -> String {
    const NAMED_MAX: usize = 3;
    let mut items = items.into_iter();
    let named = Vec::from_iter(items.by_ref().take(NAMED_MAX).map(|it| it.to_string()));
    match items.count() {
        0 => named.join(separator),
        more => format!("{} (and {more} more)", named.join(separator)),
    }
}
