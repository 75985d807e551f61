//! Finds the client of a request that came through proxies.

use std::net::{IpAddr, SocketAddr};

use axum::http::HeaderMap;
use cairn_daemon::config::GatewaySettings;

/// Each proxy appends its peer to `X-Forwarded-For`. An entry therefore counts only if a trusted
/// proxy wrote it, and a client can forge only those before its own.
pub(super) fn client(
    peer: SocketAddr,
    headers: &HeaderMap,
    settings: &GatewaySettings,
) -> SocketAddr {
    let lines = headers.get_all("x-forwarded-for").into_iter().rev();
    let mut entries = lines.flat_map(|line| line.to_str().unwrap_or_default().rsplit(','));
    let mut client = peer;
    while settings.is_trusted_proxy(client.ip())
        && let Some(address) = entries.next().and_then(parse)
    {
        client = address;
    }
    client
}

fn parse(entry: &str) -> Option<SocketAddr> {
    let bare = || entry.trim().trim_matches(['[', ']']).parse::<IpAddr>().ok();
    let address = entry
        .trim()
        .parse()
        .ok()
        .or_else(|| Some(SocketAddr::new(bare()?, 0)))?;
    Some(SocketAddr::new(address.ip().to_canonical(), address.port()))
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderMap;
    use cairn_daemon::config::GatewaySettings;
    use proptest::prelude::proptest;

    fn client(peer: &str, forwarded: &str) -> String {
        let settings = GatewaySettings {
            trusted_proxies: vec!["10.0.0.0/24".to_owned(), "::1".to_owned()],
            ..GatewaySettings::default()
        };
        let mut headers = HeaderMap::new();
        headers.insert("x-forwarded-for", forwarded.parse().unwrap());
        super::client(peer.parse().unwrap(), &headers, &settings).to_string()
    }

    #[test]
    fn only_trusted_proxies_name_the_client() {
        assert_eq!(client("10.0.1.1:5", "1.1.1.1"), "10.0.1.1:5");
        assert_eq!(client("[::1]:5", "1.1.1.1:7, 10.0.0.2"), "1.1.1.1:7");
        assert_eq!(client("[::ffff:10.0.0.1]:5", "[fd00::1]"), "[fd00::1]:0");
        assert_eq!(client("10.0.0.1:5", "1.1.1.1, unknown"), "10.0.0.1:5");
    }

    proptest! {
        #[test]
        fn a_client_cannot_forge_its_address(forged in "(10\\.0\\.0\\.1|[ -~]{0,6}|,){0,6}") {
            assert_eq!(client("10.0.0.1:5", &format!("{forged}, 1.1.1.1")), "1.1.1.1:0");
        }
    }
}
