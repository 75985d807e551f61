//! Name resolution with a dead name server, in network and mount namespaces of the test's own.

use std::fs;
use std::net::UdpSocket;
use std::process::Command;
use std::thread;

use tempfile::tempdir;

use super::program::{Cluster, finish};

/// Set for the copy of the test that runs inside the namespaces.
const INSIDE: &str = "CAIRN_TEST_INSIDE_NAMESPACES";

/// glibc asks the second name server after 5 s. nscd would answer from outside the namespaces.
const SET_UP: &str = r#"
    ip link set lo up
    printf 'nameserver 127.0.0.2\nnameserver 127.0.0.3\n' >resolv.conf
    printf 'passwd: files\ngroup: files\nhosts: files dns\n' >nsswitch.conf
    for file in resolv.conf nsswitch.conf; do
        if [ -e "/etc/$file" ]; then mount --bind "$file" "/etc/$file"; fi
    done
    if [ -d /var/run/nscd ]; then mount -t tmpfs none /var/run/nscd; fi
    exec "$@"
"#;

/// Runs a test of this file again, in new namespaces that have only a loopback interface.
fn run_inside(test: &str) {
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount"]);
        command
    };
    let probe = unshare().args(["ip", "link", "set", "lo", "up"]).output();
    if !probe.is_ok_and(|probe| probe.status.success()) {
        crate::tools::requires(false, "root, namespaces and ip");
        return;
    }
    let work = tempdir().expect("a directory");
    let mut command = unshare();
    command
        .args(["sh", "-ec", SET_UP, "sh"])
        .arg(std::env::current_exe().expect("this test is a file"))
        .args(["--exact", &format!("name_servers::{test}"), "--nocapture"])
        .env(INSIDE, "1")
        .current_dir(work.path());
    let done = finish(&mut command, b"");
    let out = String::from_utf8_lossy(&done.out);
    assert!(out.contains("ok. 1 passed"), "{out}\n{}", done.err);
}

/// The reply to a DNS query (RFC 1035): every name has the address 127.0.0.1, and no other record.
fn reply(query: &[u8]) -> Vec<u8> {
    const HEADER_BYTES: usize = 12;
    let name = query[HEADER_BYTES..].iter().take_while(|byte| **byte != 0);
    // The name's final zero, the type and the class follow.
    let question = &query[HEADER_BYTES..][..name.count() + 5];
    let is_type_a = question.ends_with(&[0, 1, 0, 1]);
    let mut reply = query[..2].to_vec();
    reply.extend([0x85, 0x80, 0, 1, 0, u8::from(is_type_a), 0, 0, 0, 0]);
    reply.extend(question);
    if is_type_a {
        reply.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 1]);
    }
    reply
}

#[test]
fn a_command_connects_although_the_first_name_server_is_dead() {
    if std::env::var_os(INSIDE).is_none() {
        run_inside("a_command_connects_although_the_first_name_server_is_dead");
        return;
    }
    let settings = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    assert!(settings.starts_with("nameserver 127.0.0.2\n"), "{settings}");
    // It must be bound, or the kernel would refuse each query at once.
    let dead = UdpSocket::bind("127.0.0.2:53").unwrap();
    let live = UdpSocket::bind("127.0.0.3:53").unwrap();
    thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((length, client)) = live.recv_from(&mut query) {
            live.send_to(&reply(&query[..length]), client).unwrap();
        }
    });

    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    let (_, port) = cluster.address.rsplit_once(':').unwrap();
    let names = [1, 2, 3].map(|node| format!("node{node}.cairn.test:{port}"));
    let mut put = cluster.command(["put", "-", "/f"]);
    finish(put.env("CAIRN_CLUSTER", names.join(",")), b"resolved").ok();
    assert_eq!(cluster.run(["cat", "/f"]).text(), "resolved");
    dead.set_nonblocking(true).unwrap();
    assert!(dead.recv(&mut [0; 512]).is_ok(), "it was asked first");
}
