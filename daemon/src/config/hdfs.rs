//! The ports of the HDFS protocol: their validation, and the addresses that clients are given.

use super::gateway::BadGatewaySetting;
use super::{GatewayAuth, GatewaySettings};

/// A quality of protection of Hadoop's SASL, weakest first.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize, serde::Serialize,
)]
#[serde(rename_all = "lowercase")]
pub enum HdfsProtection {
    /// Only the start of a connection is authenticated.
    Authentication,
    /// Messages are signed.
    Integrity,
    /// Messages are encrypted.
    Privacy,
}

impl HdfsProtection {
    /// The name in Cairn's and Hadoop's settings.
    pub fn name(self) -> &'static str {
        match self {
            Self::Authentication => "authentication",
            Self::Integrity => "integrity",
            Self::Privacy => "privacy",
        }
    }
}

/// Where Hadoop clients reach a process. An address is empty if its port is closed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HdfsAddresses {
    /// Hadoop RPC.
    pub rpc: String,
    /// The data transfer protocol.
    pub data: String,
}

impl GatewaySettings {
    /// The addresses of the HDFS ports of a node that is reached at `node`.
    pub fn hdfs_addresses(&self, node: &str) -> HdfsAddresses {
        let reachable = |listen: &str| match (listen.rsplit_once(':'), node.rsplit_once(':')) {
            (Some(("" | "0.0.0.0" | "[::]", port)), Some((host, _))) => format!("{host}:{port}"),
            _ => listen.to_owned(),
        };
        HdfsAddresses {
            rpc: reachable(&self.hdfs_rpc),
            data: match self.hdfs_data_advertise.as_str() {
                "" => reachable(&self.hdfs_data),
                advertised => advertised.to_owned(),
            },
        }
    }

    /// The protections that Hadoop clients may choose on a cluster with tokens.
    pub fn hdfs_protections(&self) -> &[super::HdfsProtection] {
        match &self.hdfs_protection[..] {
            [] => &[super::HdfsProtection::Privacy],
            chosen => chosen,
        }
    }

    /// Refuses HDFS ports that are malformed, or that would bypass authentication.
    pub fn check_hdfs(&self, uses_tokens: bool) -> Result<(), BadGatewaySetting> {
        if let Some(protection) = self.hdfs_protection.first().filter(|_| !uses_tokens) {
            return Err(BadGatewaySetting {
                key: "gateway.hdfs_protection",
                rule: "empty unless `security.auth` is \"tokens\"",
                found: protection.name().to_owned(),
            });
        }
        for (key, value) in [
            ("gateway.hdfs_rpc", &self.hdfs_rpc),
            ("gateway.hdfs_data", &self.hdfs_data),
            ("gateway.hdfs_data_advertise", &self.hdfs_data_advertise),
        ] {
            let rule = if value.is_empty() {
                continue;
            } else if value.contains(['/', ' ', ','])
                || value
                    .rsplit_once(':')
                    .is_none_or(|(_, port)| port.parse::<u16>().is_err())
            {
                "host:port"
            } else if !uses_tokens && self.auth != GatewayAuth::Simple {
                "empty unless `gateway.auth` is \"simple\", because hdfs:// trusts the user's name"
            } else if self.hdfs_data.is_empty() {
                "empty unless `gateway.hdfs_data` is set"
            } else {
                continue;
            };
            return Err(BadGatewaySetting {
                key,
                rule,
                found: value.clone(),
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{GatewayAuth, GatewaySettings};

    fn open() -> GatewaySettings {
        GatewaySettings {
            auth: GatewayAuth::Simple,
            hdfs_rpc: "0.0.0.0:8020".to_owned(),
            hdfs_data: "10.0.0.1:9867".to_owned(),
            ..GatewaySettings::default()
        }
    }

    #[test]
    fn a_wildcard_becomes_the_host_of_the_node() {
        let addresses = open().hdfs_addresses("node:9000");
        assert_eq!(
            [addresses.rpc, addresses.data],
            ["node:8020", "10.0.0.1:9867"]
        );
    }

    #[test]
    fn the_ports_need_simple_authentication_or_a_protection() {
        open().check_hdfs(false).unwrap();
        let closed = GatewaySettings {
            auth: GatewayAuth::Token,
            ..open()
        };
        assert!(
            closed
                .check_hdfs(false)
                .unwrap_err()
                .rule
                .contains("gateway.auth")
        );
        open().check_hdfs(true).unwrap();
        assert_eq!(open().hdfs_protections(), [super::HdfsProtection::Privacy]);
        let protected = GatewaySettings {
            hdfs_protection: vec![super::HdfsProtection::Privacy],
            ..closed
        };
        assert!(protected.check_hdfs(true).is_ok() && protected.check_hdfs(false).is_err());
    }
}
