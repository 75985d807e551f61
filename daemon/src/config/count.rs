//! Counts of things: `50000`, `50,000`, `50k`, `1.5M`. Unlike in sizes, a letter is a power of 1000.
//! For integer fields: `#[serde(deserialize_with = "cairn_daemon::config::count::deserialize")]`.

use std::fmt;

use serde::Deserializer;
use serde::de::{Error, Visitor};

use super::number::{BadQuantity, TOO_LARGE, Term, UNKNOWN_UNIT};

/// Parses a count.
pub fn parse(text: &str) -> Result<u64, BadQuantity> {
    let digits = ungrouped(text.trim());
    value(digits.as_deref().unwrap_or(text)).map_err(|cause| bad(text, cause))
}

/// The digits of `1,000,000`. A count has no fraction, so such commas are not ambiguous.
fn ungrouped(text: &str) -> Option<String> {
    let groups: Vec<&str> = text
        .split([',', '_', '\'', ' ', '\u{a0}', '\u{202f}'])
        .collect();
    let (first, rest) = groups.split_first()?;
    let digits = groups.concat();
    let is_grouped = (1..=3).contains(&first.len())
        && !first.starts_with('0')
        && rest.iter().all(|group| group.len() == 3)
        && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_grouped.then_some(digits)
}

fn value(text: &str) -> Result<u64, &'static str> {
    let (term, rest) = Term::parse(text.strip_prefix('+').unwrap_or(text))?;
    let factor = match term.unit.to_ascii_lowercase().as_str() {
        _ if !rest.is_empty() => return Err(UNKNOWN_UNIT),
        "" => 1,
        "k" | "thousand" => 1_000,
        "m" | "million" => 1_000_000,
        "g" => 1_000_000_000,
        "t" => 1_000_000_000_000,
        "ki" => 1 << 10,
        "mi" => 1 << 20,
        "gi" => 1 << 30,
        _ => return Err(UNKNOWN_UNIT),
    };
    if !term.is_exact(factor) {
        return Err("it is not a whole number");
    }
    term.times(factor)
}

fn bad(text: &str, cause: &'static str) -> BadQuantity {
    BadQuantity {
        text: text.to_owned(),
        noun: "count",
        cause,
        units: "none, or k, M, G for powers of 1000",
        example: "50k",
    }
}

struct CountVisitor;

impl Visitor<'_> for CountVisitor {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a count such as 50000 or \"50k\"")
    }

    fn visit_u64<E: Error>(self, count: u64) -> Result<u64, E> {
        Ok(count)
    }

    fn visit_i64<E: Error>(self, count: i64) -> Result<u64, E> {
        self.visit_str(&count.to_string())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<u64, E> {
        parse(text).map_err(E::custom)
    }
}

/// For serde.
pub fn deserialize<'de, D: Deserializer<'de>, T: TryFrom<u64>>(
    deserializer: D,
) -> Result<T, D::Error> {
    let count = deserializer.deserialize_any(CountVisitor)?;
    T::try_from(count).map_err(|_| Error::custom(bad(&count.to_string(), TOO_LARGE)))
}

#[cfg(test)]
mod tests {
    use super::parse;
    use crate::config::tests::random_texts;

    #[test]
    fn a_million_has_many_spellings() {
        for text in [
            "1000000",
            "1M",
            "1m",
            "1000k",
            "0.001G",
            "1,000,000",
            "1_000_000",
            " 1 million",
        ] {
            assert_eq!(parse(text), Ok(1_000_000), "{text}");
        }
        for text in [
            "", "-1", "1.5", "1.2345k", "1,5k", "1,500k", "1.000", "0,500", "1MB", "1e6",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_accepted_count_agrees_with_floating_point() {
        for text in random_texts(&["0", "1", "750", "9999999999", ".", ",", " ", "-", "k", "é"]) {
            if let Ok(count) = parse(&text) {
                let expected: f64 = text
                    .replace([',', ' '], "")
                    .replace('k', "e3")
                    .parse()
                    .unwrap();
                assert_eq!(count as f64, expected, "{text}");
            }
        }
    }
}
