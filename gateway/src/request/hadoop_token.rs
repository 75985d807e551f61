//! A token of ours in the shape that Hadoop's client keeps and sends: `Token.encodeToUrlString`, which is base64url of four fields,
//! each after its length: identifier, password, kind, service. The password is our token, and all that we believe. The identifier
//! (`AbstractDelegationTokenIdentifier.write`) is for schedulers and people, who read owner and dates in it.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cairn_protocol::messages::login::LoginGrant;
use cairn_protocol::user_token::UserToken;

/// There are tokens only where there is TLS.
const KIND: &str = "SWEBHDFS delegation";

/// The kind of tokens for `hdfs://`.
pub(crate) const HDFS_KIND: &str = "HDFS_DELEGATION_TOKEN";

/// `dfs.namenode.delegation.token.renew-interval` of HDFS.
pub(crate) const LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// `dfs.namenode.delegation.token.max-lifetime` of HDFS.
pub(crate) const RENEWABLE: Duration = Duration::from_secs(7 * 24 * 3600);

/// A sequence number is a positive Java `int`.
const SEQUENCES: u64 = 1 << 31;

/// `WritableUtils.writeVLong`: a number above 127 begins with this less the count of its bytes, which follow big-endian.
const LONG_NUMBER: u8 = 0x90;

/// `service` is what the client finds it by: `address:port`, or the name of a group of namenodes.
pub(crate) fn encode(grant: &LoginGrant, service: &str) -> String {
    let mut all = Vec::new();
    put_token(&mut all, grant, KIND, service);
    URL_SAFE_NO_PAD.encode(all)
}

/// The content of a file for `HADOOP_TOKEN_FILE_LOCATION`, with the token once for each service.
pub fn hadoop_credentials(grant: &LoginGrant, services: &[String]) -> Vec<u8> {
    let mut all = b"HDTS\0".to_vec();
    put_number(&mut all, services.len() as u64);
    for service in services {
        put_field(&mut all, service.as_bytes());
        put_token(&mut all, grant, HDFS_KIND, service);
    }
    // The number of secret keys.
    put_number(&mut all, 0);
    all
}

fn put_token(out: &mut Vec<u8>, grant: &LoginGrant, kind: &str, service: &str) {
    for field in [
        &identifier(grant),
        &grant.token,
        kind.as_bytes(),
        service.as_bytes(),
    ] {
        put_field(out, field);
    }
}

/// The sequence number holds the low 31 bits of the token's id, and the key field the rest.
pub(crate) fn identifier(grant: &LoginGrant) -> Vec<u8> {
    let (info, mut identifier) = (&grant.info, vec![0]);
    for name in [&info.user, &grant.renewer, &grant.real_user] {
        put_field(&mut identifier, name.as_bytes());
    }
    for number in [
        info.issued_at_ms,
        info.renewable_until_ms,
        info.id % SEQUENCES,
        info.id / SEQUENCES,
    ] {
        put_number(&mut identifier, number);
    }
    identifier
}

/// The token id that an identifier claims.
pub(crate) fn id_of(identifier: &[u8]) -> Option<u64> {
    let mut rest = identifier.strip_prefix(&[0])?;
    for _ in 0..3 {
        rest = split_field(rest)?.1;
    }
    let mut numbers = [0; 4];
    for number in &mut numbers {
        (*number, rest) = split_number(rest)?;
    }
    let [_, _, sequence, key] = numbers;
    key.checked_mul(SEQUENCES)?.checked_add(sequence)
}

/// A token as `dfs token issue` prints it, or in Hadoop's shape; `None` if it is neither.
pub(crate) fn parse_token(text: &str) -> Option<UserToken> {
    text.parse().ok().or_else(|| {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (_identifier, rest) = split_field(&bytes)?;
        let (password, _) = split_field(rest)?;
        password.to_vec().try_into().ok()
    })
}

fn put_field(out: &mut Vec<u8>, field: &[u8]) {
    put_number(out, field.len() as u64);
    out.extend_from_slice(field);
}

fn put_number(out: &mut Vec<u8>, number: u64) {
    let count = number.max(1).ilog2() as u8 / 8 + 1;
    if number > 127 {
        out.push(LONG_NUMBER - count);
    }
    out.extend_from_slice(&number.to_be_bytes()[8 - usize::from(count)..]);
}

/// The first number, unless it is negative, and what follows it.
fn split_number(bytes: &[u8]) -> Option<(u64, &[u8])> {
    let (&first, rest) = bytes.split_first()?;
    if first <= 127 {
        return Some((first.into(), rest));
    }
    let count = LONG_NUMBER
        .checked_sub(first)
        .filter(|it| (1..=8).contains(it))?;
    let (digits, rest) = rest.split_at_checked(count.into())?;
    Some((
        digits
            .iter()
            .fold(0, |sum, &digit| sum << 8 | u64::from(digit)),
        rest,
    ))
}

/// The first field, and what follows it.
fn split_field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = split_number(bytes)?;
    rest.split_at_checked(length.try_into().ok()?)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, proptest};

    use super::{LoginGrant, encode, id_of, identifier, parse_token};

    proptest! {
        #[test]
        fn a_token_survives_encoding_and_no_prefix_has_an_id(id in any::<u64>(), renewer in ".{0,200}") {
            let mut grant = LoginGrant { token: vec![7; 41], renewer, ..LoginGrant::default() };
            grant.info.id = id;
            let bytes = identifier(&grant);
            assert_eq!(id_of(&bytes), Some(id));
            assert!((0..bytes.len()).all(|end| id_of(&bytes[..end]).is_none()));
            assert_eq!(parse_token(&encode(&grant, "service")).unwrap().bytes(), grant.token);
        }
    }
}
