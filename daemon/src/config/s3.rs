//! Validation of the settings of the S3 port.

use super::gateway::BadGatewaySetting;
use super::{GatewayAuth, GatewaySettings};

impl GatewaySettings {
    /// Refuses S3 settings that are malformed, or that leave the port without authentication.
    pub fn check_s3(&self, uses_tokens: bool) -> Result<(), BadGatewaySetting> {
        let bad = |key, rule, found: &str| {
            let found = format!("{found:?}");
            Err(BadGatewaySetting { key, rule, found })
        };
        let root = &self.s3_root;
        if !root.starts_with('/') || root.split('/').any(|name| name == "..") {
            return bad("gateway.s3_root", "an absolute path without `..`", root);
        }
        let is_name = |domain: &str| {
            let is_label = |label: &str| {
                !label.is_empty()
                    && label
                        .chars()
                        .all(|it| it.is_ascii_alphanumeric() || it == '-')
            };
            domain.split('.').all(is_label)
        };
        if let Some(domain) = self.s3_domains.iter().find(|domain| !is_name(domain)) {
            let rule = "one host name in each entry, without a scheme, port or wildcard";
            return bad("gateway.s3_domains", rule, domain);
        }
        if uses_tokens && !self.s3_secret_file.is_empty() {
            let rule =
                "empty with `security.auth = \"tokens\"`, where `dfs token issue --s3` makes keys";
            return bad("gateway.s3_secret_file", rule, &self.s3_secret_file);
        }
        let port = self
            .s3
            .rsplit_once(':')
            .map(|(_, port)| port.parse::<u16>());
        let rule = if self.s3.is_empty() {
            return Ok(());
        } else if self.s3.contains(['/', ' ', ',']) || !matches!(port, Some(Ok(_))) {
            "host:port"
        } else if uses_tokens {
            return Ok(());
        } else if self.auth != GatewayAuth::Simple {
            "empty unless `gateway.auth` is \"simple\" or `security.auth` is \"tokens\""
        } else if self.s3_secret_file.is_empty() {
            "empty unless `gateway.s3_secret_file` is set"
        } else {
            return Ok(());
        };
        bad("gateway.s3", rule, &self.s3)
    }
}

#[cfg(test)]
mod tests {
    use super::GatewaySettings;

    fn check(text: &str, uses_tokens: bool) -> String {
        let settings: GatewaySettings = toml::from_str(text).unwrap();
        let error = settings.check_s3(uses_tokens).err();
        error.map(|error| error.to_string()).unwrap_or_default()
    }

    #[test]
    fn the_port_needs_tokens_or_a_shared_secret() {
        let (port, simple, secret) = (
            "s3 = 'h:1'\n",
            "auth = 'simple'\n",
            "s3_secret_file = 'f'\n",
        );
        assert_eq!(check("", false), "");
        assert_eq!(check(port, true), "");
        assert_eq!(check(&[port, simple, secret].concat(), false), "");
        assert!(check(&[port, secret].concat(), false).contains("gateway.auth"));
        assert!(check(&[port, simple].concat(), false).contains("s3_secret_file"));
        assert!(check(&[port, secret].concat(), true).contains("dfs token issue --s3"));
    }

    #[test]
    fn malformed_values_are_named() {
        assert!(check("s3 = 'http://h:1'", true).contains("host:port"));
        assert!(check("s3 = '9878'", true).contains("host:port"));
        assert!(check("s3_root = 'buckets'", true).contains("absolute"));
        assert!(check("s3_domains = ['*.example']", true).contains("wildcard"));
    }
}
