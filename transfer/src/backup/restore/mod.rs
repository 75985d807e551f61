//! Prepares the place into which a program restores, builds the tree that the index describes from
//! the program's copy, and publishes it.
//!
//! ```text
//! plan     what is selected, and what it needs    staging  the private directory, and the target
//! copy     finds names in the program's copy      build    makes the tree
//! rules    settings that are bound to paths       faults   what is left out
//! ```

mod build;
mod copy;
mod faults;
mod plan;
mod rules;
mod staging;

use std::collections::HashMap;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use cairn_client::{
    FileSystem, InodeId, InodeProperties, Place, Property, StoragePolicy, WriteOptions,
};
use cairn_protocol::space::size_with_unit;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use self::build::{Builder, attribute_change, finish_directory, set_xattrs};
use self::faults::Faults;
use self::plan::{Plan, Selection};
use self::staging::{BUILT, COPY, PRIVATE, Staging, TREE, Target};
use super::index::{Description, Entry, Index, Manifest, Named, Rules, Text};
use super::job::is_shielded;
use super::names::{self, Translation};
use crate::observer::Observer;
use crate::paths::{found, parent};
use crate::text::escape;

/// What remains to be done with a complete tree. A later attempt finds it in the private directory.
#[derive(Serialize, Deserialize)]
struct Built {
    parts: Vec<Text>,
    /// Only the rules of directories that the restore makes.
    rules: Vec<(Text, Rules)>,
    /// The description of the root directory, if the whole backup is restored there.
    root: Option<Entry>,
    fault_count: u64,
}

/// A restore that waits for its program.
pub struct Restore {
    fs: FileSystem,
    description: Description,
    selection: Selection,
    plan: Plan,
    target: Target,
    staging: Staging,
    translation: Translation,
    faults: Faults,
    built: Option<Built>,
}

async fn check_space(
    fs: &FileSystem,
    target: &Target,
    plan: &Plan,
    observer: &dyn Observer,
) -> Result<()> {
    let (above, needed) = (parent(&target.path), size_with_unit(plan.bytes));
    let limits = fs.limits(&above).await?;
    let allowances = [
        (limits.tightest_space, plan.bytes),
        (limits.tightest_names, plan.name_count),
    ];
    ensure!(
        allowances
            .iter()
            .all(|(left, wanted)| left.is_none_or(|it| it.remaining() >= *wanted)),
        "{}: Disk quota exceeded: the restore needs {needed} and {} names",
        escape(&above),
        plan.name_count
    );
    if let Some(free) = fs.writable_bytes().await?.filter(|it| *it < plan.bytes) {
        let free = size_with_unit(free);
        let text = format!("the backup has {needed}, and the cluster has space for {free}");
        ensure!(!plan.policies.is_empty(), text);
        observer.warn(&format!(
            "{text} in replicas, so it fits only if conversion keeps up"
        ));
    }
    Ok(())
}

/// The backup's manifest, its id, and the selection with what it needs.
fn examine(
    description: &Description,
    only: &[Vec<u8>],
    target: &Target,
) -> Result<(Manifest, String, Selection, Plan)> {
    match description {
        Description::Index(index) => {
            let selection = Selection::parse(only, index.manifest.path.bytes())?;
            let plan = Plan::of(index, &selection, target.is_root())?;
            let id = Sha256::new_with_prefix(&index.seal).chain_update(selection.0.join(&0));
            Ok((
                index.manifest.clone(),
                hex::encode(id.finalize()),
                selection,
                plan,
            ))
        }
        Description::Totals(old) => {
            ensure!(
                only.is_empty(),
                "--only needs an index, which a backup of release 0.5.0 lacks: restore it whole, or extract the part with the program alone"
            );
            let (manifest, selection) = (old.common(), Selection::parse(&[], b"")?);
            let plan = Plan {
                ids: manifest.names.keys().copied().collect(),
                bytes: old.allocated_bytes,
                policies: old.storage_policies()?,
                parts: Vec::from_iter((!target.is_root()).then(Vec::new)),
                ..Plan::default()
            };
            Ok((manifest, old.id(), selection, plan))
        }
    }
}

