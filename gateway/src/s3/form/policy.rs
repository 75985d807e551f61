//! The policy of a form: until when it may be posted, and with which fields and sizes.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use s3s::{S3Error, S3Result, s3_error};
use serde::Deserialize;
use serde_json::Value;

use super::fields::Fields;

/// The fields that need no condition, besides `x-ignore-*`.
const EXEMPT: [&str; 4] = ["awsaccesskeyid", "policy", "signature", "x-amz-signature"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    expiration: String,
    conditions: Vec<Value>,
}

struct Condition {
    /// In lower case.
    field: String,
    operand: String,
    is_prefix: bool,
}

pub(in crate::s3) struct FormPolicy {
    expiration: jiff::Timestamp,
    conditions: Vec<Condition>,
    sizes: RangeInclusive<u64>,
}

fn invalid(cause: impl std::fmt::Display) -> S3Error {
    s3_error!(InvalidPolicyDocument, "the policy is not valid: {cause}")
}

impl Condition {
    fn new(field: &str, operand: &Value, is_prefix: bool) -> Option<Self> {
        Some(Self {
            field: field.to_ascii_lowercase(),
            operand: operand.as_str()?.to_owned(),
            is_prefix,
        })
    }

    fn holds(&self, value: &str) -> bool {
        match self.is_prefix {
            // A browser uses the last type of a list.
            true if self.field == "content-type" => value
                .split(',')
                .all(|it| it.trim().starts_with(&self.operand)),
            true => value.starts_with(&self.operand),
            false => value == self.operand,
        }
    }
}

impl FormPolicy {
    pub(in crate::s3) fn parse(base64: &str) -> S3Result<Self> {
        let json = STANDARD
            .decode(base64.replace(['\r', '\n'], ""))
            .map_err(invalid)?;
        let document: Document = serde_json::from_slice(&json).map_err(invalid)?;
        let mut policy = Self {
            expiration: document.expiration.parse().map_err(invalid)?,
            conditions: Vec::new(),
            sizes: 0..=u64::MAX,
        };
        for condition in &document.conditions {
            policy
                .add(condition)
                .ok_or_else(|| invalid(format!("{condition} is not a condition")))?;
        }
        Ok(policy)
    }

    fn add(&mut self, condition: &Value) -> Option<()> {
        if let Some(pairs) = condition.as_object().filter(|it| !it.is_empty()) {
            for (field, value) in pairs {
                self.conditions.push(Condition::new(field, value, false)?);
            }
            return Some(());
        }
        let [operator, left, right] = condition.as_array()?.as_slice() else {
            return None;
        };
        let size = |value: &Value| value.as_u64().or_else(|| value.as_str()?.parse().ok());
        match operator.as_str()?.to_ascii_lowercase().as_str() {
            "content-length-range" => {
                self.sizes =
                    size(left)?.max(*self.sizes.start())..=size(right)?.min(*self.sizes.end());
            }
            operator @ ("eq" | "starts-with") => {
                let field = left.as_str()?.strip_prefix('$')?;
                self.conditions
                    .push(Condition::new(field, right, operator != "eq")?);
            }
            _ => return None,
        }
        Some(())
    }

    /// Returns the sizes that the file may have.
    pub(in crate::s3) fn check(
        self,
        fields: &Fields,
        now_ms: u64,
    ) -> S3Result<RangeInclusive<u64>> {
        if self.expiration.as_millisecond() <= now_ms.cast_signed() {
            return Err(s3_error!(AccessDenied, "the policy has expired"));
        }
        let mut covered = BTreeSet::from(EXEMPT);
        for condition in &self.conditions {
            let name = &condition.field;
            if !condition.holds(fields.get(name)) {
                return Err(s3_error!(
                    AccessDenied,
                    "the field {name} does not meet the policy"
                ));
            }
            covered.insert(name);
        }
        match fields
            .names()
            .find(|it| !covered.contains(it) && !it.starts_with("x-ignore-"))
        {
            Some(name) => Err(s3_error!(
                AccessDenied,
                "the policy has no condition for the field {name}"
            )),
            None => Ok(self.sizes),
        }
    }
}
