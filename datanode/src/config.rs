//! The datanode's configuration file.

use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_protocol::messages::storage::StorageClass;
use serde::{Deserialize, Deserializer, Serialize};

use cairn_daemon::config::{ByteSize, GatewaySettings, duration, preflight};
use cairn_daemon::disk::RealDisk;
use cairn_daemon::durable::DurableError;
use cairn_daemon::identity::{DataDirError, Identity};
use cairn_protocol::config::address::{self, Purpose};
use cairn_protocol::config::{SecuritySettings, TracingSettings, path};
use cairn_protocol::memory;
use cairn_protocol::net::Tls;

use crate::error::DatanodeError;
use crate::scrubber::ScrubRate;

/// Everything that is configured on a datanode. Settings of the whole cluster come from its namenodes.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct DatanodeConfig {
    /// Addresses (`host:port`) of the namenodes; one that answers is enough to find the others. At least one.
    pub namenodes: Vec<String>,
    /// Where to listen for clients and other datanodes, `host:port`; port 0 takes a free one. Default `[::]:9866`.
    pub listen: String,
    /// `host:port` under which clients and other datanodes reach this one; empty: `host` with the port of `listen`.
    pub advertise: String,
    /// Where to listen for HTTP, `host:port`; empty for none. Default `[::]:9864`.
    pub http: String,
    /// `host:port` under which HTTP clients reach this one; empty: the host of `advertise` with the port of `http`.
    pub http_advertise: String,
    /// Directories, one for each disk; made if absent. At least one.
    #[serde(deserialize_with = "path::deserialize_list")]
    pub volumes: Vec<PathBuf>,
    /// Space to leave free on each volume, so that a full one can still seal and delete. At least 64 MiB, default 1 GiB.
    pub reserve: ByteSize,
    /// Declares the volumes encrypted by something that the kernel does not show, such as a cloud's
    /// block store. Default false.
    pub declare_encrypted: bool,
    /// A disk that takes longer than this for one read or write takes nothing new until it answers; the others go on. 1 s to
    /// 1 h, default 30 s.
    #[serde(with = "duration")]
    pub disk_timeout: Duration,
    /// Failure domain of this machine, like `/room2/rack1`. Default `/default`.
    pub rack: String,
    /// Storage class of all volumes: `ssd` or `hdd`. New data prefers `ssd`. Default `hdd`.
    pub class: String,
    /// Name of this machine: replicas of a chunk go to different ones. Empty:
    /// `CAIRN_DATANODE_HOST`, or else its host name.
    pub host: String,
    /// Time between heartbeats. 100 ms to 30 s, default 1 s.
    #[serde(with = "duration")]
    pub heartbeat_interval: Duration,
    /// Most write streams at once; more are refused. 1 to 100,000, default 4,096.
    #[serde(deserialize_with = "cairn_daemon::config::count::deserialize")]
    pub write_streams_max: u32,
    /// Memory for unacknowledged packets. Above half of it each stream has one packet in flight, and above all of it new
    /// streams are refused. At least 1 MiB. Default: a quarter of the memory, at most 1 GiB.
    pub write_memory: ByteSize,
    /// Most connections; a quarter is reserved for nodes. 16 to 1,000,000, default 32,768.
    #[serde(deserialize_with = "cairn_daemon::config::count::deserialize")]
    pub connections_max: u32,
    /// Most threads that read from the disks at once; more reads wait. Half are shared out evenly among the volumes, at least one
    /// each. Those that wait for a disk that hangs do not count. 1 to 10,000, default 64.
    #[serde(deserialize_with = "cairn_daemon::config::count::deserialize")]
    pub reads_max: u32,
    /// Most copies of replicas made at once. 1 to 64, default 16.
    pub copies_max: u32,
    /// Bytes per second that the scrub verifies on each volume; 0 turns it off. Unset: 8 MiB, which
    /// is 4 TiB in six days.
    pub scrub_rate_per_volume: Option<ByteSize>,
    /// The same for all volumes together, instead of `scrub_rate_per_volume`.
    pub scrub_rate: Option<ByteSize>,
    /// The HTTP gateway.
    #[serde(deserialize_with = "gateway_settings")]
    pub gateway: GatewaySettings,
    /// Who is believed, and what this datanode shows.
    pub security: SecuritySettings,
    /// Where traces go.
    pub tracing: TracingSettings,
    /// Lets the volumes move to a cluster that was recovered from theirs. Only the option `--adopt` sets it.
    #[serde(skip)]
    pub adopt: bool,
}

