//! S3 keys: tokens whose holders sign requests with a secret instead of showing the token (ADR 26).

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::object::{FetchS3KeyRequest, S3Key};
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::principal::{Principal, user_token_key};
use super::tokens::TokenKind;
use super::tokens::{check_proved, info};
use super::{NamenodeService, grants, internal};
use crate::store::Read;

/// How long a gateway can act for a user after it fetched the user's key.
const GATEWAY_TOKEN_MS: u64 = 15 * 60 * 1000;

impl NamenodeService {
    /// The reply has the secret, and not the token itself.
    pub(super) async fn issue_s3_key(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let (key, info) = self
            .issue(principal, request.decode()?, TokenKind::S3Key)
            .await?;
        Ok(Reply::new(&S3Key {
            secret: key.s3_secret(info.id),
            token: Vec::new(),
            info,
        }))
    }

    /// Authentication has checked that the peer's certificate has the role `s3`.
    pub(super) async fn fetch_s3_key(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let FetchS3KeyRequest { id } = request.decode()?;
        check_proved(principal)?;
        self.group.linearize().await?;
        let store = self.group.state().store();
        let cluster = store.snapshot().cluster_record().map_err(internal)?;
        let unknown = || RpcError::new(ErrorCode::NotFound, format!("S3 key {id}"));
        let key = user_token_key(&cluster, id).ok_or_else(unknown)?;
        let record = match self.user_token(key.mint(id).bytes()).await {
            Ok((_, record)) if record.is_s3_key => record,
            Err(error) if error.code() != ErrorCode::Unauthenticated => return Err(error),
            _ => return Err(unknown()),
        };
        let now_ms = grants::cluster_time_ms(self.group.clock(), &cluster);
        Ok(Reply::new(&S3Key {
            secret: key.s3_secret(id),
            token: key.mint_for_gateway(id, now_ms + GATEWAY_TOKEN_MS),
            info: info(id, record),
        }))
    }
}
