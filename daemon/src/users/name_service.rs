//! Looks accounts up through the system's name service (NSS): files, LDAP, SSSD and so on.

use std::ffi::CString;
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use nix::unistd::{Gid, Group, Uid, User, getgrouplist};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::UserIds;
use crate::blocking;
use crate::cache::ExpiringCache;

/// A lookup cannot be cancelled. This keeps a hung directory server from using up the threads that
/// also do disk work.
const LOOKUPS_MAX: usize = 16;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// No account has a longer name (`LOGIN_NAME_MAX`). It bounds the cache's keys.
const NAME_BYTES_MAX: usize = 256;

/// The name service could not say whether an account exists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this machine's name service failed to look up {query}: {cause}")]
pub struct NameServiceError {
    query: String,
    cause: String,
}

/// `None` means that there is no such account.
type Lookup<T> = Result<Option<T>, NameServiceError>;

/// The machine's accounts. Answers are cached briefly; errors are not. All methods are cancel-safe.
#[derive(Debug)]
pub struct NameService {
    /// One permit for each lookup that occupies a thread.
    lookups: Arc<Semaphore>,
    users: ExpiringCache<String, Option<UserIds>>,
    groups: ExpiringCache<String, Option<u32>>,
    users_by_id: ExpiringCache<u32, Option<(String, u32)>>,
    groups_by_id: ExpiringCache<u32, Option<String>>,
}

impl Default for NameService {
    fn default() -> Self {
        Self {
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            users: ExpiringCache::default(),
            groups: ExpiringCache::default(),
            users_by_id: ExpiringCache::default(),
            groups_by_id: ExpiringCache::default(),
        }
    }
}

impl NameService {
    /// The ids of the account with this name, or else with this numeric uid.
    pub async fn user(&self, name: &str) -> Lookup<UserIds> {
        if name.len() > NAME_BYTES_MAX {
            return Ok(None);
        }
        self.cached(&self.users, "user", name.to_owned(), |name| user_ids(name))
            .await
    }

    /// The name and the ids of the account with this uid.
    pub async fn account(&self, uid: u32) -> Lookup<(String, UserIds)> {
        let Some((name, _)) = self.user_by_id(uid).await? else {
            return Ok(None);
        };
        let ids = self.user(&name).await?.filter(|it| it.uid == uid);
        Ok(ids.map(|it| (name, it)))
    }

    /// The ids of a uid that has no account: its group has the same number. That fails if the number
    /// is another group's, whose files the user would get by coincidence.
    pub async fn without_account(
        &self,
        uid: u32,
    ) -> Result<Result<UserIds, String>, NameServiceError> {
        Ok(match self.group_by_id(uid).await? {
            None => Ok(UserIds::private(uid)),
            Some(group) => Err(format!(
                "uid {uid} has no account, and its number is that of the unrelated group `{group}`: \
                 create an account for it, or use another uid"
            )),
        })
    }

    /// The gid of the group with this name.
    pub async fn group(&self, name: &str) -> Lookup<u32> {
        if name.len() > NAME_BYTES_MAX {
            return Ok(None);
        }
        self.cached(&self.groups, "group", name.to_owned(), |name| {
            Ok(found(Group::from_name(name))?.map(|group| group.gid.as_raw()))
        })
        .await
    }

    /// The name and primary group of a user.
    pub async fn user_by_id(&self, uid: u32) -> Lookup<(String, u32)> {
        self.cached(&self.users_by_id, "uid", uid, |&uid| {
            let user = found(User::from_uid(Uid::from_raw(uid)))?;
            Ok(user.map(|user| (user.name, user.gid.as_raw())))
        })
        .await
    }

    /// The name of a group.
    pub async fn group_by_id(&self, gid: u32) -> Lookup<String> {
        self.cached(&self.groups_by_id, "gid", gid, |&gid| {
            Ok(found(Group::from_gid(Gid::from_raw(gid)))?.map(|group| group.name))
        })
        .await
    }

    async fn cached<K, V>(
        &self,
        cache: &ExpiringCache<K, Option<V>>,
        kind: &str,
        key: K,
        look_up: fn(&K) -> nix::Result<Option<V>>,
    ) -> Lookup<V>
    where
        K: std::hash::Hash + Eq + Clone + std::fmt::Debug + Send + 'static,
        V: Clone + Send + 'static,
    {
        if let Some(value) = cache.get(&key) {
            return Ok(value);
        }
        let (lookups, argument) = (Arc::clone(&self.lookups), key.clone());
        let lookup = async move {
            let permit = lookups.acquire_owned().await;
            blocking(move || {
                let _permit = permit;
                look_up(&argument)
            })
            .await
        };
        let cause = match timeout(LOOKUP_TIMEOUT, lookup).await {
            Ok(Ok(value)) => {
                cache.insert(key, value.clone());
                return Ok(value);
            }
            Ok(Err(errno)) => errno.desc().to_owned(),
            Err(_) => format!("no answer within {LOOKUP_TIMEOUT:?}"),
        };
        let query = format!("{kind} {key:?}");
        Err(NameServiceError { query, cause })
    }
}

/// Blocks.
fn user_ids(name: &str) -> nix::Result<Option<UserIds>> {
    let user = match (found(User::from_name(name))?, name.parse()) {
        (None, Ok(uid)) => found(User::from_uid(Uid::from_raw(uid)))?,
        (user, _) => user,
    };
    let Some(user) = user else {
        return Ok(None);
    };
    let name = CString::new(user.name).map_err(|_| Errno::EINVAL)?;
    let groups = getgrouplist(&name, user.gid)?.into_iter();
    let groups = groups.filter(|&gid| gid != user.gid);
    Ok(Some(UserIds {
        uid: user.uid.as_raw(),
        gid: user.gid.as_raw(),
        groups: groups.map(Gid::as_raw).collect(),
    }))
}

/// Some sources report a missing account as one of these errors; see getpwnam(3).
fn found<T>(result: nix::Result<Option<T>>) -> nix::Result<Option<T>> {
    match result {
        Err(Errno::ENOENT | Errno::ESRCH) => Ok(None),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use nix::errno::Errno;

    use super::NameService;

    #[tokio::test]
    async fn accounts_are_found_by_name_and_by_id() {
        let service = NameService::default();
        for root in ["root", "0"] {
            assert_eq!(service.user(root).await.unwrap().unwrap().uid, 0);
        }
        assert_eq!(service.group("root").await, Ok(Some(0)));
        assert_eq!(service.user_by_id(0).await, Ok(Some(("root".into(), 0))));
        assert_eq!(service.group_by_id(0).await, Ok(Some("root".into())));
        for unknown in ["no-such-user-here", "", "a\0b", "2100000001"] {
            assert_eq!(service.user(unknown).await, Ok(None), "{unknown:?}");
        }
    }

    #[tokio::test]
    async fn a_failure_is_not_a_missing_account_and_is_not_cached() {
        let service = NameService::default();
        let failed = service.cached(&service.groups, "group", "root".into(), |_| Err(Errno::EIO));
        let message = failed.await.unwrap_err().to_string();
        assert!(message.contains("group \"root\": I/O error"), "{message}");
        assert_eq!(service.group("root").await, Ok(Some(0)));
    }
}
