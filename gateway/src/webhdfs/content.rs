//! Changes of a file's content that move no bytes through HTTP.

use super::call::{boolean, empty};
use super::{Answer, Call, Refusal};
use crate::hadoop::ReservedPath;

pub(super) async fn concat(call: &Call) -> Answer {
    let sources = call.params.required("sources")?.split(|&byte| byte == b',');
    let mut paths = Vec::new();
    for source in sources.filter(|source| !source.is_empty()) {
        ReservedPath::require_name(source)?;
        paths.push(call.user.resolve_path(source, true).await?);
    }
    let sources: Vec<_> = paths.iter().map(Vec::as_slice).collect();
    call.user.concat(&call.path, &sources).await?;
    Ok(empty())
}

pub(super) async fn truncate(call: &Call) -> Answer {
    let Some(size) = call.params.number("newlength")? else {
        return Err(Refusal::parameter("newlength", "it is missing"));
    };
    call.user.truncate(&call.path, size).await?;
    Ok(boolean(true))
}
