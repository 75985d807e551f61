//! The raw body of a request. If the request is answered early, the rest is read and discarded:
//! many clients read the response only after they have sent everything, and would see a broken pipe.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, HttpBody};
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use s3s::{S3Result, s3_error};
use tokio::time::timeout;

use crate::connections::body_patience;
use crate::request::Shared;

const DRAIN_MAX: Duration = Duration::from_secs(30);
const BEFORE_LOGIN_MAX: Duration = Duration::from_secs(30);

/// Limits the time for reading a body up to the credentials in it.
pub(super) async fn before_login<T>(read: impl Future<Output = S3Result<T>>) -> S3Result<T> {
    let read = timeout(BEFORE_LOGIN_MAX, read).await;
    read.map_err(|_| s3_error!(RequestTimeout, "the credentials did not arrive in time"))?
}

pub(super) struct Incoming {
    /// `None` after its end or an error.
    rest: Option<BodyDataStream>,
    /// The client sends nothing before `100 Continue`, which the first read triggers.
    awaits_continue: bool,
    shared: Arc<Shared>,
}

impl Incoming {
    pub(super) fn new(body: Body, headers: &HeaderMap, shared: &Arc<Shared>) -> Self {
        Self {
            rest: (!body.is_end_stream()).then(|| body.into_data_stream()),
            awaits_continue: headers.contains_key(header::EXPECT),
            shared: Arc::clone(shared),
        }
    }

    pub(super) fn into_stream(self) -> BoxStream<'static, S3Result<Bytes>> {
        let step = |mut body: Self| async { Ok(body.next().await?.map(|piece| (piece, body))) };
        stream::try_unfold(self, step).boxed()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.rest.is_none()
    }

    pub(super) async fn next(&mut self) -> S3Result<Option<Bytes>> {
        let Some(mut rest) = self.rest.take() else {
            return Ok(None);
        };
        self.awaits_continue = false;
        let limit = body_patience(self.shared.settings().idle_timeout);
        let next = timeout(limit, rest.next()).await;
        let next = next.map_err(|_| s3_error!(RequestTimeout, "the body stalled"))?;
        let next = next
            .transpose()
            .map_err(|error| s3_error!(IncompleteBody, "the body broke off: {error}"))?;
        self.rest = next.is_some().then_some(rest);
        Ok(next)
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        let Some(mut rest) = self.rest.take().filter(|_| !self.awaits_continue) else {
            return;
        };
        let stop = self.shared.tasks().shutdown_token();
        self.shared.tasks().request("s3 drain", async move {
            let drain = async { while let Some(Ok(_)) = rest.next().await {} };
            stop.run_until_cancelled(timeout(DRAIN_MAX, drain)).await;
            Ok::<(), !>(())
        });
    }
}