impl Restore {
    /// Checks the target, and registers the names of the owners. `path` stands for the top of the
    /// backup, and `only` has paths within it. Blocks while it reads the index.
    pub async fn begin(
        fs: &FileSystem,
        description: Description,
        (path, only): (&[u8], &[Vec<u8>]),
        observer: Arc<dyn Observer>,
    ) -> Result<Self> {
        let fs = fs.skipping_trash();
        let target = Target::resolve(&fs, path).await?;
        let (mut manifest, id, selection, plan) = examine(&description, only, &target)?;
        let earlier = Staging::resume(&target, &id).await?;
        let built = match &earlier {
            Some(staging) => found(fs.read_file(staging.place(BUILT)).await)?,
            None => None,
        };
        if built.is_none() {
            for part in &plan.parts {
                target.check(part).await?;
            }
        }
        if earlier.is_none() {
            // An existing target stays only if a part is restored into it.
            let above = match selection.is_whole() {
                true => parent(&target.path),
                false => target.path.clone(),
            };
            ensure!(
                !manifest.is_shielded || is_shielded(&fs, &above).await?,
                "a directory above {} kept other users out, and none above {} does: restore below one that you make with `dfs mkdir -m 700`",
                escape(manifest.path.bytes()),
                escape(&target.path)
            );
            check_space(&fs, &target, &plan, &*observer).await?;
        }
        manifest.names.retain(|id, _| plan.ids.contains(id));
        let translation = names::register(&fs, &manifest, &*observer).await?;
        let staging = match earlier {
            Some(staging) => staging,
            None => Staging::create(&target, &id).await?,
        };
        let faults = Faults::new(target.path.clone(), observer);
        for gap in &manifest.gaps {
            faults.report(
                b"",
                &format!("the backup is partial: {}", escape(gap.as_bytes())),
            );
        }
        Ok(Self {
            fs,
            description,
            selection,
            plan,
            target,
            staging,
            translation,
            faults,
            built: built.map(|it| serde_json::from_slice(&it)).transpose()?,
        })
    }

    /// Whether the program must run. An earlier attempt may have come further than that.
    pub fn needs_program(&self) -> bool {
        self.built.is_none()
    }

    /// Whether every file is checked, so that the program's own success does not matter.
    pub fn has_index(&self) -> bool {
        matches!(self.description, Description::Index(_))
    }

    /// The paths that the program must restore, without a leading slash; `None` for all.
    pub fn members(&self) -> Option<&[Vec<u8>]> {
        self.plan.members.as_deref()
    }

    /// The directory that hides the files until they are published.
    pub fn private_directory(&self) -> &[u8] {
        &self.staging.path
    }

    /// Prepares the program's working directory, and ties the client of its mount to this attempt.
    /// Returns its name in the private directory, and its inode. With `resumes`, the files of an earlier
    /// attempt stay.
    pub async fn admit(
        &self,
        client: &FileSystem,
        resumes: bool,
    ) -> Result<(&'static str, InodeId)> {
        self.staging.admit(client).await?;
        found(self.fs.remove_tree(self.staging.place(TREE)).await)?;
        let top = match found(self.fs.stat_link(self.staging.place(COPY)).await)? {
            Some(earlier) if resumes => earlier.inode.into(),
            _ => self.staging.renew(COPY).await?.inode.into(),
        };
        // Files are then converted while others arrive. The build reports a policy that is refused.
        for (place, policy) in &self.plan.policies {
            let _ = self.set_policy(top, place, *policy).await;
        }
        Ok((COPY, top))
    }

