//! Delegation tokens and data encryption keys. Without security there are none, as in HDFS.

use cairn_client::{Error, TokenName, TokenWish};
use cairn_protocol::ErrorCode;

use super::call::Call;
use crate::hadoop::token::{HDFS_KIND, LIFETIME, RENEWABLE, identifier};
use crate::hadoop::{Exception, Refusal, Result};
use crate::hdfs::block_token::expiry_ms;
use crate::hdfs::messages::common::Token;
use crate::hdfs::messages::namenode::NumberMessage;
use crate::hdfs::messages::security::{DelegationTokenRequest, EncryptionKeyReply, TokenMessage};

pub(super) async fn get(call: &mut Call, request: DelegationTokenRequest) -> Result<TokenMessage> {
    if call.login.is_none() {
        return Ok(TokenMessage::default());
    }
    require_kerberos(call, "issued")?;
    let user = &call.user;
    let wish = TokenWish {
        user: user.name.clone(),
        bearer: user.caller.clone(),
        lifetime: LIFETIME,
        renewable: RENEWABLE,
        acts_for_others: false,
        name: String::new(),
    };
    let grant = user.fs.issue_delegation_token(wish, &request.renewer).await;
    let grant = grant.map_err(|error| user.fail(error))?;
    call.details = Some(format!("token={} renewer={}", grant.info.id, grant.renewer));
    let token = Token {
        identifier: identifier(&grant),
        password: grant.token,
        kind: HDFS_KIND.to_owned(),
        service: String::new(),
    };
    Ok(TokenMessage { token: Some(token) })
}

/// Returns the new expiry.
pub(super) async fn renew(call: &mut Call, request: TokenMessage) -> Result<NumberMessage> {
    require_security(call)?;
    require_kerberos(call, "renewed")?;
    let renewed = call.user.fs.renew_token(named(request)?, LIFETIME).await;
    let info = renewed.map_err(|error| refusal(call, error))?;
    call.details = Some(format!("token={}", info.id));
    Ok(NumberMessage {
        value: info.expires_at_ms,
    })
}

pub(super) async fn cancel(call: &mut Call, request: TokenMessage) -> Result<()> {
    require_security(call)?;
    let revoked = call.user.fs.revoke_token(named(request)?).await;
    let info = revoked.map_err(|error| refusal(call, error))?;
    call.details = Some(format!("token={}", info.id));
    Ok(())
}

pub(super) async fn encryption_key(call: &mut Call, (): ()) -> Result<EncryptionKeyReply> {
    let state = &call.state;
    let Some(login) = call.login.as_ref().filter(|_| state.encrypts_all_data()) else {
        return Ok(EncryptionKeyReply::default());
    };
    let key = state
        .keys()
        .current(state)
        .await?
        .issue_encryption_key(expiry_ms(state, login));
    let key = key.map_err(|error| Refusal::new(Exception::Io, error.to_string()))?;
    Ok(EncryptionKeyReply { key: Some(key) })
}

fn require_security(call: &Call) -> Result<()> {
    let message = "this cluster has no tokens: they need auth = \"tokens\" in [security]";
    call.login
        .as_ref()
        .map(drop)
        .ok_or_else(|| Refusal::new(Exception::NoSuchMethod, message))
}

/// The message is that of HDFS.
fn require_kerberos(call: &Call, action: &str) -> Result<()> {
    if call.has_ticket {
        return Ok(());
    }
    let message =
        format!("Delegation Token can be {action} only with kerberos or web authentication");
    Err(Refusal::new(Exception::Io, message))
}

fn named(request: TokenMessage) -> Result<TokenName> {
    let token = request
        .token
        .and_then(|token| token.password.try_into().ok());
    token.map(TokenName::Token).ok_or_else(|| {
        Refusal::new(
            Exception::InvalidToken,
            "the token was not issued by this cluster",
        )
    })
}

/// Schedulers stop renewing a token after `InvalidToken`.
fn refusal(call: &Call, error: Error) -> Refusal {
    match error.code() {
        ErrorCode::Unauthenticated | ErrorCode::NotFound => {
            Refusal::new(Exception::InvalidToken, error.to_string())
        }
        _ => call.user.fail(error),
    }
}
