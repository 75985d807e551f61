//! Logins, delegation tokens and the rotation of keys (ADR 34).

use super::common::Caller;
use super::user_token::{IssueTokenRequest, TokenInfo};

/// The role in the handshake of a client that has no token yet.
pub const LOGIN_ROLE: &str = "login";

/// The label of logins over HTTP. It names no machine, so their tokens are never extended.
pub const API_CLIENT: &str = "api";

/// Exchanges a credential for a token.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct LoginRequest {
    /// Logins of one user with the same label share a token. At most 255 bytes.
    #[prost(string, tag = "1")]
    pub client: String,
    /// Extend this token or fail; 0 for any.
    #[prost(uint64, tag = "2")]
    pub extends: u64,
    /// Issue an S3 key with this lifetime instead; 0 for a token.
    #[prost(uint64, tag = "3")]
    pub s3_lifetime_ms: u64,
    /// What authenticates the user.
    #[prost(oneof = "Credential", tags = "10, 11, 12, 13, 14")]
    pub credential: Option<Credential>,
}

/// What authenticates a login.
#[derive(Clone, PartialEq, prost::Oneof)]
#[prost(skip_debug)]
pub enum Credential {
    /// A ticket for the leader.
    #[prost(message, tag = "10")]
    Kerberos(KerberosTicket),
    /// A JWT of a configured issuer.
    #[prost(string, tag = "11")]
    Jwt(String),
    /// Only a namenode may send this.
    #[prost(message, tag = "12")]
    Vouched(Vouched),
    /// Only a joined machine may send this.
    #[prost(message, tag = "13")]
    LocalUser(super::security::LocalUser),
    /// The code in a link of `dfs console`.
    #[prost(string, tag = "14")]
    ConsoleCode(String),
}

/// A Kerberos ticket.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct KerberosTicket {
    /// The first GSSAPI token.
    #[prost(bytes = "vec", tag = "1")]
    pub token: Vec<u8>,
    /// Shows that the sender has the session key.
    #[prost(bytes = "vec", tag = "2")]
    pub proof: Vec<u8>,
}

/// A principal that a namenode's gateway has authenticated.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Message)]
pub struct Vouched {
    /// With its realm.
    #[prost(string, tag = "1")]
    pub principal: String,
    /// The user or principal to act for; may be empty.
    #[prost(string, tag = "2")]
    pub effective_user: String,
    /// The client's IP address.
    #[prost(string, tag = "3")]
    pub address: String,
}

/// A token with its description.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct LoginGrant {
    /// Empty for an S3 key.
    #[prost(bytes = "vec", tag = "1")]
    pub token: Vec<u8>,
    /// For namenodes only: stands for `token`, but cannot issue or change tokens.
    #[prost(bytes = "vec", tag = "2")]
    pub gateway_token: Vec<u8>,
    /// The secret access key of an S3 key.
    #[prost(string, tag = "3")]
    pub s3_secret: String,
    /// The user and the dates.
    #[prost(message, required, tag = "4")]
    pub info: TokenInfo,
    /// The proxy user that obtained it, if any.
    #[prost(string, tag = "5")]
    pub real_user: String,
    /// Another user who may renew and revoke it, if any.
    #[prost(string, tag = "6")]
    pub renewer: String,
    /// The time until it expires, which does not depend on the receiver's clock.
    #[prost(uint64, tag = "7")]
    pub valid_for_ms: u64,
}

