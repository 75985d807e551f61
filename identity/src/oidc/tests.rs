//! JWTs that are signed here, against keys in a file.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::get_current_timestamp;
use proptest::prelude::{any, proptest};
use proptest::sample::Index;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::time::advance;

use crate::{Identity, Providers};

struct Key(&'static str, EcdsaKeyPair);

impl Key {
    fn new(id: &'static str) -> Self {
        let random = SystemRandom::new();
        let document = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
        Self(
            id,
            EcdsaKeyPair::from_pkcs8(&ES256, document.as_ref(), &random).unwrap(),
        )
    }

    fn publish(&self, file: &NamedTempFile) {
        let (x, y) = self.1.public_key().as_ref()[1..].split_at(32);
        let key = json!({"kty": "EC", "crv": "P-256", "kid": self.0, "x": BASE64.encode(x), "y": BASE64.encode(y)});
        std::fs::write(file, json!({"keys": [{"kty": "future"}, key]}).to_string()).unwrap();
    }

    /// A valid JWT with some claims, or `alg`, replaced. Null removes a claim.
    fn sign(&self, changes: Value) -> String {
        let header = json!({"alg": changes["alg"].as_str().unwrap_or("ES256"), "kid": self.0});
        let mut claims = json!({"iss": "https://id.test", "aud": "cairn", "sub": "ada", "exp": get_current_timestamp() + 3600});
        let all = claims.as_object_mut().unwrap();
        all.extend(changes.as_object().unwrap().clone());
        all.retain(|_, value| !value.is_null());
        let message = [header, claims]
            .map(|it| BASE64.encode(it.to_string()))
            .join(".");
        let signature = self
            .1
            .sign(&SystemRandom::new(), message.as_bytes())
            .unwrap();
        format!("{message}.{}", BASE64.encode(signature))
    }
}

fn configure(settings: &str) -> crate::error::Result<Providers> {
    Providers::new(
        None,
        BTreeMap::new(),
        vec![toml::from_str(&format!("audience = 'cairn'\n{settings}")).unwrap()],
        "",
    )
}

fn site(more: &str) -> (Providers, Key, NamedTempFile) {
    let (key, file) = (Key::new("first"), NamedTempFile::new().unwrap());
    key.publish(&file);
    let providers = configure(&format!(
        "issuer = 'https://id.test'\njwks_file = {:?}\n{more}",
        file.path()
    ));
    (providers.unwrap(), key, file)
}

#[tokio::test]
async fn each_refusal_names_its_cause() {
    let (providers, key, _file) = site("");
    let now = get_current_timestamp();
    for (jwt, cause) in [
        (key.sign(json!({"aud": "other"})), "audience"),
        (key.sign(json!({"aud": []})), "audience"),
        (key.sign(json!({"aud": null})), "aud"),
        (key.sign(json!({"exp": null})), "exp"),
        (key.sign(json!({"exp": now - 5})), "expired"),
        (key.sign(json!({"nbf": now + 3600})), "clock"),
        (
            key.sign(json!({"iss": "https://id.test/"})),
            "not configured",
        ),
        (key.sign(json!({"sub": ""})), "claim `sub`"),
        (key.sign(json!({"alg": "none"})), "algorithm"),
        (key.sign(json!({"alg": "HS256"})), "algorithm"),
        (key.sign(json!({"alg": "RS256"})), "signature"),
        (Key::new("first").sign(json!({})), "signature"),
        ("opaque".to_owned(), "not a JWT"),
        ("x".repeat(70_000), "70000 bytes"),
    ] {
        let error = providers.verify_jwt(&jwt).await.unwrap_err().to_string();
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

#[tokio::test]
async fn claims_map_to_distinct_names() {
    let (providers, key, _file) = site("prefix = 'k8s-'\ngroups_claim = 'groups'");
    let jwt =
        key.sign(json!({"sub": "a:b", "groups": ["a%3Ab", "/ops"], "aud": ["other", "cairn"]}));
    let identity = providers.verify_jwt(&jwt).await.unwrap();
    assert_eq!(identity.user.name, "k8s-a%3Ab");
    assert_eq!(groups(&identity), ["k8s-a%253Ab", "k8s-%2Fops"]);

    let (providers, key, _file) = site("user_claim = 'email'");
    for claim in ["email_verified", "xms_edov"] {
        for (value, is_verified) in [
            (json!(true), true),
            (json!("1"), true),
            (json!(false), false),
            (json!("False"), false),
            (json!(0), false),
        ] {
            let jwt = key.sign(json!({"email": "ada@id.test", claim: value}));
            assert_eq!(providers.verify_jwt(&jwt).await.is_ok(), is_verified);
        }
    }
}

#[tokio::test]
async fn a_required_claim_must_have_its_value() {
    let (providers, key, _file) = site("required_claims = { hd = 'corp.test', xms_edov = true }");
    for (claims, is_accepted) in [
        (json!({"hd": "corp.test", "xms_edov": "1"}), true),
        (json!({"hd": "other.test", "xms_edov": true}), false),
        (json!({"hd": "corp.test"}), false),
    ] {
        assert_eq!(
            providers.verify_jwt(&key.sign(claims)).await.is_ok(),
            is_accepted
        );
    }
}

fn groups(identity: &Identity) -> Vec<&str> {
    identity.groups.iter().map(|it| it.name.as_str()).collect()
}

const USER_RULES: &str = r"user_rules = [
    { match = 'backup|mail' },
    { match = '([a-z]+)(@corp\.test)?', name = '$1', lowercase = true },
    { match = '\d+', name = 'e$0' },
]";

#[tokio::test]
async fn rules_give_the_spellings_of_a_claim_one_name() {
    let (providers, key, _file) = site(&format!("user_claim = 'upn'\n{USER_RULES}"));
    for (claim, expected) in [
        (json!("ada"), Some(("ada", false))),
        (json!("Ada@Corp.test"), Some(("ada", false))),
        (json!("corp@corp.test"), Some(("corp", false))),
        (json!(4711), Some(("e4711", false))),
        (json!("backup"), Some(("backup", true))),
        (json!("ada@corp.test.example"), None),
        (json!("ada\n"), None),
        (json!("\u{212a}im"), None),
    ] {
        let found = providers
            .verify_jwt(&key.sign(json!({"upn": claim})))
            .await
            .ok();
        assert_eq!(
            found
                .as_ref()
                .map(|it| (it.user.name.as_str(), it.user.is_explicit)),
            expected,
            "{claim}"
        );
    }
}

#[tokio::test]
async fn each_group_is_mapped_or_reported() {
    let (providers, key, _file) =
        site("groups_claim = 'id.test.roles'\ngroup_rules = [{ match = '/([^/]+)', name = '$1' }]");
    for (claims, kept, reason) in [
        (
            json!({"id.test": {"roles": ["/a", "/b/c"]}}),
            vec!["a"],
            "matches: /b/c",
        ),
        (
            json!({"id.test.roles": ["/a", {}]}),
            vec!["a"],
            "not a name: {}",
        ),
        (
            json!({"id.test.roles": vec!["x"; 500]}),
            vec![],
            "and 490 more",
        ),
        (
            json!({"_claim_names": {"id.test.roles": "src1"}}),
            vec![],
            "too many groups",
        ),
        (json!({}), vec![], "lacks the claim"),
    ] {
        let identity = providers.verify_jwt(&key.sign(claims)).await.unwrap();
        assert_eq!(groups(&identity), kept);
        let lines = identity.dropped.into_lines();
        assert!(lines.len() == 1 && lines[0].contains(reason), "{lines:?}");
    }
}

#[test]
fn a_bad_rule_is_refused_with_its_cause() {
    for (line, cause) in [
        ("user_rules = [{ match = 'a)|(b' }]", "at `a)|(b`"),
        ("user_rules = [{ match = 'a', name = '$1' }]", "$0 to $0"),
        (r"user_rules = [{ match = '(a)', name = '\1' }]", "as $1"),
        ("group_rules = [{ match = 'a' }]", "needs `groups_claim`"),
    ] {
        let error = configure(&format!("issuer = 'https://id.test'\n{line}")).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[tokio::test]
async fn the_relay_lends_the_secret_to_no_other_request() {
    let url = "http://127.0.0.1:0/token";
    let endpoints =
        serde_json::from_value(json!({"issuer": url, "jwks_uri": url, "token_endpoint": url}))
            .unwrap();
    let client = super::IssuerClient::new(url, "cairn", &[]).unwrap();
    for (url, form, is_sent) in [
        (url, "grant_type=refresh_token&client_id=cairn", true),
        (
            "http://127.0.0.1:0/other",
            "grant_type=refresh_token",
            false,
        ),
        (url, "scope=openid", false),
        (url, "grant_type=client_credentials", false),
        (url, "grant_type=refresh_token&grant%5Ftype=password", false),
        (url, "grant_type=refresh_token&client_id=other", false),
    ] {
        let error = client
            .relay(&endpoints, url, form.as_bytes())
            .await
            .unwrap_err();
        assert_eq!(
            matches!(error, crate::IdentityError::Issuer { .. }),
            is_sent,
            "{form}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_unknown_key_is_fetched_once_a_minute_and_known_keys_outlast_an_outage() {
    let (providers, first, file) = site("");
    let accepts = async |key: &Key| providers.verify_jwt(&key.sign(json!({}))).await.is_ok();
    let (second, third) = (Key::new("second"), Key::new("third"));
    second.publish(&file);
    assert!(accepts(&second).await && !accepts(&first).await);
    third.publish(&file);
    advance(Duration::from_secs(59)).await;
    assert!(!accepts(&third).await);
    advance(Duration::from_secs(2)).await;
    assert!(accepts(&third).await);

    std::fs::write(&file, "down").unwrap();
    advance(Duration::from_secs(86_400)).await;
    assert!(accepts(&third).await);
    first.publish(&file);
    advance(Duration::from_secs(61)).await;
    assert!(!accepts(&third).await, "the key was withdrawn");
}

#[test]
fn an_issuer_without_tls_is_refused() {
    for url in ["http://id.test", "id.test", "http://localhost.id.test"] {
        let error = configure(&format!("issuer = '{url}'")).unwrap_err();
        assert!(error.to_string().contains("https://"), "{error}");
    }
}

proptest! {
    #[test]
    fn any_rule_yields_a_plain_name_or_an_error(pattern in "[a.*()|/é]{0,5}", name in "[b$01:]{0,3}", claim in "[aA:/,é]{0,4}") {
        let rule = format!("issuer = 'i'\naudience = 'a'\nuser_rules = [{{ match = '{pattern}|.*', name = '{name}' }}]");
        let settings = toml::from_str(&rule).unwrap();
        let mapping = super::claims::ClaimMapping::new(&settings);
        if let Ok(Identity { user, .. }) = mapping.and_then(|it| it.identify(&settings, &json!({"sub": claim}))) {
            assert!(!user.name.is_empty() && !user.name.contains([':', ',', '/']));
        }
    }

    #[test]
    fn a_jwt_with_one_altered_character_is_refused(at in any::<Index>(), character in "[!-~é]") {
        let (providers, key, _file) = site("");
        let genuine = key.sign(json!({}));
        let (mut jwt, at) = (genuine.clone(), at.index(genuine.len()));
        jwt.replace_range(at..=at, &character);
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        assert_eq!(runtime.block_on(providers.verify_jwt(&jwt)).is_ok(), jwt == genuine);
    }
}
