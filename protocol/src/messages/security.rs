//! The cluster's own CA, the machines that have joined, and their agents (ADR 70). Feature level 17.

use super::common::{Caller, FailureInfo};
use super::scope::Scope;
use crate::net::Openness;

/// The CA that the namenodes keep. All texts are PEM.
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[prost(skip_debug)]
pub struct ClusterAuthority {
    /// A random secret that stays the same when the CA changes. While the cluster was open, anyone
    /// could write its metadata, so only records with this number count.
    #[prost(fixed64, tag = "1")]
    pub lineage: u64,
    /// How often the CA has changed.
    #[prost(uint32, tag = "2")]
    pub generation: u32,
    /// The CA's certificate.
    #[prost(string, tag = "3")]
    pub certificate: String,
    /// Its private key.
    #[prost(string, tag = "4")]
    pub key: String,
    /// The latest CAs, newest first, each signed by its predecessor. With them, a machine that
    /// knows only an earlier CA accepts new certificates.
    #[prost(string, repeated, tag = "5")]
    pub succession: Vec<String>,
    /// The certificate of the previous CA; empty for none.
    #[prost(string, tag = "6")]
    pub previous: String,
    /// When the last certificate of the previous CA expires, in milliseconds since 1970.
    #[prost(uint64, tag = "7")]
    pub previous_until_ms: u64,
    /// How long a machine's certificate is valid.
    #[prost(uint64, tag = "8")]
    pub lifetime_ms: u64,
}

/// Asks for a machine's first certificate.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct JoinRequest {
    /// The join token, as people see it.
    #[prost(string, tag = "1")]
    pub token: String,
    /// What the machine wants to be.
    #[prost(message, required, tag = "2")]
    pub machine: MachineDescription,
    /// A certificate request (PKCS #10) in DER form, which shows that the machine has its key.
    #[prost(bytes = "vec", tag = "3")]
    pub request: Vec<u8>,
}

/// What a machine's certificate says.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MachineDescription {
    /// Its host name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The names and addresses under which its nodes are reached.
    #[prost(string, repeated, tag = "2")]
    pub hosts: Vec<String>,
    /// The bits of its [`Roles`](crate::net::Roles).
    #[prost(uint32, tag = "3")]
    pub roles: u32,
    /// What the tokens of its users are limited to. The join token decides it.
    #[prost(message, optional, boxed, tag = "4")]
    pub scope: Option<Box<Scope>>,
}

/// A machine's certificate, and what else it must know of the cluster.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Enrolment {
    /// The certificate and its chain, in PEM form.
    #[prost(string, tag = "1")]
    pub certificate: String,
    /// The CAs to trust, in PEM form.
    #[prost(string, tag = "2")]
    pub ca: String,
    /// How often the CA has changed.
    #[prost(uint32, tag = "3")]
    pub generation: u32,
    /// How long the certificate is valid.
    #[prost(uint64, tag = "4")]
    pub lifetime_ms: u64,
    /// The addresses of the namenodes.
    #[prost(string, repeated, tag = "5")]
    pub namenodes: Vec<String>,
    /// How far the cluster has been secured.
    #[prost(enumeration = "Openness", tag = "6")]
    pub openness: i32,
    /// It comes from the leader, which has stored the CA and a record of this machine.
    #[prost(bool, tag = "7")]
    pub is_recorded: bool,
    /// For a namenode that joins before the CA can be stored.
    #[prost(message, optional, tag = "8")]
    pub new_authority: Option<ClusterAuthority>,
}

/// A change that only an operator may make.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SecurityRequest {
    /// The superuser.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// What to do.
    #[prost(oneof = "SecurityAction", tags = "2, 3, 4, 5")]
    pub action: Option<SecurityAction>,
}

/// The kinds of [`SecurityRequest`].
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum SecurityAction {
    /// Issues a join token.
    #[prost(message, tag = "2")]
    IssueJoinToken(JoinTokenTerms),
    /// Refuses connections without TLS from now on; if true, even while some are in use.
    #[prost(bool, tag = "3")]
    Close(bool),
    /// Replaces the CA, unless it has changed since this generation.
    #[prost(uint32, tag = "4")]
    RotateAuthority(u32),
    /// Ends the certificate and the tokens of the machine with this id.
    #[prost(fixed64, tag = "5")]
    RemoveMachine(u64),
}

/// What a join token permits.
#[derive(Clone, PartialEq, prost::Message)]
pub struct JoinTokenTerms {
    /// The bits of the roles.
    #[prost(uint32, tag = "1")]
    pub roles: u32,
    /// How long machines can join with it.
    #[prost(uint64, tag = "2")]
    pub lifetime_ms: u64,
    /// The scope of the machines that join with it.
    #[prost(message, required, tag = "3")]
    pub scope: Scope,
}

/// The reply to a [`SecurityRequest`].
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct SecurityReply {
    /// The join token, if one was asked for.
    #[prost(string, tag = "1")]
    pub join_token: String,
}

/// Asks for one page of machines.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListMachinesRequest {
    /// The superuser.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The lowest id.
    #[prost(fixed64, tag = "2")]
    pub start: u64,
}

/// One page of machines.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListMachinesReply {
    /// By their ids.
    #[prost(btree_map = "fixed64, message", tag = "1")]
    pub machines: std::collections::BTreeMap<u64, MachineDescription>,
    /// The start of the next page; 0 after the last.
    #[prost(fixed64, tag = "2")]
    pub next: u64,
    /// How often the CA has changed.
    #[prost(uint32, tag = "3")]
    pub generation: u32,
}

/// The part of the status about connections that prove nothing. A closed cluster has none.
#[derive(Clone, PartialEq, prost::Message)]
pub struct OpenStatus {
    /// `dfs admin secure` has begun.
    #[prost(bool, tag = "1")]
    pub is_being_secured: bool,
    /// The first of the peers that have lately used no TLS, each as its role and address.
    #[prost(string, repeated, tag = "2")]
    pub plain_peers: Vec<String>,
    /// The number of all such peers.
    #[prost(uint64, tag = "3")]
    pub plain_peer_count: u64,
}

/// A user of a joined machine, as its kernel and its name service describe it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LocalUser {
    /// The account's name, or the uid as text.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The ids.
    #[prost(message, required, tag = "2")]
    pub ids: Caller,
}

/// What an agent sends on its socket before it closes the connection. The client has sent eight
/// bytes: the big-endian id of the token to extend, or 0 for any token.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct AgentReply {
    /// The token.
    #[prost(bytes = "vec", tag = "1")]
    pub token: Vec<u8>,
    /// The time until it expires.
    #[prost(uint64, tag = "2")]
    pub valid_for_ms: u64,
    /// Why there is none.
    #[prost(message, optional, tag = "3")]
    pub failure: Option<FailureInfo>,
}

super::debug_without_fields!(ClusterAuthority, JoinRequest, SecurityReply, AgentReply);
