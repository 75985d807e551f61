//! DIGEST-MD5 (RFC 2831): a client proves that it knows a password, and chooses a protection.
//!
//! The passwords are MACs, so the mechanism's weakness against dictionaries does not apply.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cairn_daemon::config::HdfsProtection;
use md5::{Digest, Md5};
use subtle::ConstantTimeEq;

use super::digest_layer::DigestLayer;
use super::{SecurityLayer, directives, random};
use crate::hdfs::connection::malformed;
use crate::status::hex;

/// The only cipher offered. The others of the RFC are RC4 and single DES.
pub(crate) const CIPHER: &str = "3des";

/// A nonce is used once.
const NONCE_COUNT: &str = "00000001";

pub(crate) struct Challenge<'a> {
    realm: &'a str,
    nonce: String,
    offered: &'a [HdfsProtection],
}

/// A client's response, not yet verified.
pub(crate) struct Response<'a> {
    challenge: Challenge<'a>,
    pub(crate) username: String,
    pub(crate) protection: HdfsProtection,
    client_nonce: String,
    uri: String,
    /// Part of the digest only: the password alone decides who the client is.
    authorization_id: Option<String>,
    digest: String,
}

pub(in crate::hdfs) struct Verified {
    /// Proves to the client that the server knows the password too.
    pub(crate) proof: Vec<u8>,
    pub(crate) layer: Option<Box<dyn SecurityLayer>>,
}

fn qop(protection: HdfsProtection) -> &'static str {
    match protection {
        HdfsProtection::Authentication => "auth",
        HdfsProtection::Integrity => "auth-int",
        HdfsProtection::Privacy => "auth-conf",
    }
}

impl<'a> Challenge<'a> {
    pub(crate) fn new(realm: &'a str, offered: &'a [HdfsProtection]) -> io::Result<Self> {
        Ok(Self {
            realm,
            nonce: STANDARD.encode(random::<30>()?),
            offered,
        })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let Self {
            realm,
            nonce,
            offered,
        } = self;
        let qops = Vec::from_iter(offered.iter().copied().map(qop)).join(",");
        let cipher = match offered.contains(&HdfsProtection::Privacy) {
            true => format!(r#"cipher="{CIPHER}","#),
            false => String::new(),
        };
        format!(r#"realm="{realm}",nonce="{nonce}",qop="{qops}",charset=utf-8,{cipher}algorithm=md5-sess"#).into_bytes()
    }

    /// The client's copies of the realm and the nonce are ignored: the digest must match ours.
    pub(crate) fn parse_response(self, bytes: &[u8]) -> io::Result<Response<'a>> {
        let mut directives =
            directives::parse(bytes).ok_or_else(|| malformed("a malformed DIGEST-MD5 response"))?;
        let mut take = |name: &str| {
            directives
                .remove(name)
                .ok_or_else(|| malformed(format!("a DIGEST-MD5 response without `{name}`")))
        };
        let chosen = take("qop").unwrap_or_else(|_| "auth".to_owned());
        let protection = self.offered.iter().copied().find(|it| qop(*it) == chosen);
        let protection = protection.ok_or_else(|| {
            malformed("the client's protection is not in gateway.hdfs_protection")
        })?;
        if protection == HdfsProtection::Privacy && take("cipher")? != CIPHER {
            return Err(malformed("the client's cipher is not 3DES"));
        }
        Ok(Response {
            challenge: self,
            username: take("username")?,
            protection,
            client_nonce: take("cnonce")?,
            uri: take("digest-uri")?,
            authorization_id: take("authzid").ok(),
            digest: take("response")?,
        })
    }
}

impl Response<'_> {
    /// The identifier of the token that the client names.
    pub(crate) fn identifier(&self) -> Option<Vec<u8>> {
        STANDARD.decode(&self.username).ok()
    }

    /// `None` unless the client knows the secret, whose base64 is the password.
    pub(in crate::hdfs) fn verify(&self, secret: &[u8]) -> Option<Verified> {
        self.verify_password(&STANDARD.encode(secret))
    }

    fn verify_password(&self, password: &str) -> Option<Verified> {
        let key = self.session_key(password);
        let expected = self.digest_for(&key, "AUTHENTICATE");
        bool::from(expected.as_bytes().ct_eq(self.digest.as_bytes())).then(|| Verified {
            proof: format!("rspauth={}", self.digest_for(&key, "")).into_bytes(),
            layer: match self.protection {
                HdfsProtection::Authentication => None,
                other => Some(Box::new(DigestLayer::new(
                    &key,
                    other == HdfsProtection::Privacy,
                ))),
            },
        })
    }

    /// The RFC's H(A1).
    fn session_key(&self, password: &str) -> [u8; 16] {
        let Challenge { realm, nonce, .. } = &self.challenge;
        let mut hash = Md5::new();
        hash.update(Md5::digest(format!("{}:{realm}:{password}", self.username)));
        for part in [nonce, &self.client_nonce]
            .into_iter()
            .chain(&self.authorization_id)
        {
            hash.update(":");
            hash.update(part);
        }
        hash.finalize().into()
    }

    fn digest_for(&self, session_key: &[u8], method: &str) -> String {
        let body = match self.protection {
            HdfsProtection::Authentication => "",
            _ => ":00000000000000000000000000000000",
        };
        let request = hex(&Md5::digest(format!("{method}:{}{body}", self.uri)));
        let parts = [
            &hex(session_key),
            &self.challenge.nonce,
            NONCE_COUNT,
            &self.client_nonce,
            qop(self.protection),
            &request,
        ];
        hex(&Md5::digest(parts.join(":")))
    }
}

#[cfg(test)]
mod tests {
    use cairn_daemon::config::HdfsProtection::{self, Authentication, Integrity, Privacy};

    use super::Challenge;

    /// From section 4 of RFC 2831.
    const NONCE: &str = "OA6MG9tEQGm2hh";
    const RESPONSE: &str = r#"charset=utf-8,username="chris",realm="elwood.innosoft.com",
        nonce="OA6MG9tEQGm2hh",nc=00000001,cnonce="OA6MHXh6VqTrRk",
        digest-uri="imap/elwood.innosoft.com",response=d388dad90d4bbd760a152321f2143af7,qop=auth"#;

    fn proof(nonce: &str, offered: &[HdfsProtection], password: &str) -> Option<Vec<u8>> {
        let challenge = Challenge {
            realm: "elwood.innosoft.com",
            nonce: nonce.to_owned(),
            offered,
        };
        let response = challenge.parse_response(RESPONSE.as_bytes()).ok()?;
        Some(response.verify_password(password)?.proof)
    }

    #[test]
    fn the_example_of_the_rfc_is_accepted() {
        assert_eq!(
            proof(NONCE, &[Authentication], "secret").unwrap(),
            b"rspauth=ea40f60335c427b5527b84dbabcdfffd"
        );
    }

    #[test]
    fn a_wrong_password_a_replay_and_a_downgrade_are_refused() {
        assert_eq!(proof(NONCE, &[Authentication], "guess"), None);
        assert_eq!(proof("another", &[Authentication], "secret"), None);
        assert_eq!(proof(NONCE, &[Integrity, Privacy], "secret"), None);
    }
}
