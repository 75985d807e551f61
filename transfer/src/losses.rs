//! Reports the attributes that `-p` could not preserve, in a bounded number of lines.
//!
//! The file itself is copied in any case. As with `cp -p` and `rsync -aAX`, an attribute that only
//! root may set does not change the exit status, and one that the target cannot store does.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};

use cairn_client::Property;

use crate::observer::Observer;
use crate::text::escape;

/// Losses that are named for each kind of attribute and cause. The rest are counted.
const NAMED_MAX: u64 = 5;

/// An attribute of a file.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Attribute<'a> {
    Owner {
        uid: u32,
        gid: u32,
    },
    /// An owner or group that is known by its name.
    Ownership,
    Acl,
    DefaultAcl,
    Mode,
    Property(Property),
    Time,
    Xattr(&'a [u8]),
}

/// An attribute that a copy lacks.
#[derive(Debug)]
pub(crate) struct Loss {
    kind: &'static str,
    /// Which one of its kind, after a space; or empty.
    detail: String,
    /// Contains no path or name, so that the number of different causes is bounded.
    cause: String,
    is_failure: bool,
}

impl Loss {
    /// A loss that makes the command end with status 1.
    pub(crate) fn failure(attribute: Attribute<'_>, cause: impl Display) -> Self {
        let (kind, detail) = match attribute {
            Attribute::Owner { uid, gid } => ("ownership", format!(" {uid}:{gid}")),
            Attribute::Ownership => ("ownership", String::new()),
            Attribute::Acl => ("ACL", String::new()),
            Attribute::DefaultAcl => ("default ACL", String::new()),
            Attribute::Property(property) => (property.name(), String::new()),
            Attribute::Mode => ("mode", String::new()),
            Attribute::Time => ("modification time", String::new()),
            Attribute::Xattr(name) => ("extended attribute", format!(" {}", escape(name))),
        };
        Self {
            kind,
            detail,
            cause: cause.to_string(),
            is_failure: true,
        }
    }

    pub(crate) fn new(attribute: Attribute<'_>, cause: impl Display, is_failure: bool) -> Self {
        Self {
            is_failure,
            ..Self::failure(attribute, cause)
        }
    }

    pub(crate) fn is_failure(&self) -> bool {
        self.is_failure
    }

    /// A loss that leaves the exit status alone.
    pub(crate) fn warning(attribute: Attribute<'_>, cause: impl Display) -> Self {
        Self::new(attribute, cause, false)
    }
}

/// The losses of one command.
#[derive(Default)]
pub(crate) struct Losses {
    /// Held for one update, never across an await.
    tally: Mutex<Tally>,
}

#[derive(Default)]
struct Tally {
    /// By kind and cause, so that a frequent loss does not hide a rare one.
    counts: BTreeMap<(&'static str, String), u64>,
    has_failure: bool,
}

impl Losses {
    /// Reports what the copy at `path` lacks.
    pub(crate) fn report(&self, observer: &dyn Observer, path: &[u8], losses: Vec<Loss>) {
        for loss in losses {
            let is_named = self.tally().count(&loss);
            if is_named {
                let (path, kind, detail, cause) =
                    (escape(path), loss.kind, loss.detail, loss.cause);
                let line = format!("{path}: {kind}{detail} not preserved: {cause}");
                observer.warn(&line);
            }
        }
    }

    /// Reports how many losses were not named. Returns whether any loss is a failure.
    pub(crate) fn summarize(&self, observer: &dyn Observer) -> bool {
        let tally = self.tally();
        for ((kind, cause), count) in &tally.counts {
            let more = count.saturating_sub(NAMED_MAX);
            if more > 0 {
                let line = format!("{kind} not preserved ({more} more): {cause}");
                observer.warn(&line);
            }
        }
        tally.has_failure
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Tally {
    /// Returns whether the loss is among the first of its kind and cause.
    fn count(&mut self, loss: &Loss) -> bool {
        self.has_failure |= loss.is_failure;
        let key = (loss.kind, loss.cause.clone());
        let count = self.counts.entry(key).or_default();
        *count += 1;
        *count <= NAMED_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::{Attribute, Loss, NAMED_MAX, Tally};

    #[test]
    fn a_frequent_loss_is_counted_and_does_not_hide_a_rare_one() {
        let mut tally = Tally::default();
        let owner = |uid| Loss::warning(Attribute::Owner { uid, gid: 0 }, "needs root");
        let named = (0..1000).filter(|uid| tally.count(&owner(*uid))).count();
        assert_eq!(named as u64, NAMED_MAX);
        assert!(!tally.has_failure);
        assert!(tally.count(&Loss::failure(Attribute::Xattr(b"user.x"), "too large")));
        assert!(tally.has_failure);
        assert_eq!(tally.counts.len(), 2);
    }
}
