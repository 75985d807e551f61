//! The syntax of DIGEST-MD5: `name=token` and `name="quoted"`, separated by commas.

use std::collections::BTreeMap;

/// The limit of RFC 2831 for a response.
const BYTES_MAX: usize = 4096;

/// Values by their lowercase names. `None` if the text is malformed or repeats a name.
pub(super) fn parse(bytes: &[u8]) -> Option<BTreeMap<String, String>> {
    if bytes.len() > BYTES_MAX {
        return None;
    }
    let (mut rest, mut directives) = (str::from_utf8(bytes).ok()?, BTreeMap::new());
    loop {
        rest = rest.trim_start_matches([',', ' ', '\t', '\r', '\n']);
        if rest.is_empty() {
            return Some(directives);
        }
        let (name, after) = rest.split_once('=')?;
        let (value, after) = split_value(after.trim_start())?;
        if directives
            .insert(name.trim_end().to_ascii_lowercase(), value)
            .is_some()
        {
            return None;
        }
        rest = after;
    }
}

fn split_value(text: &str) -> Option<(String, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, rest) = text.split_once(',').unwrap_or((text, ""));
        return Some((value.trim_end().to_owned(), rest));
    };
    let (mut value, mut characters) = (String::new(), quoted.chars());
    loop {
        match characters.next()? {
            '"' => return Some((value, characters.as_str())),
            '\\' => value.push(characters.next()?),
            other => value.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::prelude::proptest;

    use super::{BYTES_MAX, parse};

    #[test]
    fn ambiguous_and_oversized_texts_are_refused() {
        let long = format!("a={}", "b".repeat(BYTES_MAX));
        for text in ["qop=auth,QOP=auth-conf", "a=\"b", "a=\"b\\", "a", &long] {
            assert_eq!(parse(text.as_bytes()), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn quoted_values_are_read_as_written(directives in btree_map("[a-z-]{1,9}", r#"[aé",= \\]{0,20}"#, 0..9)) {
            let quoted = directives.iter().map(|(name, value)| format!("{name}={value:?}"));
            let text = Vec::from_iter(quoted).join(", ");
            assert_eq!(parse(text.as_bytes()), Some(directives));
        }
    }
}
