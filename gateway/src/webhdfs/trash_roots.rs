//! Finds the directories `/user/NAME/.Trash`, into which Hadoop's clients move what they delete.

use cairn_client::Error;
use cairn_protocol::ErrorCode;
use futures::future::try_join_all;
use serde_json::{Value, json};

use super::call::json_answer;
use super::{Answer, Call};
use crate::hadoop::{FileType, Result};

/// Home directories that are searched at once.
const HOMES_PER_PAGE: u32 = 64;

pub(super) async fn list(call: &Call) -> Answer {
    let roots = match call.params.flag("allusers")? {
        Some(true) => of_all_users(call).await?,
        _ => Vec::from_iter(of_user(call, call.who.name.as_bytes()).await?),
    };
    Ok(json_answer(json!({ "Paths": roots })))
}

async fn of_all_users(call: &Call) -> Result<Vec<Value>> {
    let (mut roots, mut next) = (Vec::new(), Some(Vec::new()));
    while let Some(after) = next {
        let page = call
            .fs
            .list_page("/user", after, HOMES_PER_PAGE, false)
            .await;
        let page = if_visible(call, page)?.unwrap_or_default();
        let found = try_join_all(page.entries.iter().map(|home| of_user(call, &home.name))).await?;
        roots.extend(found.into_iter().flatten());
        next = page
            .entries
            .last()
            .filter(|_| page.more)
            .map(|home| home.name.clone());
    }
    Ok(roots)
}

async fn of_user(call: &Call, name: &[u8]) -> Result<Option<Value>> {
    let path = [b"/user/", name, b"/.Trash"].concat();
    let Some(attributes) = if_visible(call, call.fs.stat(path.as_slice()).await)? else {
        return Ok(None);
    };
    let status = call.user.status(&attributes).await?;
    Ok(Some(json!({
        "path": String::from_utf8_lossy(&path),
        "length": status.length,
        "isdir": status.file_type == FileType::Directory,
        "block_replication": status.replication,
        "blocksize": status.block_size,
        "modification_time": status.modification_time,
        "access_time": status.access_time,
        "permission": format!("{:o}", status.permission),
        "owner": status.owner,
        "group": status.group,
    })))
}

/// `None` for a path that does not exist or that the user cannot reach.
fn if_visible<T>(call: &Call, result: std::result::Result<T, Error>) -> Result<Option<T>> {
    result.map(Some).or_else(|error| match error.code() {
        ErrorCode::NotFound | ErrorCode::NotADirectory | ErrorCode::PermissionDenied => Ok(None),
        _ => Err(call.fail(error)),
    })
}
