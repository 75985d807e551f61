//! Says which further losses the data survives.

use cairn_protocol::messages::margin::MarginStatus;

use super::wording::counted;

/// The first sentence while no redundancy is missing.
pub(super) fn when_complete(margin: Option<&MarginStatus>) -> String {
    let complete = "All data is safe: every chunk has all its replicas";
    match margin.and_then(|it| it.least) {
        None => format!("{complete}."),
        Some(least) if least.datanodes == 0 => {
            format!("{complete}, but data with replication 1 survives no loss.")
        }
        Some(least) => format!("All data is safe: it survives {least}."),
    }
}

/// The opening while some redundancy is missing. It ends in a separator.
pub(super) fn when_degraded(margin: &MarginStatus) -> String {
    let survival = match margin.least {
        None => "The leader cannot confirm yet that all data can be read. ".to_owned(),
        Some(least) if least.datanodes == 0 => {
            "All data can be read, but some may not survive one more loss. ".to_owned()
        }
        Some(least) => format!("All data can be read, and survives {least}. "),
    };
    match margin.chunks_at_risk {
        0 => survival,
        count => format!(
            "{survival}{} at risk from the loss of one datanode, host or rack. ",
            counted(count, "chunk is", "chunks are")
        ),
    }
}
