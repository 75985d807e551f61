//! Issues and checks block tokens.
//!
//! Without security a token only names its user. On a secured cluster it is sealed, and opens one
//! block for either reading or writing. It carries a gateway token, which the namenodes check, so
//! it ends with the login or the delegation token that it came from.

use std::sync::Arc;
use std::time::Duration;

use cairn_protocol::messages::common::{Attributes, Caller};
use cairn_protocol::messages::login::LoginGrant;
use prost::Message;

use super::HdfsState;
use super::block::Block;
use super::keys::Key;
use super::messages::common::{BlockGrant, Token};
use super::messages::security::BlockAccess;
use super::messages::transfer::BaseHeader;
use crate::hadoop::{Exception, Refusal, Result, User};
use crate::request::auth;

/// `dfs.block.access.token.lifetime` of HDFS.
const LIFETIME_MAX: Duration = Duration::from_secs(10 * 3600);

/// A block token outlasts several extensions of its login, because not all clients fetch a new one.
const LOGIN_LIFETIMES: u64 = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Read,
    Write,
}

/// When a block token or an encryption key that is issued now expires.
pub(super) fn expiry_ms(state: &HdfsState, login: &LoginGrant) -> u64 {
    let lifetime_ms = login.valid_for_ms.saturating_mul(LOGIN_LIFETIMES);
    state.now_ms() + lifetime_ms.min(LIFETIME_MAX.as_millis() as u64)
}

/// Issues the tokens of one file for one user.
pub(super) struct BlockTokens {
    /// `None` without security.
    key: Option<Arc<Key>>,
    /// The fields that all blocks share.
    common: BlockAccess,
}

impl BlockTokens {
    pub(super) async fn new(
        state: &HdfsState,
        login: Option<&LoginGrant>,
        file: &Attributes,
        grant: BlockGrant,
        mode: Mode,
    ) -> Result<Self> {
        let mut common = BlockAccess {
            grant,
            ..BlockAccess::default()
        };
        let Some(login) = login else {
            return Ok(Self { key: None, common });
        };
        // The namenodes know the groups, and the identifier must fit a DIGEST-MD5 response.
        if let Some(ids) = common
            .grant
            .ids
            .as_mut()
            .filter(|_| !login.info.acts_for_others)
        {
            ids.groups.clear();
        }
        let common = BlockAccess {
            inode: file.inode,
            handle: file.handle.to_vec(),
            is_write: mode == Mode::Write,
            expires_at_ms: expiry_ms(state, login),
            gateway_token: login.gateway_token.clone(),
            ..common
        };
        Ok(Self {
            key: Some(state.keys().current(state).await?),
            common,
        })
    }

    /// The token for this range. A writer's has the length that the block may reach.
    pub(super) fn issue(&self, block: Block) -> Result<Token> {
        let (identifier, password) = match &self.key {
            None => (self.common.grant.encode_to_vec(), Vec::new()),
            Some(key) => {
                let access = BlockAccess {
                    offset: block.offset,
                    length: block.length,
                    stamp: block.stamp,
                    ..self.common.clone()
                };
                let identifier = key
                    .seal(&access)
                    .map_err(|error| Refusal::new(Exception::Io, error.to_string()))?;
                let password = key.password(&identifier);
                (identifier, password)
            }
        };
        Ok(Token {
            identifier,
            password,
            kind: "CAIRN_BLOCK".to_owned(),
            service: String::new(),
        })
    }
}

/// What an operation of the data port may work on.
pub(super) struct OpenBlock {
    pub(super) user: User,
    pub(super) block: Block,
    pub(super) grant: BlockGrant,
    /// The length that the block may reach.
    pub(super) length_max: u64,
}

/// Checks the token of an operation. Its expiry counts only here, when the operation starts.
pub(super) async fn open(state: &HdfsState, header: &BaseHeader, mode: Mode) -> Result<OpenBlock> {
    let token = header.token.as_ref().ok_or_else(foreign)?;
    if !state.wants_tokens() {
        return open_unsealed(state, header, token).await;
    }
    let key_id = Key::id_in(&token.identifier).ok_or_else(foreign)?;
    let key = state.keys().by_id(state, key_id).await?;
    let access = key
        .and_then(|key| key.open(&token.identifier, &token.password))
        .ok_or_else(foreign)?;
    if state.now_ms() >= access.expires_at_ms {
        return Err(invalid("has expired"));
    }
    let caller = Caller {
        token: access.gateway_token,
        ..access.grant.caller()
    };
    let user = User::new(state, access.grant.user.clone(), caller).await?;
    let block = Block::decode(&user.fs, &header.block)?;
    if (block.inode.0, block.offset, block.stamp) != (access.inode, access.offset, access.stamp)
        || (mode == Mode::Read && block.length > access.length)
        || access.is_write != (mode == Mode::Write)
    {
        return Err(invalid("is for another block or operation"));
    }
    user.fs.adopt_handle(block.inode, access.handle.into());
    Ok(OpenBlock {
        user,
        block,
        grant: access.grant,
        length_max: access.length,
    })
}

async fn open_unsealed(state: &HdfsState, header: &BaseHeader, token: &Token) -> Result<OpenBlock> {
    let grant = BlockGrant::decode(token.identifier.as_slice()).ok();
    let grant = grant
        .filter(|grant| !grant.user.is_empty())
        .ok_or_else(foreign)?;
    let caller = match grant.ids {
        Some(_) if state.may_claim(0) => grant.caller(),
        // The user had no id yet, or could have forged the ids.
        _ => auth::named(state, grant.user.clone()).await?.caller,
    };
    let user = User::new(state, grant.user.clone(), caller).await?;
    let block = Block::decode(&user.fs, &header.block)?;
    Ok(OpenBlock {
        user,
        block,
        grant,
        length_max: u64::MAX,
    })
}

fn foreign() -> Refusal {
    invalid("is not one of Cairn's")
}

pub(super) fn invalid(why: &str) -> Refusal {
    Refusal::new(Exception::InvalidToken, format!("the block token {why}"))
}
