//! Carries what S3 shows beyond attributes: object records, implicit directories, and the policy
//! and CORS rules of buckets. Only the superuser can read them.

use anyhow::Result;
use cairn_client::{Attributes, ErrorCode, FileSystem, InodeId, InodeKind, XattrMode, join};
use cairn_protocol::messages::bucket::{BucketIdentity, BucketSetting, CORS_XATTR, POLICY_XATTR};
use cairn_protocol::messages::object_state::{OBJECT_STATE_XATTR, ObjectState};
use cairn_protocol::snapshot::live_inode;
use prost::Message;

use super::Run;
use super::metadata::Wanted;
use super::walk::Visit;
use crate::losses::{Attribute, Loss};
use crate::report::in_source;
use crate::text::escape;
use crate::tree::Entry;

/// The two live directories of a mirror.
pub(crate) struct Sides {
    pub(crate) source: Side,
    pub(crate) target: Side,
    pub(crate) carries_objects: bool,
    /// A restore leaves the policies of buckets out.
    pub(crate) ignores_policies: bool,
    /// The base was made without them, so unchanged files need them too.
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

pub(super) fn backfills(run: &Run) -> bool {
    run.sides.as_ref().is_some_and(|it| it.backfills)
}

/// `None` if the run or the kind of entry has none.
pub(super) async fn of_source(run: &Run, source: &Entry) -> Result<Option<ObjectState>> {
    match (&run.sides, source.kind()) {
        (Some(sides), InodeKind::File | InodeKind::Directory) if sides.carries_objects => {
            in_source(Box::pin(sides.source.state(source)).await).map(Some)
        }
        _ => Ok(None),
    }
}

/// Gives an unchanged file its record. It removes none: after a switch, only the target has them.
pub(super) async fn backfill(visit: &Visit, source: &Entry, copy: &Entry) -> Result<bool> {
    match (&visit.run.sides, of_source(&visit.run, source).await?) {
        (Some(sides), Some(state)) if !state.record.is_empty() => {
            Box::pin(sides.carry(visit, source, state, copy)).await
        }
        _ => Ok(false),
    }
}

/// Gives a copy the state of its source. Returns whether they differed.
pub(super) async fn carry(visit: &Visit, wanted: &Wanted, copy: &Entry) -> Result<bool> {
    match (&visit.run.sides, &wanted.object) {
        (Some(sides), Some(state)) => {
            Box::pin(sides.carry(visit, &wanted.source, state.clone(), copy)).await
        }
        _ => Ok(false),
    }
}

/// Outside a mirror, only a file with S3 headers gets its record, without which they do not apply.
pub(super) async fn keep_headers(visit: &Visit, wanted: &mut Wanted, copy: &Entry) -> Result<()> {
    let run = &visit.run;
    if run.sides.is_some()
        || run.owners.has_local_target()
        || !wanted.xattrs.contains_key(&b"user.s3.headers"[..])
    {
        return Ok(());
    }
    let target = visit.writable().await?;
    let state = in_source(visit.source.object_state(&wanted.source).await)?;
    if state.is_none()
        || target
            .set_xattr(copy, OBJECT_STATE_XATTR.as_bytes(), state.as_deref())
            .await?
            .is_some()
    {
        let cause = "only root preserves it, between clusters at feature level 15";
        wanted
            .losses
            .push(Loss::warning(Attribute::ObjectMetadata, cause));
    }
    Ok(())
}

impl Sides {
    async fn carry(
        &self,
        visit: &Visit,
        source: &Entry,
        mut new: ObjectState,
        copy: &Entry,
    ) -> Result<bool> {
        let (run, mut old) = (&visit.run, self.target.state(copy).await?);
        let is_rollback = run.base.as_ref().is_some_and(|it| it.is_rollback);
        let mut differs = (&new.record, new.is_implicit) != (&old.record, old.is_implicit);
        for (name, mut wanted, current) in [
            (CORS_XATTR, new.cors.take(), old.cors.take()),
            (POLICY_XATTR, new.policy.take(), old.policy.take()),
        ] {
            if (is_rollback && wanted == current) || (self.ignores_policies && name == POLICY_XATTR)
            {
                continue;
            }
            if let Some(setting) = wanted {
                wanted = self
                    .rebind(visit, *setting, current.as_deref(), [source, copy])
                    .await?
                    .map(Box::new);
            }
            differs |= wanted != current;
            if wanted != current && !run.options.is_dry_run {
                self.target.store(copy, name, wanted.as_deref()).await?;
            }
        }
        if (differs || new != old) && !run.options.is_dry_run {
            self.target
                .store(copy, OBJECT_STATE_XATTR, Some(&new))
                .await?;
        }
        Ok(differs)
    }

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
