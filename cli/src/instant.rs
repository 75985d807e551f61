//! Points in time as people type them: `2 hours ago`, `yesterday 09:00`, `2026-01-31`, `@SECONDS`.
//!
//! A time without an offset is local. One that could mean two instants is refused.

use cairn_daemon::config::duration;
use cairn_protocol::file_time;
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::{rfc2822, strtime};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp, ZonedDateTime};

const EXAMPLES: &str = "`2 hours ago`, `yesterday`, `09:00`, `2026-01-31 12:00`, `2026-01-31T12:00:00Z` or `@1767225600`";

const WEEKDAYS: [&str; 7] = [
    "monday",
    "tuesday",
    "wednesday",
    "thursday",
    "friday",
    "saturday",
    "sunday",
];

/// None of these leaves the order of day and month open.
const DATE_FORMATS: [&str; 7] = [
    "%Y-%m-%d",
    "%Y/%m/%d",
    "%d %b %Y",
    "%d %B %Y",
    "%b %d %Y",
    "%B %d %Y",
    "%a %b %d %Y",
];

/// What the time is for, which decides what incomplete input means.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Selecting events: `2h` is two hours ago, `09:00` the latest such time, `yesterday` its start.
    Past,
    /// As in touch(1): `09:00` is today's, and `yesterday` has the current time of day.
    FileTime,
}

/// Parses a time at which something happened into nanoseconds since 1970; 0 if it is earlier. A
/// bare duration means that long ago.
pub(crate) fn parse_past(text: &str) -> Result<u64, String> {
    let ns = parse(text, &ZonedDateTime::now(), Purpose::Past)?.as_nanosecond();
    u64::try_from(ns.max(0)).map_err(|_| format!("`{text}` is too far in the future"))
}

/// Parses a time for a file's `mtime_ns` or `atime_ns`.
pub(crate) fn parse_file_time(text: &str) -> Result<u64, String> {
    let ns = parse(text, &ZonedDateTime::now(), Purpose::FileTime)?.as_nanosecond();
    file_time::encode(ns).ok_or_else(|| format!("`{text}` is not a time from 1601 to 2554"))
}

fn parse(text: &str, now: &ZonedDateTime, purpose: Purpose) -> Result<Timestamp, String> {
    let tidy = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if let Some(found) = absolute(&tidy).or_else(|| relative(&tidy, now, purpose)) {
        return Ok(found);
    }
    let Some((local, zone)) = civil(&tidy, now, purpose) else {
        return Err(format!("`{text}` is not a time: {}", advice(&tidy)));
    };
    let found = zone.to_ambiguous_timestamp(local);
    // A day has a start even where the clocks change at midnight.
    if found.is_ambiguous() && local.time() != Time::midnight() {
        return Err(format!(
            "`{text}` is skipped or repeated by a change of the clocks: add an offset, such as +01:00"
        ));
    }
    found
        .compatible()
        .map_err(|_| format!("`{text}` is out of range"))
}

fn advice(text: &str) -> String {
    let is_number = |part: &str| part.parse::<u64>().is_ok();
    let first_word = text.split(' ').next().unwrap_or_default();
    let parts: Vec<&str> = first_word.split(['/', '.', '-']).collect();
    if is_number(text) {
        "add a unit, as in `2h ago`, or write @SECONDS for seconds since 1970".to_owned()
    } else if parts.len() == 3 && parts[0].len() < 4 && parts.iter().all(|it| is_number(it)) {
        "the order of day and month differs between countries, so write YYYY-MM-DD".to_owned()
    } else if duration::parse(text).is_ok() {
        format!("write `{text} ago` or `in {text}`")
    } else {
        format!("write, for example, {EXAMPLES}")
    }
}

/// `@SECONDS.FRACTION`, and the standard forms that include an offset or a time zone.
fn absolute(text: &str) -> Option<Timestamp> {
    if let Some(seconds) = text.strip_prefix('@') {
        let (whole, fraction) = seconds.split_once('.').unwrap_or((seconds, ""));
        whole.parse::<i64>().ok()?;
        if !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let ns: i128 = format!("{whole}{fraction:0<9.9}").parse().ok()?;
        let seconds = i64::try_from(ns / 1_000_000_000).ok()?;
        return Timestamp::new(seconds, (ns % 1_000_000_000) as i32).ok();
    }
    let zoned = || text.parse::<ZonedDateTime>().ok();
    // RFC 2822 reads an unknown abbreviation, such as CET, as UTC.
    let has_offset = text.rsplit(' ').next().and_then(offset).is_some();
    let of_mail = || rfc2822::parse(text).ok().filter(|_| has_offset);
    text.parse()
        .ok()
        .or_else(|| Some(zoned().or_else(of_mail)?.timestamp()))
}

/// `now`, `2h ago`, `an hour ago`, `last week`, `-2h`, `+2h`, `in 2 months`.
fn relative(text: &str, now: &ZonedDateTime, purpose: Purpose) -> Option<Timestamp> {
    // The case is kept for `duration::parse`, which refuses `M` as ambiguous.
    let lower = text.to_ascii_lowercase();
    let after = |prefix: &str| lower.starts_with(prefix).then(|| &text[prefix.len()..]);
    let (amount, is_past) = if lower == "now" {
        return Some(now.timestamp());
    } else if let Some(amount) = lower.strip_suffix(" ago") {
        (text[..amount.len()].to_owned(), true)
    } else if let Some(unit) = after("last ") {
        (format!("1 {unit}"), true)
    } else if let Some(amount) = after("-") {
        (amount.to_owned(), true)
    } else if let Some(amount) = after("+").or_else(|| after("in ")) {
        (amount.to_owned(), false)
    } else if purpose == Purpose::Past {
        (text.to_owned(), true)
    } else {
        return None;
    };
    let span = span(&amount)?;
    let then = now.checked_add(if is_past { -span } else { span });
    Some(then.ok()?.timestamp())
}

