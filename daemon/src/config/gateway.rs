//! Settings of the HTTP gateway, the same in namenodes and datanodes: the table `[gateway]` of their files.

use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{ByteSize, duration};

/// How a gateway learns who asks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum GatewayAuth {
    /// Only what proves itself: nothing can yet, so requests for files are refused.
    #[default]
    Token,
    /// `user.name` in the request is believed, as Hadoop's simple authentication does.
    Simple,
}

/// What a namenode that does not lead does with requests for files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum GatewayFollower {
    /// Carries them out, with the leader's help where that is needed: any namenode will do.
    #[default]
    Forward,
    /// Answers `StandbyException`, as a standby namenode of HDFS does: clients configured for that go on to the next.
    Standby,
}

/// Settings of the HTTP gateway.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct GatewaySettings {
    /// Who is believed: `token` (nobody yet) or `simple` (everybody). Default `token`.
    pub auth: GatewayAuth,
    /// With `simple`: who asks if a request does not say. A name that this machine does not know is nobody. Default `dr.who`.
    pub default_user: String,
    /// Whether a user without an account is added to the name table when it first creates something. Default true.
    pub register_users: bool,
    /// Most connections at once, 1 to 100,000; more are told so and closed. Default 4,096.
    #[serde(deserialize_with = "super::count::deserialize")]
    pub connections_max: u32,
    /// Most connections from one address at once, 1 to 100,000. Default 512.
    #[serde(deserialize_with = "super::count::deserialize")]
    pub connections_per_address_max: u32,
    /// With `simple`: names of this machine besides those that the gateway knows by itself. A request that calls it by another name is
    /// refused: it may come from a page whose server pretends to be this machine. Default none.
    pub hosts: Vec<String>,
    /// The URL under which clients reach the HTTP port through a proxy. With it, the gateway relays
    /// file data instead of redirecting to datanodes. Default empty.
    pub public_url: String,
    /// With tokens: the certificate chain that the HTTP and S3 ports show instead of the node's. Default empty.
    pub certificate: String,
    /// The key of that certificate. Default empty.
    pub key: String,
    /// Addresses and networks of the proxies whose `X-Forwarded-For` names the client. Default none.
    pub trusted_proxies: Vec<String>,
    /// A connection is closed that waits this long for a request. A body may rest for 10 minutes, or for as long as this if that is
    /// longer. 1s to 1h, default 60s.
    #[serde(with = "duration")]
    pub idle_timeout: Duration,
    /// Most requests of one user per second, 1 to 1,000,000; more are told to come back. Default 100,000.
    #[serde(deserialize_with = "super::count::deserialize")]
    pub requests_per_second_max: u32,
    /// Largest upload in one request, at least 1 MiB. Default 1 TiB.
    pub upload_size_max: ByteSize,
    /// What a namenode that does not lead does: `forward` or `standby`. Default `forward`.
    pub follower: GatewayFollower,
    /// File for the audit log, one line of JSON for each request that changes something. Empty: lines go to the daemon's log. At
    /// 64 MiB it is renamed to `….1`; four old ones are kept. Default empty.
    pub audit_log: String,
    /// `host:port` to listen on for Hadoop RPC (`hdfs://`). Needs `hdfs_data`. Default empty: closed.
    pub hdfs_rpc: String,
    /// `host:port` to listen on for the HDFS data transfer protocol. Default empty: closed.
    pub hdfs_data: String,
    /// `host:port` under which Hadoop clients reach `hdfs_data`. Default empty: the node's own host with that port.
    pub hdfs_data_advertise: String,
    /// The smallest block size that a Hadoop client may give a file; 0 for any. Default 1 MiB.
    pub hdfs_block_size_min: ByteSize,
    /// With tokens: the protections that Hadoop clients may choose. Default none, which means `privacy`.
    pub hdfs_protection: Vec<super::HdfsProtection>,
    /// `host:port` to listen on for S3. Default empty: closed.
    pub s3: String,
    /// The directory whose subdirectories are the buckets. Default `/buckets`.
    pub s3_root: String,
    /// Without tokens: the file with the secret access key that all users share. Default empty.
    pub s3_secret_file: String,
    /// Domains in which a host name selects a bucket. Default `localhost`.
    pub s3_domains: Vec<String>,
    /// Memory for the transfers and listings of all protocols, 32 MiB to 1 TiB. Unset: a sixteenth of
    /// the memory, at most 192 MiB.
    #[serde(alias = "s3_memory_max")]
    pub memory_max: Option<ByteSize>,
    /// Whether unsigned requests may read what a bucket's owner has published. Default false.
    pub s3_anonymous_reads: bool,
}

