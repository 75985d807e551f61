//! What a copy keeps, and what it does with an existing name. The commands differ only in this.

use crate::tree::Entry;

/// What to do if the target has the name of a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overwrite {
    /// Fail.
    #[default]
    Never,
    /// Fail, unless the file is inside a copied directory and has the same contents.
    Resume,
    /// Replace it. In a cluster the new file takes over its permissions and replication factor,
    /// unless it keeps the source's attributes.
    Always,
    /// The same, if the observer confirms it.
    Ask,
    /// Make it an exact copy, as `dfs sync` does. This also keeps hard links, special files and
    /// block sizes, and refuses a file that changes while it is read.
    Differences,
}

/// Which symbolic links of the source are followed. The others are copied as links.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Follow {
    /// None.
    #[default]
    Never,
    /// Those that the caller names, unless they dangle.
    Named,
    /// All. One that dangles, or leads to a directory above it, is an error.
    Always,
}

/// Which extended attributes are copied, other than ACLs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum XattrScope {
    /// None.
    #[default]
    None,
    /// The namespace `user`.
    User,
    /// All that the caller may set.
    All,
}

/// How files are copied.
#[derive(Clone, Copy, Debug, Default)]
pub struct Policy {
    /// What to do with an existing file.
    pub overwrite: Overwrite,
    /// Appended to the error about an existing file.
    pub overwrite_hint: &'static str,
    /// Which symbolic links are followed.
    pub follow: Follow,
    /// Keep modes, ACLs and times, and owners as far as the caller may.
    pub keeps_attributes: bool,
    /// As if the contents were written with open(2): a new name gets the widest mode, and a replaced
    /// local file keeps its permissions too.
    pub copies_only_contents: bool,
    /// Which extended attributes are kept.
    pub xattrs: XattrScope,
    /// A file is on disk before it gets its name.
    pub is_durable: bool,
    /// Replicas of a file in a cluster; 0 inherits them.
    pub replication: u32,
    /// Removed from the modes that are not kept. On a local disk the kernel applies its own too.
    pub umask: u32,
}

impl Policy {
    /// That of `sync` and `mirror`.
    pub(crate) fn exact() -> Self {
        Self {
            overwrite: Overwrite::Differences,
            is_durable: true,
            ..Self::preserving(true)
        }
    }

    /// Keeps all attributes, or none.
    pub fn preserving(all: bool) -> Self {
        Self {
            keeps_attributes: all,
            xattrs: if all {
                XattrScope::All
            } else {
                XattrScope::None
            },
            ..Self::default()
        }
    }

    /// The mode from which that of a new copy derives, unless it keeps its attributes.
    pub(crate) fn mode_of(&self, source: &Entry) -> u32 {
        match self.copies_only_contents {
            true if source.is_directory() => 0o777,
            true => 0o666,
            false => source.attributes.mode,
        }
    }

    pub(crate) fn is_exact(&self) -> bool {
        self.overwrite == Overwrite::Differences
    }

    /// Whether it replaces a file whatever its contents are.
    pub(crate) fn replaces(&self) -> bool {
        matches!(self.overwrite, Overwrite::Always | Overwrite::Ask)
    }
}