    async fn set_policy(
        &self,
        mut directory: InodeId,
        path: &[u8],
        policy: StoragePolicy,
    ) -> Result<()> {
        for name in path.split(|it| *it == b'/').filter(|it| !it.is_empty()) {
            let place = Place::entry(directory, name);
            directory = match found(self.fs.stat_link(&place).await)? {
                Some(earlier) => earlier.inode.into(),
                None => self.fs.mkdir(place, PRIVATE).await?.inode.into(),
            };
        }
        let values = InodeProperties {
            storage_policy: Some(policy),
            ..InodeProperties::default()
        };
        let mask = [Property::StoragePolicy];
        Ok(self
            .fs
            .set_properties(directory, &values, &mask)
            .await
            .map(drop)?)
    }

    /// This cluster's ids for the backup's users, and for its groups. Programs set owners, and a
    /// cluster refuses an id that it has not assigned.
    pub fn ids(&self) -> (HashMap<u32, u32>, HashMap<u32, u32>) {
        (
            self.translation.users.clone(),
            self.translation.groups.clone(),
        )
    }

    /// Builds the tree and publishes it. Returns how many names and settings it has reported as left out.
    pub async fn finish(mut self) -> Result<u64> {
        let built = match self.built.take() {
            Some(built) => built,
            None => self.build().await?,
        };
        let (fs, count_before) = (&self.fs, self.faults.count());
        // The root's permissions may be all that protects the names in it.
        if let Some(root) = &built.root {
            set_xattrs(fs, InodeId::ROOT, root).await?;
            fs.set_attributes(InodeId::ROOT, attribute_change(root))
                .await?;
        }
        for part in &built.parts {
            self.staging.publish(&self.target, part.bytes()).await?;
        }
        let root_attributes = built.root.as_ref().map(attribute_change);
        if let Some(entry) = built.root {
            let named = Named {
                entry,
                path: Vec::new(),
                depth: 0,
            };
            finish_directory(fs, &self.faults, InodeId::ROOT, &named).await?;
        }
        for (path, rules) in &built.rules {
            rules::set(fs, &self.faults, &self.target, (path.bytes(), rules)).await?;
        }
        if let Some(id) = self.translation.placeholder {
            let retired = fs.retire_name(id).await;
            self.faults.check(b"", retired.context("a retired owner"))?;
        }
        self.staging.remove().await?;
        if let Some(change) = root_attributes {
            fs.set_attributes(InodeId::ROOT, change).await?;
        }
        Ok(built.fault_count + self.faults.count() - count_before)
    }

    async fn build(&self) -> Result<Built> {
        let copy = self.fs.stat_link(self.staging.place(COPY)).await?;
        let built = match &self.description {
            Description::Index(index) => self.build_from(index, &self.plan, copy.inode).await?,
            Description::Totals(old) => {
                let index = old.index(&self.fs, &copy, &self.translation).await?;
                let plan = Plan::of(&index, &self.selection, self.target.is_root())?;
                self.build_from(&index, &plan, copy.inode).await?
            }
        };
        let (place, text) = (self.staging.place(BUILT), serde_json::to_vec(&built)?);
        self.fs
            .write_file(place, text.into(), &WriteOptions::default())
            .await?;
        Ok(built)
    }

    async fn build_from(&self, index: &Index, plan: &Plan, copy: u64) -> Result<Built> {
        let tree = self.staging.renew(TREE).await?.inode.into();
        let builder = Builder::new(&self.fs, &self.faults, tree, copy.into()).await?;
        let translation = self.has_index().then_some(&self.translation);
        let outcome = builder.run(index, &self.selection, translation).await?;
        if outcome.has_no_data {
            bail!("the program has restored no file rightly");
        }
        for part in &plan.parts {
            self.target.check(part).await?;
        }
        let mut rules = Vec::new();
        for (path, own) in outcome.rules {
            // A directory above the selection keeps its settings if it exists.
            if self.selection.contains(path.bytes())
                || self.target.follow(path.bytes()).await?.2.is_none()
            {
                rules.push((path, own));
            }
        }
        Ok(Built {
            parts: plan.parts.iter().map(|it| Text::new(it)).collect(),
            rules,
            root: outcome
                .top
                .filter(|_| self.target.is_root() && self.selection.is_whole()),
            fault_count: self.faults.count(),
        })
    }
}
