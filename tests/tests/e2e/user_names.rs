//! Users and groups without an account, on the command line.

use std::fs;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::Command;

use tempfile::tempdir;

use super::program::{Cluster, Finished, Running, eventually, finish};

fn run(cluster: &Cluster, line: &str) -> Finished {
    cluster.run_with(line.split(' '), b"content")
}

#[test]
fn names_are_added_on_request_and_shown_everywhere() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    let run = |line| run(&cluster, line);
    run("put - /f").ok();
    run("chown hive_x /f").fails(2, "add the name with --add-names");
    run("--user 7 chown --add-names hive_x /f").fails(1, "not permitted");
    run("--user 7 setfacl --add-names -m u:hive_x:r /f").fails(1, "not permitted");
    run("chown --add-names hive_x /none").fails(1, "No such file");
    run("setfacl --add-names -m u:hive_x:z /f").fails(2, "`z` is not a permission");
    run("token issue hive_x").fails(1, "scopes require auth");
    run("find / -user hive_x").fails(2, "no user `hive_x`");

    run("chown --add-names hive_x:supergroup /f").ok();
    let owner = run("stat -c %u,%U,%G /f").text();
    assert_eq!(owner, "2100000001,hive_x,supergroup\n");
    assert!(run("ls -l /f").text().contains(" hive_x supergroup "));
    assert_eq!(run("find / -user hive_x -group supergroup").text(), "/f\n");
    run("--user hive_x chgrp hive_x /f").ok();
    run("--user hive_x chmod 600 /f").ok();
    run("--user spark_x cat /f").fails(1, "Permission denied");
    // The form of `hdfs dfs` takes any name.
    run("--user hive_x -setfacl -m user:spark_x:r--,group:etl_x:r-- /f").ok();
    assert_eq!(run("--user spark_x cat /f").text(), "content");
    let acl = run("getfacl /f").text();
    for line in ["# group: hive_x\n", "user:spark_x:r--", "group:etl_x:r--"] {
        assert!(acl.contains(line), "{acl}");
    }

    run("--user 0 chgrp supergroup /f").ok();
    run("--user 7 admin retire-name hive_x").fails(1, "only the superuser");
    run("admin retire-name supergroup").fails(1, "no user `supergroup`");
    run("admin retire-name --group supergroup").ok();
    run("admin retire-name hive_x").ok();
    assert_eq!(run("stat -c %U,%G /f").text(), "2100000001,2100000002\n");
    run("--user 0 fsck").ok();
}

#[test]
fn a_user_is_added_by_its_first_permitted_creation() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    let run = |line| run(&cluster, line);
    run("mkdir -m 755 /closed").ok();
    run("--user jovyan_x ls /").ok();
    run("--user jovyan_x put - /closed/f").fails(1, "Permission denied");
    run("find / -user jovyan_x").fails(2, "no user `jovyan_x`");
    run("mkdir -m 777 /open").ok();
    for (user, line) in [
        ("jovyan_x", "put - /open/jovyan_x"),
        ("a_x", "mkdir -p /open/a_x/below"),
        ("b_x", "touch /open/b_x"),
        ("c_x", "cp /open/jovyan_x /open/c_x"),
        ("d_x", "ln -s jovyan_x /open/d_x"),
        ("e_x", "append - /open/e_x"),
    ] {
        self::run(&cluster, &format!("--user {user} {line}")).ok();
        let owner = self::run(&cluster, &format!("stat -c %U /open/{user}"));
        assert_eq!(owner.text().trim(), user);
    }
}

fn can_replace_accounts() -> bool {
    let probe = Command::new("unshare").args(["--mount", "true"]).output();
    let works = probe.is_ok_and(|probe| probe.status.success());
    if !works {
        crate::tools::requires(false, "root and namespaces");
    }
    works
}

/// The command in a mount namespace whose accounts are those of the file `passwd` in `directory`.
fn with_accounts(directory: &Path, inner: &Command) -> Command {
    let script = r#"
        mount --bind passwd /etc/passwd
        if [ -d /var/run/nscd ]; then mount -t tmpfs none /var/run/nscd; fi
        exec "$@"
    "#;
    let mut command = Command::new("unshare");
    command
        .args(["--mount", "sh", "-ec", script, "sh"])
        .arg(inner.get_program())
        .args(inner.get_args())
        .current_dir(directory);
    for (name, value) in inner.get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command
}

