//! The versioned tables as one snapshot sees them: a merge of the live records and the history.
//!
//! Snapshot `s` sees a live record with `born < s`, or a kept one with `born < s <= until`. No key has both.

use super::error::StoreError;
use super::history::{self, split_born};
use super::read::{Pair, Read, Visit};

/// Live records of the first and of the largest batch of a scan. Many scans want only one record.
const BATCH_MIN: usize = 4;
const BATCH_MAX: usize = 1024;

/// One version of the whole namespace. Keys and values are those of the live tables.
pub(super) struct View<'a, R> {
    pub read: &'a R,
    pub snapshot: u64,
}

impl<R: Read> View<'_, R> {
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        if let Some(value) = self.read.get(key)?
            && let Some(value) = self.if_seen(key, &value)?
        {
            return Ok(Some(value));
        }
        let mut found = None;
        history::scan_versions(self.read, key, self.snapshot, &mut |kept| {
            found = kept.is_seen_by(self.snapshot).then_some(kept.value);
            Ok(false)
        })?;
        Ok(found)
    }

    fn if_seen(&self, key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let (born, value) = split_born(self.read, key, value)?;
        Ok((born < self.snapshot).then(|| value.to_vec()))
    }

    /// Scans are callbacks, so two cannot run in step. This reads a batch of live records, and merges the history of its range.
    pub(super) fn scan(
        &self,
        (mut start, mut end): (Vec<u8>, Vec<u8>),
        backwards: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), StoreError> {
        let mut batch = BATCH_MIN;
        loop {
            let (mut live, mut left, mut last) = (Vec::new(), batch, None);
            self.scan_table(&start, &end, backwards, &mut |key, value| {
                live.extend(self.if_seen(key, value)?.map(|value| (key.to_vec(), value)));
                left -= 1;
                last = (left == 0).then(|| key.to_vec());
                Ok(left > 0)
            })?;
            let Some(mut cut) = last else {
                return self.merge(live, (&start, &end), backwards, visit).map(drop);
            };
            let covered = if backwards {
                (&cut[..], &end[..])
            } else {
                cut.push(0);
                (&start[..], &cut[..])
            };
            if !self.merge(live, covered, backwards, visit)? {
                return Ok(());
            }
            *(if backwards { &mut end } else { &mut start }) = cut;
            batch = BATCH_MAX.min(batch * 4);
        }
    }

    /// False if `visit` has ended the scan.
    fn merge(
        &self,
        live: Vec<Pair>,
        (start, end): (&[u8], &[u8]),
        backwards: bool,
        visit: &mut Visit<'_>,
    ) -> Result<bool, StoreError> {
        let mut upper = history::lower_bound(end);
        if end.ends_with(&[0]) {
            // `end` may be a key with the separator appended, whose rows all lie above it.
            upper.extend([0xff; 8]);
        }
        let (mut live, mut goes_on) = (live.into_iter().peekable(), true);
        self.scan_table(
            &history::lower_bound(start),
            &upper,
            backwards,
            &mut |key, value| {
                let kept = history::decode_pair(key, value)?;
                if !kept.is_seen_by(self.snapshot) || !(start..end).contains(&&kept.key[..]) {
                    return Ok(true);
                }
                let comes_first = |(key, _): &Pair| (*key < kept.key) != backwards;
                while goes_on && let Some((key, value)) = live.next_if(comes_first) {
                    goes_on = visit(&key, &value)?;
                }
                goes_on = goes_on && visit(&kept.key, &kept.value)?;
                Ok(goes_on)
            },
        )?;
        while goes_on && let Some((key, value)) = live.next() {
            goes_on = visit(&key, &value)?;
        }
        Ok(goes_on)
    }

    fn scan_table(
        &self,
        start: &[u8],
        end: &[u8],
        backwards: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), StoreError> {
        match (start < end, backwards) {
            (false, _) => Ok(()),
            (true, true) => self.read.scan_back(start, end, visit),
            (true, false) => self.read.scan(start, end, visit),
        }
    }
}
