//! Dates in headers: the three forms of RFC 9110, section 5.6.7, and those that clients also send.

use std::time::SystemTime;

use jiff::civil::DateTime;
use jiff::tz::Offset;

/// All in UTC. The weekday is removed first.
const FORMATS: [&str; 6] = [
    "%Y%m%dT%H%M%SZ",
    "%d %b %Y %H:%M:%S GMT",
    "%d %b %Y %H:%M:%S UTC",
    "%d-%b-%y %H:%M:%S GMT",
    "%d-%b-%Y %H:%M:%S GMT",
    "%b %d %H:%M:%S %Y",
];

/// `None` unless the text is one date with a known time zone.
pub(super) fn parse(text: &str) -> Option<SystemTime> {
    if text.is_empty() {
        return None;
    }
    let text = text
        .trim_start_matches(char::is_alphabetic)
        .trim_start_matches([',', ' ']);
    let civil = FORMATS
        .iter()
        .find_map(|format| DateTime::strptime(format, text).ok());
    let time = match civil {
        Some(civil) => Offset::UTC.to_timestamp(civil),
        None => jiff::Timestamp::strptime("%d %b %Y %H:%M:%S %z", text),
    };
    // `%Y` would read the year "94" as one in the first century.
    let has_full_year = |time: &jiff::Timestamp| Offset::UTC.to_datetime(*time).year() >= 1000;
    time.ok().filter(has_full_year)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::parse;

    #[test]
    fn what_is_not_one_date_is_refused() {
        for text in [
            "",
            "0",
            "never",
            "Sun, 06 Nov 1994 08:49:37",
            "Sun, 06 Nov 94 08:49:37 GMT",
            "Sun, 31 Nov 1994 08:49:37 GMT",
            "Sun, 06 Nov 1994 08:49:37 GMT,Sun, 06 Nov 1994 08:49:37 GMT",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn every_form_reads_back(seconds in 0..3_000_000_000i64) {
            let time = jiff::Timestamp::from_second(seconds).unwrap();
            for format in [
                "%a, %d %b %Y %T GMT",
                "%a, %-d %b %Y %T UTC",
                "%a, %d %b %Y %T +0000",
                "%A, %d-%b-%y %T GMT",
                "%a %b %e %T %Y",
                "%Y%m%dT%H%M%SZ",
            ] {
                assert_eq!(parse(&time.strftime(format).to_string()), Some(time.try_into().unwrap()), "{format}");
            }
        }
    }
}
