//! Logins, delegation tokens and the rotation of the token key.

use cairn_protocol::messages::common::Caller;
use cairn_protocol::{ErrorCode, level};

use super::world::{World, user};
use crate::namespace::command::{
    CommandKind, ExtendLogin, IssueUserToken, RaiseLevel, RevokeUserTokens, RotateUserKey,
};
use crate::store::records::{LoginRecord, UserTokenRecord};
use crate::store::{Read, USER_TOKENS};

const HOUR_MS: u64 = 3_600_000;

fn token() -> IssueUserToken {
    IssueUserToken {
        user: "ada".to_owned(),
        bearer: user(1000),
        lifetime_ms: HOUR_MS,
        until_ms: u64::MAX,
        secret: vec![1; 32],
        ..IssueUserToken::default()
    }
}

fn upgraded() -> World {
    let mut world = World::new();
    world.command(CommandKind::RaiseLevel(RaiseLevel {
        level: level::STORAGE,
    }));
    assert_eq!(log_in(&mut world), 0, "a login needs level 13");
    world.command(CommandKind::RaiseLevel(RaiseLevel {
        level: level::IDENTITY,
    }));
    world
}

pub(super) fn log_in(world: &mut World) -> u64 {
    let login = Some(LoginRecord {
        subject: None,
        dropped_groups: Vec::new(),
        source: "REALM".to_owned(),
        client: "dfs".to_owned(),
        ..LoginRecord::default()
    });
    world
        .command(CommandKind::IssueUserToken(IssueUserToken {
            login,
            ..token()
        }))
        .id
}

fn revoke(world: &mut World, ids: Vec<u64>) {
    assert_eq!(
        world
            .command(CommandKind::RevokeUserTokens(RevokeUserTokens { ids }))
            .code,
        0
    );
}

pub(super) fn record(world: &World, id: u64) -> UserTokenRecord {
    USER_TOKENS
        .get(&world.store.snapshot(), id)
        .unwrap()
        .unwrap()
}

#[test]
fn only_a_live_login_of_the_same_user_is_extended() {
    let world = &mut upgraded();
    let (login, plain) = (
        log_in(world),
        world.command(CommandKind::IssueUserToken(token())).id,
    );
    let extend = |world: &mut World, id, bearer| {
        world
            .command(CommandKind::ExtendLogin(ExtendLogin {
                login: None,
                id,
                bearer,
                lifetime_ms: 2 * HOUR_MS,
                renewable_ms: 9 * HOUR_MS,
            }))
            .code
    };
    assert_eq!(
        extend(
            world,
            login,
            Caller {
                groups: vec![7],
                ..user(1000)
            }
        ),
        0
    );
    let extended = record(world, login);
    assert_eq!(extended.bearer.groups, [7]);
    assert!(extended.expires_at_ms >= extended.issued_at_ms + 2 * HOUR_MS);
    let refused = ErrorCode::Unauthenticated as u32;
    assert_eq!(extend(world, login, user(0)), refused);
    assert_eq!(extend(world, plain, user(1000)), refused);
    revoke(world, vec![99, login]);
    assert_eq!(extend(world, login, user(1000)), refused);
}

#[test]
fn a_delegation_token_outlives_its_login_but_needs_it_at_first() {
    let world = &mut upgraded();
    let parent = log_in(world);
    let command = CommandKind::IssueUserToken(IssueUserToken {
        parent,
        outlives_parent: true,
        renewer: Some("yarn".to_owned()),
        real_user: "hive".to_owned(),
        lifetime_ms: 24 * HOUR_MS,
        ..token()
    });
    let id = world.command(command.clone()).id;
    revoke(world, vec![parent]);
    let kept = record(world, id);
    assert_eq!(
        (kept.parent, kept.revoked, kept.expires_at_ms),
        (0, false, kept.issued_at_ms + 24 * HOUR_MS)
    );
    assert_eq!(world.command(command).code, ErrorCode::NotPermitted as u32);
}

#[test]
fn a_rotation_keeps_only_the_keys_that_have_tokens() {
    let world = &mut upgraded();
    let rotate = |world: &mut World, secret, drops_old| {
        world.command(CommandKind::RotateUserKey(RotateUserKey {
            secret: vec![secret; 32],
            drops_old,
        }));
        let keys = world
            .store
            .snapshot()
            .cluster_record()
            .unwrap()
            .user_token_keys;
        Vec::from_iter(keys.iter().map(|key| (key.first_token, key.secret[0])))
    };
    log_in(world);
    assert_eq!(rotate(world, 2, false), [(0, 1), (2, 2)]);
    assert_eq!(rotate(world, 3, false), [(0, 1), (2, 3)]);
    log_in(world);
    assert_eq!(rotate(world, 4, false), [(0, 1), (2, 3), (3, 4)]);
    assert_eq!(rotate(world, 5, true), [(3, 5)]);
    log_in(world);
    assert!(
        world
            .store
            .snapshot()
            .cluster_record()
            .unwrap()
            .user_token_secret
            .is_empty()
    );
}

#[test]
fn delegation_tokens_do_not_lock_their_user_out() {
    let world = &mut upgraded();
    let delegation = |lifetime_ms| {
        CommandKind::IssueUserToken(IssueUserToken {
            renewer: Some(String::new()),
            lifetime_ms,
            renewable_ms: HOUR_MS,
            ..token()
        })
    };
    let expired = world.command(delegation(0)).id;
    let issued = (0..2000)
        .take_while(|_| world.command(delegation(HOUR_MS)).code == 0)
        .count();
    assert_eq!(issued, 1000);
    assert_eq!(
        USER_TOKENS.get(&world.store.snapshot(), expired).unwrap(),
        None
    );
    assert_ne!(log_in(world), 0);
}
