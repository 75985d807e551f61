//! Sizes and times as people type them: as coreutils takes them, and with the units of the config files.

use std::time::Duration;

use cairn_daemon::config::{ByteSize, count, duration};

/// The unit `b` of coreutils. In settings, `b` is a byte.
const BLOCK_BYTES: u64 = 512;

/// A number of bytes: a size as in the settings, or `2b` for blocks of 512.
pub(crate) fn size(text: &str) -> Result<u64, String> {
    let size = text
        .parse::<ByteSize>()
        .map_err(|error| error.to_string())?;
    let unit = text.trim_start_matches(|c: char| !c.is_alphabetic());
    let factor = if unit.trim() == "b" { BLOCK_BYTES } else { 1 };
    let bytes = size.bytes().checked_mul(factor);
    bytes.ok_or_else(|| format!("`{text}` is not a size: it is too large"))
}

/// Bytes per second: a size as in the settings, with or without `/s`. A unit that may mean bits,
/// such as `Mb`, is refused.
pub(crate) fn bandwidth(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let mut suffixes = ["/s", "/S", "/sec", "/second", "ps"].into_iter();
    let size = suffixes.find_map(|suffix| text.strip_suffix(suffix));
    let size = size.unwrap_or(text).trim_end();
    if size.ends_with('b') || size.to_lowercase().contains("bit") {
        return Err(
            "write bytes per second, not bits: for example 100MiB/s, or 125MB/s for 1 Gbit/s"
                .to_owned(),
        );
    }
    let size = size
        .parse::<ByteSize>()
        .map_err(|error| error.to_string())?;
    Ok(size.bytes())
}

/// A count of at least 1, such as `500`, `10k` or `1M`.
pub(crate) fn positive_count(text: &str) -> Result<u64, String> {
    match count::parse(text).map_err(|error| error.to_string())? {
        0 => Err("it must be at least 1".to_owned()),
        count => Ok(count),
    }
}

/// What a number is followed by: no letter means itself in every place.
pub(crate) fn taken_apart(text: &str) -> (&str, &str) {
    let end = text
        .find(|letter: char| !letter.is_ascii_digit())
        .unwrap_or(text.len());
    (&text[..end], text[end..].trim())
}

/// How many bytes one of a unit is.
pub(crate) fn unit_bytes(unit: &str) -> Option<u64> {
    match unit {
        "b" => Some(BLOCK_BYTES),
        unit => ByteSize::of_unit(unit).map(ByteSize::bytes),
    }
}

/// How much, as `head` and `tail` are told it: the sign says from which end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Amount {
    Plain(u64),
    Plus(u64),
    Minus(u64),
}

impl Amount {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        match text.as_bytes().first() {
            Some(b'+') => size(&text[1..]).map(Self::Plus),
            Some(b'-') => size(&text[1..]).map(Self::Minus),
            _ => size(text).map(Self::Plain),
        }
    }
}

/// A duration with a unit, such as `500ms`, `5s` or `1m30s`; without one it is seconds, as for sleep(1).
pub(crate) fn time(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    let seconds = text.strip_suffix('s').unwrap_or(text);
    let is_decimal = seconds.starts_with(|first: char| first.is_ascii_digit() || first == '.')
        && seconds
            .bytes()
            .all(|byte| byte.is_ascii_digit() || byte == b'.');
    if is_decimal
        && let Ok(seconds) = seconds.parse::<f64>()
        && let Ok(time) = Duration::try_from_secs_f64(seconds)
    {
        return Ok(time);
    }
    duration::parse(text).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::{Amount, bandwidth, size, time};

    #[test]
    fn a_bandwidth_is_read_as_bytes_and_bits_are_refused() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..200 {
            let number: u64 = rng.random_range(1..100_000);
            let space = ["", " "][rng.random_range(0..2)];
            let per = ["", "/s", "/sec", "ps"][rng.random_range(0..4)];
            let read = |unit| bandwidth(&format!("{number}{space}{unit}{per}"));
            for (unit, bytes) in [
                ("B", 1),
                ("M", 1 << 20),
                ("MiB", 1 << 20),
                ("MB", 1_000_000),
            ] {
                assert_eq!(read(unit), Ok(number * bytes));
            }
            for unit in ["b", "Mb", "mb", "Mib", "Gbit", "MBit", "megabits"] {
                assert!(read(unit).unwrap_err().contains("not bits"));
            }
        }
        for bad in ["", "/s", "-1M", "1G/min", "1M/s/s", "100MBPS", "fast"] {
            assert!(bandwidth(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn sizes_have_the_units_of_coreutils_and_of_the_config_files() {
        for (text, bytes) in [
            ("0", 0),
            ("100", 100),
            ("2b", 1024),
            ("2B", 2),
            ("1k", 1 << 10),
            ("1K", 1 << 10),
            ("1kB", 1000),
            ("1KB", 1000),
            ("1KiB", 1 << 10),
            ("4 KiB", 4 << 10),
            ("5M", 5 << 20),
            ("5MB", 5_000_000),
            ("5mb", 5_000_000),
            ("1.5K", 1536),
            ("3g", 3 << 30),
            ("10T", 10 << 40),
            ("2P", 2 << 50),
            ("15E", 15 << 60),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for bad in [
            "",
            "K",
            "-1",
            "1,5K",
            "1X",
            "1Kib2",
            "16E",
            "99999999999999999999",
            "1 é",
        ] {
            assert!(size(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn amounts_have_signs() {
        assert_eq!(Amount::parse("+5"), Ok(Amount::Plus(5)));
        assert_eq!(Amount::parse("-2k"), Ok(Amount::Minus(2048)));
        assert_eq!(Amount::parse("3"), Ok(Amount::Plain(3)));
        assert!(Amount::parse("+").is_err() && Amount::parse("+-1").is_err());
    }

    #[test]
    fn times_are_seconds_unless_they_say_otherwise() {
        for (text, milliseconds) in [
            ("5", 5000),
            ("0.5", 500),
            ("1.5s", 1500),
            ("500ms", 500),
            ("2m", 120_000),
            ("1m30s", 90_000),
            ("1h", 3_600_000),
        ] {
            assert_eq!(
                time(text),
                Ok(Duration::from_millis(milliseconds)),
                "{text}"
            );
        }
        for bad in [
            "",
            "s",
            ".",
            "-1",
            "1x",
            "1e9",
            "nan",
            "inf",
            "9".repeat(40).as_str(),
        ] {
            assert!(time(bad).is_err(), "{bad}");
        }
    }
}
