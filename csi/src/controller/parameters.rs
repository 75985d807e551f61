//! Sizes, and the parameters of storage classes.

use std::collections::BTreeMap;

use cairn_client::AttributeChange;

use crate::access::numeric_id;
use crate::error::{CsiError, Result};
use crate::messages::CapacityRange;

/// A bound of 0 is absent.
#[derive(Clone, Copy)]
pub(super) struct SizeRange {
    min: u64,
    max: u64,
}

impl SizeRange {
    pub(super) fn of(range: Option<CapacityRange>) -> Result<Self> {
        let CapacityRange {
            required_bytes,
            limit_bytes,
        } = range.unwrap_or_default();
        match (required_bytes.try_into(), limit_bytes.try_into()) {
            (Ok(min), Ok(max)) if max == 0 || min <= max => Ok(Self { min, max }),
            _ => Err(CsiError::invalid(format!(
                "{required_bytes} to {limit_bytes} bytes is not a range of sizes"
            ))),
        }
    }

    pub(super) fn preferred(self) -> Option<u64> {
        [self.min, self.max].into_iter().find(|&bytes| bytes > 0)
    }

    pub(super) fn contains(self, bytes: u64) -> bool {
        bytes >= self.min && (self.max == 0 || bytes <= self.max)
    }
}

/// The parameters that the class itself has. The sidecars add others.
pub(super) fn of_class(
    parameters: &BTreeMap<String, String>,
) -> impl Iterator<Item = (&String, &String)> {
    parameters
        .iter()
        .filter(|(key, _)| !key.starts_with("csi.storage.k8s.io/"))
}

/// The attributes of a new, empty volume's top directory.
pub(super) fn attributes(parameters: &BTreeMap<String, String>) -> Result<AttributeChange> {
    let mut change = AttributeChange {
        mode: Some(0o777),
        ..AttributeChange::default()
    };
    for (key, value) in of_class(parameters) {
        match key.as_str() {
            "owner" => change.uid = Some(numeric_id(key, value)?),
            "group" => change.gid = Some(numeric_id(key, value)?),
            "mode" => change.mode = Some(mode(value)?),
            _ => {
                return Err(CsiError::invalid(format!(
                    "unknown parameter {key:?}; a storage class takes mode, owner and group"
                )));
            }
        }
    }
    Ok(change)
}

fn mode(text: &str) -> Result<u32> {
    let digits = text.trim();
    // For chmod, a sign would add to the existing mode.
    let mode = u32::from_str_radix(digits, 8)
        .ok()
        .filter(|&mode| mode <= 0o7777 && !digits.starts_with('+'));
    mode.ok_or_else(|| {
        CsiError::invalid(format!(
            "mode {text:?} is not an octal mode such as \"0770\""
        ))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::mode;

    proptest! {
        #[test]
        fn modes_are_octal_or_refused(bits in 0..0o20000_u32, prefix in "[-+89ux]") {
            assert_eq!(mode(&format!(" 0{bits:o}")).ok(), (bits <= 0o7777).then_some(bits));
            assert!(mode(&format!("{prefix}{bits:o}")).is_err());
        }
    }
}
