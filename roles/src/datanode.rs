//! A datanode as a process.

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use cairn_daemon::Tasks;
use cairn_daemon::disk::RealDisk;
use cairn_datanode::{Datanode, DatanodeConfig, check_first_start};
use cairn_gateway::{Gateway, GatewayOptions, Listeners};
use cairn_protocol::config;
use clap::Args;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::security::Certificates;
use super::{cluster_of_gateway, expiry, exposure, listen_for_http, serve, traces};
use crate::Usage;

/// How to run a datanode.
#[derive(Debug, Args)]
pub struct DatanodeRole {
    /// Settings file. docs/reference/configuration.md lists the keys and their defaults.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Addresses of the namenodes; one is enough. Overrides `namenodes`.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    namenodes: Vec<String>,
    /// Address to listen on. Overrides `listen`.
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Address at which other processes reach this one. Overrides `advertise`.
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Directory for replicas; repeat it for each disk. Overrides `volumes`.
    #[arg(long = "volume", value_name = "DIR")]
    volumes: Vec<PathBuf>,
    /// Address to listen on for HTTP; empty for none. Overrides `http`.
    #[arg(long, value_name = "HOST:PORT")]
    http: Option<String>,
    /// Failure domain. Overrides `rack`.
    #[arg(long, value_name = "/RACK")]
    rack: Option<String>,
    /// Storage class: ssd or hdd. Overrides `class`.
    #[arg(long)]
    class: Option<String>,
    /// Move the volumes to a cluster that `dfs namenode recover` made from theirs. Needed once.
    #[arg(long)]
    adopt: bool,
    /// Check the settings and exit.
    #[arg(long)]
    check: bool,
    /// End when standard input does.
    #[arg(long, hide = true)]
    follow_stdin: bool,
}

impl DatanodeRole {
    /// The file with what the options say instead.
    fn settings(&self) -> anyhow::Result<DatanodeConfig> {
        let mut settings: DatanodeConfig = match &self.config {
            Some(file) => config::load(file)?,
            None if self.volumes.is_empty() || self.namenodes.is_empty() => {
                return Usage::error("a datanode needs --config FILE, or --namenodes and --volume");
            }
            None => DatanodeConfig::default(),
        };
        if let Some(machine) = settings.security.machine() {
            settings.namenodes = machine.state()?.namenodes;
        }
        if !self.namenodes.is_empty() {
            settings.namenodes.clone_from(&self.namenodes);
        }
        if let Some(listen) = &self.listen {
            settings.listen.clone_from(listen);
        }
        if let Some(advertise) = &self.advertise {
            settings.advertise.clone_from(advertise);
        }
        if !self.volumes.is_empty() {
            settings.volumes.clone_from(&self.volumes);
        }
        if let Some(http) = &self.http {
            settings.http.clone_from(http);
        }
        if let Some(rack) = &self.rack {
            settings.rack.clone_from(rack);
        }
        if let Some(class) = &self.class {
            settings.class.clone_from(class);
        }
        if settings.host.is_empty() {
            // A container's host name does not identify its machine.
            settings.host = std::env::var("CAIRN_DATANODE_HOST").unwrap_or_default();
        }
        settings.adopt = self.adopt;
        settings.validate().context(match &self.config {
            Some(file) => format!("config file {}", file.display()),
            None => "settings of the datanode".to_owned(),
        })?;
        Ok(settings)
    }
}

/// Runs it until it is told to stop.
pub async fn run(role: DatanodeRole) -> anyhow::Result<()> {
    let settings = role.settings()?;
    if role.check {
        settings.preflight()?;
        check_exposure(&settings)?;
        Certificates::new(settings.security.clone(), &settings.gateway).check()?;
        writeln!(std::io::stdout(), "the settings are valid")?;
        return Ok(());
    }
    serve(role.follow_stdin, async |tasks| {
        // `dfs up` manages the directories of its datanodes itself.
        if !role.follow_stdin {
            check_first_start(&settings).await?;
        }
        start(settings, true, tasks).await.map(|_| ())
    })
    .await
}

