//! The lines of `dfs status` about erasure coding and storage classes.

use std::io::{self, Write};

use cairn_client::{BackgroundStatus, StorageStatus, counted};

use crate::output::size_with_unit;

pub(crate) fn stripe_counts(storage: &StorageStatus) -> String {
    format!(
        "{}: {} degraded, {} misplaced, {} unreadable",
        counted(storage.stripes, "stripe", "stripes"),
        storage.stripes_degraded,
        storage.stripes_misplaced,
        storage.stripes_unreadable
    )
}

pub(super) fn print_stripes(out: &mut impl Write, storage: &StorageStatus) -> io::Result<()> {
    if storage.stripes == 0 {
        return Ok(());
    }
    writeln!(out, "\nErasure coding")?;
    writeln!(out, "  {}", stripe_counts(storage))?;
    writeln!(
        out,
        "  {} stored in {}, about {} less than at the default replication",
        size_with_unit(storage.coded_bytes),
        size_with_unit(storage.fragment_bytes),
        size_with_unit(storage.saved_bytes)
    )
}

/// Names up to `limit` datanodes of class `ssd`.
pub(crate) fn print_ssd_datanodes(
    out: &mut impl Write,
    background: Option<&BackgroundStatus>,
    limit: usize,
) -> io::Result<()> {
    let ids = background.map_or(&[][..], |it| &it.ssd_datanodes);
    let named = Vec::from_iter(ids.iter().take(limit).map(u64::to_string)).join(", ");
    match ids.len().saturating_sub(limit) {
        _ if ids.is_empty() => Ok(()),
        0 => writeln!(out, "  ids of class ssd: {named}"),
        more => writeln!(out, "  ids of class ssd: {named} and {more} more"),
    }
}
