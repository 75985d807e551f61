//! Permissions, owners, times, replication, ACLs and extended attributes.

use cairn_client::acl::letters;

use super::call::Call;
use super::names::mode;
use crate::hadoop::{AclChange, Exception, Refusal, Result};
use crate::hdfs::messages::namenode::{
    AclEntry, AclRequest, AclStatus, AclStatusReply, BooleanReply, PathNumberRequest, PathRequest,
    Permission, SetOwnerRequest, SetPermissionRequest, SetQuotaRequest, SetTimesRequest, Xattr,
    XattrsReply, XattrsRequest,
};

/// `AclEntryTypeProto` and `XAttrNamespaceProto`, by number.
const ACL_KINDS: [&str; 4] = ["user", "group", "mask", "other"];
const XATTR_NAMESPACES: [&str; 5] = ["user.", "trusted.", "security.", "system.", "raw."];

/// `XAttrSetFlagProto`.
const XATTR_CREATE: u32 = 1;
const XATTR_REPLACE: u32 = 2;

fn invalid(message: impl Into<String>) -> Refusal {
    Refusal::new(Exception::HadoopIllegalArgument, message)
}

pub(super) async fn set_permission(call: &mut Call, request: SetPermissionRequest) -> Result<()> {
    let (path, mode) = (&*call.path(&request.path).await?, mode(&request.permission));
    call.details = Some(format!("permission={mode:o}"));
    call.user.set_permission(path, mode).await
}

pub(super) async fn set_owner(call: &mut Call, request: SetOwnerRequest) -> Result<()> {
    let path = &*call.path(&request.path).await?;
    let [owner, group] =
        [&request.user, &request.group].map(|name| name.as_deref().filter(|name| !name.is_empty()));
    call.details = Some(format!(
        "owner={:.255} group={:.255}",
        owner.unwrap_or_default(),
        group.unwrap_or_default()
    ));
    call.user.set_owner(path, owner, group).await
}

pub(super) async fn set_quota(call: &mut Call, request: SetQuotaRequest) -> Result<()> {
    let path = &*call.path(&request.path).await?;
    if request.storage_type.is_some() {
        return Err(Refusal::unsupported(
            "quotas by storage type are not supported",
        ));
    }
    call.details = Some(format!(
        "namespacequota={} storagespacequota={}",
        request.names, request.space
    ));
    call.user
        .set_quota(path, request.names, request.space)
        .await
}

pub(super) async fn set_times(call: &mut Call, request: SetTimesRequest) -> Result<()> {
    let path = &*call.path(&request.path).await?;
    // -1 leaves a time as it is.
    let [mtime, atime] = [request.mtime, request.atime]
        .map(|time| Some(time.cast_signed()).filter(|time| *time != -1));
    call.user.set_times(path, mtime, atime).await
}

pub(super) async fn set_replication(
    call: &mut Call,
    request: PathNumberRequest,
) -> Result<BooleanReply> {
    let (path, replication) = (
        &*call.path(&request.path).await?,
        u32::try_from(request.value).unwrap_or(u32::MAX),
    );
    call.details = Some(format!("replication={replication}"));
    Ok(BooleanReply {
        result: call.user.set_replication(path, replication).await?,
    })
}

pub(super) async fn acl_status(call: &mut Call, request: PathRequest) -> Result<AclStatusReply> {
    let path = &*call.path(&request.path).await?;
    let (status, entries) = call.user.acl_status(path).await?;
    let status = AclStatus {
        owner: status.owner,
        group: status.group,
        sticky: status.permission & 0o1000 != 0,
        entries: entries.iter().filter_map(|text| acl_entry(text)).collect(),
        permission: Some(Permission {
            bits: status.permission,
        }),
    };
    Ok(AclStatusReply { status })
}

/// From the text form, `default:user:ada:rw-`.
fn acl_entry(text: &str) -> Option<AclEntry> {
    let default = text.strip_prefix("default:");
    let (kind, rest) = default.unwrap_or(text).split_once(':')?;
    let (name, permissions) = rest.rsplit_once(':')?;
    Some(AclEntry {
        kind: ACL_KINDS.iter().position(|known| *known == kind)? as u32,
        scope: default.is_some().into(),
        permissions: permissions
            .chars()
            .fold(0, |bits, letter| bits << 1 | u32::from(letter != '-')),
        name: (!name.is_empty()).then(|| name.to_owned()),
    })
}

