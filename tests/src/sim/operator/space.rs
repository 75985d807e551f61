//! Fills the cluster with small files, deletes some, and fills it again (checks 6 and 7).

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cairn_client::FileSystem;
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::maintenance::SettingsChange;
use futures::future::{join_all, try_join_all};

use super::Operator;
use super::disks::RESERVE_BYTES;
use super::oracle::{Nodes, indexes};
use crate::harness::content;

const FILE_BYTES: usize = 50_000;
/// The files that are written at once.
const WAVE_FILES: usize = 10;
/// Writers leave a chunk and 2 % of the disk free, and need another chunk.
const HEADROOM_BYTES: u64 = 5 << 19;

impl Operator<'_> {
    /// Shrinks the disks of a settled cluster to `free_bytes`, and stops `down` once they are full.
    /// Afterwards the disks and the files are as before.
    pub fn fill_and_delete(&mut self, free_bytes: u64, down: Nodes) -> Result<()> {
        self.cluster.trace.event("fill and delete");
        let mut capacities = Vec::new();
        for (machine, listing) in self.cluster.datanodes.iter().zip(&self.disks) {
            let capacity = super::disks::capacity(&machine.disk)?;
            let wanted =
                capacity - listing.free_bytes + RESERVE_BYTES + HEADROOM_BYTES + free_bytes;
            machine.disk.set_capacity(wanted.min(capacity));
            capacities.push(capacity);
        }
        self.set_retention(Duration::from_secs(3600))?;
        self.pass(Duration::from_secs(2))?;
        let first = self.files.len();
        let count = self.fill()?;
        self.stop(down);
        self.settle()?;

        let before = self.running_bytes();
        let deleted = self.delete(first, &[0, 2, 5, 7], FileSystem::skipping_trash)?;
        let trashed = self.delete(first, &[1], FileSystem::clone)?;
        let written = self.fill()?;
        let kept = self
            .call(async |fs| fs.status().await)??
            .counts
            .trash_entries as usize;
        self.pass(Duration::from_secs(5))?;
        let copies = u64::from(self.running.count_ones().min(3));
        let gone = (deleted + trashed - kept.min(trashed)) as u64 * FILE_BYTES as u64 * copies;
        let added = written as u64 * FILE_BYTES as u64 * copies;
        let after = self.running_bytes();
        let garbage = (after + gone).saturating_sub(before + added);
        ensure!(
            garbage * 10 < after,
            "check 6: a write was refused while {garbage} of {after} bytes were garbage"
        );
        ensure!(
            kept >= trashed || garbage < (trashed - kept) as u64 * FILE_BYTES as u64 * copies,
            "check 7: {} of {count} files were purged, and {garbage} bytes stay unused",
            trashed - kept
        );
        self.cluster.trace.tally("clusters filled");

        self.start(down);
        self.read_all().context("check 3")?;
        self.set_retention(Duration::ZERO)?;
        self.delete(first, &[0, 1, 2, 3, 4, 5, 6, 7, 8, 9], FileSystem::clone)?;
        for (machine, capacity) in self.cluster.datanodes.iter().zip(capacities) {
            machine.disk.set_capacity(capacity);
        }
        Ok(())
    }

    fn running_bytes(&self) -> u64 {
        indexes(self.running)
            .map(|it| self.disks[it].used_bytes())
            .sum()
    }

    fn set_retention(&mut self, retention: Duration) -> Result<()> {
        let settings = SettingsChange {
            trash_retention_ms: Some(retention.as_millis() as u64),
            ..SettingsChange::default()
        };
        self.call(async move |fs| fs.set_settings(settings).await)??;
        Ok(())
    }

    /// Writes files until one is refused for lack of space. Returns their number.
    fn fill(&mut self) -> Result<usize> {
        let (first, mut is_full) = (self.files.len(), false);
        while !is_full {
            let seed = self.cluster.now().as_millis() as u64 * WAVE_FILES as u64;
            let wave = (seed..)
                .take(WAVE_FILES)
                .map(|it| (format!("/hot/small-{it}"), content(it, FILE_BYTES)));
            let wave = Vec::from_iter(wave);
            let results = self.call(async move |fs| {
                let writes = wave.into_iter().map(async |(path, bytes)| {
                    let written = fs
                        .write_file(path.as_str(), bytes.clone(), &Default::default())
                        .await;
                    written.map(|_| (path, bytes))
                });
                join_all(writes).await
            })?;
            for result in results {
                match result {
                    Err(error) if error.code() == ErrorCode::NoSpace => is_full = true,
                    result => self.files.push(result?),
                }
            }
        }
        Ok(self.files.len() - first)
    }

    /// Deletes the files from `first` on whose names end in these digits. Returns their number.
    fn delete(
        &mut self,
        first: usize,
        digits: &[u8],
        client: fn(&FileSystem) -> FileSystem,
    ) -> Result<usize> {
        let is_doomed = |path: &str| {
            digits
                .iter()
                .any(|it| path.ends_with(char::from(b'0' + it)))
        };
        let doomed = Vec::from_iter(self.files.extract_if(first.., |it| is_doomed(&it.0)));
        self.call(async move |fs| {
            let fs = client(&fs);
            let deleted = try_join_all(doomed.iter().map(|it| fs.unlink(it.0.as_str()))).await;
            Ok(deleted?.len())
        })?
    }
}
