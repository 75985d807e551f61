//! Who may continue a session, or replay its journal.
//!
//! The owner of a session is `user UID`, `operator` or `node` if a credential opened it. Otherwise
//! it is empty, or from level 17 `claimed UID`. A token with a scope adds ` scope DIGEST`,
//! because a session's outcomes and chunks would lead it outside.

use cairn_protocol::messages::common::Caller;

const CLAIMED: &str = "claimed ";
const SCOPE: &str = " scope ";

/// The owner of the sessions of a proven user.
pub(crate) fn of_user(user: &Caller) -> String {
    match &user.scope {
        Some(scope) => {
            let digest = u128::from_be_bytes(scope.digest(&[]));
            format!("user {}{SCOPE}{digest:032x}", user.uid)
        }
        None => format!("user {}", user.uid),
    }
}

/// The uid in the owner of a proven user's session.
pub(crate) fn uid_of(owner: &str) -> Option<u32> {
    owner.strip_prefix("user ")?.split(' ').next()?.parse().ok()
}

pub(super) fn has_scope(owner: &str) -> bool {
    owner.contains(SCOPE)
}

/// The owner of a session whose client has named this uid without proof.
pub(crate) fn claimed(uid: u32) -> String {
    format!("{CLAIMED}{uid}")
}

/// Whether the session was opened without a credential.
pub(crate) fn is_unproved(owner: &str) -> bool {
    owner.is_empty() || owner.starts_with(CLAIMED)
}

/// A session from before the cluster was secured passes to its user and to the superuser.
pub(crate) fn may_adopt(sender: &str, owner: &str) -> bool {
    let is_same_user = sender
        .strip_prefix("user ")
        .is_some_and(|uid| owner.strip_prefix(CLAIMED) == Some(uid));
    let is_trusted = is_unproved(sender) || matches!(sender, "user 0" | "operator");
    let is_wider = owner.split_once(SCOPE).is_some_and(|it| it.0 == sender);
    sender == owner || is_wider || is_same_user || (is_unproved(owner) && is_trusted)
}

#[cfg(test)]
mod tests {
    use super::may_adopt;

    #[test]
    fn only_its_user_and_the_superuser_adopt_an_unproved_session() {
        for (sender, owner, expected) in [
            ("user 5", "claimed 5", true),
            ("user 5", "claimed 55", false),
            ("user 5", "", false),
            ("node", "claimed 5", false),
            ("user 0", "", true),
            ("operator", "claimed 5", true),
            ("claimed 0", "claimed 5", true),
            ("claimed 5", "user 5", false),
            ("user 0", "user 5", false),
            ("user 5", "user 5 scope a", true),
            ("user 5 scope a", "user 5", false),
            ("user 5 scope a", "user 5 scope b", false),
            ("user 0 scope a", "", false),
        ] {
            assert_eq!(may_adopt(sender, owner), expected, "{sender}, {owner}");
        }
    }
}
