//! Carries control characters in keys and other texts through `s3s`, which refuses to write them.
//!
//! Amazon writes them as references such as `&#1;`. So an operation masks each text that a user has
//! chosen, and [`write_references`] completes the XML that `s3s` has made of it.

use s3s::S3Error;

/// Precedes the stand-in for a character. XML does not allow it either.
const MARK: char = '\u{ffff}';
/// The stand-ins of the 32 control characters are the characters from here on.
const FIRST_STAND_IN: u8 = b'@';

/// An XML parser drops, changes or rejects these unless they are written as references.
fn is_control(char: char) -> bool {
    char < ' ' && !matches!(char, '\n' | '\t')
}

pub(super) fn mask(text: impl Into<String>) -> String {
    let text = text.into();
    if !needs_references(&text) {
        return text;
    }
    let mut masked = String::new();
    for char in text.chars() {
        match char {
            MARK => masked.extend([MARK, MARK]),
            _ if is_control(char) => masked.extend([MARK, (FIRST_STAND_IN + char as u8).into()]),
            _ => masked.push(char),
        }
    }
    masked
}

/// An error must be readable for every client, so its message loses the control characters.
pub(super) fn mask_error(mut error: S3Error) -> S3Error {
    if let Some(message) = error.message().filter(|it| it.contains(is_control)) {
        error.set_message(message.replace(is_control, "\u{fffd}"));
    }
    error
}

pub(super) fn needs_references(xml: &str) -> bool {
    xml.contains(|char| char == MARK || is_control(char))
}

pub(super) fn write_references(xml: &str) -> String {
    let (mut written, mut chars) = (String::with_capacity(xml.len()), xml.chars());
    while let Some(mut char) = chars.next() {
        if char == MARK {
            char = match chars.next() {
                Some(stand_in @ '@'..='_') => (stand_in as u8 - FIRST_STAND_IN).into(),
                other => other.unwrap_or(MARK),
            };
        }
        match is_control(char) {
            true => written += &format!("&#{};", char as u8),
            false => written.push(char),
        }
    }
    written
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{mask, write_references};

    proptest! {
        #[test]
        fn any_text_comes_back(text in "[\\x00-\\x7f\u{ffff}ü]*") {
            let masked = mask(text.as_str());
            assert!(!masked.contains(|char| char < ' ' && !matches!(char, '\n' | '\t')));
            let mut written = write_references(&masked.replace('&', "&amp;"));
            for code in 0..32_u8 {
                written = written.replace(&format!("&#{code};"), &char::from(code).to_string());
            }
            assert_eq!(written.replace("&amp;", "&"), text);
        }
    }
}