/// A duration, or a number of calendar months or years.
fn span(text: &str) -> Option<Span> {
    let text = match text.split_once(' ') {
        Some(("a" | "A" | "an" | "An" | "one", unit)) => format!("1 {unit}"),
        _ => text.to_owned(),
    };
    if let Ok(duration) = duration::parse(&text) {
        return Span::try_from(duration).ok();
    }
    let (number, unit) = crate::quantity::taken_apart(&text);
    let number: i64 = number.parse().ok()?;
    match unit.to_ascii_lowercase().as_str() {
        "mo" | "month" | "months" => Span::new().try_months(number).ok(),
        "y" | "year" | "years" => Span::new().try_years(number).ok(),
        _ => None,
    }
}

/// A day, a time of day and an offset, in any order. One of the first two is enough.
fn civil(text: &str, now: &ZonedDateTime, purpose: Purpose) -> Option<(DateTime, TimeZone)> {
    // With a bracket it names a time zone, and `absolute` did not know that one.
    if !text.contains('[')
        && let Ok(local) = text.parse()
    {
        return Some((local, now.time_zone().clone()));
    }
    let text = text
        .to_ascii_lowercase()
        .replace(", ", " ")
        .replace(" am", "am")
        .replace(" pm", "pm");
    let (mut time, mut zone, mut day_words) = (None, None, Vec::new());
    for word in text.split(' ').filter(|word| *word != "at") {
        if time.is_none()
            && let Some(found) = time_of_day(word)
        {
            time = Some(found);
        } else if zone.is_none()
            && let Some(found) = offset(word)
        {
            zone = Some(found);
        } else {
            day_words.push(word);
        }
    }
    let zone = zone.unwrap_or_else(|| now.time_zone().clone());
    let now = zone.to_datetime(now.timestamp());
    let day = day_words.join(" ");
    let date = match day.as_str() {
        "" if time? > now.time() && purpose == Purpose::Past => now.date().yesterday().ok()?,
        "" | "today" => now.date(),
        "yesterday" => now.date().yesterday().ok()?,
        "tomorrow" => now.date().tomorrow().ok()?,
        day => {
            let date = weekday(day, now.date(), purpose).or_else(|| calendar_date(day))?;
            return Some((date.to_datetime(time.unwrap_or_default()), zone));
        }
    };
    let time = time.or((purpose == Purpose::FileTime).then_some(now.time()));
    Some((date.to_datetime(time.unwrap_or_default()), zone))
}

/// `last friday` is before today. In the past, `friday` may also be today.
fn weekday(text: &str, today: Date, purpose: Purpose) -> Option<Date> {
    let (name, latest) = match text.strip_prefix("last ") {
        Some(name) => (name, today.yesterday().ok()?),
        None if purpose == Purpose::Past => (text, today),
        None => return None,
    };
    let index = WEEKDAYS
        .iter()
        .position(|day| name.len() >= 3 && day.starts_with(name))?;
    let days = (latest.weekday().to_monday_zero_offset() - index as i8).rem_euclid(7);
    latest.checked_sub(Span::new().days(days)).ok()
}

fn calendar_date(text: &str) -> Option<Date> {
    // `%Y` would also read the first number of `01/02/03`, or a part of a longer one.
    let has_year = |date: &Date| {
        let year = date.year().to_string();
        year.len() == 4 && text.split([' ', '/', '-']).any(|word| word == year)
    };
    DATE_FORMATS
        .iter()
        .find_map(|format| Date::strptime(format, text).ok().filter(has_year))
}

/// `9:00`, `09:00:30.5`, `9am`, `9:30pm`, `noon`, `midnight`.
fn time_of_day(word: &str) -> Option<Time> {
    let (clock, half_day) = match (word.strip_suffix("am"), word.strip_suffix("pm")) {
        _ if word == "noon" => ("12:00", None),
        _ if word == "midnight" => ("00:00", None),
        (Some(clock), _) => (clock, Some(0)),
        (_, Some(clock)) => (clock, Some(12)),
        _ => (word, None),
    };
    if !clock
        .bytes()
        .all(|byte| byte.is_ascii_digit() || b":.".contains(&byte))
    {
        return None;
    }
    let (hour, rest) = clock.split_once(':').or(half_day.map(|_| (clock, "00")))?;
    let hour = match (hour.parse::<u8>().ok()?, half_day) {
        (hour @ 0..=23, None) => hour,
        (hour @ 1..=12, Some(start)) => start + hour % 12,
        _ => return None,
    };
    format!("{hour:02}:{rest}").parse().ok()
}

/// `UTC`, `+0100` or `+01:00`. Other abbreviations are not unique.
fn offset(word: &str) -> Option<TimeZone> {
    if ["utc", "gmt", "z"]
        .iter()
        .any(|name| name.eq_ignore_ascii_case(word))
    {
        return Some(TimeZone::UTC);
    }
    let parsed = strtime::parse("%z", word).or_else(|_| strtime::parse("%:z", word));
    parsed.ok()?.offset().map(TimeZone::fixed)
}

#[cfg(test)]
mod tests;
