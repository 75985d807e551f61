//! Scripts that were written for Hadoop: URIs as paths, and `dfs` under the names `hadoop` and `hdfs`.

use tempfile::tempdir;

use super::program::{Cluster, binary, dfs_at, finish, free_ports};

#[test]
fn hadoop_scripts_run_with_uris_and_generic_options() {
    let work = tempdir().unwrap();
    let cluster = Cluster::up(&work, &[]);
    for name in ["hadoop", "hdfs", "dfs"] {
        std::os::unix::fs::symlink(binary(), work.path().join(name)).unwrap();
    }
    let run = |line: &str| {
        let (program, rest) = line.split_once(' ').unwrap();
        let mut command = dfs_at(&work.path().join(program), work.path());
        command
            .env("CAIRN_CLUSTER", &cluster.address)
            .current_dir(work.path());
        finish(command.args(rest.split(' ')), b"x")
    };
    run("hadoop fs -mkdir hdfs:///d").ok();
    run("hadoop fs -fs hdfs://cairn -D dfs.replication=1 -put - hdfs:///d/f").ok();
    assert_eq!(run("hdfs dfs -stat %r /d/f").text(), "1\n");
    let own = format!("hdfs://{}", cluster.address);
    for start in ["hdfs://", "hdfs://cairn", &own] {
        run(&format!("dfs -test -e {start}/d/f")).ok();
        assert_eq!(run(&format!("dfs -cat {start}/d/*")).text(), "x");
    }
    run("dfs ln -s hdfs:///d/f hdfs:///d/link").ok();
    assert_eq!(run("dfs cat /d/link").text(), "x");

    run("dfs -test -e hdfs://other/d/f").fails(2, "not a namenode");
    run("dfs rm -f s3a://d/f").fails(1, "scheme `s3a`");
    run("dfs get /d/f hdfs:///d/g").fails(1, "a local path is expected");
    run("hadoop fs -fs hdfs://other -rm /d/f").fails(1, "not a namenode");
    run("hadoop fs -conf site.xml -rm /d/f").fails(2, "not read");
    run("hadoop jar job.jar").fails(2, "only `hadoop fs`");
    run("hdfs dfs -mv hdfs:///d/f hdfs://cairn/d/g").ok();
    run("hdfs dfs -rm -r hdfs:///d").ok();
}

#[test]
fn a_uri_of_another_cluster_on_the_same_host_is_refused() {
    let works = [tempdir().unwrap(), tempdir().unwrap()];
    let [(ours, our_uris), (_other, other_uris)] = works.each_ref().map(|work| {
        let (rpc, http) = (free_ports().to_string(), free_ports().to_string());
        let cluster = Cluster::up(work, &["--hdfs", &rpc, "--http", &http]);
        let uris = [
            format!("hdfs://{}", cluster.address),
            format!("hdfs://127.0.0.1:{rpc}"),
            format!("webhdfs://localhost:{http}"),
        ];
        (cluster, uris)
    });
    ours.run(["mkdir", "/data"]).ok();
    for uri in other_uris
        .iter()
        .map(String::as_str)
        .chain(["hdfs://localhost"])
    {
        ours.run(["rm", "-r", &format!("{uri}/data")])
            .fails(1, "not a namenode");
        ours.run(["-fs", uri, "-rm", "-r", "/data"])
            .fails(1, "not a namenode");
    }
    for uri in &our_uris {
        ours.run(["test", "-d", &format!("{uri}/data")]).ok();
        ours.run(["-fs", uri, "-test", "-d", "/data"]).ok();
        ours.run(["touch", &format!("--reference={uri}/data"), "/file"])
            .ok();
    }
}
