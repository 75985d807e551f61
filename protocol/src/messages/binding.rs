//! Binds user names to the identities that may log in under them (ADR 44). Needs feature level 15.

use super::common::Caller;

/// The issuer that stands for every principal that `auth_to_local` maps to a name.
pub const KERBEROS: &str = "kerberos";

/// One person at one identity provider. It is stored.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BoundIdentity {
    /// The URL of the issuer, or [`KERBEROS`].
    #[prost(string, tag = "1")]
    pub issuer: String,
    /// The permanent id there; empty for Kerberos.
    #[prost(string, tag = "2")]
    pub subject: String,
}

impl BoundIdentity {
    /// Joins an issuer and a subject.
    pub fn new(issuer: &str, subject: &str) -> Self {
        Self {
            issuer: issuer.to_owned(),
            subject: subject.to_owned(),
        }
    }
}

impl std::fmt::Display for BoundIdentity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.subject.as_str() {
            "" => f.write_str(&self.issuer),
            subject => write!(f, "subject `{}` of {}", subject.escape_debug(), self.issuer),
        }
    }
}

/// A name with its identities. It is stored.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Binding {
    /// The user name.
    #[prost(string, tag = "1")]
    pub user: String,
    /// Empty if the name is unbound.
    #[prost(message, repeated, tag = "2")]
    pub identities: Vec<BoundIdentity>,
}

/// Lists a page of bindings, in the order of their names.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListBindingsRequest {
    /// The superuser.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// Only greater names are listed.
    #[prost(string, tag = "2")]
    pub after: String,
}

/// A page of bindings.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ListBindingsReply {
    /// Empty after the last page.
    #[prost(message, repeated, tag = "1")]
    pub bindings: Vec<Binding>,
}

/// Changes a binding.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetBindingRequest {
    /// The superuser.
    #[prost(message, required, tag = "1")]
    pub caller: Caller,
    /// The user name.
    #[prost(string, tag = "2")]
    pub user: String,
    /// Without one, the next login binds the name.
    #[prost(message, optional, tag = "3")]
    pub identity: Option<BoundIdentity>,
    /// Keep the other identities, and the user's tokens.
    #[prost(bool, tag = "4")]
    pub adds: bool,
}

/// The result of a change.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SetBindingReply {
    /// The number of tokens that were revoked.
    #[prost(uint64, tag = "1")]
    pub revoked: u64,
    /// All identities that the name has now.
    #[prost(message, repeated, tag = "2")]
    pub identities: Vec<BoundIdentity>,
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::{Binding, BoundIdentity};

    #[test]
    fn the_stored_bytes_are_fixed() {
        let binding = Binding {
            user: "u".to_owned(),
            identities: vec![BoundIdentity::new("i", "s")],
        };
        assert_eq!(
            binding.encode_to_vec(),
            b"\x0a\x01u\x12\x06\x0a\x01i\x12\x01s"
        );
    }
}
