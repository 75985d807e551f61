//! A user's own tokens and S3 keys: list, issue and revoke.

use std::time::Duration;

use axum::Json;
use axum::extract::Path;
use axum::http::{HeaderName, StatusCode, header};
use cairn_client::{Caller, Scope, TokenName, TokenWish};
use cairn_protocol::messages::user_token::TokenInfo;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::asker::{Asker, Told};
use super::names::shown;
use super::problem::{Answer, Problem, Problems, ReadProblems};

/// A token, without its secret.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Token {
    id: u64,
    name: String,
    /// It is an S3 key.
    s3: bool,
    /// The trees that it is limited to; empty for all.
    paths: Vec<String>,
    read_only: bool,
    expires_at_ms: u64,
    revoked: bool,
}

impl From<TokenInfo> for Token {
    fn from(info: TokenInfo) -> Self {
        let scope = info.bearer.scope.unwrap_or_default();
        Self {
            id: info.id,
            name: info.name,
            s3: info.is_s3_key,
            paths: scope.paths.iter().map(|it| shown(it)).collect(),
            read_only: scope.is_read_only,
            expires_at_ms: info.expires_at_ms,
            revoked: info.revoked,
        }
    }
}

/// What a new token is to be.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct NewToken {
    /// Says what it is for.
    #[schema(example = "nightly-report")]
    name: String,
    /// Issue an S3 key.
    s3: bool,
    /// Up to 16 absolute paths. Without any, it has those of the caller's token.
    paths: Vec<String>,
    read_only: bool,
    /// A day by default. It ends at the latest with the token or login that issues it.
    lifetime_seconds: Option<u64>,
}

/// A new token. Its secret is shown only here.
#[derive(Serialize, ToSchema)]
pub(super) struct IssuedToken {
    token: Token,
    /// Null unless it is an S3 key.
    #[schema(required)]
    access_key: Option<String>,
    /// The token itself, or the secret access key.
    secret: String,
}

/// The caller's own tokens and S3 keys.
#[utoipa::path(get, path = "/tokens", tag = "login",
    responses((status = 200, description = "In the order of their ids", body = Vec<Token>), ReadProblems))]
pub(super) async fn list(asker: Asker) -> Answer<Json<Vec<Token>>> {
    let (mut tokens, mut after) = (Vec::new(), Some(0));
    while let Some(id) = after {
        let (mut page, next) = asker.fs.list_tokens(id).await?;
        page.retain(|it| it.bearer.uid == asker.who.caller.uid);
        tokens.extend(page.into_iter().map(Token::from));
        after = next;
    }
    Ok(Json(tokens))
}

/// Issues a token or an S3 key for the caller.
#[utoipa::path(post, path = "/tokens", tag = "login", request_body = NewToken,
    responses((status = 201, description = "The token was issued", body = IssuedToken), Problems))]
pub(super) async fn issue(
    asker: Asker,
    Told(new, _share): Told<NewToken>,
) -> Answer<(
    StatusCode,
    [(HeaderName, &'static str); 1],
    Json<IssuedToken>,
)> {
    let lifetime = Duration::from_secs(new.lifetime_seconds.unwrap_or(24 * 3600));
    let scope = Scope {
        paths: new.paths.into_iter().map(String::into_bytes).collect(),
        is_read_only: new.read_only,
    };
    let wish = TokenWish {
        user: asker.who.name.clone(),
        bearer: Caller {
            scope: Some(Box::new(scope)),
            ..asker.who.caller.clone()
        },
        lifetime,
        renewable: lifetime,
        acts_for_others: false,
        name: new.name,
    };
    let (secret, info) = if new.s3 {
        let key = asker.fs.issue_s3_key(wish).await?;
        (key.secret, key.info)
    } else {
        let (token, info) = asker.fs.issue_token(wish).await?;
        (token.to_string(), info)
    };
    asker.notes.details(format!("token={}", info.id));
    let issued = IssuedToken {
        access_key: info.is_s3_key.then(|| info.access_key()),
        token: info.into(),
        secret,
    };
    Ok((
        StatusCode::CREATED,
        [(header::CACHE_CONTROL, "no-store")],
        Json(issued),
    ))
}

/// Revokes a token, and those that were issued with it.
#[utoipa::path(delete, path = "/tokens/{id}", tag = "login",
    params(("id" = u64, Path, description = "The token's id")),
    responses((status = 204, description = "It is revoked"), Problems))]
pub(super) async fn revoke(asker: Asker, Path(id): Path<String>) -> Answer<StatusCode> {
    let id = id
        .parse()
        .map_err(|_| Problem::invalid("a token's id is a number"))?;
    asker.notes.details(format!("token={id}"));
    asker.fs.revoke_token(TokenName::Id(id)).await?;
    Ok(StatusCode::NO_CONTENT)
}