impl Default for GatewaySettings {
    fn default() -> Self {
        Self {
            auth: GatewayAuth::Token,
            default_user: "dr.who".to_owned(),
            register_users: true,
            hosts: Vec::new(),
            public_url: String::new(),
            certificate: String::new(),
            key: String::new(),
            trusted_proxies: Vec::new(),
            connections_max: 4096,
            connections_per_address_max: 512,
            idle_timeout: Duration::from_secs(60),
            requests_per_second_max: 100_000,
            upload_size_max: ByteSize::gib(1024),
            follower: GatewayFollower::Forward,
            audit_log: String::new(),
            hdfs_rpc: String::new(),
            hdfs_data: String::new(),
            hdfs_data_advertise: String::new(),
            hdfs_block_size_min: ByteSize::mib(1),
            hdfs_protection: Vec::new(),
            s3: String::new(),
            s3_root: "/buckets".to_owned(),
            s3_secret_file: String::new(),
            s3_domains: vec!["localhost".to_owned()],
            memory_max: None,
            s3_anonymous_reads: false,
        }
    }
}

/// A value that makes no sense.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{key}`: {rule}, not {found}")]
pub struct BadGatewaySetting {
    /// The key in the file.
    pub key: &'static str,
    /// What is allowed.
    pub rule: &'static str,
    /// What was found.
    pub found: String,
}

fn network(text: &str) -> Option<IpNet> {
    let address = || {
        text.parse::<IpAddr>()
            .ok()
            .map(|it| it.to_canonical().into())
    };
    text.parse().ok().or_else(address)
}

