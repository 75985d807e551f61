//! What is kept of each request: a line in the audit log of what would change something or was denied, the counters, and that it was slow. It lies around everything
//! that answers, so that nothing ends without its line: neither what is refused before anybody looked at it, nor a request whose
//! client goes away before its answer, of which nobody was told what came of it.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::Response;
use cairn_daemon::audit::milliseconds;
use percent_encoding::percent_decode_str;
use tokio::time::Instant;

use crate::connections::ClientAddress;
use crate::monitor::Monitor;
use crate::monitor::slow::{Asked, SLOW};
use crate::request::{Entry, Notes, Outcome, Params, auth};
use crate::webhdfs::{Exception, Operation, Redirected};
use crate::{api, webhdfs};

/// Writes down what comes of a request.
pub(crate) async fn recorded(
    State(shared): State<Arc<Monitor>>,
    mut request: Request,
    next: Next,
) -> Response {
    let notes = Notes::default();
    let record = Record::of(shared, &request, notes.clone());
    request.extensions_mut().insert(notes);
    let response = next.run(request).await;
    record.finish(&response);
    response
}

/// Parameters of WebHDFS that say what is to become of a path.
const TELLING: [&str; 14] = [
    "permission",
    "owner",
    "group",
    "replication",
    "modificationtime",
    "accesstime",
    "aclspec",
    "xattr.name",
    "newlength",
    "recursive",
    "overwrite",
    "renameoptions",
    "storagepolicy",
    "doas",
];

/// One request.
struct Record {
    shared: Arc<Monitor>,
    began: Instant,
    /// `None`: it is not counted.
    operation: Option<&'static str>,
    changes: bool,
    user: String,
    path: String,
    destination: Option<String>,
    details: Option<String>,
    /// As it was asked, for what has no name.
    request: (Method, Uri),
    from: SocketAddr,
    notes: Notes,
    finished: bool,
}

impl Record {
    fn of(shared: Arc<Monitor>, request: &Request, notes: Notes) -> Self {
        let (method, uri) = (request.method(), request.uri());
        let params = Params::parse(uri.query().unwrap_or_default()).unwrap_or_default();
        let text = |name: &str| params.text(name).map(Cow::into_owned);
        let (operation, path) = match uri.path().strip_prefix(webhdfs::PREFIX) {
            Some(rest) => {
                let operation = Operation::parse(method, params.text("op").as_deref()).ok();
                let rest = if rest.is_empty() { "/" } else { rest };
                let path = percent_decode_str(rest).decode_utf8_lossy().into_owned();
                let name = operation.map_or("unknown", Operation::name);
                let changes = operation.is_some_and(Operation::changes);
                (Some((name, changes)), path)
            }
            None => {
                let change = api::change(method, uri.path());
                let path = text("path").unwrap_or_default();
                (change.map(|name| (name, true)), path)
            }
        };
        let telling = TELLING.iter().filter_map(|&name| {
            let value = params.text(name).filter(|value| !value.is_empty())?;
            Some(format!("{name}={value}"))
        });
        let telling = telling.collect::<Vec<_>>().join(" ");
        let from = request.extensions().get::<ClientAddress>();
        Self {
            details: (!telling.is_empty()).then_some(telling),
            request: (method.clone(), uri.clone()),
            began: Instant::now(),
            operation: operation.map(|(name, _)| name),
            changes: operation.is_some_and(|(_, changes)| changes),
            user: auth::claimed(shared.settings(), &params),
            path,
            destination: text("destination").or_else(|| text("sources")),
            // Tests of the router alone have no connection.
            from: from.map_or(SocketAddr::from(([0; 4], 0)), |client| client.0),
            notes,
            finished: false,
            shared,
        }
    }

    fn finish(mut self, response: &Response) {
        self.finished = true;
        let status = response.status();
        let failed = response.extensions().get::<Exception>();
        let failed = failed.map(|exception| exception.name());
        let problem = response.extensions().get::<Outcome>();
        let outcome = match (failed, problem) {
            (Some(exception), _) => exception,
            (None, Some(Outcome(code))) => code,
            (None, None) if status.is_success() || status.is_redirection() => "ok",
            (None, None) => status.canonical_reason().unwrap_or("refused"),
        };
        let failed = failed.or_else(|| (outcome != "ok").then_some("Problem"));
        self.count(failed);
        self.note_if_slow(status.as_u16());
        // The gateway that the client is sent to writes the line.
        if response.extensions().get::<Redirected>().is_none() {
            self.audit(status.as_u16(), outcome);
        }
    }

    fn count(&self, failed: Option<&'static str>) {
        if let Some(operation) = self.operation {
            let took = self.began.elapsed();
            self.shared.metrics().http.request(operation, failed, took);
        }
    }

    fn note_if_slow(&self, status: u16) {
        let (shared, took) = (&self.shared, self.began.elapsed());
        if took < SLOW {
            return;
        }
        let (method, uri) = &self.request;
        let operation = match self.operation {
            Some(name) if uri.path().starts_with(webhdfs::PREFIX) => name.to_owned(),
            _ => format!("{method} {}", uri.path()),
        };
        let noted = self.notes.with(|noted| noted.clone());
        // What a request says of itself proves nothing where there are tokens.
        let claimed = (!shared.wants_tokens()).then(|| self.user.clone());
        let asked = Asked {
            gateway: shared.place(),
            operation,
            path: noted.path.unwrap_or_else(|| self.path.clone()),
            user: noted.user.or(claimed).unwrap_or_default(),
        };
        shared.slow().note(asked, status, shared.now_ms(), took);
    }

    fn audit(&self, status: u16, outcome: &str) {
        // Hadoop's clients get 403 for other reasons, too.
        let denied = status == StatusCode::UNAUTHORIZED.as_u16()
            || [Exception::Authorization, Exception::AccessControl]
                .iter()
                .any(|exception| exception.name() == outcome)
            || outcome == "PermissionDenied";
        if !self.changes && !denied {
            return;
        }
        let (method, uri) = &self.request;
        let operation = match self.operation {
            Some(operation) => operation,
            None => &format!("{method} {}", uri.path()),
        };
        let noted = self.notes.with(|noted| noted.clone());
        let destination = noted.destination.or_else(|| self.destination.clone());
        let details = noted.details.or_else(|| self.details.clone());
        let entry = Entry {
            real_user: noted.real_user.as_deref(),
            token: &noted.token,
            time_ms: self.shared.now_ms(),
            user: noted.user.as_ref().unwrap_or(&self.user),
            from: self.from,
            operation,
            path: noted.path.as_ref().unwrap_or(&self.path),
            destination: destination.as_deref(),
            details: details.as_deref(),
            status,
            outcome,
            duration_ms: milliseconds(self.began.elapsed()),
        };
        entry.write(&self.shared);
    }
}

impl Drop for Record {
    fn drop(&mut self) {
        if !self.finished {
            self.count(Some("client gone"));
            self.note_if_slow(0);
            self.audit(0, "client gone");
        }
    }
}
