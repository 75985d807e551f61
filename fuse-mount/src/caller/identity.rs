//! Identifies the process behind a request. The kernel sends its user and group, but not its
//! supplementary groups.

use cairn_protocol::messages::common::Caller;

/// Most supplementary groups that the cluster accepts.
const GROUPS_MAX: usize = 1024;

/// The process behind a request.
#[derive(Clone, Copy, Debug)]
pub struct Requester {
    /// The user id.
    pub uid: u32,
    /// The group id, which new inodes get.
    pub gid: u32,
    /// The thread id.
    pub pid: u32,
    /// Mode bits that new inodes do not get, unless their directory has a default ACL.
    pub umask: u32,
}

impl Requester {
    /// Returns the identity to send to the cluster, without supplementary groups.
    pub(crate) fn caller(self) -> Caller {
        Caller {
            uid: self.uid,
            gid: self.gid,
            groups: Vec::new(),
            umask: self.umask,
            token: Vec::new(),
            session: 0,
            scope: None,
        }
    }

    /// Returns the supplementary groups that `/proc` shows, and none for a process in another PID
    /// namespace. Use them only where too few are safe: to decide who keeps a set-group-ID bit.
    pub(crate) fn visible_groups(self) -> Vec<u32> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid));
        let status = status.unwrap_or_default();
        // The `/proc` of another namespace shows a different process under this id.
        let file_system_uid = numbers(&status, "Uid:").nth(3);
        match file_system_uid == Some(self.uid) {
            true => numbers(&status, "Groups:").take(GROUPS_MAX).collect(),
            false => Vec::new(),
        }
    }
}

/// The numbers in one line of a process's status.
fn numbers<'a>(status: &'a str, name: &str) -> impl Iterator<Item = u32> + use<'a> {
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let words = line.unwrap_or_default().split_whitespace();
    words.filter_map(|word| word.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::numbers;

    #[test]
    fn groups_come_from_the_process_status() {
        let groups = |status| numbers(status, "Groups:").collect::<Vec<_>>();
        assert_eq!(
            groups("Name:\tx\nGroups:\t4 24 1000 \nNStgid:\t1\n"),
            [4, 24, 1000]
        );
        assert!(groups("Groups:\t\n").is_empty());
        assert!(groups("").is_empty());
    }
}
