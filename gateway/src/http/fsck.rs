//! `/fsck`: refers `hdfs fsck` to `dfs fsck`.

use axum::http::{StatusCode, Uri};

use crate::request::Params;

/// `hdfs fsck`, which sends `ugi`, prints the body only with status 200, and fails because of the
/// last line. With `-list-corruptfileblocks` it would count each line as a block and ask forever.
pub(crate) async fn refuse(uri: Uri) -> (StatusCode, &'static str) {
    let status = match Params::parse(uri.query().unwrap_or_default()) {
        Ok(params) if params.has("ugi") && !params.has("listcorruptfileblocks") => StatusCode::OK,
        _ => StatusCode::NOT_IMPLEMENTED,
    };
    (
        status,
        "Cairn does not serve `hdfs fsck`: use `dfs fsck [PATH]`.\nFsck FAILED\n",
    )
}
