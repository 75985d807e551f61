//! Names of volumes and snapshots. Each is one path component, so no id leads out of its directory.

use std::fmt;

use sha2::{Digest, Sha256};

use crate::error::{CsiError, Result};

/// Two names and a separator fit the 128 bytes of a CSI id.
const BYTES_MAX: usize = 63;

/// The only directory of a volume that pods see.
pub(crate) const DATA: &str = "data";

/// Letters, digits, `-`, `_` and `.`. Names that start with a dot are the driver's own.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Name(String);

impl Name {
    fn parse(text: &str) -> Option<Self> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let is_valid = (1..=BYTES_MAX).contains(&text.len())
            && !text.starts_with('.')
            && text.bytes().all(is_plain);
        is_valid.then(|| Self(text.to_owned()))
    }

    /// The requested name if it is valid; otherwise `_` and its hash.
    pub(crate) fn for_new(requested: &str) -> Result<Self> {
        if requested.is_empty() {
            return Err(CsiError::missing("name"));
        }
        let plain = Self::parse(requested).filter(|_| !requested.starts_with('_'));
        Ok(plain.unwrap_or_else(|| {
            let hash = Sha256::digest(requested);
            let digits: Vec<_> = hash[..24]
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect();
            Self(format!("_{}", digits.concat()))
        }))
    }

    pub(crate) fn of_volume(id: &str) -> Result<Self> {
        Self::parse(id).ok_or_else(|| unknown("volume", id, "NAME"))
    }

    /// The volume and the name in a snapshot's id, `VOLUME@NAME`.
    pub(crate) fn of_snapshot(id: &str) -> Result<(Self, Self)> {
        id.split_once('@')
            .and_then(|(volume, name)| Self::parse(volume).zip(Self::parse(name)))
            .ok_or_else(|| unknown("snapshot", id, "VOLUME@NAME"))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

fn unknown(kind: &str, id: &str, form: &str) -> CsiError {
    if id.is_empty() {
        return CsiError::missing(&format!("{kind} id"));
    }
    let mut error = CsiError::not_found(kind, &id[..id.floor_char_boundary(128)]);
    error.message += &format!(
        ": an id is {form}, and a name has up to {BYTES_MAX} letters, digits, '-', '_' or inner dots"
    );
    error
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use proptest::prelude::proptest;

    use super::Name;

    proptest! {
        #[test]
        fn every_name_becomes_one_visible_component(requested in "[./@_a\\x00é]{1,4}|a{60,130}") {
            let name = Name::for_new(&requested).unwrap();
            assert_eq!(Path::new(name.as_str()).file_name().unwrap(), name.as_str());
            assert!(!name.as_str().starts_with('.'));
            assert_eq!(Name::of_snapshot(&format!("{name}@{name}")), Ok((name.clone(), name.clone())));
            // A request for a hashed name does not get the volume that has this id.
            assert_eq!(Name::for_new(name.as_str()).unwrap() == name, name.as_str() == requested);
        }
    }
}
