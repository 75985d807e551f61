//! A namenode as a process, with its HTTP gateway.

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use cairn_daemon::Tasks;
use cairn_gateway::{Gateway, GatewayOptions, Listeners};
use cairn_namenode::config::NamenodeConfig;
use cairn_namenode::{Doors, Namenode};
use cairn_protocol::config;
use clap::Args;

use super::security::Certificates;
use super::{cluster_of_gateway, expiry, exposure, listen_for_http, serve, traces};
use crate::Usage;

/// How to run a namenode.
#[derive(Debug, Args)]
pub struct NamenodeRole {
    /// Settings file. docs/reference/configuration.md lists the keys and their defaults.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Directory for the Raft log, the metadata and the identity. Overrides `directory`.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Address to listen on. Overrides `listen`.
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Address at which other processes reach this one. Overrides `advertise`.
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// All founding namenodes. Overrides `namenodes`.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    namenodes: Vec<String>,
    /// Address to listen on for HTTP; empty for none. Overrides `http`.
    #[arg(long, value_name = "HOST:PORT")]
    http: Option<String>,
    /// Check the settings and exit.
    #[arg(long)]
    check: bool,
    /// End when standard input does.
    #[arg(long, hide = true)]
    follow_stdin: bool,
}

impl NamenodeRole {
    /// The file with what the options say instead.
    fn settings(&self) -> anyhow::Result<NamenodeConfig> {
        let mut settings: NamenodeConfig = match (&self.config, &self.dir) {
            (Some(file), _) => config::load(file)?,
            (None, Some(directory)) => NamenodeConfig::new(directory.clone()),
            (None, None) => return Usage::error("a namenode needs --config FILE or --dir DIR"),
        };
        if let Some(directory) = &self.dir {
            settings.directory.clone_from(directory);
        }
        if let Some(listen) = &self.listen {
            settings.listen.clone_from(listen);
        }
        if self.advertise.is_some() {
            settings.advertise.clone_from(&self.advertise);
        }
        if !self.namenodes.is_empty() {
            settings.namenodes.clone_from(&self.namenodes);
        }
        if let Some(http) = &self.http {
            settings.http.clone_from(http);
        }
        if settings.host.is_empty() {
            // A container's host name does not identify its machine.
            settings.host =
                std::env::var("CAIRN_NAMENODE_HOST").unwrap_or_else(|_| crate::host_name());
        }
        settings.advertise.take_if(|address| address.is_empty());
        settings.validate().context(match &self.config {
            Some(file) => format!("config file {}", file.display()),
            None => "settings of the namenode".to_owned(),
        })?;
        Ok(settings)
    }
}

/// Runs it until it is told to stop.
pub async fn run(role: NamenodeRole) -> anyhow::Result<()> {
    let settings = role.settings()?;
    if role.check {
        settings.preflight()?;
        check_exposure(&settings)?;
        Certificates::new(settings.security.tls_settings(), &settings.gateway).check()?;
        let providers = settings
            .security
            .providers(&cairn_namenode::advertised(&settings, None)?)?;
        if let Some(kerberos) = providers.kerberos() {
            for principal in &kerberos.settings().superusers {
                kerberos
                    .identify(principal)
                    .context("`security.kerberos.superusers`")?;
            }
            if let Some(warning) = kerberos.shared_key_warning() {
                writeln!(std::io::stderr(), "dfs: warning: {warning}")?;
            }
            if let Some(principal) = kerberos.missing_http_principal() {
                writeln!(
                    std::io::stderr(),
                    "dfs: note: the keytab has no key for {principal}, which SPNEGO needs"
                )?;
            }
        }
        writeln!(std::io::stdout(), "the settings are valid")?;
        return Ok(());
    }
    serve(role.follow_stdin, async |tasks| {
        start(settings, true, tasks).await.map(|_| ())
    })
    .await
}

fn check_exposure(settings: &NamenodeConfig) -> anyhow::Result<()> {
    let (security, directories) = (
        settings.security.tls_settings(),
        [settings.directory.clone()],
    );
    exposure::check(&security, &settings.gateway, &settings.listen, &directories)
}

/// Starts a namenode and its gateway in `tasks`. `is_alone`: the process has no other node.
pub(crate) async fn start(
    mut settings: NamenodeConfig,
    is_alone: bool,
    tasks: &Tasks,
) -> anyhow::Result<Namenode> {
    check_exposure(&settings)?;
    let instance = settings.advertise.as_ref().unwrap_or(&settings.listen);
    let origin = traces::Origin {
        service: "cairn-namenode",
        instance,
    };
    traces::start(&settings.tracing, origin, tasks)?;
    let listeners = Listeners::new(
        listen_for_http(&settings.http).await?,
        &mut settings.gateway,
    )
    .await?;
    let (mut gateway, security) = (settings.gateway.clone(), settings.security.tls_settings());
    let directory = settings.directory.clone();
    let doors = Doors::real(&settings);
    let namenode = Namenode::start(settings, doors, tasks)
        .await
        .with_context(|| format!("namenode in {}", directory.display()))?;
    if is_alone {
        cairn_protocol::rpc::set_own_address(namenode.address());
    }
    traces::show_in(namenode.metrics());
    let is_local = security.auth == config::Auth::Local;
    if let Some(tls) = namenode.tls() {
        let expiry = expiry::ExpiryReport::new(namenode.metrics(), namenode.certificates());
        Certificates::new(security, &gateway).keep_fresh(tls.clone(), expiry, tasks)?;
        exposure::mark_when_closed(tls, vec![directory], tasks);
    }
    gateway.hdfs_data_advertise = gateway.hdfs_addresses(namenode.address()).data;
    let namenodes = vec![namenode.address().to_owned()];
    let leadership = namenode.group().leadership();
    let probed = namenode.clone();
    let options = GatewayOptions {
        cluster: cluster_of_gateway(namenodes, namenode.tls()),
        metrics: namenode.metrics().clone(),
        settings: gateway,
        is_local,
        certificates: Some(namenode.certificates().subscribe()),
        providers: Arc::clone(namenode.providers()),
        leads: Some(Arc::new(move || leadership.borrow().ready)),
        readiness: Some(Arc::new(move || {
            let namenode = probed.clone();
            Box::pin(async move { namenode.check_ready().await })
        })),
    };
    Gateway::serve(listeners, options, tasks);
    Ok(namenode)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::NamenodeRole;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        role: NamenodeRole,
    }

    fn role(line: &str) -> NamenodeRole {
        Line::try_parse_from(line.split(' ')).unwrap().role
    }

    #[test]
    fn options_stand_above_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("namenode.toml");
        std::fs::write(&file, "directory = \"/a\"\nlisten = \"0.0.0.0:1\"\n").unwrap();
        let file = file.display();
        let settings = role(&format!("x --config {file} --listen 0.0.0.0:2 --http="))
            .settings()
            .unwrap();
        assert_eq!(settings.directory.to_str(), Some("/a"));
        assert_eq!(
            (settings.listen.as_str(), settings.http.as_str()),
            ("0.0.0.0:2", "")
        );
        let bad = role(&format!("x --config {file} --namenodes a:1,b:2"))
            .settings()
            .unwrap_err();
        assert!(format!("{bad:#}").contains("one, three or five"), "{bad:#}");
    }

    #[test]
    fn a_directory_is_enough_and_something_is_needed() {
        assert!(role("x --dir /b").settings().is_ok());
        assert!(role("x").settings().unwrap_err().is::<crate::Usage>());
    }
}
