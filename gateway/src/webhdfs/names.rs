//! Making, moving and removing names; and the directories that clients think everybody has.

use serde_json::json;

use super::call::{boolean, empty, json_answer};
use super::{Answer, Call, Refusal};

/// Of directories, unless the client says another.
const DIRECTORY_MODE: u32 = 0o755;

pub(super) async fn mkdirs(call: &Call) -> Answer {
    let (user, mode) = call.creation(DIRECTORY_MODE)?;
    user.mkdirs(&call.path, mode, true).await?;
    Ok(boolean(true))
}

/// Hadoop's first rename without options, and its second with them.
pub(super) async fn rename(call: &Call) -> Answer {
    let target = &call
        .user
        .resolve_path(call.path_in("destination")?, true)
        .await?;
    let Some(options) = call.params.text("renameoptions") else {
        return Ok(boolean(call.user.rename(&call.path, target).await?));
    };
    let mut overwrite = false;
    for option in options.split(',') {
        match option.trim().to_uppercase().as_str() {
            "OVERWRITE" => overwrite = true,
            // Java's trash says so when it moves something there: nothing more to do.
            "NONE" | "TO_TRASH" | "" => {}
            other => {
                return Err(Refusal::parameter(
                    "renameoptions",
                    format!("no option {other}"),
                ));
            }
        }
    }
    crate::hadoop::ReservedPath::require_name(call.path_in("destination")?)?;
    call.user.rename2(&call.path, target, overwrite).await?;
    Ok(empty())
}

pub(super) async fn delete(call: &Call) -> Answer {
    let recursive = call.params.flag("recursive")?.unwrap_or(false);
    Ok(boolean(call.user.delete(&call.path, recursive).await?))
}

pub(super) async fn create_symlink(call: &Call) -> Answer {
    let target = call.params.required("destination")?;
    let parents = call.params.flag("createparent")?.unwrap_or(false);
    let (user, _) = call.user.creating(DIRECTORY_MODE, None);
    user.create_symlink(&call.path, target, parents).await?;
    Ok(empty())
}

pub(super) async fn link_target(call: &Call) -> Answer {
    Ok(json_answer(
        json!({ "Path": call.user.link_target(&call.path).await? }),
    ))
}

pub(super) fn home_directory(call: &Call) -> Answer {
    Ok(json_answer(
        json!({ "Path": format!("/user/{}", call.who.name) }),
    ))
}

pub(super) fn trash_root(call: &Call) -> Answer {
    Ok(json_answer(
        json!({ "Path": format!("/user/{}/.Trash", call.who.name) }),
    ))
}
