//! Clones: another file with the same content, of which no byte moves.

use std::sync::Arc;

use axum::Json;
use axum::http::StatusCode;
use cairn_client::CopyOptions;
use cairn_protocol::ErrorCode;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use utoipa::ToSchema;

use super::asker::{Asker, Told};
use super::problem::{Answer, Problem, Problems};
use crate::error::GatewayError;

/// The source and the target of a clone.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Clone {
    /// Absolute path of a file.
    #[schema(example = "/a")]
    source: String,
    /// Absolute path of the clone.
    #[schema(example = "/b")]
    target: String,
    /// Whether to replace an existing file.
    #[serde(default)]
    overwrite: bool,
}

/// The clone.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Cloned {
    inode: u64,
    size: u64,
}

/// Clones a file. The clone belongs to the caller, and appears only when it is complete.
#[utoipa::path(post, path = "/files/clone", tag = "files",
    params(("user.name" = Option<String>, Query, description = "The user, who needs read permission on the source")),
    request_body = Clone,
    responses((status = 201, description = "The clone was created", body = Cloned), Problems))]
pub(super) async fn clone(
    mut asker: Asker,
    Told(wish, _share): Told<Clone>,
) -> Answer<(StatusCode, Json<Cloned>)> {
    asker
        .notes
        .paths(wish.source.as_bytes(), Some(&wish.target));
    let shared = Arc::clone(&asker.shared);
    let (answer, answered) = oneshot::channel();
    // If the client goes away half-way, it is carried to its end all the same: an unnamed inode could stay as long as the gateway's session.
    shared.tasks().request("http clone", async move {
        // Its client may be gone.
        let _ = answer.send(clone_file(&mut asker, &wish).await);
        Ok::<(), GatewayError>(())
    });
    let stopped = |_| Problem::new(ErrorCode::Unavailable, "this gateway is shutting down");
    let cloned = answered.await.map_err(stopped)??;
    Ok((StatusCode::CREATED, Json(cloned)))
}

async fn clone_file(asker: &mut Asker, wish: &Clone) -> Answer<Cloned> {
    asker.prepare_to_create(wish.target.as_bytes()).await?;
    let options = CopyOptions {
        replace: wish.overwrite,
        ..CopyOptions::default()
    };
    let copy = asker
        .fs
        .keeping_access()
        .copy_file(&wish.source, &wish.target, options)
        .await?;
    Ok(Cloned {
        inode: copy.inode,
        size: copy.size,
    })
}