impl Default for DatanodeConfig {
    fn default() -> Self {
        Self {
            adopt: false,
            namenodes: Vec::new(),
            listen: "[::]:9866".to_owned(),
            advertise: String::new(),
            http: "[::]:9864".to_owned(),
            http_advertise: String::new(),
            volumes: Vec::new(),
            reserve: ByteSize::gib(1),
            declare_encrypted: false,
            disk_timeout: Duration::from_secs(30),
            rack: "/default".to_owned(),
            class: "hdd".to_owned(),
            host: String::new(),
            heartbeat_interval: Duration::from_secs(1),
            write_streams_max: 4096,
            write_memory: ByteSize::new(memory::share(4, 16 << 20..=1 << 30)),
            connections_max: 32_768,
            reads_max: 64,
            copies_max: 16,
            scrub_rate_per_volume: None,
            scrub_rate: None,
            gateway: GatewaySettings::default(),
            security: SecuritySettings::default(),
            tracing: TracingSettings::default(),
        }
    }
}

/// The chunk store looks at the free space every 16 MiB that it writes, so the reserve must be larger than that.
const RESERVE_MIN: ByteSize = ByteSize::mib(64);

const SCRUB_RATE_PER_VOLUME: ByteSize = ByteSize::mib(8);

impl DatanodeConfig {
    pub(crate) fn effective_scrub_rate(&self) -> ScrubRate {
        let per_volume = self.scrub_rate_per_volume.unwrap_or(SCRUB_RATE_PER_VOLUME);
        match self.scrub_rate {
            Some(total) => ScrubRate::Total(total.bytes()),
            None => ScrubRate::PerVolume(per_volume.bytes()),
        }
    }

    /// Refuses values that make no sense, naming the key, the limit and the way out.
    pub fn validate(&self) -> Result<(), DatanodeError> {
        let bad = |text: String| Err(DatanodeError::Config(text));
        if self.namenodes.is_empty() {
            return bad(
                "`namenodes` is empty: name at least one, such as [\"namenode1:9000\"]".to_owned(),
            );
        }
        self.validate_addresses().map_err(DatanodeError::Config)?;
        if self.volumes.is_empty() {
            return bad(
                "`volumes` is empty: name one directory for each disk, such as [\"/data/1\"]"
                    .to_owned(),
            );
        }
        self.validate_volumes().map_err(DatanodeError::Config)?;
        if self.reserve < RESERVE_MIN {
            return bad(format!(
                "`reserve` is {}, at least {RESERVE_MIN} must stay free",
                self.reserve
            ));
        }
        if self.class.parse::<StorageClass>().is_err() {
            return bad(format!(
                "`class` is {:?}: it must be ssd or hdd",
                self.class
            ));
        }
        if !self.rack.starts_with('/') || self.rack.len() > 255 {
            return bad(format!(
                "`rack` is `{}`: it must start with / and have at most 255 bytes",
                self.rack
            ));
        }
        if !(16..=1_000_000).contains(&self.connections_max) {
            let count = self.connections_max;
            return bad(format!(
                "`connections_max` is {count}, 16 to 1000000 are allowed"
            ));
        }
        if self.write_memory < ByteSize::mib(1) {
            return bad(format!(
                "`write_memory` is {}, at least 1 MiB is needed",
                self.write_memory
            ));
        }
        if self.scrub_rate.is_some() && self.scrub_rate_per_volume.is_some() {
            return bad(
                "`scrub_rate` and `scrub_rate_per_volume` are both set: remove one".to_owned(),
            );
        }
        let interval = self.heartbeat_interval;
        if interval < Duration::from_millis(100) || interval > Duration::from_secs(30) {
            let interval = duration::display(interval);
            return bad(format!(
                "`heartbeat_interval` is {interval}, 100ms to 30s are allowed"
            ));
        }
        let limit = self.disk_timeout;
        if limit < Duration::from_secs(1) || limit > Duration::from_secs(3600) {
            let limit = duration::display(limit);
            return bad(format!("`disk_timeout` is {limit}, 1s to 1h are allowed"));
        }
        let gateway = self.gateway.check().and_then(|()| {
            let uses_tokens = self.security.auth == cairn_protocol::config::Auth::Tokens;
            self.gateway.check_hdfs(uses_tokens)?;
            self.gateway.check_s3(uses_tokens)
        });
        gateway.map_err(|error| DatanodeError::Config(error.to_string()))?;
        let tracing = self.tracing.check();
        tracing.map_err(|error| DatanodeError::Config(error.to_string()))?;
        let counts = [
            ("write_streams_max", self.write_streams_max, 100_000),
            ("reads_max", self.reads_max, 10_000),
            ("copies_max", self.copies_max, 64),
        ];
        match counts
            .into_iter()
            .find(|(_, value, max)| *value == 0 || value > max)
        {
            Some((key, value, max)) => bad(format!("`{key}` is {value}, 1 to {max} are allowed")),
            None => Ok(()),
        }
    }

