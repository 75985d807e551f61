//! A decimal number and its unit, such as `1.5 GiB`: the part that sizes and durations share.
//!
//! The arithmetic is exact. A spelling that has different values in different countries is refused.

/// Further decimals cannot change a 64-bit result by more than its last unit.
const DECIMALS_MAX: usize = 19;

/// The cause of an overflow.
pub(super) const TOO_LARGE: &str = "it is too large";
/// The cause when a unit is in no table.
pub(super) const UNKNOWN_UNIT: &str = "its unit is unknown";

/// A size, a count or a duration that cannot be understood.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{text}` is not a {noun}: {cause}; write a number and a unit ({units}), such as \"{example}\""
)]
pub struct BadQuantity {
    pub(super) text: String,
    pub(super) noun: &'static str,
    pub(super) cause: &'static str,
    pub(super) units: &'static str,
    pub(super) example: &'static str,
}

/// A number and the letters after it.
pub(super) struct Term<'a> {
    whole: u64,
    /// The decimals, in units of `1 / denominator`.
    numerator: u64,
    denominator: u64,
    pub(super) unit: &'a str,
}

impl<'a> Term<'a> {
    /// Parses the term at the start of `text`, and returns it with the rest. An error is the cause.
    pub(super) fn parse(text: &'a str) -> Result<(Self, &'a str), &'static str> {
        let text = text.trim();
        if text.starts_with(['-', '\u{2212}']) {
            return Err("it is negative");
        }
        let (number, rest) = split_while(text, |c| c.is_ascii_digit() || c == '.');
        let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
        if whole.is_empty() && decimals.is_empty() {
            return Err("a number is missing");
        }
        let rest = rest.trim_start();
        if rest.starts_with(',') {
            return Err("a comma is ambiguous: use a decimal point and no thousands separator");
        }
        if decimals.contains('.')
            || rest.starts_with(|c: char| c.is_ascii_digit() || "_'\u{2019}".contains(c))
        {
            return Err("it has a thousands separator");
        }
        if decimals.len() == 3 && (1..=3).contains(&whole.len()) && !whole.starts_with('0') {
            return Err("the point could be a thousands separator: use a smaller unit");
        }
        let decimals = &decimals[..decimals.len().min(DECIMALS_MAX)];
        let (unit, rest) = split_while(rest, char::is_alphabetic);
        let term = Self {
            whole: integer(whole)?,
            numerator: integer(decimals)?,
            denominator: decimals.bytes().fold(1, |power, _| power * 10),
            unit,
        };
        Ok((term, rest.trim_start()))
    }

    /// Whether [`Term::times`] need not round.
    pub(super) fn is_exact(&self, factor: u64) -> bool {
        (u128::from(self.numerator) * u128::from(factor)).is_multiple_of(self.denominator.into())
    }

    /// The value in the smallest unit, of which its own unit has `factor`. Rounds down, but never
    /// to zero, which turns some settings off.
    pub(super) fn times(&self, factor: u64) -> Result<u64, &'static str> {
        let factor = u128::from(factor);
        let fraction = u128::from(self.numerator) * factor / u128::from(self.denominator);
        if self.numerator > 0 && fraction == 0 {
            return Err("it has a fraction of the smallest unit");
        }
        u64::try_from(u128::from(self.whole) * factor + fraction).map_err(|_| TOO_LARGE)
    }
}

fn integer(digits: &str) -> Result<u64, &'static str> {
    match digits {
        "" => Ok(0),
        digits => digits.parse().map_err(|_| TOO_LARGE),
    }
}

fn split_while(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c: char| !belongs(c)).unwrap_or(text.len()))
}
