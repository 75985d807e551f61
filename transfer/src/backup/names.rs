//! Carries the ids of a name table by their names, with the identities that may log in under them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::{Context, Result, bail};
use cairn_client::{Caller, ErrorCode, FileSystem};
use cairn_protocol::Method;
use cairn_protocol::messages::binding::{
    BoundIdentity, ListBindingsReply, ListBindingsRequest, SetBindingReply, SetBindingRequest,
};
use cairn_protocol::messages::names::NameKind;
use cairn_protocol::names::is_table_id;

use super::index::{Entry, Manifest, Name};
use crate::observer::Observer;
use crate::owners::{GROUP_MARK, IdKind, Owners, SourceIds};

type Bindings = HashMap<String, Vec<(String, String)>>;

async fn bindings(fs: &FileSystem) -> Result<Bindings> {
    let (mut request, mut all) = (ListBindingsRequest::default(), Bindings::new());
    request.caller = fs.asker();
    loop {
        let page: ListBindingsReply = match fs.internal().call(Method::ListBindings, &request).await
        {
            // A cluster without tokens has no logins.
            Err(error) if error.code() == ErrorCode::NotSupported => return Ok(all),
            page => page?,
        };
        if page.bindings.is_empty() {
            return Ok(all);
        }
        for binding in page.bindings {
            let identities = binding
                .identities
                .into_iter()
                .map(|it| (it.issuer, it.subject));
            all.insert(binding.user.clone(), identities.collect());
            request.after = binding.user;
        }
    }
}

pub(super) async fn describe(
    fs: &FileSystem,
    ids: BTreeSet<u32>,
) -> Result<BTreeMap<u32, Option<Name>>> {
    let (ids, mut bound) = (Vec::from_iter(ids), bindings(fs).await?);
    let mut names = BTreeMap::from_iter(ids.iter().map(|it| (*it, None)));
    for entry in fs.look_up_names(&[], &ids).await? {
        let is_group = entry.kind() == NameKind::Group;
        let identities = (!is_group)
            .then(|| bound.remove(&entry.name))
            .flatten()
            .unwrap_or_default();
        names.insert(
            entry.id,
            Some(Name {
                name: entry.name,
                is_group,
                identities,
            }),
        );
    }
    Ok(names)
}

/// The ids of this cluster for those of a backup.
#[derive(Default)]
pub(super) struct Translation {
    pub(super) users: HashMap<u32, u32>,
    pub(super) groups: HashMap<u32, u32>,
    /// The one id that stands for all without a name, of which any user's ACLs can have thousands.
    /// It is retired when the restore is complete.
    pub(super) placeholder: Option<u32>,
}

impl Translation {
    /// Fails for an id of a name table that has no translation: here it may mean another user.
    pub(super) fn apply(&self, entry: &mut Entry) -> Result<()> {
        let mut unknown = None;
        entry.map_ids(|kind, id| {
            // A user can put the id of a group into an ACL's entry for a user.
            let as_user = self.users.get(&id).filter(|_| kind == IdKind::User);
            let own = as_user.or(self.groups.get(&id)).copied();
            unknown = unknown.or((is_table_id(id) && own.is_none()).then_some(id));
            own.unwrap_or(id)
        });
        match unknown {
            Some(id) => bail!("the backup does not say whose id {id} is"),
            None => Ok(()),
        }
    }
}

/// Fails if a name belongs to another person here. Returns the users who are not bound yet.
async fn check_bindings<'a>(
    fs: &FileSystem,
    manifest: &'a Manifest,
    observer: &dyn Observer,
) -> Result<Vec<&'a Name>> {
    let (bound, mut unbound) = (bindings(fs).await?, Vec::new());
    for user in manifest.names.values().flatten().filter(|it| !it.is_group) {
        let show = |it: &(String, String)| BoundIdentity::new(&it.0, &it.1);
        let name = user.name.escape_debug();
        match (
            user.identities.first(),
            bound.get(&user.name).and_then(|it| it.first()),
        ) {
            (_, None) => unbound.push(user),
            (None, Some(now)) => observer.warn(&format!(
                "the backup does not say who {name} was; here those files go to {}",
                show(now)
            )),
            (Some(was), Some(now))
                if !bound[&user.name]
                    .iter()
                    .any(|it| user.identities.contains(it)) =>
            {
                bail!(
                    "in the backup {name} is {}, but here it is {}. If that is one person, run `dfs admin binding add` with the former",
                    show(was),
                    show(now)
                )
            }
            _ => {}
        }
    }
    Ok(unbound)
}

/// Registers the backup's names, and binds those that were bound.
pub(super) async fn register(
    fs: &FileSystem,
    manifest: &Manifest,
    observer: &dyn Observer,
) -> Result<Translation> {
    let unbound = check_bindings(fs, manifest, observer).await?;
    let owners = Owners::new(
        SourceIds::Imported,
        Some(fs.clone()),
        Caller::default(),
        false,
    );
    let mut translation = Translation::default();
    for (&id, entry) in &manifest.names {
        let name = match entry {
            Some(it) if it.is_group => format!("{GROUP_MARK}{}", it.name),
            Some(it) => it.name.clone(),
            // Ids are never reused, so in the same cluster this one still belongs to no user.
            None if manifest.cluster == fs.cluster_id()
                && fs.look_up_names(&[], &[id]).await?.is_empty() =>
            {
                translation.users.insert(id, id);
                translation.groups.insert(id, id);
                continue;
            }
            None => format!("retired-{}", manifest.time_ms),
        };
        let mut record = format!("{id} {name}\n");
        let failed = || format!("the name {name:?} of the backup cannot be registered here");
        if !name.starts_with(GROUP_MARK) {
            let uid = owners
                .map(IdKind::User, id, &mut record)
                .await?
                .id()
                .with_context(failed)?;
            translation.users.insert(id, uid);
            translation.placeholder = translation.placeholder.or(entry.is_none().then_some(uid));
        }
        let gid = owners
            .map(IdKind::Group, id, &mut record)
            .await?
            .id()
            .with_context(failed)?;
        translation.groups.insert(id, gid);
    }
    for user in unbound {
        for (issuer, subject) in &user.identities {
            let mut request = SetBindingRequest::default();
            (request.caller, request.user, request.adds) = (fs.asker(), user.name.clone(), true);
            request.identity = Some(BoundIdentity::new(issuer, subject));
            let bound = fs.internal().call(Method::SetBinding, &request).await;
            match bound {
                // The cluster has no logins, or other issuers.
                Err(error)
                    if matches!(
                        error.code(),
                        ErrorCode::NotSupported | ErrorCode::InvalidArgument
                    ) =>
                {
                    observer.warn(&format!("{:?} is not bound to its former identity, so the first login under that name gets its files: {error}", user.name));
                }
                bound => {
                    let _: SetBindingReply =
                        bound.with_context(|| format!("bind {:?}", user.name))?;
                }
            }
        }
    }
    Ok(translation)
}
