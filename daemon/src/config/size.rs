//! Sizes in bytes, written with units.

use std::fmt;
use std::str::FromStr;

use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::number::{BadQuantity, Term, UNKNOWN_UNIT};

/// A size in bytes: `"64 MiB"`, `"1.5GB"`, `"128m"`, or a plain integer. Case does not matter. A
/// letter alone is a power of 1024, as in Hadoop and coreutils.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByteSize(u64);

/// Binary units first: they are tried first when a size is shown.
const UNITS: [(&str, u64); 11] = [
    ("PiB", 1 << 50),
    ("TiB", 1 << 40),
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
    ("PB", 1_000_000_000_000_000),
    ("TB", 1_000_000_000_000),
    ("GB", 1_000_000_000),
    ("MB", 1_000_000),
    ("KB", 1_000),
    ("B", 1),
];

/// The first letters of the units, by their power.
const PREFIXES: &str = "kmgtpe";

impl ByteSize {
    /// The size of one unit, such as `B`, `k`, `KiB` or `kB`.
    pub fn of_unit(unit: &str) -> Option<ByteSize> {
        let unit = unit.to_ascii_lowercase();
        if matches!(unit.as_str(), "" | "b" | "byte" | "bytes") {
            return Some(ByteSize(1));
        }
        let unit = match unit.strip_suffix('s').unwrap_or(&unit).strip_suffix("byte") {
            Some(name @ ("kilo" | "mega" | "giga" | "tera" | "peta")) => format!("{}b", &name[..1]),
            Some(name @ ("kibi" | "mebi" | "gibi" | "tebi" | "pebi")) => name[..1].to_owned(),
            _ => unit,
        };
        let (prefix, suffix) = unit.split_at_checked(1)?;
        let power = u32::try_from(PREFIXES.find(prefix)?).ok()? + 1;
        match suffix {
            "" | "i" | "ib" => Some(ByteSize(1024_u64.pow(power))),
            "b" => Some(ByteSize(1000_u64.pow(power))),
            _ => None,
        }
    }

    /// So many bytes.
    pub const fn new(bytes: u64) -> ByteSize {
        ByteSize(bytes)
    }

    /// So many KiB.
    pub const fn kib(count: u32) -> ByteSize {
        ByteSize((count as u64) << 10)
    }

    /// So many MiB.
    pub const fn mib(count: u32) -> ByteSize {
        ByteSize((count as u64) << 20)
    }

    /// So many GiB.
    pub const fn gib(count: u32) -> ByteSize {
        ByteSize((count as u64) << 30)
    }

    /// In bytes.
    pub const fn bytes(self) -> u64 {
        self.0
    }
}

impl fmt::Display for ByteSize {
    /// In the largest unit that shows it exactly, so that it reads back as the same size.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fits = |&&(_, factor): &&(&str, u64)| self.0 > 0 && self.0.is_multiple_of(factor);
        let (unit, factor) = UNITS.iter().find(fits).copied().unwrap_or(("B", 1));
        write!(f, "{} {unit}", self.0 / factor)
    }
}

impl FromStr for ByteSize {
    type Err = BadQuantity;

    fn from_str(text: &str) -> Result<ByteSize, BadQuantity> {
        parse_bytes(text)
            .map(ByteSize)
            .map_err(|cause| BadQuantity {
                text: text.to_owned(),
                noun: "size",
                cause,
                units: "B, KiB, MiB, GiB, TiB, PiB, or KB, MB, GB, TB, PB for powers of 1000",
                example: "64 MiB",
            })
    }
}

fn parse_bytes(text: &str) -> Result<u64, &'static str> {
    let (term, rest) = Term::parse(text)?;
    match ByteSize::of_unit(term.unit) {
        Some(unit) if rest.is_empty() => term.times(unit.bytes()),
        _ => Err(UNKNOWN_UNIT),
    }
}