impl GatewaySettings {
    /// The `host[:port]` of `public_url`, if that is set and well formed.
    pub fn public_authority(&self) -> Option<&str> {
        let url = &self.public_url;
        let rest = url
            .strip_prefix("https://")
            .or(url.strip_prefix("http://"))?;
        let is_plain = |it: char| it.is_ascii_alphanumeric() || "-._~:/[]%".contains(it);
        let authority = rest.split('/').next()?;
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !port.contains(']') => (host, port),
            _ => (authority, "0"),
        };
        let is_base = !rest.trim_end_matches('/').ends_with("/webhdfs/v1");
        (rest.chars().all(is_plain) && is_base && !host.is_empty() && port.parse::<u16>().is_ok())
            .then_some(authority)
    }

    /// Whether `trusted_proxies` covers this address.
    pub fn is_trusted_proxy(&self, address: IpAddr) -> bool {
        let mut networks = self.trusted_proxies.iter().filter_map(|it| network(it));
        networks.any(|it| it.contains(&address.to_canonical()))
    }

    /// Refuses values that make no sense.
    pub fn check(&self) -> Result<(), BadGatewaySetting> {
        let count = "1 to 100000";
        let allowed = 1..=100_000;
        let idle = Duration::from_secs(1)..=Duration::from_secs(3600);
        let is_bad_host = |host: &&String| host.contains(['/', ',', ' ', '*']);
        let bad_host = self.hosts.iter().find(is_bad_host);
        let bad_proxy = self.trusted_proxies.iter().find(|it| network(it).is_none());
        let cases = [
            (
                "gateway.public_url",
                "the URL of the console, such as https://files.example.com/cairn",
                self.public_url.is_empty() || self.public_authority().is_some(),
                self.public_url.clone(),
            ),
            (
                "gateway.trusted_proxies",
                "one IP address or network in each entry, such as 10.0.0.0/24",
                bad_proxy.is_none(),
                bad_proxy.cloned().unwrap_or_default(),
            ),
            (
                "gateway.hosts",
                "one host name in each entry, without a scheme or a wildcard",
                bad_host.is_none(),
                bad_host.cloned().unwrap_or_default(),
            ),
            (
                "gateway.default_user",
                "a name of 1 to 255 bytes",
                (1..=255).contains(&self.default_user.len()),
                self.default_user.clone(),
            ),
            (
                "gateway.connections_max",
                count,
                allowed.contains(&self.connections_max),
                self.connections_max.to_string(),
            ),
            (
                "gateway.connections_per_address_max",
                count,
                allowed.contains(&self.connections_per_address_max),
                self.connections_per_address_max.to_string(),
            ),
            (
                "gateway.idle_timeout",
                "1s to 1h",
                idle.contains(&self.idle_timeout),
                duration::display(self.idle_timeout).to_string(),
            ),
            (
                "gateway.requests_per_second_max",
                "1 to 1000000",
                (1..=1_000_000).contains(&self.requests_per_second_max),
                self.requests_per_second_max.to_string(),
            ),
            (
                "gateway.upload_size_max",
                "at least 1 MiB",
                self.upload_size_max >= ByteSize::mib(1),
                self.upload_size_max.to_string(),
            ),
            (
                "gateway.memory_max",
                "32 MiB to 1 TiB",
                self.memory_max
                    .is_none_or(|it| (ByteSize::mib(32)..=ByteSize::gib(1024)).contains(&it)),
                self.memory_max.map(|it| it.to_string()).unwrap_or_default(),
            ),
        ];
        match cases.into_iter().find(|(_, _, good, _)| !good) {
            Some((key, rule, _, found)) => Err(BadGatewaySetting { key, rule, found }),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{GatewayAuth, GatewayFollower, GatewaySettings};
    use crate::config::ByteSize;

    #[test]
    fn nobody_is_believed_unless_the_file_says_so() {
        let settings: GatewaySettings = toml::from_str("").unwrap();
        assert_eq!(settings, GatewaySettings::default());
        assert_eq!(settings.auth, GatewayAuth::Token);
        let settings: GatewaySettings = toml::from_str("auth = \"simple\"").unwrap();
        assert_eq!(settings.auth, GatewayAuth::Simple);
        let settings: GatewaySettings = toml::from_str("follower = \"standby\"").unwrap();
        assert_eq!(settings.follower, GatewayFollower::Standby);
        let error = toml::from_str::<GatewaySettings>("auth = \"none\"").unwrap_err();
        assert!(error.to_string().contains("simple"), "{error}");
    }

    #[test]
    fn a_public_url_is_a_base_url() {
        for (url, authority) in [
            ("https://files.example.com", Some("files.example.com")),
            ("http://[::1]:8080/cairn/", Some("[::1]:8080")),
            ("https://[::1]", Some("[::1]")),
            ("files.example.com", None),
            ("https://", None),
            ("https://a:b/", None),
            ("https://user@a/", None),
            ("https://a/?x", None),
            ("https://a/ ", None),
            ("https://a/webhdfs/v1/", None),
        ] {
            let settings = GatewaySettings {
                public_url: url.to_owned(),
                ..GatewaySettings::default()
            };
            assert_eq!(settings.public_authority(), authority, "{url}");
            assert_eq!(settings.check().is_ok(), authority.is_some(), "{url}");
        }
    }

    #[test]
    fn limits_are_named() {
        let bad = |change: fn(&mut GatewaySettings)| {
            let mut settings = GatewaySettings::default();
            change(&mut settings);
            settings.check().unwrap_err().to_string()
        };
        assert!(
            bad(|all| all.connections_max = 0)
                .contains("`gateway.connections_max`: 1 to 100000, not 0")
        );
        assert!(bad(|all| all.idle_timeout = Duration::ZERO).contains("idle_timeout"));
        assert!(bad(|all| all.hosts.push("http://a".to_owned())).contains("gateway.hosts"));
        assert!(bad(|all| all.default_user.clear()).contains("default_user"));
        assert!(bad(|all| all.requests_per_second_max = 0).contains("1 to 1000000"));
        let size = bad(|all| all.upload_size_max = ByteSize::kib(1));
        assert!(size.contains("at least 1 MiB, not 1 KiB"), "{size}");
        GatewaySettings::default().check().unwrap();
    }
}