/// To the text form.
fn acl_spec(entries: &[AclEntry]) -> Result<String> {
    let text = |entry: &AclEntry| {
        let name = entry.name.as_deref().unwrap_or_default();
        let kind = ACL_KINDS
            .get(entry.kind as usize)
            .filter(|_| !name.contains([':', ',']));
        let kind = kind.ok_or_else(|| {
            invalid("an ACL entry of an unknown type, or with ':' or ',' in its name")
        })?;
        let scope = if entry.scope == 0 { "" } else { "default:" };
        Ok(format!(
            "{scope}{kind}:{name}:{}",
            letters((entry.permissions & 7) as u16)
        ))
    };
    Ok(entries
        .iter()
        .map(text)
        .collect::<Result<Vec<_>>>()?
        .join(","))
}

async fn change_acl(
    call: &mut Call,
    request: AclRequest,
    change: fn(&str) -> AclChange<'_>,
) -> Result<()> {
    let (path, spec) = (
        &*call.path(&request.path).await?,
        acl_spec(&request.entries)?,
    );
    call.details = (!spec.is_empty()).then(|| format!("aclspec={spec:.4096}"));
    let changed = call.user.change_acl(path, change(&spec)).await;
    // Only WebHDFS has a text form that can be malformed. Here the entries themselves are invalid.
    changed.map_err(|refusal| match refusal.exception {
        Exception::IllegalArgument => Refusal::new(Exception::Acl, refusal.message),
        _ => refusal,
    })
}

pub(super) async fn set_acl(call: &mut Call, request: AclRequest) -> Result<()> {
    change_acl(call, request, |spec| AclChange::Set(spec)).await
}

pub(super) async fn modify_acl(call: &mut Call, request: AclRequest) -> Result<()> {
    change_acl(call, request, |spec| AclChange::Modify(spec)).await
}

pub(super) async fn remove_acl_entries(call: &mut Call, request: AclRequest) -> Result<()> {
    change_acl(call, request, |spec| AclChange::RemoveEntries(spec)).await
}

pub(super) async fn remove_default_acl(call: &mut Call, request: AclRequest) -> Result<()> {
    change_acl(call, request, |_| AclChange::RemoveDefault).await
}

pub(super) async fn remove_acl(call: &mut Call, request: AclRequest) -> Result<()> {
    change_acl(call, request, |_| AclChange::RemoveAll).await
}

fn xattr_name(xattr: &Xattr) -> Result<Vec<u8>> {
    let namespace = XATTR_NAMESPACES
        .get(xattr.namespace as usize)
        .ok_or_else(|| invalid("an unknown xattr namespace"))?;
    Ok(format!("{namespace}{}", xattr.name).into_bytes())
}

/// `None` for a name that Hadoop cannot express.
fn xattr(name: &[u8], value: Option<Vec<u8>>) -> Option<Xattr> {
    let name = std::str::from_utf8(name).ok()?;
    let split =
        |(namespace, prefix): (u32, &str)| Some((namespace, name.strip_prefix(prefix)?.to_owned()));
    let (namespace, name) = (0..).zip(XATTR_NAMESPACES).find_map(split)?;
    Some(Xattr {
        namespace,
        name,
        value,
    })
}

pub(super) async fn get_xattrs(call: &mut Call, request: XattrsRequest) -> Result<XattrsReply> {
    let path = &*call.path(&request.path).await?;
    let names = request
        .xattrs
        .iter()
        .map(xattr_name)
        .collect::<Result<_>>()?;
    let found = call.user.get_xattrs(path, names).await?.into_iter();
    Ok(XattrsReply {
        xattrs: found
            .filter_map(|(name, value)| xattr(&name, (!value.is_empty()).then_some(value)))
            .collect(),
    })
}

/// The name and the value of the request's one attribute.
fn one_xattr(call: &mut Call, xattrs: &[Xattr]) -> Result<(Vec<u8>, Vec<u8>)> {
    let [xattr] = xattrs else {
        return Err(invalid("exactly one xattr is required"));
    };
    let name = xattr_name(xattr)?;
    call.details = Some(format!(
        "xattr.name={:.255}",
        String::from_utf8_lossy(&name)
    ));
    Ok((name, xattr.value.clone().unwrap_or_default()))
}

pub(super) async fn set_xattr(call: &mut Call, request: XattrsRequest) -> Result<()> {
    let (path, flags) = (
        &*call.path(&request.path).await?,
        request.flags.unwrap_or(0),
    );
    let (name, value) = one_xattr(call, &request.xattrs)?;
    call.user
        .set_xattr(
            path,
            &name,
            value,
            flags & XATTR_CREATE != 0,
            flags & XATTR_REPLACE != 0,
        )
        .await
}

pub(super) async fn remove_xattr(call: &mut Call, request: XattrsRequest) -> Result<()> {
    let path = &*call.path(&request.path).await?;
    let (name, _) = one_xattr(call, &request.xattrs)?;
    call.user.remove_xattr(path, &name).await
}
