//! Feeds each input to all parsers that run before a login or a join, except MIT's for Kerberos tickets.

#![no_main]

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use cairn_daemon::authority;
use cairn_identity::{Providers, Rules};
use cairn_protocol::join_token::JoinToken;
use cairn_protocol::messages::login::LoginRequest;
use cairn_protocol::messages::security::JoinRequest;
use prost::Message;
use serde_json::json;
use tokio::runtime::{Builder, Runtime};

static STATE: LazyLock<(Providers, Rules, Runtime)> = LazyLock::new(|| {
    let keys = concat!(env!("CARGO_MANIFEST_DIR"), "/keys.json");
    let issuer = json!({"issuer": "i", "audience": "a", "jwks_file": keys});
    let issuers = vec![serde_json::from_value(issuer).expect("valid settings")];
    (
        Providers::new(None, Default::default(), issuers, "").expect("valid keys"),
        Rules::parse("RULE:[2:$1@$0](.*@R)s/a*/b/g/L DEFAULT", "R").expect("valid rules"),
        Builder::new_current_thread().build().expect("a runtime"),
    )
});

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let (providers, rules, runtime) = &*STATE;
    let text = String::from_utf8_lossy(bytes);
    cairn_gateway::parse_untrusted(bytes);
    let _ = (LoginRequest::decode(bytes), rules.apply(&text));
    parse_from_machine(bytes, &text);
    let encoded = Vec::from_iter(text.split('.').map(|it| URL_SAFE_NO_PAD.encode(it)));
    for jwt in [&*text, &encoded.join(".")] {
        assert!(runtime.block_on(providers.verify_jwt(jwt)).is_err());
    }
});

/// What a machine sends when it joins or renews its certificate.
fn parse_from_machine(bytes: &[u8], text: &str) {
    let request = JoinRequest::decode(bytes).unwrap_or_default();
    for token in [text, &request.token].map(str::parse::<JoinToken>).into_iter().flatten() {
        assert!(token.verify(b"key", 0).is_err());
    }
    let _ = (authority::requested_key(bytes), authority::requested_key(&request.request));
    let pem = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(bytes));
    for certificate in [bytes, pem.as_bytes()] {
        let _ = (authority::describe(certificate), authority::find_issuer(certificate, certificate));
    }
}
