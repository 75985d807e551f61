//! The XML of a request: read whole, verified, and rewritten into the subset that `s3s` reads
//! correctly. `s3s` drops CDATA, and refuses references to most characters above U+FFFF.

use std::fmt::Display;

use axum::http::HeaderMap;
use quick_xml::Reader;
use quick_xml::escape::minimal_escape;
use quick_xml::events::Event;
use s3s::{S3Error, S3Result, s3_error};

use super::body::Payload;
use super::call::or_slow_down;
use super::checksum::Verifier;
use super::guard::Query;
use crate::request::budget::{Budget, Share};

/// Enough for a completion of 10,000 parts with checksums. The schema bounds the depth.
const BYTES_MAX: usize = 4 << 20;

/// A document is in memory as it came, rewritten, parsed, and echoed in the response.
const COPIES: u64 = 4;

pub(super) fn malformed(cause: impl Display) -> S3Error {
    s3_error!(MalformedXML, "the XML is not valid: {cause}")
}

fn check_length(length: usize) -> S3Result<()> {
    if length > BYTES_MAX {
        return Err(s3_error!(
            MaxMessageLengthExceeded,
            "the XML of a request has at most {BYTES_MAX} bytes"
        ));
    }
    Ok(())
}

pub(super) async fn receive(
    mut payload: Payload,
    headers: &HeaderMap,
    query: &Query,
    budget: &Budget,
) -> S3Result<(String, Share)> {
    let limit = match payload.is_absent() {
        true => 0,
        false => payload.length.map_or(BYTES_MAX, |length| length as usize),
    };
    check_length(limit)?;
    // The checksum headers of a multipart upload describe the object, not the XML.
    let is_upload = query.get("uploadId").or(query.get("uploads")).is_some();
    let mut verifier = match is_upload {
        true => Verifier::default(),
        false => Verifier::new(headers, None)?,
    };
    let share = or_slow_down(budget.reserve_upload(COPIES * limit as u64)).await?;
    let mut xml = Vec::with_capacity(limit);
    while let Some(piece) = payload.next().await? {
        check_length(xml.len() + piece.len())?;
        if xml.len() + piece.len() > limit {
            return Err(s3_error!(
                IncompleteBody,
                "the body is longer than announced"
            ));
        }
        verifier.update(&piece);
        xml.extend_from_slice(&piece);
    }
    verifier.finish(payload.trailers())?;
    let text = String::from_utf8(xml).map_err(malformed)?;
    if query.get("lifecycle").is_some() {
        super::lifecycle::check_document(&simplify(&text)?)?;
    }
    match query.get("policy") {
        // A bucket policy is JSON.
        Some(_) => Ok((text, share)),
        None => Ok((simplify(&text)?, share)),
    }
}

/// Line ends stay as they are, because clients send the carriage return of a key unescaped.
pub(super) fn simplify(xml: &str) -> S3Result<String> {
    let xml = xml.trim_start_matches('\u{feff}');
    let (mut reader, mut simple) = (Reader::from_str(xml), String::with_capacity(xml.len()));
    let is_ascii = xml.is_ascii();
    loop {
        let event = reader.read_event().map_err(malformed)?;
        let text: &str = &event;
        match &event {
            Event::Start(_) => simple.extend(["<", text, ">"]),
            Event::End(_) => simple.extend(["</", text, ">"]),
            Event::Empty(_) => simple.extend(["<", text, "/>"]),
            Event::Text(_) => simple.push_str(text),
            Event::CData(_) => simple.push_str(&minimal_escape(text)),
            Event::GeneralRef(reference) => {
                match reference.resolve_char_ref().map_err(malformed)? {
                    Some(char) => simple.push_str(&minimal_escape(char.to_string())),
                    None => simple.extend(["&", text, ";"]),
                }
            }
            Event::Decl(declaration) => {
                let encoding = declaration.encoding().transpose().map_err(malformed)?;
                let is_utf8 = |name: &str| {
                    name.eq_ignore_ascii_case("utf-8") || name.eq_ignore_ascii_case("utf8")
                };
                if !is_ascii && encoding.is_some_and(|name| !is_utf8(&name)) {
                    return Err(malformed("the encoding must be UTF-8"));
                }
            }
            Event::DocType(_) => return Err(malformed("a DOCTYPE is not allowed")),
            Event::Comment(_) | Event::PI(_) => {}
            Event::Eof => return Ok(simple),
        }
        check_length(simple.len())?;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop, proptest};
    use s3s::xml::Deserializer;

    use super::simplify;

    fn key(xml: &str) -> Option<String> {
        let simple = simplify(xml).ok()?;
        Deserializer::new(simple.as_bytes())
            .named_element("Key", Deserializer::content)
            .ok()
    }

    #[test]
    fn what_could_name_another_key_is_refused() {
        for xml in [
            "<Key>a<![CDATA[b</Key>",
            "<Key>a&b;</Key>",
            "<Key>a&b</Key>",
            "<Key>a&#0;</Key>",
            "<Key>a<b/></Key>",
            "<Key>a<!DOCTYPE b></Key>",
            "<?xml version='1.0' encoding='ISO-8859-1'?><Key>é</Key>",
        ] {
            assert_eq!(key(xml), None, "{xml}");
        }
    }

    proptest! {
        #[test]
        fn every_spelling_names_the_same_key(
            pieces in prop::collection::vec(("[a <&;#\\]\r\x01é😀]{0,4}", 0..3), 0..6),
        ) {
            let spell = |(text, form): &(String, i32)| match form {
                0 => format!("<![CDATA[{text}]]>"),
                1 => text.chars().map(|it| format!("&#{};", u32::from(it))).collect(),
                _ => text.replace('&', "&amp;").replace('<', "&lt;") + "<!-- <![CDATA[ -->",
            };
            let xml = format!("<?xml version='1.0'?><Key>{}</Key>", pieces.iter().map(spell).collect::<String>());
            assert_eq!(key(&xml), Some(pieces.into_iter().map(|it| it.0).collect()));
        }
    }
}
