//! The entries of the audit log, and what operations add to them.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use axum::http::Extensions;
use cairn_client::Place;
use cairn_protocol::messages::user_token::TokenInfo;
use serde::Serialize;

use super::{Shared, Who};

/// Why a request failed, as the audit log says it: an extension of answers that are no Hadoop exception.
#[derive(Clone)]
pub(crate) struct Outcome(pub(crate) String);

/// Of one line. A transaction may have a thousand operations.
const DETAILS_BYTES_MAX: usize = 16 << 10;

/// What is learnt of a request by those who answer it: an extension of requests.
#[derive(Clone, Default)]
pub(crate) struct Notes(Arc<Mutex<Noted>>);

#[derive(Clone, Default)]
pub(crate) struct Noted {
    pub(crate) user: Option<String>,
    pub(crate) real_user: Option<String>,
    pub(crate) token: TokenFacts,
    pub(crate) path: Option<String>,
    pub(crate) destination: Option<String>,
    pub(crate) details: Option<String>,
}

impl Notes {
    /// Tests of handlers alone have none: what they note is nobody's.
    pub(crate) fn of(extensions: &Extensions) -> Self {
        extensions.get::<Self>().cloned().unwrap_or_default()
    }

    pub(crate) fn with<T>(&self, change: impl FnOnce(&mut Noted) -> T) -> T {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Who asks is believed.
    pub(crate) fn user(&self, who: &Who) {
        self.with(|noted| {
            (noted.user, noted.real_user) = (Some(who.name.clone()), who.real_user.clone());
            noted.token = who.token.clone();
        });
    }

    /// What a body says that it is about.
    pub(crate) fn paths(&self, path: &[u8], destination: Option<&str>) {
        let path = Place::from(path).subject().to_string();
        self.with(|noted| {
            noted.path = Some(path);
            noted.destination = destination.map(str::to_owned);
        });
    }

    /// What a body says that is to be done.
    pub(crate) fn details(&self, mut details: String) {
        if details.len() > DETAILS_BYTES_MAX {
            details.truncate(details.floor_char_boundary(DETAILS_BYTES_MAX));
            details.push('…');
        }
        self.with(|noted| noted.details = Some(details));
    }
}

/// What the log says of a request's token.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct TokenFacts {
    #[serde(skip_serializing_if = "Option::is_none")]
    token_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    scope: Option<String>,
}

impl TokenFacts {
    pub(crate) fn of(info: &TokenInfo) -> Self {
        Self {
            token_name: Some(info.name.clone()).filter(|it| !it.is_empty()),
            scope: info.bearer.scope.as_ref().map(ToString::to_string),
        }
    }
}

/// Who asked for what, from where, and what came of it.
#[derive(Debug, Serialize)]
pub(crate) struct Entry<'a> {
    /// Milliseconds since 1970.
    pub(crate) time_ms: u64,
    /// As claimed; see `outcome` for whether that was believed.
    pub(crate) user: &'a str,
    /// The proxy user that acts for `user`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) real_user: Option<&'a str>,
    #[serde(flatten)]
    pub(crate) token: &'a TokenFacts,
    pub(crate) from: SocketAddr,
    pub(crate) operation: &'a str,
    pub(crate) path: &'a str,
    /// The other path of operations that have two.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) destination: Option<&'a str>,
    /// What was to become of it, where the operation's name does not say that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) details: Option<&'a str>,
    /// The HTTP status; 0 if the client went away before there was one.
    pub(crate) status: u16,
    /// `ok`, or what kind of failure.
    pub(crate) outcome: &'a str,
    pub(crate) duration_ms: f64,
}

impl Entry<'_> {
    /// Adds the line to the audit log.
    pub(crate) fn write(&self, shared: &Shared) {
        // Strings and numbers: nothing in it can fail.
        shared
            .audit()
            .write(serde_json::to_string(self).unwrap_or_default());
    }
}
