//! How the cluster is. Names no files, so that it needs no user; `/metrics` tells as much.

use axum::Json;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use cairn_client::status::{Datanode, Namenode, Status};
use serde::Serialize;

use super::asker::Onlooker;
use super::problem::{Answer, ClusterProblems};
use crate::monitor::lookout::{current_status, recent_status};
use crate::monitor::overview::{self, Overview};

/// A document that is out of date at once.
fn fresh(document: impl Serialize) -> Response {
    ([(header::CACHE_CONTROL, "no-store")], Json(document)).into_response()
}

/// The cluster's status, as in `dfs status --json`.
#[utoipa::path(get, path = "/status", tag = "cluster",
    responses((status = 200, description = "The leader's current view", body = Status), ClusterProblems))]
pub(super) async fn status(onlooker: Onlooker) -> Answer<Response> {
    let view = onlooker.shared.lookout().look(&onlooker.shared).await;
    let (background, mirrors) = (view.background.clone(), view.mirrors.clone());
    let (stored, status) = (view.stored, current_status(view)?);
    Ok(fresh(
        Status::new(&status, background.as_ref())
            .with_space(stored)
            .with_mirrors(if onlooker.shared.may_claim(0) {
                &mirrors
            } else {
                &[]
            }),
    ))
}

/// The namenodes.
#[utoipa::path(get, path = "/namenodes", tag = "cluster",
    responses((status = 200, description = "The leader's current view", body = Vec<Namenode>), ClusterProblems))]
pub(super) async fn namenodes(onlooker: Onlooker) -> Answer<Response> {
    let status = recent_status(&onlooker.shared).await?;
    Ok(fresh(Vec::from_iter(
        status.namenodes.iter().map(Namenode::from),
    )))
}

/// The datanodes.
#[utoipa::path(get, path = "/datanodes", tag = "cluster",
    responses((status = 200, description = "The leader's current view", body = Vec<Datanode>), ClusterProblems))]
pub(super) async fn datanodes(onlooker: Onlooker) -> Answer<Response> {
    let status = recent_status(&onlooker.shared).await?;
    Ok(fresh(Vec::from_iter(
        status.datanodes.iter().map(Datanode::from),
    )))
}

/// The console's data: status, health, traffic, space, background work and slow requests.
///
/// Succeeds even if the cluster is unavailable: `safety` then says so, and `status` is the last known one.
#[utoipa::path(get, path = "/overview", tag = "cluster",
    params(("user.name" = Option<String>, Query, description = "The user; only the superuser sees other users' slow requests")),
    responses((status = 200, description = "As seen from this gateway", body = Overview), ClusterProblems))]
pub(super) async fn overview(onlooker: Onlooker) -> Answer<Response> {
    let document = overview::of(&onlooker.shared, onlooker.who.as_ref()).await;
    Ok(fresh(document))
}
