//! `dfs cp`: copies inside the cluster. No data moves: copies share the extents of their sources until either changes.
//! So there is no progress in bytes to show: a large file takes as long as a small one.

use std::ffi::OsString;
use std::io::Write;
use std::sync::Arc;

use cairn_client::walk::{Found, Step, Walk};
use cairn_client::{AccessLists, AttributeChange, CopyOptions, FileSystem, Subject};
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::operation::RenameMode;
use clap::Args;

use super::{Destination, expand, is_tree, may_replace, stat_named, through_links};
use crate::crew::{Crew, MANY};
use crate::output::{escape, is_directory, kind};
use crate::paths::{base_name, is_below, temporary_beside};
use crate::session::{Session, Usage, about, no_directory};
use crate::transfer::attributes::{Keeping, copy_xattrs, found, give, lists_of};
use crate::transfer::{FILLING, lent_mode, mode_to_fill};

/// Copy files, and with -r directories, within the cluster.
///
/// A copy shares its source's data, so it uses no extra space and takes as long for a large file as
/// for a small one. Changing either file does not affect the other. A copy appears under its name
/// only when it is complete. Hard links are copied as separate files.
///
/// When a copy replaces a file, it keeps the replaced file's mode, owner, access control list and
/// replication factor, unless you ask to preserve the source's attributes. If the target is a
/// symbolic link, the file it points to is replaced.
#[derive(Debug, Args)]
#[command(override_usage = "dfs cp [OPTIONS] SOURCE... TARGET")]
pub(crate) struct Cp {
    /// Copy directories recursively.
    #[arg(short = 'r', short_alias = 'R', long)]
    recursive: bool,
    /// Preserve mode, access control lists, timestamps and ownership, as far as your permissions
    /// allow.
    #[arg(short = 'p', long)]
    preserve: bool,
    /// Preserve extended attributes in the `user` namespace.
    #[arg(long)]
    xattrs: bool,
    /// Copy recursively and preserve all attributes; same as -r -p --xattrs.
    #[arg(short = 'a', long)]
    archive: bool,
    /// Copy symbolic links as links, as -r does.
    #[arg(short = 'd', hide = true)]
    links: bool,
    /// Print each path that is copied.
    #[arg(short = 'v', long)]
    verbose: bool,
    /// Fail instead of replacing an existing file.
    #[arg(short = 'n', long, overrides_with_all = ["interactive", "force"])]
    no_clobber: bool,
    /// Prompt before replacing an existing file.
    #[arg(short = 'i', long, overrides_with_all = ["no_clobber", "force"])]
    interactive: bool,
    /// Replace existing files (the default).
    #[arg(short = 'f', long, overrides_with_all = ["no_clobber", "interactive"])]
    force: bool,
    /// Copy recursively, and follow symbolic links given on the command line.
    #[arg(long, hide = true)]
    as_hdfs: bool,
    /// Paths to copy, followed by the target: an existing directory or a new name.
    #[arg(required = true, num_args = 2.., value_names = ["SOURCE", "TARGET"])]
    pub(super) paths: Vec<OsString>,
}

/// What copies share.
struct Copying {
    fs: FileSystem,
    preserve: bool,
    xattrs: bool,
    /// Before anything is replaced.
    ask: bool,
    replace: bool,
    umask: u32,
    uid: u32,
}

impl Cp {
    pub(crate) async fn run(mut self, session: &mut Session) -> anyhow::Result<()> {
        let Some(target) = self.paths.pop() else {
            return Usage::error("cp needs sources and a target");
        };
        self.recursive |= self.archive || self.as_hdfs;
        self.preserve |= self.archive;
        self.xattrs |= self.archive;
        let sources = expand(session, &self.paths).await;
        if sources.is_empty() {
            return Ok(());
        }
        let mut destination = Destination::find(session, &target, sources.len(), async || {
            self.recursive && is_tree(session, &sources[0]).await
        })
        .await?;
        let copying = Arc::new(Copying {
            fs: session.fs.clone(),
            preserve: self.preserve,
            xattrs: self.xattrs,
            ask: self.interactive,
            replace: !self.no_clobber,
            umask: session.umask,
            uid: session.uid,
        });
        let mut crew = Crew::new(MANY);
        let mut directories = Vec::new();
        for source in sources {
            let target = destination.give(&base_name(&source), &source);
            let Some(target) = session.check(target) else {
                continue;
            };
            // With -r links are copied as links, else what they point to.
            let found = if (self.recursive && !self.as_hdfs) || self.links {
                stat_named(&session.fs, &source).await
            } else {
                session.fs.stat(&source).await
            };
            let Some(attributes) = session.check(found) else {
                continue;
            };
            if is_directory(&attributes) && !self.recursive {
                session.report(format!(
                    "{}: Is a directory (cp -r copies it recursively)",
                    escape(&source)
                ));
                continue;
            }
            if is_below(&target, &source) {
                let text = format!(
                    "{}: cannot be copied into itself, {}",
                    escape(&source),
                    escape(&target)
                );
                session.report(text);
                continue;
            }
            if self.verbose {
                writeln!(session.out, "{} -> {}", escape(&source), escape(&target))?;
            }
            copying
                .tree(
                    session,
                    &source,
                    &target,
                    attributes,
                    &mut crew,
                    &mut directories,
                )
                .await;
        }
        while let Some(result) = crew.next().await {
            session.check(result);
        }
        for directory in directories.into_iter().rev() {
            session.check(copying.finish(&directory).await);
        }
        Ok(())
    }
}

