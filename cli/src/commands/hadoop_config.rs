//! `dfs hadoop-config`: the settings with which Hadoop clients reach this cluster.

use std::fmt::Write as _;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::login::LoginMethods;
use clap::Args;
use tokio::time::{Instant, sleep};

use crate::session::Session;

/// The name of the cluster in `hdfs://` URIs.
const NAMESERVICE: &str = "cairn";

const FAILOVER_PROVIDER: &str =
    "org.apache.hadoop.hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider";

const RENEWER: &str = "yarn.resourcemanager.principal";

/// How long a new leader may take to learn the ports of the other namenodes.
const PORTS_TIMEOUT: Duration = Duration::from_secs(10);

/// MapReduce's default for the replication of a job's files.
const JOB_REPLICATION: usize = 10;

/// Print the core-site.xml and hdfs-site.xml with which Hadoop clients reach this cluster.
///
/// They define the nameservice hdfs://cairn, which fails over between all namenodes. Every
/// namenode must be running, with `gateway.hdfs_rpc` set.
///
/// On a secured cluster they include the Kerberos principal and the strongest protection that the
/// cluster allows. They contain no secret. They also set yarn.resourcemanager.principal to a
/// placeholder, which jobs without YARN need and which your yarn-site.xml overrides.
///
/// With fewer than ten datanodes, a mapred-site.xml lowers the replication of a job's files.
#[derive(Debug, Args)]
pub(crate) struct HadoopConfig {
    /// Write the files into this directory instead. Existing files are not replaced.
    directory: Option<PathBuf>,
}

impl HadoopConfig {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let deadline = Instant::now() + PORTS_TIMEOUT;
        let status = loop {
            let status = session.fs.status_summary().await?;
            let mut namenodes = status.namenodes.iter();
            if namenodes.all(|it| !it.hdfs_rpc_address.is_empty()) || Instant::now() >= deadline {
                break status;
            }
            sleep(Duration::from_millis(100)).await;
        };
        let settings = session.fs.settings();
        let (mut ids, mut hdfs) = (
            Vec::new(),
            vec![("dfs.nameservices".to_owned(), NAMESERVICE.to_owned())],
        );
        for namenode in &status.namenodes {
            if namenode.hdfs_rpc_address.is_empty() {
                bail!(
                    "the namenode at {} does not answer, or has no Hadoop RPC port: set `gateway.hdfs_rpc`",
                    namenode.address
                );
            }
            let id = format!("nn{}", ids.len() + 1);
            hdfs.push((
                format!("dfs.namenode.rpc-address.{NAMESERVICE}.{id}"),
                namenode.hdfs_rpc_address.clone(),
            ));
            ids.push(id);
        }
        hdfs.extend([
            (format!("dfs.ha.namenodes.{NAMESERVICE}"), ids.join(",")),
            (
                format!("dfs.client.failover.proxy.provider.{NAMESERVICE}"),
                FAILOVER_PROVIDER.to_owned(),
            ),
            (
                "dfs.replication".to_owned(),
                settings.replication.to_string(),
            ),
            (
                "dfs.blocksize".to_owned(),
                (settings.chunk_size / 512 * 512).to_string(),
            ),
        ]);
        let mut core = vec![("fs.defaultFS".to_owned(), format!("hdfs://{NAMESERVICE}"))];
        match session.fs.login_methods().await {
            // The cluster has no security.
            Err(error) if error.code() == ErrorCode::NotSupported => {}
            methods => {
                for (name, value) in security_properties(&methods?) {
                    let file = if name.starts_with("dfs.") {
                        &mut hdfs
                    } else {
                        &mut core
                    };
                    file.push((name.to_owned(), value));
                }
            }
        }
        // Some programs load core-site.xml again after yarn-site.xml.
        if let Some(directory) = &self.directory
            && std::fs::read_to_string(directory.join("yarn-site.xml"))
                .is_ok_and(|it| it.contains(RENEWER))
        {
            core.retain(|(name, _)| name != RENEWER);
        }
        let mut files = vec![("core-site.xml", xml(&core)), ("hdfs-site.xml", xml(&hdfs))];
        // A site's own MapReduce settings are kept: jobs run without this one.
        let has_mapred = self
            .directory
            .as_ref()
            .is_some_and(|it| it.join("mapred-site.xml").exists());
        if status.datanodes.len() < JOB_REPLICATION && !has_mapred {
            let key = "mapreduce.client.submit.file.replication".to_owned();
            files.push((
                "mapred-site.xml",
                xml(&[(key, settings.replication.to_string())]),
            ));
        }
        let Some(directory) = self.directory else {
            for (name, text) in files {
                writeln!(session.out, "<!-- {name} -->\n{text}")?;
            }
            return Ok(());
        };
        let files = Vec::from_iter(
            files
                .into_iter()
                .map(|(name, text)| (directory.join(name), text)),
        );
        if let Some((path, _)) = files.iter().find(|(path, _)| path.exists()) {
            bail!(
                "{} exists: remove it, or name another directory",
                path.display()
            );
        }
        std::fs::create_dir_all(&directory)
            .with_context(|| format!("create {}", directory.display()))?;
        for (path, text) in files {
            std::fs::write(&path, text).with_context(|| format!("write {}", path.display()))?;
        }
        Ok(())
    }
}

fn security_properties(methods: &LoginMethods) -> Vec<(&'static str, String)> {
    let is_allowed = |name: &&str| methods.hdfs_protection.iter().any(|it| it == name);
    let Some(protection) = ["privacy", "integrity", "authentication"]
        .into_iter()
        .find(is_allowed)
    else {
        return Vec::new();
    };
    let properties = [
        // Clients need this for SASL even if they have only a token.
        ("hadoop.security.authentication", "kerberos"),
        (
            "hadoop.security.auth_to_local",
            &methods.auth_to_local.join("\n"),
        ),
        ("hadoop.rpc.protection", protection),
        // FileInputFormat needs a renewer even without YARN. The superuser gains no right by it,
        // and a site's yarn-site.xml overrides core-site.xml.
        (RENEWER, "root"),
        (
            "dfs.namenode.kerberos.principal",
            &methods.kerberos_principal_pattern,
        ),
        ("dfs.data.transfer.protection", protection),
        // Without it, Java encrypts all data with 3DES, which is far slower.
        (
            "dfs.encrypt.data.transfer.cipher.suites",
            "AES/CTR/NoPadding",
        ),
    ];
    properties
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| (name, value.to_owned()))
        .collect()
}

fn xml(properties: &[(String, String)]) -> String {
    let mut text = "<configuration>\n".to_owned();
    for (name, value) in properties {
        let value = value.replace('&', "&amp;").replace('<', "&lt;");
        // Writing to a string cannot fail.
        let _ = writeln!(
            text,
            "  <property><name>{name}</name><value>{value}</value></property>"
        );
    }
    text + "</configuration>\n"
}
