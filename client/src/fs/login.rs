//! Logins, delegation tokens and the rotation of the token key.
//!
//! The hidden items expose wire types for `dfs` and the gateway, and may change.

use cairn_protocol::Method;
use cairn_protocol::messages::login::{
    BlockKey, BlockKeys, DelegationTokenRequest, LoginGrant, LoginMethods, LoginRequest,
    RevokeUserRequest, RotateTokenKeyRequest,
};
use cairn_protocol::messages::security::{
    ListMachinesReply, ListMachinesRequest, SecurityAction, SecurityReply, SecurityRequest,
};
use cairn_protocol::user_token::UserToken;
use prost::Message;

use super::FileSystem;
use super::tokens::TokenWish;
use crate::config::ClusterConfig;
use crate::error::{Result, Subject};
use crate::rpc::namenode::Namenode;

/// A connection to the namenodes that has no token.
#[doc(hidden)]
#[derive(Debug)]
pub struct LoginConnection(Namenode);

impl LoginConnection {
    pub fn new(config: &ClusterConfig) -> Result<Self> {
        Namenode::for_login(config).map(Self)
    }

    pub async fn methods(&self) -> Result<LoginMethods> {
        self.call(Method::LoginMethods, &()).await
    }

    pub async fn login(&self, request: &LoginRequest) -> Result<LoginGrant> {
        self.call(Method::Login, request).await
    }

    /// False if the token stays valid, because other machines share it.
    pub async fn logout(&self, token: &UserToken) -> Result<bool> {
        self.call(Method::Logout, &token.bytes().to_vec()).await
    }

    /// Any call that needs no token, for Cairn's own crates. An attempt gets a third of the timeout.
    #[cfg(feature = "internal")]
    pub async fn call_internal<R: Message + Default>(
        &self,
        method: Method,
        request: &impl Message,
    ) -> Result<R> {
        self.call(method, request).await
    }

    async fn call<R: Message + Default>(
        &self,
        method: Method,
        request: &impl Message,
    ) -> Result<R> {
        let timeout = self.0.timeouts().patience;
        let reply = self
            .0
            .call_within(method, request, timeout / 3, timeout)
            .await;
        reply.map_err(|error| error.into_error(&Subject::Cluster, timeout))
    }
}

impl FileSystem {
    /// Revokes all tokens with this user name or uid, and those that the user obtained as a proxy.
    /// Returns their number. Users other than the superuser may revoke only their own.
    pub async fn revoke_user_tokens(&self, user: &str, uid: Option<u32>) -> Result<u64> {
        self.ask(
            Method::RevokeUser,
            &RevokeUserRequest {
                caller: self.asker(),
                user: user.to_owned(),
                uid,
            },
        )
        .await
    }

    /// Signs future tokens with a new key. `revoke_old` also revokes all existing tokens, and
    /// returns their number. Only the superuser may do this.
    pub async fn rotate_token_key(&self, revoke_old: bool) -> Result<u64> {
        self.ask(
            Method::RotateTokenKey,
            &RotateTokenKeyRequest {
                caller: self.asker(),
                revoke_old,
            },
        )
        .await
    }

    #[doc(hidden)]
    pub async fn login(&self, request: &LoginRequest) -> Result<LoginGrant> {
        self.ask(Method::Login, request).await
    }

    /// Returns the join token, if the action issues one.
    #[doc(hidden)]
    pub async fn change_security(&self, action: SecurityAction) -> Result<String> {
        let request = SecurityRequest {
            caller: self.asker(),
            action: Some(action),
        };
        let reply: SecurityReply = self.ask(Method::ChangeSecurity, &request).await?;
        Ok(reply.join_token)
    }

    #[doc(hidden)]
    pub async fn list_machines(&self, start: u64) -> Result<ListMachinesReply> {
        let caller = self.asker();
        self.ask(Method::ListMachines, &ListMachinesRequest { caller, start })
            .await
    }

    #[doc(hidden)]
    pub async fn issue_console_link(&self, wish: TokenWish) -> Result<String> {
        self.ask(Method::IssueConsoleLink, &self.token_request(wish))
            .await
    }

    #[doc(hidden)]
    pub async fn login_methods(&self) -> Result<LoginMethods> {
        self.ask(Method::LoginMethods, &()).await
    }

    #[doc(hidden)]
    pub async fn issue_delegation_token(
        &self,
        wish: TokenWish,
        renewer: &str,
    ) -> Result<LoginGrant> {
        let request = DelegationTokenRequest {
            token: self.token_request(wish),
            renewer: renewer.to_owned(),
        };
        let grant: LoginGrant = self.ask(Method::IssueDelegationToken, &request).await?;
        self.check_scoped(&request.token, &grant.info).await?;
        Ok(grant)
    }

    #[doc(hidden)]
    pub async fn fetch_delegation_token(&self, id: u64) -> Result<LoginGrant> {
        self.ask(Method::FetchDelegationToken, &id).await
    }

    #[doc(hidden)]
    pub async fn block_keys(&self) -> Result<Vec<BlockKey>> {
        Ok(self.ask::<BlockKeys>(Method::BlockKeys, &()).await?.keys)
    }
}
