//! Resolves the destination of a command.
//!
//! Patterns select directories, as in `hdfs dfs`. Any other last name is literal: otherwise `a[1]`
//! would replace `a1`, and `a\,b` would replace `a,b`.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::InodeKind;

use super::{
    escaped, exists, expand, expand_pattern, has_pattern, invalid, is_plain, no_match, unescape,
};
use crate::error::Result;
use crate::fs::FileSystem;
use crate::path::join;

/// The one path that the absolute `path` stands for. It need not exist.
pub async fn target(fs: &FileSystem, path: &[u8]) -> Result<Vec<u8>> {
    if is_plain(path) {
        return Ok(path.to_vec());
    }
    let end = path.iter().rposition(|&byte| byte != b'/');
    let (bare, slashes) = path.split_at(end.map_or(0, |end| end + 1));
    let slash = bare.iter().rposition(|&byte| byte == b'/').unwrap_or(0);
    let (above, last) = (&bare[..slash], &bare[slash + 1..]);
    let mut targets = Vec::new();
    for mut parent in expand(fs, above, &mut Vec::new()).await? {
        parent.push(b'/');
        if has_pattern(above) && !leads_to_directory(fs, &parent).await? {
            continue;
        }
        for mut target in targets_in(fs, &parent, last).await? {
            target.extend_from_slice(slashes);
            targets.push(target);
        }
    }
    match (targets.pop(), targets.len()) {
        (Some(target), 0) => Ok(target),
        (None, _) => Err(no_match(path)),
        (Some(_), others) => {
            let cause = format!(
                "matches {} paths, but the target must be a single path",
                others + 1
            );
            Err(invalid(path, cause))
        }
    }
}

/// The entry that has this very name, else the directories that it matches, else a new name.
async fn targets_in(fs: &FileSystem, parent: &[u8], name: &[u8]) -> Result<Vec<Vec<u8>>> {
    let literal = join(parent, name);
    if is_plain(name) || exists(fs, &literal).await? {
        return Ok(vec![literal]);
    }
    let pattern = join(&escaped(parent), name);
    let mut targets = Vec::new();
    for path in expand_pattern(fs, &pattern, &mut Vec::new()).await? {
        if leads_to_directory(fs, &path).await? {
            targets.push(path);
        }
    }
    if targets.is_empty() {
        targets.push(join(parent, &new_name(name)));
    }
    Ok(targets)
}

/// Backslashes belong to a new name, unless they keep it from being a pattern.
fn new_name(typed: &[u8]) -> Vec<u8> {
    let unescaped = unescape(typed);
    if has_pattern(&unescaped) && !has_pattern(typed) {
        unescaped
    } else {
        typed.to_vec()
    }
}

async fn leads_to_directory(fs: &FileSystem, path: &[u8]) -> Result<bool> {
    match fs.stat(path).await {
        Ok(attributes) => Ok(attributes.kind == InodeKind::Directory as i32),
        Err(error) if matches!(error.code(), ErrorCode::NotFound | ErrorCode::NotADirectory) => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::new_name;

    #[test]
    fn a_new_name_keeps_backslashes_that_escape_no_pattern() {
        for (typed, meant) in [
            (r"a\,b", r"a\,b"),
            (r"dom\\user", r"dom\\user"),
            (r"a\,b*", r"a\,b*"),
            (r"star\*", "star*"),
            (r"r\[1\].csv", "r[1].csv"),
        ] {
            assert_eq!(new_name(typed.as_bytes()), meant.as_bytes(), "{typed}");
        }
    }
}
