//! Names what the kernel can cache.

use cairn_protocol::ids::InodeId;

use crate::record::KeyRecord;

/// A part of an inode that the kernel can cache. Ordered, so that an inode's keys are adjacent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// Its attributes.
    Attributes,
    /// Its pages. Tracked for a file that was opened while the feed worked, until the feed is lost.
    Pages,
    /// Any entry in it. Used for changes whose name the feed omits.
    AnyName,
    /// One entry in it.
    Name(Box<[u8]>),
}

/// Identifies something that the kernel can cache and a change can invalidate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) inode: InodeId,
    pub(crate) part: Part,
}

impl Key {
    pub(crate) fn export(&self, version: u64) -> KeyRecord {
        let name = match &self.part {
            Part::Name(name) => Some(name.to_vec()),
            Part::Attributes | Part::Pages | Part::AnyName => None,
        };
        KeyRecord {
            inode: self.inode.0,
            name,
            is_pages: self.part == Part::Pages,
            version,
        }
    }

    pub(crate) fn import(from: &KeyRecord) -> Self {
        let inode = InodeId(from.inode);
        match &from.name {
            Some(name) => Self::name(inode, name),
            None if from.is_pages => Self::pages(inode),
            None => Self::attributes(inode),
        }
    }

    pub(crate) fn attributes(inode: InodeId) -> Self {
        let part = Part::Attributes;
        Self { inode, part }
    }

    pub(crate) fn pages(inode: InodeId) -> Self {
        let part = Part::Pages;
        Self { inode, part }
    }

    pub(crate) fn any_name(directory: InodeId) -> Self {
        let (inode, part) = (directory, Part::AnyName);
        Self { inode, part }
    }

    pub(crate) fn name(directory: InodeId, name: &[u8]) -> Self {
        let (inode, part) = (directory, Part::Name(name.into()));
        Self { inode, part }
    }
}
