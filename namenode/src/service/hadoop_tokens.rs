//! What a gateway needs for Hadoop's SASL: delegation tokens, and the keys of block tokens.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::login::{BlockKey, BlockKeys, DelegationTokenRequest};
use cairn_protocol::net::Role;
use cairn_protocol::rpc::{Peer, Reply, Request, RpcError};

use super::principal::Principal;
use super::tokens::{TokenKind, check_proved};
use super::{NamenodeService, grants, internal};
use crate::keys::key_ring;
use crate::store::Read;

const RENEWER_BYTES_MAX: usize = 255;

impl NamenodeService {
    pub(super) async fn issue_delegation_token(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let DelegationTokenRequest { token, mut renewer } = request.decode()?;
        if renewer.len() > RENEWER_BYTES_MAX {
            let message = format!("a renewer's name has at most {RENEWER_BYTES_MAX} bytes");
            return Err(RpcError::new(ErrorCode::InvalidArgument, message));
        }
        // YARN names its principal. A name that no rule maps may be that of an OIDC user.
        if let Some(Ok(name)) = self
            .logins
            .providers
            .kerberos()
            .map(|it| it.short_name(&renewer))
        {
            renewer = name;
        }
        let (_, info) = self
            .issue(principal, token, TokenKind::Delegation { renewer })
            .await?;
        Ok(Reply::new(&self.grant(info.id, false)?))
    }

    /// Authentication has checked that the peer is a namenode.
    pub(super) async fn fetch_delegation_token(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let id: u64 = request.decode()?;
        check_proved(principal)?;
        self.group.linearize().await?;
        match self.token_record(id) {
            Ok(record) if record.renewer.is_some() => {}
            Err(error) if error.code() != ErrorCode::NotFound => return Err(error),
            _ => {
                return Err(RpcError::new(
                    ErrorCode::Unauthenticated,
                    format!("there is no delegation token {id}"),
                ));
            }
        }
        let grant = self.grant(id, true)?;
        self.user_token(&grant.token).await?;
        Ok(Reply::new(&grant))
    }

    pub(super) async fn block_keys(&self, peer: &Peer) -> Result<Reply, RpcError> {
        if !(peer.proof.certifies(Role::Namenode) || peer.proof.certifies(Role::Datanode)) {
            return Err(RpcError::new(
                ErrorCode::Unauthenticated,
                "BlockKeys needs the certificate of a node",
            ));
        }
        self.group.linearize().await?;
        let cluster = self
            .group
            .state()
            .store()
            .snapshot()
            .cluster_record()
            .map_err(internal)?;
        let ring = key_ring(
            &cluster,
            grants::cluster_time_ms(self.group.clock(), &cluster),
        )?;
        let keys = [ring.current].into_iter().chain(ring.previous);
        let keys = keys
            .map(|key| BlockKey {
                id: key.id,
                secret: key.block_secret(),
            })
            .collect();
        Ok(Reply::new(&BlockKeys { keys }))
    }
}