impl Serialize for ByteSize {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

struct SizeVisitor;

impl Visitor<'_> for SizeVisitor {
    type Value = ByteSize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a size such as \"64 MiB\", or a number of bytes")
    }

    fn visit_u64<E: Error>(self, bytes: u64) -> Result<ByteSize, E> {
        Ok(ByteSize(bytes))
    }

    fn visit_i64<E: Error>(self, bytes: i64) -> Result<ByteSize, E> {
        let negative = |_| E::custom(format!("a size cannot be negative: {bytes}"));
        u64::try_from(bytes).map(ByteSize).map_err(negative)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<ByteSize, E> {
        text.parse().map_err(E::custom)
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ByteSize, D::Error> {
        deserializer.deserialize_any(SizeVisitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::random_texts;

    #[test]
    fn units_are_understood() {
        let bytes = |text: &str| text.parse::<ByteSize>().map(ByteSize::bytes);
        assert_eq!(bytes("64 MiB"), Ok(64 << 20));
        assert_eq!(bytes("128MiB"), Ok(128 << 20));
        assert_eq!(bytes(" 1 gb "), Ok(1_000_000_000));
        assert_eq!(bytes("2 Gigabytes"), Ok(2_000_000_000));
        assert_eq!(bytes("1 mebibyte"), Ok(1 << 20));
        assert_eq!(bytes("17"), Ok(17));
        assert_eq!(bytes("0 B"), Ok(0));
        assert_eq!(bytes("128m"), Ok(128 << 20));
        assert_eq!(bytes("2Gi"), Ok(2 << 30));
        assert_eq!(bytes("1.5 GiB"), Ok(3 << 29));
        assert_eq!(bytes("0.125k"), Ok(128));
        assert_eq!(bytes(".1 KiB"), Ok(102));
        assert_eq!(bytes("18446744073709551615"), Ok(u64::MAX));
    }

    #[test]
    fn other_sizes_are_refused_with_the_cause() {
        for (text, cause) in [
            ("", "number is missing"),
            ("MiB", "number is missing"),
            ("१ B", "number is missing"),
            ("-1", "negative"),
            ("64 MiB 3", "unit is unknown"),
            ("1e9", "unit is unknown"),
            ("1 é", "unit is unknown"),
            ("1,5 GiB", "comma"),
            ("1,024 MiB", "comma"),
            ("1.024 MiB", "thousands separator"),
            ("1 024 MiB", "thousands separator"),
            ("1_024", "thousands separator"),
            ("1.000.000", "thousands separator"),
            ("1.5", "fraction"),
            ("999999999 PiB", "too large"),
            ("18446744073709551616", "too large"),
        ] {
            let error = text.parse::<ByteSize>().unwrap_err();
            assert!(error.cause.contains(cause), "{error}");
        }
    }

    #[test]
    fn an_accepted_size_agrees_with_floating_point() {
        let parts = [
            "0",
            "1",
            "75",
            "9999999999",
            ".",
            ",",
            " ",
            "-",
            "k",
            "E",
            "iB",
            "é",
        ];
        for text in random_texts(&parts) {
            let Ok(size) = text.parse::<ByteSize>() else {
                continue;
            };
            let (number, unit) =
                text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
            let unit = ByteSize::of_unit(unit.trim()).unwrap().bytes() as f64;
            let expected = number.trim().parse::<f64>().unwrap() * unit;
            let error = (size.bytes() as f64 - expected).abs();
            assert!(error <= 2.0 + expected * 1e-12, "{text}");
        }
    }

    #[test]
    fn sizes_are_shown_in_the_unit_that_fits() {
        assert_eq!(ByteSize::mib(64).to_string(), "64 MiB");
        assert_eq!(ByteSize::new(1_000_000_000).to_string(), "1 GB");
        assert_eq!(ByteSize::new(0).to_string(), "0 B");
        assert_eq!(ByteSize::new(1025).to_string(), "1025 B");
    }

    proptest::proptest! {
        #[test]
        fn what_is_shown_reads_back(number in 0u64..=u64::MAX >> 20, unit in 0usize..5) {
            let size = ByteSize::new(number.saturating_mul(UNITS[unit + 6].1));
            proptest::prop_assert_eq!(size.to_string().parse(), Ok(size));
        }
    }
}
