//! What a redirect carries in place of the caller's token: that token, sealed for one operation on
//! one path. The expiry counts only when the request starts, so a transfer may take longer.
//!
//! ```text
//! "ticket." and, in base64url:  key id u32, nonce (12 bytes), AES-256-GCM of: expiry in ms u64, token
//! ```

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use cairn_protocol::user_token::UserToken;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac::{self, HMAC_SHA256};
use ring::rand::SystemRandom;

use super::tokens::BRIEF_LIFETIME;
use super::{Call, Exception, Operation, Question, Refusal};
use crate::hadoop::shared_keys::{KeyCache, SharedKey};
use crate::request::{Rejection, Shared};

const PREFIX: &str = "ticket.";

pub(super) struct TicketKey(u32, LessSafeKey);

impl SharedKey for TicketKey {
    fn new(id: u32, secret: &[u8]) -> Self {
        let derived = hmac::sign(
            &hmac::Key::new(HMAC_SHA256, secret),
            b"cairn redirect ticket",
        );
        let key = UnboundKey::new(&AES_256_GCM, derived.as_ref());
        Self(
            id,
            LessSafeKey::new(key.expect("SHA-256 has the length of the key")),
        )
    }

    fn id(&self) -> u32 {
        self.0
    }
}

impl TicketKey {
    fn seal(&self, scope: &[u8], expires_at_ms: u64, token: &[u8]) -> Option<Vec<u8>> {
        let nonce: [u8; NONCE_LEN] = ring::rand::generate(&SystemRandom::new()).ok()?.expose();
        let mut sealed = [&expires_at_ms.to_be_bytes(), token].concat();
        (self.1)
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(scope),
                &mut sealed,
            )
            .ok()?;
        Some([&self.0.to_be_bytes()[..], &nonce, &sealed].concat())
    }

    fn open(&self, scope: &[u8], now_ms: u64, ticket: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = ticket
            .strip_prefix(&self.0.to_be_bytes())?
            .split_first_chunk()?;
        let mut sealed = sealed.to_vec();
        let opened = (self.1).open_in_place(
            Nonce::assume_unique_for_key(*nonce),
            Aad::from(scope),
            &mut sealed,
        );
        let (expires_at_ms, token) = opened.ok()?.split_first_chunk()?;
        (now_ms < u64::from_be_bytes(*expires_at_ms)).then(|| token.to_vec())
    }
}

/// Clients may escape a URL's path in another way when they follow it.
fn scope(operation: Operation, path: &str) -> Vec<u8> {
    let path = percent_encoding::percent_decode_str(path);
    operation.name().bytes().chain([0]).chain(path).collect()
}

/// A ticket for the second step of this call.
pub(super) async fn issue(call: &Call) -> Result<String, Refusal> {
    let key = call.redirects.keys.current(&call.shared).await?;
    let expires_at_ms = call.shared.now_ms() + BRIEF_LIFETIME.as_millis() as u64;
    let scope = scope(call.operation, call.uri.path());
    let ticket = key.seal(&scope, expires_at_ms, &call.who.caller.token);
    let ticket =
        ticket.ok_or_else(|| Refusal::new(Exception::Io, "the system has no random bytes"))?;
    Ok(format!("{PREFIX}{}", BASE64.encode(ticket)))
}

/// Replaces a ticket in the parameter `delegation` with its token.
pub(super) async fn redeem(
    shared: &Shared,
    keys: &KeyCache<TicketKey>,
    question: &mut Question,
) -> Result<(), Refusal> {
    let shown = question
        .params
        .bytes("delegation")
        .filter(|_| shared.wants_tokens());
    let Some(text) = shown.and_then(|it| it.strip_prefix(PREFIX.as_bytes())) else {
        return Ok(());
    };
    let refused = || {
        Rejection::unauthenticated(
            "Authentication failed: the redirect has expired, or is for another path or operation",
        )
    };
    let ticket = BASE64.decode(text).map_err(|_| refused())?;
    let id = u32::from_be_bytes(*ticket.first_chunk().ok_or_else(refused)?);
    let key = keys.by_id(shared, id).await?.ok_or_else(refused)?;
    let scope = scope(question.operation, question.parts.uri.path());
    let token = key.open(&scope, shared.now_ms(), &ticket);
    let token = token
        .and_then(|it| UserToken::try_from(it).ok())
        .ok_or_else(refused)?;
    question
        .params
        .replace("delegation", token.to_string().as_bytes());
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{SharedKey, TicketKey};

    proptest! {
        #[test]
        fn a_ticket_opens_only_unchanged_in_time_and_for_its_scope(index in 0..45usize, bit in 0u8..8) {
            let key = TicketKey::new(7, b"secret");
            let mut ticket = key.seal(b"OPEN /a", 100, b"token").unwrap();
            assert_eq!(key.open(b"OPEN /a", 99, &ticket).unwrap(), b"token");
            assert_eq!(key.open(b"OPEN /a", 100, &ticket), None);
            assert_eq!(key.open(b"OPEN /b", 99, &ticket), None);
            assert_eq!(key.open(b"OPEN /a", 99, &ticket[..index]), None);
            ticket[index] ^= 1 << bit;
            assert_eq!(key.open(b"OPEN /a", 99, &ticket), None);
        }
    }
}
