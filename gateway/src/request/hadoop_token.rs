//! A token of ours in the shape that Hadoop's client keeps and sends: `Token.encodeToUrlString`, which is base64url of four fields,
//! each after its length: identifier, password, kind, service. The password is our token, and all that we believe. The identifier
//! (`AbstractDelegationTokenIdentifier.write`) is for schedulers and people, who read owner and dates in it.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cairn_protocol::messages::user_token::TokenInfo;
use cairn_protocol::user_token::UserToken;

/// There are tokens only where there is TLS.
const KIND: &str = "SWEBHDFS delegation";

/// `WritableUtils.writeVLong`: a number above 127 begins with this less the count of its bytes, which follow big-endian.
const LONG_NUMBER: u8 = 0x90;

/// `service` is what the client finds it by: `address:port`, or the name of a group of namenodes.
pub(crate) fn encode(token: &UserToken, info: &TokenInfo, renewer: &str, service: &str) -> String {
    let (version, real_user, key) = (0, "", 0);
    let mut identifier = vec![version];
    for name in [&info.user, renewer, real_user] {
        put_field(&mut identifier, name.as_bytes());
    }
    let sequence = info.id & i32::MAX as u64;
    for number in [info.issued_at_ms, info.renewable_until_ms, sequence, key] {
        put_number(&mut identifier, number);
    }
    let mut all = Vec::new();
    for field in [
        &identifier,
        token.bytes(),
        KIND.as_bytes(),
        service.as_bytes(),
    ] {
        put_field(&mut all, field);
    }
    URL_SAFE_NO_PAD.encode(all)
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

/// The first field, and what follows it. None of 64 KiB or more fits into a request's head.
fn split_field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = match *bytes {
        [length @ 0..=127, ref rest @ ..] => ([0, length], rest),
        [first, low, ref rest @ ..] if first == LONG_NUMBER - 1 => ([0, low], rest),
        [first, high, low, ref rest @ ..] if first == LONG_NUMBER - 2 => ([high, low], rest),
        _ => return None,
    };
    rest.split_at_checked(u16::from_be_bytes(length).into())
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::user_token::TokenInfo;
    use cairn_protocol::user_token::{USER_TOKEN_BYTES, UserToken};

    use super::{encode, parse_token};

    #[test]
    fn a_token_is_found_after_names_of_any_length_and_not_in_a_part() {
        let token = UserToken::try_from(vec![7; USER_TOKEN_BYTES]).unwrap();
        for length in 0..300 {
            let text = encode(&token, &TokenInfo::default(), &"r".repeat(length), "a:1");
            assert_eq!(parse_token(&text).as_ref(), Some(&token), "{length}");
            assert_eq!(parse_token(&text[..length]), None, "{length}");
        }
        assert_eq!(parse_token(&token.to_string()), Some(token));
    }
}
