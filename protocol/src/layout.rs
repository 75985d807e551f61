//! The limits and the text forms of codes, classes and layouts.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::messages::storage::{Code, Layout, StorageClass, StoragePolicy};
use crate::{ErrorCode, Failure};

fn invalid(message: String) -> Failure {
    Failure::new(ErrorCode::InvalidArgument, message)
}

impl Code {
    /// Fails unless 2 ≤ K ≤ 12 and 1 ≤ M ≤ min(K, 4).
    pub fn check(self) -> Result<(), Failure> {
        if (2..=12).contains(&self.data) && (1..=self.data.min(4)).contains(&self.parity) {
            return Ok(());
        }
        Err(invalid(format!(
            "{self}: in rs-K-M, K must be 2 to 12, and M must be 1 to 4 and at most K"
        )))
    }

    /// K + M.
    pub fn width(self) -> usize {
        self.data as usize + self.parity as usize
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rs-{}-{}", self.data, self.parity)
    }
}

/// Reads `rs-6-3`, or HDFS's `RS-6-3-1024k`, in either case.
impl FromStr for Code {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        let lower = text.trim().to_ascii_lowercase();
        if let ["rs", data, parity] | ["rs", data, parity, "1024k"] =
            Vec::from_iter(lower.splitn(4, '-'))[..]
            && let (Ok(data), Ok(parity)) = (data.parse(), parity.parse())
        {
            let code = Self { data, parity };
            return code.check().map(|()| code);
        }
        Err(invalid(
            "a code has the form rs-K-M, such as rs-6-3".to_owned(),
        ))
    }
}

impl fmt::Display for StorageClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Any => "any",
            Self::Ssd => "ssd",
            Self::Hdd => "hdd",
        })
    }
}

/// Reads `ssd` or `hdd`, in either case.
impl FromStr for StorageClass {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        match text.trim().to_ascii_lowercase().as_str() {
            "ssd" => Ok(Self::Ssd),
            "hdd" => Ok(Self::Hdd),
            _ => Err(invalid("a storage class is ssd or hdd".to_owned())),
        }
    }
}

impl StorageClass {
    /// Whether `actual` meets this requirement.
    pub fn admits(self, actual: Self) -> bool {
        self == Self::Any || self == actual
    }
}

impl Layout {
    /// Without a code, the data is replicated.
    pub fn new(code: Option<Code>, class: StorageClass) -> Self {
        Self {
            code,
            class: class.into(),
        }
    }

    /// Fails for a code outside the limits, or an unknown class.
    pub fn check(self) -> Result<(), Failure> {
        StorageClass::try_from(self.class)
            .map_err(|_| invalid(format!("storage class {}", self.class)))?;
        self.code.map_or(Ok(()), Code::check)
    }

    /// Whether data in the layout `actual` needs no conversion to this one.
    pub fn admits(self, actual: Self) -> bool {
        self.code == actual.code && self.class().admits(actual.class())
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.code {
            Some(code) => write!(f, "{code}")?,
            None => f.write_str("replicated")?,
        }
        match self.class() {
            StorageClass::Any => Ok(()),
            class => write!(f, " on {class}"),
        }
    }
}

impl StoragePolicy {
    /// The usual delay, which spares short-lived files a conversion.
    pub const DEFAULT_DELAY: Duration = Duration::from_secs(3600);

    /// Converts replicated data to `layout` once its chunk has been sealed for `after`.
    pub fn new(layout: Layout, after: Duration) -> Self {
        Self {
            layout,
            after_ms: after.as_millis().try_into().unwrap_or(u64::MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::*;

    #[test]
    fn exactly_41_codes_exist_and_each_reads_back() {
        let names = (0..20).flat_map(|k| (0..20).map(move |m| format!("rs-{k}-{m}")));
        let valid =
            Vec::from_iter(names.filter_map(|name| Some((name.parse::<Code>().ok()?, name))));
        assert_eq!(valid.len(), 41);
        for (code, name) in valid {
            assert_eq!(code.to_string(), name);
            assert_eq!(
                format!(" {}-1024k\r\n", name.to_uppercase()).parse(),
                Ok(code)
            );
        }
    }

    proptest! {
        #[test]
        fn a_code_is_refused_or_read_as_typed(text in "(rs|RS|xor)([-_ ][1-9][0-9]?){1,3}.?") {
            if let Ok(code) = text.parse::<Code>() {
                assert_eq!(code.to_string(), text.trim().to_lowercase());
            }
        }
    }
}
