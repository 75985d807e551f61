//! Describes lost operations in words, for log messages.

use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::operation::{OperationKind, Step};

/// Most operations that are described. The rest are only counted.
const NAMED_MAX: usize = 20;

/// Describes the first operations and counts the rest.
pub(crate) fn of_all<'a>(mut steps: impl Iterator<Item = &'a Step>) -> String {
    let mut words: Vec<String> = steps.by_ref().take(NAMED_MAX).map(of).collect();
    let more = steps.count();
    if more > 0 {
        words.push(format!("and {more} more"));
    }
    words.join("; ")
}

/// Describes one operation.
fn of(step: &Step) -> String {
    let (what, place) = match &step.operation.kind {
        Some(OperationKind::Create(create)) => ("make", &create.location),
        Some(OperationKind::Mkdir(mkdir)) => ("create directory", &mkdir.location),
        Some(OperationKind::Symlink(symlink)) => ("create symbolic link", &symlink.location),
        Some(OperationKind::Unlink(unlink)) => ("remove", &unlink.location),
        Some(OperationKind::Rmdir(rmdir)) => ("remove directory", &rmdir.location),
        Some(OperationKind::SetAttributes(set)) => ("change attributes of", &set.location),
        Some(OperationKind::Commit(commit)) => ("write to", &commit.location),
        Some(OperationKind::Truncate(truncate)) => ("truncate", &truncate.location),
        Some(OperationKind::Rename(rename)) => {
            let (from, to) = (named(&rename.source), named(&rename.target));
            return format!("rename {from} to {to}");
        }
        Some(OperationKind::Link(link)) => {
            let (from, to) = (named(&link.source), named(&link.location));
            return format!("link {from} as {to}");
        }
        _ => return "another change".to_owned(),
    };
    format!("{what} {}", named(place))
}

fn named(place: &Location) -> String {
    let name = String::from_utf8_lossy(&place.path);
    match place.path.is_empty() {
        true => format!("inode {}", place.inode),
        false => format!("{name:?} in directory inode {}", place.inode),
    }
}

#[cfg(test)]
mod tests {
    use cairn_protocol::ids::InodeId;
    use cairn_protocol::messages::common::Location;
    use cairn_protocol::messages::operation::{Commit, Mkdir, OperationKind, Step, Unlink};

    use super::{NAMED_MAX, of_all};

    fn step(kind: OperationKind) -> Step {
        Step {
            operation: kind.into(),
            ..Step::default()
        }
    }

    #[test]
    fn the_first_changes_are_named_and_the_others_counted() {
        let location = Location::entry(InodeId(7), "a b");
        let mkdir = OperationKind::Mkdir(Mkdir {
            location: location.clone(),
            ..Mkdir::default()
        });
        let commit = OperationKind::Commit(Commit {
            location: Location::inode(InodeId(8)),
            ..Commit::default()
        });
        let steps = [step(mkdir), step(commit)];
        let words = of_all(steps.iter());
        assert_eq!(
            words,
            "create directory \"a b\" in directory inode 7; write to inode 8"
        );
        let unlink = step(OperationKind::Unlink(Unlink { location }));
        let many = vec![unlink; NAMED_MAX + 3];
        let words = of_all(many.iter());
        assert_eq!(words.matches("remove").count(), NAMED_MAX);
        assert!(words.ends_with("; and 3 more"), "{words}");
    }
}