#[test]
fn a_user_who_was_added_during_an_outage_gets_the_account_back() {
    if !can_replace_accounts() {
        return;
    }
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &["--processes", "--namenodes", "1"]);
    run(&cluster, "mkdir -m 777 /open").ok();
    run(&cluster, "--user ada_x mkdir /open/d").ok();
    run(&cluster, "chown --add-names hive_x /open").ok();
    let passwd = "root:x:0:0::/:/\nhive_x:x:4321:4321::/:/\nada_x:x:4322:50::/:/\n";
    fs::write(work.path().join("passwd"), passwd).unwrap();
    let [mut ada, mut hive] = ["ada_x", "hive_x"].map(|user| {
        with_accounts(
            work.path(),
            &cluster.command(["--user", user, "token", "whoami"]),
        )
    });
    assert!(finish(&mut ada, b"").text().contains("uid 2100000001"));

    let mut namenode = with_accounts(work.path(), &cluster.role("namenode-1"));
    cluster.kill_all();
    let _namenode = Running::start(&mut namenode);
    eventually("the name means the account", || {
        finish(&mut ada, b"").out == b"ada_x (uid 4322, gid 50)\n"
    });
    assert!(finish(&mut hive, b"").text().contains("uid 2100000002"));
}

#[test]
fn no_name_is_added_while_sssd_is_stopped() {
    if !can_replace_accounts() {
        return;
    }
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &["--processes", "--namenodes", "1"]);
    run(&cluster, "mkdir -m 777 /open").ok();
    run(&cluster, "--user hive_x mkdir /open/before").ok();
    let settings = "passwd: files sss\ngroup: files sss\nhosts: files\n";
    fs::write(work.path().join("nsswitch.conf"), settings).unwrap();
    let socket = work.path().join("lib/sss/pipes/nss");
    fs::create_dir_all(work.path().join("lib/sss/pipes")).unwrap();
    drop(UnixListener::bind(&socket).unwrap());
    let script =
        r#"mount --bind nsswitch.conf /etc/nsswitch.conf; mount --bind lib /var/lib; exec "$@""#;
    let (inner, mut namenode) = (cluster.role("namenode-1"), Command::new("unshare"));
    namenode.args(["--mount", "sh", "-ec", script, "sh"]);
    namenode.arg(inner.get_program()).args(inner.get_args());
    let [mut known, mut user, mut group, mut later] = [
        "--user hive_x mkdir /open/after",
        "--timeout 2s --user ada_x mkdir /open/ada",
        "--timeout 2s --user 0 chgrp --add-names team_x /open",
        "--user ada_x mkdir /open/ada",
    ]
    .map(|line| cluster.command(line.split(' ')));
    cluster.kill_all();
    let _namenode = Running::start(namenode.current_dir(&work));
    eventually("a user of the table works", || {
        finish(&mut known, b"").status == Some(0)
    });
    for command in [&mut user, &mut group] {
        eventually("the cause is named", || {
            let refused = finish(command, b"");
            assert_ne!(refused.status, Some(0));
            refused.err.contains("SSSD is stopped")
        });
    }
    // Now the machine has never used SSSD.
    fs::remove_file(socket).unwrap();
    finish(&mut later, b"").ok();
}

#[test]
fn a_name_keeps_its_id_on_a_machine_that_has_an_account_for_it() {
    if !can_replace_accounts() {
        return;
    }
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    run(&cluster, "touch /f").ok();
    run(&cluster, "chown --add-names hive_x /f").ok();
    let passwd = "root:x:0:0::/:/\nhive_x:x:4321:4321::/:/\nada_x:x:4322:50::/:/\n";
    fs::write(work.path().join("passwd"), passwd).unwrap();
    let whoami = |user| {
        let command = cluster.command(["--user", user, "token", "whoami"]);
        finish(&mut with_accounts(work.path(), &command), b"").text()
    };
    assert_eq!(whoami("ada_x"), "ada_x (uid 4322, gid 50)\n");
    assert_eq!(
        whoami("hive_x"),
        "hive_x (uid 2100000001, gid 2100000001)\n"
    );
}
