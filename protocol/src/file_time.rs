//! How the unsigned `atime_ns` and `mtime_ns` of a file hold times before 1970.
//!
//! A value is the nanoseconds since 1970, with one exception: every fourth value in the last 18
//! months of the range, which ends in July 2554, is a code for a microsecond from 1601 to 1969.
//! Codes are 2 modulo 4, so no multiple of 100 ns is one, and neither is `u64::MAX`, to which later
//! times are clamped.
//!
//! Copy these fields as they are. [`decode`] them before you compare or show them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Microseconds from 1601, where the file times of Windows begin, to 1970.
const EARLY_MICROSECONDS: u64 = 11_644_473_600_000_000;
const STRIDE: u64 = 4;
/// The code for the last microsecond of 1969.
const LAST_CODE: u64 = u64::MAX - 1;

/// The earliest time, in nanoseconds since 1970.
pub const MIN_NS: i128 = EARLY_MICROSECONDS as i128 * -1000;
/// The latest time, in nanoseconds since 1970.
pub const MAX_NS: i128 = u64::MAX as i128;

/// The nanoseconds since 1970 that a field means.
pub fn decode(field: u64) -> i128 {
    match LAST_CODE.checked_sub(field) {
        Some(distance)
            if distance.is_multiple_of(STRIDE) && distance / STRIDE < EARLY_MICROSECONDS =>
        {
            i128::from(distance / STRIDE + 1) * -1000
        }
        _ => field.into(),
    }
}

/// The field for a time in nanoseconds since 1970; `None` if the time is out of range.
pub fn encode(ns: i128) -> Option<u64> {
    (MIN_NS..=MAX_NS).contains(&ns).then(|| encode_clamped(ns))
}

/// Like [`encode`], but clamps to the range, as utimensat(2) does. Both round down.
pub fn encode_clamped(ns: i128) -> u64 {
    let ns = ns.clamp(MIN_NS, MAX_NS);
    match u64::try_from(ns) {
        Ok(field) => field - u64::from(decode(field) < 0),
        Err(_) => LAST_CODE - (ns.div_euclid(1000).unsigned_abs() as u64 - 1) * STRIDE,
    }
}

/// The nanoseconds since 1970, or 0 for an earlier time: for comparisons with a clock.
pub fn at_least_1970(field: u64) -> u64 {
    u64::try_from(decode(field)).unwrap_or(0)
}

/// The milliseconds since 1970, rounded down.
pub fn milliseconds(field: u64) -> i64 {
    decode(field).div_euclid(1_000_000) as i64
}

/// The seconds since 1970, rounded down.
pub fn seconds(field: u64) -> i64 {
    milliseconds(field).div_euclid(1000)
}

/// The time that a field means.
pub fn to_system_time(field: u64) -> SystemTime {
    match decode(field) {
        0.. => UNIX_EPOCH + Duration::from_nanos(field),
        early => UNIX_EPOCH - Duration::from_nanos(early.unsigned_abs() as u64),
    }
}

/// The field for a time, clamped to the range.
pub fn from_system_time(time: SystemTime) -> u64 {
    encode_clamped(match time.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_nanos().cast_signed(),
        Err(before) => -before.duration().as_nanos().cast_signed(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2553-01-01.
    const YEAR_2553_NS: u64 = 18_397_756_800_000_000_000;

    #[test]
    fn the_codes_are_fixed() {
        assert_eq!(encode(-1), Some(u64::MAX - 1));
        assert_eq!(encode(MIN_NS), Some(18_400_166_179_309_551_618));
        assert_eq!((encode(MIN_NS - 1), encode(MAX_NS + 1)), (None, None));
        assert_eq!(decode(u64::MAX), MAX_NS);
        assert_eq!(decode(encode_clamped(MAX_NS - 1)), MAX_NS - 2);
        assert_eq!(seconds(encode_clamped(-1_500_000_000)), -2);
    }

    proptest::proptest! {
        #[test]
        fn a_time_reads_back(ns in MIN_NS..i128::from(YEAR_2553_NS)) {
            let field = encode_clamped(ns);
            let lost = if ns < 0 { ns.rem_euclid(1000) } else { 0 };
            assert_eq!(decode(field), ns - lost);
            assert_eq!(from_system_time(to_system_time(field)), field);
        }

        #[test]
        fn plain_nanoseconds_keep_their_meaning(any in 0..YEAR_2553_NS, late in YEAR_2553_NS..) {
            for field in [any, late / 100 * 100] {
                assert_eq!(decode(field), i128::from(field));
            }
        }
    }
}
