//! Extended attributes. Values travel as text in quotes, or as hexadecimal or base64 digits after `0x` or `0s`.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};

use super::call::{empty, json_answer};
use super::{Answer, Call, Refusal};

/// How values are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    Text,
    Hex,
    Base64,
}

impl Encoding {
    fn of(call: &Call) -> Result<Self, Refusal> {
        match call.params.text("encoding") {
            None => Ok(Self::Text),
            Some(text) => match text.to_lowercase().as_str() {
                "text" => Ok(Self::Text),
                "hex" => Ok(Self::Hex),
                "base64" => Ok(Self::Base64),
                _ => Err(Refusal::parameter(
                    "encoding",
                    format!("\"{text}\" is not text, hex or base64"),
                )),
            },
        }
    }

    fn encode(self, value: &[u8]) -> String {
        match self {
            Self::Text => format!("\"{}\"", String::from_utf8_lossy(value)),
            Self::Hex => format!("0x{}", crate::status::hex(value)),
            Self::Base64 => format!("0s{}", BASE64_STANDARD.encode(value)),
        }
    }
}

/// The bytes of a value as a client writes it.
fn decode(text: &[u8]) -> Result<Vec<u8>, Refusal> {
    let bad = |why: &str| Refusal::parameter("xattr.value", why);
    if text.len() >= 2 && text.first() == Some(&b'"') && text.last() == Some(&b'"') {
        return Ok(text[1..text.len() - 1].to_vec());
    }
    let (prefix, digits) = text.split_at(text.len().min(2));
    match prefix {
        b"0x" | b"0X" => unhex(digits).ok_or_else(|| bad("not hexadecimal digits in pairs")),
        b"0s" | b"0S" => BASE64_STANDARD
            .decode(digits)
            .map_err(|_| bad("not base64")),
        _ => Ok(text.to_vec()),
    }
}

fn unhex(digits: &[u8]) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
    if !digits.len().is_multiple_of(2) {
        return None;
    }
    let pairs = digits.chunks(2);
    pairs
        .map(|pair| Some(digit(pair[0])? << 4 | digit(pair[1])?))
        .collect()
}

/// One attribute as clients read it. Names are text there.
fn entry(name: &[u8], value: &[u8], encoding: Encoding) -> Value {
    let value = (!value.is_empty()).then(|| encoding.encode(value));
    json!({ "name": String::from_utf8_lossy(name), "value": value })
}

pub(super) async fn get(call: &Call) -> Answer {
    let encoding = Encoding::of(call)?;
    let asked: BTreeSet<Vec<u8>> = call.params.all("xattr.name").map(<[u8]>::to_vec).collect();
    let found = call
        .user
        .get_xattrs(&call.path, asked.into_iter().collect())
        .await?;
    let found: Vec<Value> = found
        .iter()
        .map(|(name, value)| entry(name, value, encoding))
        .collect();
    Ok(json_answer(json!({ "XAttrs": found })))
}

pub(super) async fn list(call: &Call) -> Answer {
    let names = call.user.list_xattrs(&call.path).await?;
    let names: Vec<_> = names
        .iter()
        .map(|name| String::from_utf8_lossy(name))
        .collect();
    // JSON inside JSON: so it is.
    Ok(json_answer(
        json!({ "XAttrNames": json!(names).to_string() }),
    ))
}

pub(super) async fn set(call: &Call) -> Answer {
    let name = call.params.required("xattr.name")?;
    let value = decode(call.params.bytes("xattr.value").unwrap_or_default())?;
    let flags = call.params.text("flag").unwrap_or_default().to_uppercase();
    let (mut create, mut replace) = (false, false);
    for flag in flags
        .split(',')
        .map(str::trim)
        .filter(|flag| !flag.is_empty())
    {
        match flag {
            "CREATE" => create = true,
            "REPLACE" => replace = true,
            other => return Err(Refusal::parameter("flag", format!("no flag {other}"))),
        }
    }
    call.user
        .set_xattr(&call.path, name, value, create, replace)
        .await?;
    Ok(empty())
}

pub(super) async fn remove(call: &Call) -> Answer {
    let name = call.params.required("xattr.name")?;
    call.user.remove_xattr(&call.path, name).await?;
    Ok(empty())
}

#[cfg(test)]
mod tests {
    use super::{Encoding, decode};

    #[test]
    fn values_are_read_as_they_are_written() {
        for value in [b"".as_slice(), b"a", b"ab", b"abc", b"\x00\xff\x10\x80"] {
            for encoding in [Encoding::Hex, Encoding::Base64] {
                let text = encoding.encode(value);
                assert_eq!(decode(text.as_bytes()).unwrap(), value, "{text}");
            }
        }
        assert_eq!(Encoding::Text.encode(b"a b"), "\"a b\"");
        assert_eq!(decode(b"\"a b\"").unwrap(), b"a b");
        assert_eq!(decode(b"plain").unwrap(), b"plain");
        assert_eq!(Encoding::Base64.encode(b"hello"), "0saGVsbG8=");
        assert_eq!(Encoding::Hex.encode(b"\x01\xab"), "0x01ab");
    }

    #[test]
    fn what_is_no_value_is_refused() {
        for bad in [b"0x1".as_slice(), b"0xzz", b"0sA", b"0s!!!!", b"0s===="] {
            assert!(decode(bad).is_err(), "{}", bad.escape_ascii());
        }
        assert_eq!(decode(b"0s").unwrap(), b"");
    }
}