/// How users log in, by the settings of the leader.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LoginMethods {
    /// The leader's principal; empty without Kerberos.
    #[prost(string, tag = "1")]
    pub kerberos_principal: String,
    /// The same as it is configured, perhaps with `_HOST`.
    #[prost(string, tag = "2")]
    pub kerberos_principal_pattern: String,
    /// The mapping rules, for authenticated callers only.
    #[prost(string, repeated, tag = "3")]
    pub auth_to_local: Vec<String>,
    /// The protections of the Hadoop ports.
    #[prost(string, repeated, tag = "4")]
    pub hdfs_protection: Vec<String>,
    /// The OIDC issuers that offer the device flow.
    #[prost(message, repeated, tag = "5")]
    pub issuers: Vec<IssuerInfo>,
    /// The issuers that demand a secret, so that a namenode must relay requests to them.
    #[prost(string, repeated, tag = "400")]
    pub relayed_issuers: Vec<String>,
    /// Issuers give groups their members, so a group's name never implies a user's private group.
    #[prost(bool, tag = "401")]
    pub separates_groups: bool,
}

/// What a client needs to sign in at an OIDC issuer.
#[derive(Clone, PartialEq, prost::Message)]
pub struct IssuerInfo {
    /// The issuer.
    #[prost(string, tag = "1")]
    pub url: String,
    /// Cairn's id there.
    #[prost(string, tag = "2")]
    pub client_id: String,
    /// What to ask for.
    #[prost(string, tag = "3")]
    pub scope: String,
    /// PEM certificates to trust; empty for the system's.
    #[prost(bytes = "vec", tag = "4")]
    pub ca: Vec<u8>,
}

/// Has the leader post a form to an issuer, with the client's secret.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct RelayRequest {
    /// The issuer.
    #[prost(string, tag = "1")]
    pub issuer: String,
    /// One of its endpoints.
    #[prost(string, tag = "2")]
    pub url: String,
    /// URL-encoded.
    #[prost(bytes = "vec", tag = "3")]
    pub form: Vec<u8>,
}

/// The issuer's reply.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct RelayReply {
    /// The HTTP status.
    #[prost(uint32, tag = "1")]
    pub status: u32,
    /// The body.
    #[prost(bytes = "vec", tag = "2")]
    pub body: Vec<u8>,
}

/// The reply to a logout.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LogoutReply {
    /// False if the token stays valid, because many machines share it.
    #[prost(bool, tag = "1")]
    pub is_revoked: bool,
    /// The first 1,000 tokens that ended because a superuser's login had issued them.
    #[prost(message, repeated, tag = "400")]
    pub ended: Vec<TokenInfo>,
    /// The number of all such tokens.
    #[prost(uint64, tag = "401")]
    pub ended_count: u64,
}

/// Issues a token for a job.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DelegationTokenRequest {
    /// The user and the lifetimes.
    #[prost(message, required, tag = "1")]
    pub token: IssueTokenRequest,
    /// A user name or a principal; may be empty.
    #[prost(string, tag = "2")]
    pub renewer: String,
}

/// The keys that seal HDFS block tokens. The first one seals new ones.
#[derive(Clone, PartialEq, prost::Message)]
pub struct BlockKeys {
    /// One or two.
    #[prost(message, repeated, tag = "1")]
    pub keys: Vec<BlockKey>,
}

/// A key that is derived from a chunk token key.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct BlockKey {
    /// The id of that key.
    #[prost(uint32, tag = "1")]
    pub id: u32,
    /// 32 bytes.
    #[prost(bytes = "vec", tag = "2")]
    pub secret: Vec<u8>,
}

/// Revokes all tokens of a user, and those that it obtained as a proxy.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RevokeUserRequest {
    /// The superuser, or that user.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The name in the tokens.
    #[prost(string, tag = "2")]
    pub user: String,
    /// Also matches tokens with this uid under another name.
    #[prost(uint32, optional, tag = "3")]
    pub uid: Option<u32>,
}

/// Signs future tokens with a new key.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RotateTokenKeyRequest {
    /// The superuser.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// Also drop the old keys, and with them all tokens.
    #[prost(bool, tag = "2")]
    pub revoke_old: bool,
}

super::debug_without_fields!(
    LoginRequest,
    Credential,
    KerberosTicket,
    LoginGrant,
    RelayRequest,
    RelayReply,
    BlockKey
);
