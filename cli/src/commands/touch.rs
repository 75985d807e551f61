//! `dfs touch`: times, and empty files.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use cairn_client::batches::independent;
use cairn_client::glob;
use cairn_client::{AttributeChange, Error};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::messages::operation::IfExists;
use clap::Args;
use futures::future::join_all;
use jiff::ZonedDateTime;

use crate::instant::parse_file_time;
use crate::operands::{about_new, expand, no_slash};
use crate::output::escape;
use crate::session::{Session, Usage};

/// Set timestamps to the current time, and create files that do not exist.
#[derive(Debug, Args)]
pub(crate) struct Touch {
    /// Do not create missing files.
    #[arg(short = 'c', long)]
    no_create: bool,
    /// Change only the access time.
    #[arg(short = 'a')]
    access: bool,
    /// Change only the modification time.
    #[arg(short = 'm')]
    modification: bool,
    /// Use this time instead of the current time: 2026-01-31, 2026-01-31 12:00 (local time),
    /// 2026-01-31T12:00:00Z, @SECONDS, yesterday, 09:00 or "2 hours ago".
    #[arg(
        short = 'd',
        long,
        value_name = "TIME",
        allow_hyphen_values = true,
        group = "time"
    )]
    date: Option<String>,
    /// Use this local time, given as `[[CC]YY]MMDDhhmm[.ss]` as in touch(1), or as
    /// `CCYYMMDD:hhmmss` as in HDFS.
    #[arg(short = 't', value_name = "STAMP", group = "time")]
    stamp: Option<String>,
    /// Use the timestamps of this cluster file.
    #[arg(short = 'r', long, value_name = "PATH", group = "time")]
    reference: Option<OsString>,
    /// Fail if the path exists and is not an empty file, as `hdfs dfs -touchz` does.
    #[arg(long, hide = true)]
    as_hdfs: bool,
    /// Paths to update or create.
    #[arg(required = true)]
    pub(crate) paths: Vec<OsString>,
}

/// The paths of a command that creates missing files. An argument without a pattern is a
/// destination, so a new name with a backslash does not reach an existing file.
pub(super) async fn expand_or_name(session: &mut Session, typed: &[OsString]) -> Vec<Vec<u8>> {
    let mut paths = Vec::new();
    for typed in typed {
        // Brackets around the host of a URI are no pattern.
        let plain = crate::uri::path(typed.as_bytes(), &session.addresses);
        if glob::has_pattern(plain.ok().flatten().unwrap_or(typed.as_bytes())) {
            paths.extend(expand(session, std::slice::from_ref(typed)).await);
            continue;
        }
        let path = session.path(typed);
        if let Some(path) = session.check(path) {
            let named = glob::target(&session.fs, &path).await;
            paths.extend(session.check(named));
        }
    }
    paths
}