/// A directory that is being filled.
struct Directory {
    target: Vec<u8>,
    /// Of its source.
    attributes: Attributes,
    made: Attributes,
    /// Its mode in the end, if it was made with another one.
    mode: Option<u32>,
}

type Copied = Result<(), String>;

impl Copying {
    async fn tree(
        self: &Arc<Self>,
        session: &mut Session,
        source: &[u8],
        target: &[u8],
        attributes: Attributes,
        crew: &mut Crew<Copied>,
        directories: &mut Vec<Directory>,
    ) {
        let mut walk = Walk::from(&self.fs, source, attributes);
        // What is below comes after a slash, also where one was typed.
        let end = source.iter().rposition(|&byte| byte != b'/');
        let top = end.map_or(0, |end| end + 1);
        let mut skipping: Option<usize> = None;
        // The copy itself, which a link may have led into its source.
        let mut own = None;
        loop {
            let found = match walk.next().await {
                Ok(Some(Step::Enter(found))) => found,
                Ok(Some(Step::Leave(found))) => {
                    skipping = skipping.filter(|&depth| depth != found.depth);
                    continue;
                }
                Ok(None) => return,
                Err(error) => {
                    session.report(error);
                    continue;
                }
            };
            if skipping.is_some() {
                continue;
            }
            let below = match found.depth {
                0 => &[],
                _ => &found.path[top..],
            };
            let to = [target, below].concat();
            if is_directory(&found.attributes) {
                if own == Some(found.attributes.inode) {
                    let path = escape(&found.path);
                    session.report(format!("{path}: cannot be copied into itself"));
                    walk.prune(&found);
                    continue;
                }
                // One after the other: what is in a directory needs it.
                let depth = found.depth;
                let made = self.directory(to, found.attributes).await;
                match session.check(made) {
                    Some(made) => {
                        own = own.or(Some(made.made.inode));
                        directories.push(made);
                    }
                    None => skipping = Some(depth),
                }
                continue;
            }
            if self.ask {
                let may = may_replace(session, &to).await;
                if !session.check(may).unwrap_or(false) {
                    continue;
                }
            }
            if let Some(result) = crew.start(self.clone().one(found, to)).await {
                session.check(result);
            }
        }
    }

    async fn directory(
        &self,
        target: Vec<u8>,
        attributes: Attributes,
    ) -> Result<Directory, String> {
        let mode = match self.preserve {
            // Until it has its owner and lists it is nobody else's.
            true => FILLING,
            false => mode_to_fill(attributes.mode, self.umask),
        };
        let (made, mode) = match self.fs.mkdir(&target, mode).await {
            Ok(made) => {
                let lent = lent_mode(attributes.mode);
                let mode = (lent != 0).then_some(made.mode & !lent);
                (made, mode)
            }
            Err(error) if error.code() == ErrorCode::AlreadyExists => {
                match self.fs.stat(&target).await {
                    Ok(existing) if is_directory(&existing) => (existing, None),
                    Ok(_) => return Err(no_directory(&target)),
                    Err(_) => return Err(error.to_string()),
                }
            }
            Err(error) => return Err(error.to_string()),
        };
        Ok(Directory {
            target,
            attributes,
            made,
            mode,
        })
    }

    /// When nothing in it changes any more.
    async fn finish(&self, directory: &Directory) -> Copied {
        let Directory {
            target,
            attributes,
            made,
            mode,
        } = directory;
        self.keep_inode(target, made, attributes).await?;
        if self.preserve || mode.is_none() {
            return Ok(());
        }
        let change = AttributeChange {
            mode: *mode,
            ..AttributeChange::default()
        };
        let changed = self.fs.set_attributes(InodeId(made.inode), change).await;
        changed.map(|_| ()).map_err(|error| about(target, &error))
    }

    async fn one(self: Arc<Self>, found: Found, target: Vec<u8>) -> Copied {
        match kind(&found.attributes) {
            InodeKind::File => self.file(&found, &target).await,
            InodeKind::Symlink => self.symlink(&found, &target).await,
            _ => Err(format!(
                "{}: neither a file nor a directory, skipped",
                escape(&found.path)
            )),
        }
    }

