//! Spellings of a time, read on Wednesday, 4 February 2026, at 10:30 in Central Europe.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{Purpose, parse, parse_file_time, parse_past};
use crate::output::time_in_full;

fn local(text: &str, purpose: Purpose) -> Result<String, String> {
    let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
    let now: Timestamp = "2026-02-04T09:30Z".parse().unwrap();
    let found = parse(text, &now.to_zoned_datetime(zone.clone()), purpose)?;
    Ok(found.to_zoned_datetime(zone).strftime("%F %R").to_string())
}

#[test]
fn past_times_are_read_as_people_mean_them() {
    for (meant, spellings) in [
        ("2026-02-04 10:30", "now|Now|0s"),
        (
            "2026-02-04 09:30",
            "1h|-1h|60 minutes ago| An  hour AGO|last hour",
        ),
        ("2026-01-28 10:30", "1w|a week ago|last week"),
        ("2025-02-04 10:30", "1y|12 months ago"),
        (
            "2026-02-04 09:00",
            "09:00|9:00|9am|9 AM|today at 9:00|08:00 UTC",
        ),
        ("2026-02-04 00:00", "today|midnight|12am|Wednesday"),
        ("2026-02-03 00:00", "yesterday|tue|last Tuesday"),
        (
            "2026-01-28 00:00",
            "last wednesday|2026-01-28|2026/1/28|20260128",
        ),
        ("2026-01-28 00:00", "28 Jan 2026|January 28, 2026"),
        (
            "2026-02-03 12:00",
            "12:00|noon|yesterday 12 pm|12:00 yesterday",
        ),
        ("2026-02-03 12:00", "2026-02-03 12:00|2026-02-03T11:00:00Z"),
        ("2026-02-03 12:00", "2026-02-03 06:00:00 -05:00"),
        ("2026-02-03 12:00", "Tue Feb  3 11:00:00 UTC 2026"),
        ("2026-02-03 12:00", "Tue, 03 Feb 2026 11:00:00 GMT"),
    ] {
        for text in spellings.split('|') {
            assert_eq!(local(text, Purpose::Past).as_deref(), Ok(meant), "{text}");
        }
    }
    assert_eq!(parse_past("40000d"), Ok(0));
}

#[test]
fn file_times_follow_touch() {
    for (text, meant) in [
        ("yesterday", "2026-02-03 10:30"),
        ("12:00", "2026-02-04 12:00"),
        ("+2 hours", "2026-02-04 12:30"),
        ("@-0.5", "1970-01-01 00:59"),
    ] {
        assert_eq!(local(text, Purpose::FileTime).as_deref(), Ok(meant));
    }
    assert!(parse_file_time("2h").unwrap_err().contains("`2h ago`"));
    assert!(parse_file_time("1500-01-01").unwrap_err().contains("1601"));
}

#[test]
fn unclear_times_are_refused_with_the_cause() {
    for (cause, spellings) in [
        ("day and month", "01/02/2026|01/02/03|31.01.2026 09:00"),
        ("add a unit", "2|1767225600"),
        ("change of the clocks", "2025-10-26 02:30|2025-03-30 02:30"),
        (
            "for example",
            "|@|@1.-5|6M ago|-2h ago|25:00|13pm|9:5|9:00 10:00|UTC",
        ),
        (
            "for example",
            "2026-02-30|Jan 2026|09:00+01:00|last 2 hours ago",
        ),
        (
            "for example",
            "3 Feb 2026 11:00 CET|2026-02-03T12:00[No/Where]",
        ),
    ] {
        for text in spellings.split('|') {
            let error = local(text, Purpose::Past).expect_err(text);
            assert!(error.contains(cause), "{error}");
        }
    }
}

#[test]
fn printed_times_read_back_to_the_nanosecond() {
    let mut rng = StdRng::seed_from_u64(1);
    for _ in 0..500 {
        let ns = rng.random_range(0..1_u64 << 63);
        for text in [
            time_in_full(ns),
            Timestamp::from_nanosecond(ns.into()).unwrap().to_string(),
            format!("@{}.{:09}", ns / 1_000_000_000, ns % 1_000_000_000),
        ] {
            assert_eq!(parse_past(&text), Ok(ns), "{text}");
        }
    }
}

#[test]
fn surrounding_space_changes_nothing_and_no_text_panics() {
    let parts: Vec<_> = "@|-|+|:|.| |9|30|999999999999|h|y|pm| ago|last |fri|é|2026-01-31"
        .split('|')
        .collect();
    let mut rng = StdRng::seed_from_u64(2);
    for _ in 0..5000 {
        let text: String = (0..rng.random_range(0..6))
            .map(|_| parts[rng.random_range(0..parts.len())])
            .collect();
        let padded = local(&format!("\t{text}\u{a0}"), Purpose::Past);
        assert_eq!(local(&text, Purpose::Past).ok(), padded.ok(), "{text}");
    }
}