fn check_exposure(settings: &DatanodeConfig) -> anyhow::Result<()> {
    exposure::check(
        &settings.security,
        &settings.gateway,
        &settings.listen,
        &settings.volumes,
    )
}

/// Starts a datanode and its gateway in `tasks`. `is_alone`: the process has no other node.
pub(crate) async fn start(
    mut settings: DatanodeConfig,
    is_alone: bool,
    tasks: &Tasks,
) -> anyhow::Result<Datanode> {
    check_exposure(&settings)?;
    let instance = match settings.advertise.as_str() {
        "" => &settings.listen,
        advertise => advertise,
    };
    let origin = traces::Origin {
        service: "cairn-datanode",
        instance,
    };
    traces::start(&settings.tracing, origin, tasks)?;
    let listening = listen_for_http(&settings.http).await?;
    // It tells the namenodes where its gateway is.
    if let Some(listening) = &listening {
        settings.http = with_port(&settings.http, listening.bound().port());
    }
    let listeners = Listeners::new(listening, &mut settings.gateway).await?;
    let (mut gateway, namenodes) = (settings.gateway.clone(), settings.namenodes.clone());
    // Others send clients here by these names.
    let advertised = [&settings.advertise, &settings.http_advertise];
    let advertised = advertised.into_iter().filter(|name| !name.is_empty());
    gateway.hosts.extend(advertised.cloned());
    let (security, volumes) = (settings.security.clone(), settings.volumes.clone());
    let is_local = security.auth == config::Auth::Local;
    let rng = StdRng::seed_from_u64(rand::random());
    let datanode = Datanode::start(settings, Arc::new(RealDisk), tasks, rng).await?;
    if is_alone {
        cairn_protocol::rpc::set_own_address(datanode.address());
    }
    traces::show_in(datanode.metrics());
    if let Some(tls) = datanode.tls() {
        let expiry = expiry::ExpiryReport::new(datanode.metrics(), datanode.certificates());
        Certificates::new(security, &gateway).keep_fresh(tls.clone(), expiry, tasks)?;
        exposure::mark_when_closed(tls, volumes, tasks);
    }
    gateway.hdfs_data_advertise = gateway.hdfs_addresses(datanode.address()).data;
    let mut cluster = cluster_of_gateway(namenodes, datanode.tls());
    if !datanode.host().is_empty() {
        datanode.host().clone_into(&mut cluster.host);
    }
    let probed = datanode.clone();
    let options = GatewayOptions {
        cluster,
        metrics: datanode.metrics().clone(),
        settings: gateway,
        is_local,
        certificates: Some(datanode.certificates().subscribe()),
        leads: None,
        readiness: Some(Arc::new(move || {
            Box::pin(std::future::ready(probed.check_ready()))
        })),
        providers: Default::default(),
    };
    Gateway::serve(listeners, options, tasks);
    Ok(datanode)
}

/// The address with the port that was really bound.
fn with_port(address: &str, port: u16) -> String {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    format!("{host}:{port}")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::DatanodeRole;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        role: DatanodeRole,
    }

    #[test]
    fn options_are_enough_or_stand_above_the_file() {
        let role = |line: &str| Line::try_parse_from(line.split(' ')).unwrap().role;
        let settings = role("x --namenodes a:1,b:2 --volume /d/1 --volume /d/2 --rack /r")
            .settings()
            .unwrap();
        assert_eq!(
            (
                settings.namenodes.len(),
                settings.volumes.len(),
                settings.rack.as_str()
            ),
            (2, 2, "/r")
        );
        assert!(
            role("x --volume /d")
                .settings()
                .unwrap_err()
                .is::<crate::Usage>()
        );
        let error = role("x --namenodes a --volume /d").settings().unwrap_err();
        assert!(format!("{error:#}").contains("not host:port"), "{error:#}");
    }
}