    async fn symlink(&self, found: &Found, target: &[u8]) -> Copied {
        let fail = |error: cairn_client::Error| about(target, &error);
        let text = &found.attributes.symlink_target;
        match self.fs.symlink(text.clone(), target).await {
            Err(error) if error.code() == ErrorCode::AlreadyExists && self.replace => {}
            made => return self.keep_link(found, target, &made.map_err(fail)?).await,
        }
        let temporary = temporary_beside(target);
        let made = self.fs.symlink(text.clone(), &temporary).await;
        // The temporary name is nobody's concern.
        let made = made.map_err(|error| format!("{}: {}", escape(target), error.code().text()))?;
        let mode = RenameMode::Replace;
        let named = match self.keep_link(found, target, &made).await {
            Ok(()) => {
                let renamed = self.fs.rename(&temporary, target, mode).await;
                renamed.map(|_| ()).map_err(fail)
            }
            failed => failed,
        };
        if named.is_err() {
            let _ = self.fs.skipping_trash().unlink(&temporary).await;
        }
        named
    }

    /// Until it is complete the copy has no name and belongs to our session, with which it goes however this ends.
    async fn file(&self, source: &Found, target: &[u8]) -> Copied {
        let attributes = &source.attributes;
        // What lies in a tree replaces links, and never goes where they lead.
        let target = &match self.replace && source.depth == 0 {
            true => through_links(&self.fs, target).await?,
            false => target.to_vec(),
        };
        let replaced = match self.replace {
            true => {
                let asked = self.fs.stat_link(target).await;
                found(asked).map_err(|error| about(target, &error))?
            }
            false => None,
        };
        let replaced = replaced.filter(|replaced| kind(replaced) == InodeKind::File);
        if replaced
            .as_ref()
            .is_some_and(|there| there.inode == attributes.inode)
        {
            let (from, target) = (escape(&source.path), escape(target));
            return Err(format!("{from} and {target} are the same file"));
        }
        // All of it is read before it can go.
        let replaced = match replaced {
            Some(replaced) => Some(
                lists_of(&self.fs, replaced)
                    .await
                    .map_err(|error| about(target, &error))?,
            ),
            None => None,
        };
        let mode = match &replaced {
            Some(replaced) => replaced.attributes.mode & 0o700,
            None if self.preserve => attributes.mode & 0o700,
            None => attributes.mode & 0o777 & !self.umask,
        };
        let options = CopyOptions {
            mode: Some(mode),
            replication: replaced.as_ref().map_or(0, |it| it.attributes.replication),
            replace: self.replace,
        };
        let copy = self.fs.stage_copy(attributes, target, options).await;
        let copy = copy.map_err(|error| match error.subject() {
            Subject::Inode(_) => about(&source.path, &error),
            _ => about(target, &error),
        })?;
        self.keep_inode(&source.path, copy.attributes(), attributes)
            .await?;
        if let Some(replaced) = replaced.filter(|_| !self.preserve) {
            self.take_over(target, &replaced, copy.attributes()).await?;
        }
        let linked = copy.link().await;
        linked.map(drop).map_err(|error| about(target, &error))
    }

    /// What the file that goes leaves to the copy.
    async fn take_over(&self, target: &[u8], replaced: &AccessLists, made: &Attributes) -> Copied {
        let given = give(&self.fs, self.uid, replaced, made, Keeping::Replacement).await;
        given.map_err(|error| about(target, &error))
    }

    /// Links have no mode.
    async fn keep_link(&self, found: &Found, target: &[u8], made: &Attributes) -> Copied {
        if !self.preserve {
            return Ok(());
        }
        let attributes = &found.attributes;
        let owner = (self.uid == 0).then_some(attributes);
        let change = AttributeChange {
            uid: owner.map(|owner| owner.uid),
            gid: owner.map(|owner| owner.gid),
            atime_ns: Some(attributes.atime_ns),
            mtime_ns: Some(attributes.mtime_ns),
            ..AttributeChange::default()
        };
        let kept = self.fs.set_attributes(InodeId(made.inode), change).await;
        kept.map(|_| ()).map_err(|error| about(target, &error))
    }

    async fn keep_inode(&self, path: &[u8], made: &Attributes, attributes: &Attributes) -> Copied {
        let fail = |error: cairn_client::Error| about(path, &error);
        // First, because the mode may forbid it.
        if self.xattrs {
            let kept = copy_xattrs(&self.fs, attributes.inode.into(), made.inode.into()).await;
            kept.map_err(fail)?;
        }
        if self.preserve {
            let like = lists_of(&self.fs, attributes.clone()).await.map_err(fail)?;
            let given = give(&self.fs, self.uid, &like, made, Keeping::Copy).await;
            given.map_err(fail)?;
        }
        Ok(())
    }
}
