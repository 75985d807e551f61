//! `If-Match` and its relatives, for reads and for writes (RFC 9110, section 13).

use axum::http::{HeaderMap, header};
use cairn_client::{Error, ErrorCode};
use cairn_protocol::messages::object::{InodeVersion, ObjectLocation};
use s3s::dto::{ETag, Timestamp};
use s3s::{S3Error, S3Result, s3_error};

use super::call::Call;
use super::date;
use super::guard::text;
use super::record::Record;

/// How often a write compares again because the object changed after the comparison.
const COMPARISONS_MAX: usize = 8;

pub(super) fn failed() -> S3Error {
    s3_error!(
        PreconditionFailed,
        "a condition of the request does not hold"
    )
}

/// The value of `If-Match` or `If-None-Match`. A malformed member matches nothing.
pub(super) struct EntityTags(Vec<ETag>);

impl EntityTags {
    pub(super) fn one(etag: &ETag) -> Self {
        Self(vec![etag.clone()])
    }

    /// `None` if the header is absent or empty.
    fn of(headers: &HeaderMap, name: &str) -> Option<Self> {
        let value = headers.get(name).filter(|value| !value.is_empty())?;
        Some(Self::parse(&String::from_utf8_lossy(value.as_bytes())))
    }

    /// As on Amazon, the quotes are optional.
    fn parse(list: &str) -> Self {
        let mut is_quoted = false;
        let members = list.split(|char| {
            is_quoted ^= char == '"';
            char == ',' && !is_quoted
        });
        let tags = members.filter_map(|member| match member.trim() {
            "*" => Some(ETag::Strong("*".to_owned())),
            tag => tag.parse().ok(),
        });
        Self(tags.collect())
    }

    fn is_any(&self) -> bool {
        matches!(&self.0[..], [only] if only.value() == "*")
    }

    fn match_strongly(&self, etag: &ETag) -> bool {
        self.is_any() || self.0.iter().any(|it| it.strong_cmp(etag))
    }

    fn match_weakly(&self, etag: &ETag) -> bool {
        self.is_any() || self.0.iter().any(|it| it.weak_cmp(etag))
    }
}

/// Checks the conditions whose names start with `prefix`, and returns whether the client lacks this
/// version. An ETag takes precedence over a date, and a malformed date is ignored.
pub(super) fn check_read(
    headers: &HeaderMap,
    prefix: &str,
    etag: &ETag,
    modified: &Timestamp,
) -> S3Result<bool> {
    let tags = |name| EntityTags::of(headers, &[prefix, name].concat());
    let time = |name| date::parse(text(headers, &[prefix, name].concat())).map(Timestamp::from);
    let holds = match tags("if-match") {
        Some(tags) => tags.match_strongly(etag),
        None => time("if-unmodified-since").is_none_or(|since| *modified <= since),
    };
    if !holds {
        return Err(failed());
    }
    Ok(match tags("if-none-match") {
        Some(tags) => !tags.match_weakly(etag),
        None => time("if-modified-since").is_none_or(|since| *modified > since),
    })
}

/// False if `If-Range` names another version, whose bytes a resumed download would mix with these.
pub(super) fn permits_range(headers: &HeaderMap, etag: &ETag, modified: &Timestamp) -> bool {
    match date::parse(text(headers, "if-range")) {
        Some(time) => Timestamp::from(time) == *modified,
        None => EntityTags::of(headers, "if-range")
            .is_none_or(|tags| matches!(&tags.0[..], [only] if only.strong_cmp(etag))),
    }
}

/// The conditions of a write or a delete.
#[derive(Default)]
pub(super) struct WriteConditions {
    pub(super) if_absent: bool,
    pub(super) if_match: Option<EntityTags>,
}

impl WriteConditions {
    pub(super) fn of(headers: &HeaderMap) -> S3Result<Self> {
        let if_match = EntityTags::of(headers, "if-match");
        let if_none_match = EntityTags::of(headers, "if-none-match");
        let since = date::parse(text(headers, "if-unmodified-since"));
        if if_none_match.as_ref().is_some_and(|tags| !tags.is_any())
            || (since.is_some() && if_match.is_none())
        {
            return Err(s3_error!(
                NotImplemented,
                "the conditions of a write are If-Match and If-None-Match: *"
            ));
        }
        // A program that has lost its ETag must not overwrite without a condition.
        if if_match.is_none() && headers.contains_key(header::IF_MATCH) {
            return Err(s3_error!(InvalidArgument, "If-Match is empty"));
        }
        Ok(Self {
            if_absent: if_none_match.is_some(),
            if_match,
        })
    }

    /// Compares the ETag, then runs `change` with the version that was compared. The namenode checks
    /// that version in the same step as it applies the change. The inner error is the cluster's.
    pub(super) async fn apply<T, F>(
        &self,
        call: &Call,
        at: &ObjectLocation,
        change: impl Fn(Option<InodeVersion>) -> F,
    ) -> S3Result<Result<T, Error>>
    where
        F: Future<Output = Result<T, Error>>,
    {
        for _ in 0..COMPARISONS_MAX {
            let mut version = None;
            if let Some(condition) = &self.if_match {
                let object = call.stat(at, &[]).await?;
                if !condition.match_strongly(&Record::of(&object).etag()) {
                    return Err(failed());
                }
                version = Some(object.version());
            }
            match change(version).await {
                Err(error) if error.code() == ErrorCode::PreconditionFailed => {}
                Err(error) if error.code() == ErrorCode::AlreadyExists && self.if_absent => {
                    return Err(failed());
                }
                result => return Ok(result),
            }
        }
        Err(s3_error!(
            ConditionalRequestConflict,
            "the object keeps changing: send the request again"
        ))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop, proptest};
    use s3s::dto::ETag;

    use super::EntityTags;

    proptest! {
        #[test]
        fn a_list_matches_only_its_members(members in prop::collection::vec("(W/)?\"[ab,]{0,3}\"", 0..5)) {
            let (tags, etag) = (EntityTags::parse(&members.join(" ,, ")), ETag::Strong("a".into()));
            assert_eq!(tags.match_strongly(&etag), members.iter().any(|it| it == "\"a\""));
            assert_eq!(tags.match_weakly(&etag), members.iter().any(|it| it.ends_with("\"a\"")));
        }
    }
}
