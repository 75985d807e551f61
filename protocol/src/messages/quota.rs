//! Totals of directory trees, and quotas on them (ADR 24). Needs feature level 6.

use std::ops::{AddAssign, Neg};

use super::common::Location;

/// How the message of a `QuotaExceeded` begins if the limit is on names.
pub const NAME_QUOTA: &str = "the name quota";
/// How it begins if the limit is on space.
pub const SPACE_QUOTA: &str = "the space quota";

/// What lies below a directory, or a change of that. Sums wrap, so that the sizes of sparse files
/// cannot make them inexact for good.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Totals {
    /// Names of all kinds. Each hard link is one.
    #[prost(sint64, tag = "1")]
    pub names: i64,
    /// Of those, the directories.
    #[prost(sint64, tag = "2")]
    pub directories: i64,
    /// Of those, the regular files.
    #[prost(sint64, tag = "3")]
    pub files: i64,
    /// The sizes of the files, including holes. A file with several names counts once.
    #[prost(sint64, tag = "4")]
    pub length: i64,
    /// The same without holes.
    #[prost(sint64, tag = "5")]
    pub allocated: i64,
    /// The same across all replicas.
    #[prost(sint64, tag = "6")]
    pub space: i64,
}

impl Totals {
    fn combine(self, other: Self, with: fn(i64, i64) -> i64) -> Self {
        Self {
            names: with(self.names, other.names),
            directories: with(self.directories, other.directories),
            files: with(self.files, other.files),
            length: with(self.length, other.length),
            allocated: with(self.allocated, other.allocated),
            space: with(self.space, other.space),
        }
    }

    /// What counts against a name quota: as in HDFS, that includes the directory itself.
    pub fn used_names(&self) -> u64 {
        self.names.max(0).cast_unsigned() + 1
    }

    /// What counts against a space quota.
    pub fn used_space(&self) -> u64 {
        self.space.max(0).cast_unsigned()
    }
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Self) {
        *self = self.combine(other, i64::wrapping_add);
    }
}

impl Neg for Totals {
    type Output = Self;

    fn neg(self) -> Self {
        Self::default().combine(self, i64::wrapping_sub)
    }
}

/// The limits of one directory. An absent one is unlimited.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Quota {
    /// Most names, including the directory itself.
    #[prost(uint64, optional, tag = "1")]
    pub names: Option<u64>,
    /// Most bytes across all replicas.
    #[prost(uint64, optional, tag = "2")]
    pub space: Option<u64>,
    /// The limit on names of each directory in this one that has none of its own. Level 17.
    #[prost(uint64, optional, tag = "3")]
    pub each_child_names: Option<u64>,
    /// The same for space.
    #[prost(uint64, optional, tag = "4")]
    pub each_child_space: Option<u64>,
}

impl Quota {
    /// What it sets for the directories in its own.
    pub fn of_each_child(self) -> Self {
        Self {
            names: self.each_child_names,
            space: self.each_child_space,
            ..Self::default()
        }
    }

    /// Whether it limits the directories in its own.
    pub fn limits_children(self) -> bool {
        self.of_each_child() != Self::default()
    }
}

/// A new value for one limit.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LimitChange {
    /// Absent removes the limit.
    #[prost(uint64, optional, tag = "1")]
    pub limit: Option<u64>,
}

/// Changes the limits of a directory, which may then be over them. Only the superuser may.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SetQuota {
    /// The directory; symbolic links are followed.
    #[prost(message, required, tag = "1")]
    pub location: Location,
    /// Absent keeps the limit on names.
    #[prost(message, optional, tag = "2")]
    pub names: Option<LimitChange>,
    /// Absent keeps the limit on space.
    #[prost(message, optional, tag = "3")]
    pub space: Option<LimitChange>,
    /// Absent keeps [`Quota::each_child_names`]. Level 17.
    #[prost(message, optional, tag = "4")]
    pub each_child_names: Option<LimitChange>,
    /// Absent keeps [`Quota::each_child_space`]. Level 17.
    #[prost(message, optional, tag = "5")]
    pub each_child_space: Option<LimitChange>,
}

/// Asks for the totals of a directory, which needs permission to read and search it. Fails with
/// `NotSupported` until the cluster has counted its files.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct GetUsage {
    /// The directory; symbolic links are followed.
    #[prost(message, required, tag = "1")]
    pub location: Location,
    /// Asks only for the tightest limits, of any kind of inode. That needs no permission on it, and
    /// does not wait for earlier changes to settle.
    #[prost(bool, tag = "2")]
    pub limits_only: bool,
    /// Also asks for the largest subdirectories.
    #[prost(bool, tag = "3")]
    pub largest: bool,
}

/// One limit, and how much of it is used.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Allowance {
    /// The limit.
    #[prost(uint64, tag = "1")]
    pub limit: u64,
    /// May exceed the limit.
    #[prost(uint64, tag = "2")]
    pub used: u64,
}

impl Allowance {
    /// How much more fits.
    pub fn remaining(self) -> u64 {
        self.limit.saturating_sub(self.used)
    }
}

/// The answer to [`GetUsage`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Usage {
    /// What lies below the directory.
    #[prost(message, required, tag = "1")]
    pub totals: Totals,
    /// Its own limits, or else those that its parent sets for each child.
    #[prost(message, required, tag = "2")]
    pub quota: Quota,
    /// Among its own name quota and those above it, the one with the least remaining.
    #[prost(message, optional, tag = "3")]
    pub tightest_names: Option<Allowance>,
    /// The same for space.
    #[prost(message, optional, tag = "4")]
    pub tightest_space: Option<Allowance>,
    /// The 50 subdirectories that use the most space, largest first, by name.
    #[prost(message, repeated, tag = "5")]
    pub largest: Vec<DirectoryUsage>,
    /// The directory has too many entries, and only the first were compared.
    #[prost(bool, tag = "6")]
    pub is_partial: bool,
}

/// One directory in a list.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DirectoryUsage {
    /// Its inode.
    #[prost(uint64, tag = "1")]
    pub inode: u64,
    /// Its name or path.
    #[prost(bytes = "vec", tag = "2")]
    pub path: Vec<u8>,
    /// What lies below it.
    #[prost(message, required, tag = "3")]
    pub totals: Totals,
    /// Its own limits.
    #[prost(message, required, tag = "4")]
    pub quota: Quota,
}

/// Asks for one page of the directories that have a quota. Only the superuser may.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct ListQuotas {
    /// The inode of the last directory of the previous page; 0 at first.
    #[prost(uint64, tag = "1")]
    pub after: u64,
    /// Asks instead for the 100 directories that have used most of a limit, including those with a
    /// limit for each child of their parent. A namenode of 0.5.0 ignores this.
    #[prost(bool, tag = "2")]
    pub fullest: bool,
}

/// The answer to [`ListQuotas`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct QuotaListing {
    /// By inode; empty after the last page.
    #[prost(message, repeated, tag = "1")]
    pub directories: Vec<DirectoryUsage>,
}
