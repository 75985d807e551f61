//! `dfs df --detail`: divides the datanodes' disks into parts that add up to their size.

use std::io::Write;

use cairn_protocol::messages::query::FilesystemSpace;
use serde_json::{Map, json};

use crate::output::{Align, Table, escape, print_json, size, size_with_unit};
use crate::session::Session;

pub(super) async fn print(
    session: &mut Session,
    space: &FilesystemSpace,
    is_json: bool,
    is_human_readable: bool,
) -> anyhow::Result<()> {
    let fs = &session.fs;
    let status = fs.status_summary().await?;
    let stored = fs.space_breakdown(&status).await?;
    let reserve = fs
        .space_report()
        .await?
        .reserved_bytes
        .min(space.available_bytes);
    let mut clients = Vec::new();
    if stored.open_bytes > 0 {
        clients = fs.internal().clients().await?;
        clients.retain(|it| it.unnamed_bytes > 0);
    }
    let clients = session.accounts.clients(fs, clients).await?;
    // Heartbeats lag behind commits, and dead datanodes do not count.
    let redundancy = space.used_bytes.saturating_sub(status.counts.chunk_bytes);
    let others = space
        .capacity_bytes
        .saturating_sub(space.used_bytes + space.available_bytes);
    let unused = match status.holds.is_empty() {
        true => "not yet reclaimed (dfs admin compact)",
        false => "not yet reclaimed; backups may hold it (dfs admin holds)",
    };
    let parts = [
        ("files", stored.file_bytes, "live files (dfs du /)"),
        (
            "open",
            stored.open_bytes,
            "deleted files that are still open, and uploads",
        ),
        ("trash", stored.trash_bytes, "the trash (dfs trash ls)"),
        (
            "snapshots",
            stored.snapshot_bytes,
            "only in snapshots (dfs snapshot ls)",
        ),
        (
            "held",
            stored.held_bytes,
            "held for backups (dfs admin holds)",
        ),
        ("unused", stored.unused_bytes, unused),
        (
            "redundancy",
            redundancy,
            "further replicas, parity and checksums of all these",
        ),
        (
            "reserve",
            reserve,
            "free, but only for compaction and repair",
        ),
        ("free", space.available_bytes - reserve, "free"),
        (
            "other",
            others,
            "other programs' files, and the `reserve` of each volume",
        ),
    ];
    if is_json {
        let bytes = Map::from_iter(parts.map(|(key, bytes, _)| (key.to_owned(), bytes.into())));
        let value =
            json!({"capacity_bytes": space.capacity_bytes, "bytes": bytes, "clients": clients});
        return Ok(print_json(&mut session.out, &value)?);
    }
    let mut table = Table::new(&[Align::Right, Align::Left]);
    let total = (
        "",
        space.capacity_bytes,
        "on the disks of the live datanodes",
    );
    for (_, bytes, text) in parts.into_iter().chain([total]) {
        table.row([size(bytes, is_human_readable), text.to_owned()]);
    }
    table.print(&mut session.out, "  ")?;
    for it in clients {
        writeln!(
            session.out,
            "Client {} ({} at {}) keeps {} open that have no name.",
            it.id,
            escape(it.name.as_bytes()),
            escape(it.address.as_bytes()),
            size_with_unit(it.unnamed_bytes)
        )?;
    }
    Ok(())
}