    fn validate_addresses(&self) -> Result<(), String> {
        let check = |key: &str, text: &str, purpose: Purpose| {
            address::check(text, purpose).map_err(|error| format!("`{key}`: {error}"))
        };
        for namenode in &self.namenodes {
            check("namenodes", namenode, Purpose::Connect)?;
        }
        check("listen", &self.listen, Purpose::Listen)?;
        for (key, text, purpose) in [
            ("advertise", &self.advertise, Purpose::AdvertiseBoundPort),
            ("http", &self.http, Purpose::Listen),
            ("http_advertise", &self.http_advertise, Purpose::Advertise),
        ] {
            if !text.is_empty() {
                check(key, text, purpose)?;
            }
        }
        if address::collide(&self.listen, &self.http) {
            return Err(format!("`http`: {} has the port of `listen`", self.http));
        }
        if self.advertise.is_empty()
            && !self.host.is_empty()
            && address::has_wildcard_host(&self.listen)
        {
            // Others connect to `host`. Which port it gets does not matter here.
            let advertised = format!("{}:{}", self.host, u16::MAX);
            if address::check(&advertised, Purpose::Advertise).is_err() {
                return Err(format!(
                    "`host`: `{}` is not a host name that others can connect to; change it, or set `advertise`",
                    self.host
                ));
            }
        }
        Ok(())
    }

    fn validate_volumes(&self) -> Result<(), String> {
        for volume in &self.volumes {
            if volume.as_os_str().is_empty() {
                return Err("`volumes` has an empty path".to_owned());
            }
            let is_list = volume.is_relative() && volume.to_string_lossy().contains(',');
            if is_list && !volume.exists() {
                return Err(format!(
                    "`volumes`: {} looks like a list: give each path separately",
                    volume.display()
                ));
            }
        }
        // Links are not followed: a start must not wait here for a disk that hangs.
        expect_disjoint(&self.volumes, |volume| std::path::absolute(volume).ok())
    }

    /// Finds what would keep valid settings from starting on this machine. Creates nothing. Blocks.
    pub fn preflight(&self) -> Result<(), DatanodeError> {
        self.preflight_volumes().map_err(DatanodeError::Volume)?;
        for address in [
            &self.listen,
            &self.http,
            &self.gateway.hdfs_rpc,
            &self.gateway.hdfs_data,
            &self.gateway.s3,
        ] {
            if !address.is_empty() {
                preflight::listen(address).map_err(|source| DatanodeError::Listen {
                    address: address.clone(),
                    source,
                })?;
            }
        }
        preflight::advertised(&self.listen, &self.advertise).map_err(|source| {
            let address = self.listen.clone();
            DatanodeError::Listen { address, source }
        })?;
        let bad = |error: &dyn std::fmt::Display| DatanodeError::Config(error.to_string());
        if let Some(files) = self.security.read_for_node().map_err(|error| bad(&error))? {
            Tls::new(&files.ca, files.own()).map_err(|error| bad(&error))?;
        }
        Ok(())
    }

    /// Like the start, this tolerates failed disks as long as one volume works.
    fn preflight_volumes(&self) -> Result<(), String> {
        expect_disjoint(&self.volumes, |volume| volume.canonicalize().ok())?;
        let mut failures = Vec::new();
        for volume in &self.volumes {
            match preflight::directory(volume, "volume") {
                Ok(()) => {}
                Err(DataDirError::Io(error) | DataDirError::Durable(DurableError::Io(error))) => {
                    failures.push(error.to_string());
                }
                Err(error) => return Err(error.to_string()),
            }
        }
        if failures.len() == self.volumes.len() {
            let causes = failures.join("; ");
            return Err(format!("none of the volumes can be used: {causes}"));
        }
        Ok(())
    }
}

