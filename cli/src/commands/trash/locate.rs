//! Finds deleted files by the paths that a user knew them by: through a mount, through symbolic
//! links, or by a pattern.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use cairn_client::{TrashFilter, TrashPage, glob, normalise};
use cairn_transfer::mounted::{Overlap, overlaps};
use globset::GlobMatcher;

use crate::paths::{base_name, join, parent};
use crate::session::Session;

/// One meaning of a typed path.
#[derive(Clone)]
pub(super) struct Scope {
    pub(super) path: Vec<u8>,
    /// Matches paths relative to `path`.
    pattern: Option<GlobMatcher>,
}

impl Scope {
    /// The first meaning: the cluster's path, as typed.
    pub(super) fn literal(session: &Session, typed: &OsStr) -> anyhow::Result<Self> {
        let path = normalise(&session.path(typed)?)?;
        Ok(Self {
            path,
            pattern: None,
        })
    }

    /// The other meanings, in the order in which to try them.
    pub(super) async fn alternatives(
        session: &Session,
        typed: &OsStr,
    ) -> anyhow::Result<Vec<Self>> {
        let literal = Self::literal(session, typed)?.path;
        let mut scopes = Vec::new();
        for path in [Some(literal.clone()), through_mount(session, typed).await]
            .into_iter()
            .flatten()
        {
            let mut paths = vec![
                path.clone(),
                resolve_parent(session, &path).await,
                resolve(session, &path).await,
            ];
            paths.dedup();
            paths.retain(|it| *it != literal);
            scopes.extend(paths.into_iter().map(|path| Self {
                path,
                pattern: None,
            }));
            if glob::has_pattern(&path) {
                let first = path
                    .iter()
                    .position(|byte| b"*?[{\\".contains(byte))
                    .unwrap_or(0);
                let slash = path[..first]
                    .iter()
                    .rposition(|&byte| byte == b'/')
                    .unwrap_or(0);
                if let Ok(pattern) = glob::matcher(&path[slash + 1..]) {
                    let path = resolve(session, &path[..=slash]).await;
                    scopes.push(Self {
                        path,
                        pattern: Some(pattern),
                    });
                }
            }
        }
        Ok(scopes)
    }

    pub(super) fn has_pattern(&self) -> bool {
        self.pattern.is_some()
    }

    /// Whether a path is one that this names, or lies below one.
    pub(super) fn contains(&self, path: &[u8]) -> bool {
        let Ok(below) =
            Path::new(OsStr::from_bytes(path)).strip_prefix(OsStr::from_bytes(&self.path))
        else {
            return false;
        };
        let mut prefixes = below.ancestors().filter(|it| !it.as_os_str().is_empty());
        self.pattern
            .as_ref()
            .is_none_or(|pattern| prefixes.any(|it| pattern.is_match(it)))
    }

    pub(super) async fn list(
        &self,
        session: &Session,
        complete: bool,
        filter: TrashFilter,
    ) -> anyhow::Result<TrashPage> {
        let mut page = session
            .fs
            .list_trash_matching(&self.path, complete || self.has_pattern(), filter)
            .await?;
        page.entries.retain(|entry| self.contains(&entry.path));
        Ok(page)
    }
}

/// The cluster's path for a local one that leads into a mount of this cluster.
pub(super) async fn through_mount(session: &Session, typed: &OsStr) -> Option<Vec<u8>> {
    crate::paths::check_local(typed).ok()?;
    let local = std::path::absolute(typed).ok()?;
    // From the top, because the rest may be deleted, or hold links that only the cluster resolves.
    for above in Vec::from_iter(local.ancestors()).into_iter().rev() {
        if let Some(Overlap::Within(path)) = overlaps(&session.fs, above).await.first() {
            let rest = local.strip_prefix(above).ok()?.as_os_str().as_bytes();
            return normalise(&join(path, rest)).ok();
        }
    }
    None
}

/// Like [`resolve`], but the last name is not followed.
pub(super) async fn resolve_parent(session: &Session, path: &[u8]) -> Vec<u8> {
    match path {
        b"/" => path.to_vec(),
        _ => join(&resolve(session, &parent(path)).await, &base_name(path)),
    }
}

/// Follows the symbolic links that exist in a path. Neither the path nor their targets need exist.
async fn resolve(session: &Session, path: &[u8]) -> Vec<u8> {
    // A link that was made on a mount may spell out the mount point.
    let translate = |target: Vec<u8>| async move {
        let inside = through_mount(session, OsStr::from_bytes(&target)).await;
        inside.unwrap_or(target)
    };
    let real = session.fs.follow_links(path, |_| true, translate).await;
    real.unwrap_or_else(|_| path.to_vec())
}

/// The path of the newest entry with the same name elsewhere: its directory may have been renamed.
pub(super) async fn namesake(session: &Session, path: &[u8]) -> Option<Vec<u8>> {
    let (name, mut cursor) = (base_name(path), 0);
    loop {
        let page = session
            .fs
            .search_trash("/", &String::from_utf8_lossy(&name), cursor)
            .await
            .ok()?;
        if let Some(entry) = page
            .entries
            .into_iter()
            .find(|it| base_name(&it.path) == name)
        {
            return Some(entry.path).filter(|found| found != path);
        }
        cursor = page.next?;
    }
}
