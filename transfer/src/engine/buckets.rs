//! Carries the policy and the CORS rules of a mirror's buckets. Only the superuser can read them.

use anyhow::Result;
use cairn_client::{Attributes, ErrorCode, FileSystem, InodeId, XattrMode, join};
use cairn_protocol::messages::bucket::{BucketIdentity, BucketSetting, CORS_XATTR, POLICY_XATTR};
use cairn_protocol::messages::object_state::{OBJECT_STATE_XATTR, ObjectState};
use cairn_protocol::snapshot::live_inode;
use prost::Message;

use super::walk::Visit;
use crate::report::in_source;
use crate::text::escape;
use crate::tree::Entry;

/// The two live directories of a mirror.
pub(crate) struct Sides {
    pub(crate) source: Side,
    pub(crate) target: Side,
    /// The base was made without object records, so unchanged files need them too.
    pub(crate) backfills: bool,
    /// What HDFS clients of the source see in a file without a block size.
    pub(crate) default_block_size: u64,
}

pub(crate) struct Side {
    pub(crate) fs: FileSystem,
    pub(crate) top: Vec<u8>,
}

impl Side {
    async fn state(&self, entry: &Entry) -> Result<ObjectState> {
        let value = self
            .fs
            .get_xattr(InodeId(entry.attributes.inode), OBJECT_STATE_XATTR, false);
        Ok(ObjectState::decode(value.await?.as_slice())?)
    }

    async fn store(&self, entry: &Entry, name: &str, value: Option<&impl Message>) -> Result<()> {
        let inode = InodeId(entry.attributes.inode);
        match value.map(Message::encode_to_vec) {
            Some(value) => {
                self.fs
                    .set_xattr(inode, name, value, XattrMode::Set, false)
                    .await?
            }
            None => self.fs.remove_xattr(inode, name, false).await?,
        }
        Ok(())
    }

    fn path(&self, below: &[u8]) -> String {
        let path = if below.is_empty() {
            &self.top
        } else {
            &join(&self.top, below)
        };
        String::from_utf8_lossy(path).into_owned()
    }

    /// The identity of a directory as the bucket at a path; `None` if the path leads elsewhere.
    async fn identity(&self, path: &str, directory: &Attributes) -> Result<Option<BucketIdentity>> {
        let (entry, found) = match tokio::try_join!(self.fs.stat_link(path), self.fs.stat(path)) {
            Err(error)
                if matches!(error.code(), ErrorCode::NotFound | ErrorCode::NotADirectory) =>
            {
                return Ok(None);
            }
            both => both?,
        };
        Ok(
            (found.inode == live_inode(directory.inode)).then(|| BucketIdentity {
                path: path.to_owned(),
                entry: entry.inode,
                directory: found.inode,
                parent: found.parent,
                uid: found.uid,
            }),
        )
    }
}

/// Gives a directory the settings of its source. Returns whether they differed.
pub(super) async fn carry(
    sides: &Sides,
    visit: &Visit,
    source: &Entry,
    copy: &Entry,
) -> Result<bool> {
    let new = in_source(sides.source.state(source).await)?;
    let (run, old) = (&visit.run, sides.target.state(copy).await?);
    let is_rollback = run.base.as_ref().is_some_and(|it| it.is_rollback);
    let mut differs = false;
    for (name, mut wanted, current) in [
        (CORS_XATTR, new.cors, old.cors),
        (POLICY_XATTR, new.policy, old.policy),
    ] {
        if is_rollback && wanted == current {
            continue;
        }
        if let Some(setting) = wanted {
            let rebound = sides.rebind(visit, *setting, current.as_deref(), [source, copy]);
            wanted = rebound.await?.map(Box::new);
        }
        differs |= wanted != current;
        if wanted != current && !run.options.is_dry_run {
            sides.target.store(copy, name, wanted.as_deref()).await?;
        }
    }
    Ok(differs)
}

impl Sides {
    /// The same setting for the target's bucket. `None` if a rename or a new owner has ended it in
    /// the source: the copy must not publish what the source does not.
    async fn rebind(
        &self,
        visit: &Visit,
        setting: BucketSetting,
        current: Option<&BucketSetting>,
        entries: [&Entry; 2],
    ) -> Result<Option<BucketSetting>> {
        let (old, [source, copy]) = (&setting.identity, entries.map(|it| &it.attributes));
        let is_direct = old.path == self.source.path(&visit.path);
        let applies = if is_direct && !visit.path.is_empty() {
            [old.entry, old.directory, old.parent]
                == [source.inode, source.inode, source.parent].map(live_inode)
        } else {
            // The snapshot has neither the parent of its top, nor the links from outside.
            in_source(self.source.identity(&old.path, source).await)?.as_ref() == Some(old)
        };
        if !applies || old.uid != source.uid {
            return Ok(None);
        }
        let own = self.target.path(&visit.path);
        let paths = [
            (!is_direct).then_some(&old.path),
            current.map(|it| &it.identity.path),
            Some(&own),
        ];
        for path in paths.into_iter().flatten() {
            let Some(identity) = self.target.identity(path, copy).await? else {
                continue;
            };
            if !is_direct && *path == own && own != old.path {
                let [link, own] = [&old.path, &own].map(|it| escape(it.as_bytes()));
                visit.run.report.observer().warn(&format!("the target has no link {link}, so that bucket's policy and CORS rules apply to {own}"));
            }
            let document = renamed(&setting.document, [&old.path, path]);
            return Ok(Some(BucketSetting { identity, document }));
        }
        Ok(None)
    }
}

/// Each resource of a policy starts with the name of its bucket.
fn renamed(document: &str, paths: [&str; 2]) -> String {
    let [old, new] =
        paths.map(|it| format!("\"arn:aws:s3:::{}", it.rsplit('/').next().unwrap_or(it)));
    document.replace(&old, &new)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_policy_names_the_bucket_of_the_target() {
        let policy = |name| format!(r#"["arn:aws:s3:::{name}","arn:aws:s3:::{name}/west/*"]"#);
        assert_eq!(
            super::renamed(&policy("west"), ["/buckets/west", "/s3/east"]),
            policy("east")
        );
    }
}