/// Refuses a volume that is listed twice, or a new one inside another. A nested volume that already
/// holds data stays usable.
fn expect_disjoint(
    volumes: &[PathBuf],
    normalize: impl Fn(&Path) -> Option<PathBuf>,
) -> Result<(), String> {
    let volumes = volumes.iter().filter_map(|it| normalize(it.as_path()));
    let volumes: Vec<PathBuf> = volumes.collect();
    for (index, inner) in volumes.iter().enumerate() {
        if volumes[..index].contains(inner) {
            return Err(format!("`volumes` names {} twice", inner.display()));
        }
        let contains_it = |outer: &&PathBuf| *outer != inner && inner.starts_with(outer);
        if let Some(outer) = volumes.iter().find(contains_it)
            && matches!(Identity::read(&RealDisk, inner), Ok(None))
        {
            return Err(format!(
                "`volumes`: {} is inside {}: use separate directories, one on each disk",
                inner.display(),
                outer.display()
            ));
        }
    }
    Ok(())
}

/// Reads `[gateway]`, and resolves its path as the other paths are.
fn gateway_settings<'de, D: Deserializer<'de>>(from: D) -> Result<GatewaySettings, D::Error> {
    let mut settings = GatewaySettings::deserialize(from)?;
    settings.audit_log = path::resolve_string(settings.audit_log)?;
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::DatanodeConfig;
    use cairn_daemon::config::ByteSize;
    use cairn_protocol::config::parse;

    fn good() -> DatanodeConfig {
        DatanodeConfig {
            namenodes: vec!["a:1".to_owned()],
            volumes: vec!["/data/1".into()],
            ..DatanodeConfig::default()
        }
    }

    #[test]
    fn a_file_needs_only_namenodes_and_volumes() {
        let text = "namenodes = [\"a:1\"]\nvolumes = [\"/data/1\"]";
        let config: DatanodeConfig = parse(text, Path::new("x.toml")).unwrap();
        assert_eq!(config, good());
        config.validate().unwrap();
        assert!(parse::<DatanodeConfig>("volume = []", Path::new("x.toml")).is_err());
    }

    #[test]
    fn preflight_needs_one_usable_volume_and_follows_links() {
        let work = tempfile::tempdir().unwrap();
        let preflight = |names: &[&str]| {
            let config = DatanodeConfig {
                listen: "127.0.0.1:0".to_owned(),
                http: String::new(),
                volumes: names.iter().map(|name| work.path().join(name)).collect(),
                ..good()
            };
            config.preflight().map_err(|error| error.to_string())
        };
        std::fs::write(work.path().join("file"), "").unwrap();
        std::fs::create_dir(work.path().join("disk")).unwrap();
        std::os::unix::fs::symlink("disk", work.path().join("link")).unwrap();
        preflight(&["file", "disk"]).unwrap();
        assert!(preflight(&["file"]).unwrap_err().contains("none of"));
        assert!(preflight(&["disk", "link"]).unwrap_err().contains("twice"));
    }

    #[test]
    fn what_makes_no_sense_is_named() {
        type Change = fn(&mut DatanodeConfig);
        let cases: [(&str, Change); 21] = [
            ("both set", |c| {
                c.scrub_rate = Some(ByteSize::mib(1));
                c.scrub_rate_per_volume = c.scrub_rate;
            }),
            ("scheme", |c| c.namenodes = vec!["hdfs://a:1".into()]),
            ("wildcard", |c| c.advertise = "0.0.0.0:1".into()),
            ("port of `listen`", |c| c.http = "127.0.0.1:9866".into()),
            ("`host`", |c| c.host = "a:1".into()),
            ("empty path", |c| c.volumes.push("".into())),
            ("like a list", |c| c.volumes.push("d1,d2".into())),
            ("twice", |c| c.volumes.push("/data//1/.".into())),
            ("is inside /data/1", |c| c.volumes.push("/data/1/2".into())),
            ("`namenodes` is empty", |c| c.namenodes.clear()),
            ("`namenodes`: `a` is not host:port", |c| {
                c.namenodes = vec!["a".into()]
            }),
            ("`advertise`: `b:x` is not host:port", |c| {
                c.advertise = "b:x".into()
            }),
            ("`volumes` is empty", |c| c.volumes.clear()),
            ("twice", |c| c.volumes.push("/data/1".into())),
            ("`reserve` is 1 MiB", |c| c.reserve = ByteSize::mib(1)),
            ("`disk_timeout` is 500ms", |c| {
                c.disk_timeout = std::time::Duration::from_millis(500)
            }),
            ("`rack`", |c| c.rack = "rack1".into()),
            ("`class`", |c| c.class = "nvme".into()),
            ("`reads_max` is 0", |c| c.reads_max = 0),
            ("`http`: `x` is not host:port", |c| c.http = "x".into()),
            ("`gateway.connections_max`", |c| {
                c.gateway.connections_max = 0
            }),
        ];
        for (expected, change) in cases {
            let mut config = good();
            change(&mut config);
            let error = config.validate().unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
