//! All clients add files to one directory with a small quota, and make room when it is full.

use cairn_client::{Error, FileSystem, LimitChange, WriteOptions};
use cairn_protocol::ErrorCode;
use rand::RngExt;

use super::{Outcome, Worker};

const DIRECTORY: &str = "/limited";
const NAMES_MAX: u64 = 4;
const SPACE_MAX: u64 = 12_000;

impl Worker {
    pub(super) async fn fill_quota(&mut self, fs: &FileSystem) {
        let limit = |limit| Some(LimitChange { limit: Some(limit) });
        let prepared = async {
            fs.mkdir_all(DIRECTORY, 0o755).await?;
            fs.set_quota(DIRECTORY, limit(NAMES_MAX), limit(SPACE_MAX))
                .await
        };
        // The cluster may be below level 6, or still counting.
        let early = [ErrorCode::NotSupported, ErrorCode::WouldBlock];
        if self.expect("set a quota", prepared.await, &early).is_none() {
            return;
        }
        for _ in 0..3 {
            self.next_name += 1;
            let path = format!("{DIRECTORY}/{}-{}", self.index, self.next_name);
            let length = self.rng.random_range(0..3000);
            let written = fs
                .write_file(&path, self.bytes(length), &WriteOptions::default())
                .await;
            if written
                .as_ref()
                .is_err_and(|it| it.code() == ErrorCode::QuotaExceeded)
            {
                self.trace.tally("quotas hit");
            }
            self.expect(
                &format!("create {path}"),
                written,
                &[ErrorCode::QuotaExceeded],
            );
        }
        if let Some(Some(usage)) = self.expect("read totals", fs.usage(DIRECTORY, false).await, &[])
            && (usage.totals.used_names() > NAMES_MAX || usage.totals.used_space() > SPACE_MAX)
        {
            self.trace
                .violation(format!("I13: {DIRECTORY} is over its quota: {usage:?}"));
        }
        let entries = self.expect("list", fs.list_all(DIRECTORY).await, &[]);
        if let Some(first) = entries.unwrap_or_default().first() {
            let removed = fs
                .unlink(cairn_client::join(DIRECTORY.as_bytes(), &first.name))
                .await;
            self.expect("make room", removed, &[ErrorCode::NotFound]);
        }
    }

    /// Like `judge`, with more refusals that are no violation.
    fn expect<T>(&self, what: &str, result: Result<T, Error>, allowed: &[ErrorCode]) -> Option<T> {
        if let Err(error) = &result
            && allowed.contains(&error.code())
        {
            self.say(what, &error.to_string());
            return None;
        }
        match self.judge(what, result) {
            Outcome::Done(value) => Some(value),
            Outcome::Refused | Outcome::Unknown => None,
        }
    }
}