impl Touch {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let date = self.date.as_deref().map(parse_file_time);
        let stamp = self.stamp.as_deref().map(parse_stamp);
        let mut time = match date.or(stamp).transpose() {
            Ok(time) => time.map(Times::both),
            Err(error) => return Usage::error(error),
        };
        if let Some(reference) = &self.reference {
            let path = session.path(reference)?;
            no_slash(session, &path).await.map_err(anyhow::Error::msg)?;
            let found = session.fs.stat(&path).await?;
            time = Some(Times {
                atime_ns: found.atime_ns,
                mtime_ns: found.mtime_ns,
            });
        }
        let paths = expand_or_name(session, &self.paths).await;
        for batch in independent(&paths, Vec::as_slice) {
            let results = batch
                .iter()
                .map(|it| self.check_and_touch(session, it, time));
            for result in join_all(results).await {
                session.check(result);
            }
        }
        Ok(())
    }

    async fn check_and_touch(
        &self,
        session: &Session,
        path: &[u8],
        time: Option<Times>,
    ) -> Result<(), String> {
        no_slash(session, path).await?;
        if self.as_hdfs
            && let Ok(found) = session.fs.stat(path).await
            && (found.kind() != InodeKind::File || found.size > 0)
        {
            return Err(format!("{}: not an empty file", escape(path)));
        }
        match self.touch(session, path, time).await {
            Ok(()) => Ok(()),
            Err(error) => Err(about_new(session, path, &error).await),
        }
    }

    async fn touch(
        &self,
        session: &Session,
        path: &[u8],
        time: Option<Times>,
    ) -> Result<(), Error> {
        let both = self.access == self.modification;
        let (access, modification) = (both || self.access, both || self.modification);
        let change = AttributeChange {
            follow: true,
            atime_ns: time.map(|time| time.atime_ns).filter(|_| access),
            mtime_ns: time.map(|time| time.mtime_ns).filter(|_| modification),
            atime_now: access && time.is_none(),
            mtime_now: modification && time.is_none(),
            ..AttributeChange::default()
        };
        match session.fs.set_attributes(path, change.clone()).await {
            Err(error) if error.code() == ErrorCode::NotFound && self.no_create => Ok(()),
            Err(error) if error.code() == ErrorCode::NotFound => {
                session
                    .fs
                    .create(path, 0o666 & !session.umask, IfExists::Open)
                    .await?;
                match time {
                    Some(_) => session.fs.set_attributes(path, change).await.map(|_| ()),
                    None => Ok(()),
                }
            }
            changed => changed.map(|_| ()),
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct Times {
    atime_ns: u64,
    mtime_ns: u64,
}

impl Times {
    fn both(ns: u64) -> Self {
        Self {
            atime_ns: ns,
            mtime_ns: ns,
        }
    }
}

/// `[[CC]YY]MMDDhhmm[.ss]`, where a year of two digits is between 1969 and 2068, or `CCYYMMDD:hhmmss`, as HDFS has it.
fn parse_stamp(text: &str) -> Result<u64, String> {
    let of_hdfs = text
        .split_once(':')
        .filter(|(day, time)| day.len() == 8 && time.len() == 6);
    if let Some((day, time)) = of_hdfs
        && let Some((minute, seconds)) = time.split_at_checked(4)
    {
        return parse_stamp(&format!("{day}{minute}.{seconds}"));
    }
    let (digits, seconds) = text.split_once('.').unwrap_or((text, "00"));
    let all = digits.bytes().chain(seconds.bytes());
    let fits = matches!(digits.len(), 8 | 10 | 12) && seconds.len() == 2;
    let parsed = || -> Option<u64> {
        let (year, rest) = digits.split_at(digits.len() - 8);
        let year = match year.len() {
            0 => i64::from(ZonedDateTime::now().year()),
            2 => {
                let year: i64 = year.parse().ok()?;
                year + if year < 69 { 2000 } else { 1900 }
            }
            _ => year.parse().ok()?,
        };
        let (month, day, hour, minute) = (&rest[..2], &rest[2..4], &rest[4..6], &rest[6..]);
        let plain = format!("{year:04}-{month}-{day} {hour}:{minute}:{seconds}");
        parse_file_time(&plain).ok()
    };
    let is_stamp = fits && all.clone().all(|byte| byte.is_ascii_digit());
    let parsed = is_stamp.then(parsed).flatten();
    parsed.ok_or_else(|| format!("`{text}` is not a time of the form [[CC]YY]MMDDhhmm[.ss]"))
}

#[cfg(test)]
mod tests {
    use super::{parse_file_time, parse_stamp};

    #[test]
    fn stamps_are_those_of_touch() {
        for (stamp, plain) in [
            ("202601311200", "2026-01-31 12:00"),
            ("2601311200.59", "2026-01-31 12:00:59"),
            ("9901311200", "1999-01-31 12:00"),
            ("20260131:120059", "2026-01-31 12:00:59"),
        ] {
            assert_eq!(
                parse_stamp(stamp).unwrap(),
                parse_file_time(plain).unwrap(),
                "{stamp}"
            );
        }
        assert!(parse_stamp("01311200").is_ok());
        for bad in [
            "",
            "1",
            "202613311200",
            "20260131120",
            "2026013112.5",
            "+1311200",
            "01311200.5",
        ] {
            assert!(parse_stamp(bad).is_err(), "{bad}");
        }
    }
}
