//! Network addresses, written as `host:port`. Only the spelling is checked; no name is resolved.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Below this, the last group of an IPv6 address without brackets is not taken for a port.
const UNBRACKETED_PORT_MIN: u16 = 1024;

const NO_HOST: &str = "the host is missing; to listen on all interfaces, it is 0.0.0.0";
const NEEDS_BRACKETS: &str = "an IPv6 address is written [::1]:9000";

/// An address that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not host:port: {cause}")]
pub struct BadAddress {
    /// The address as it was written.
    pub text: String,
    /// What is wrong with it.
    pub cause: &'static str,
}

/// What an address is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// This process listens on it. Port 0 picks a free port.
    Listen,
    /// This process connects to it.
    Connect,
    /// Other machines connect to it.
    Advertise,
    /// Other machines connect to it, and port 0 stands for the port that this process listens on.
    AdvertiseBoundPort,
}

/// Checks an address that must have a port.
pub fn check(text: &str, purpose: Purpose) -> Result<(), BadAddress> {
    let (host, port) = split(text)?;
    let cause = match (port, purpose) {
        (None, _) => "the port is missing",
        (Some(0), Purpose::Connect | Purpose::Advertise) => "nothing can connect to port 0",
        (_, Purpose::Advertise | Purpose::AdvertiseBoundPort) if is_wildcard(host) => {
            "other machines cannot connect to a wildcard; write this machine's name or address"
        }
        _ => return Ok(()),
    };
    Err(bad(text, cause))
}

/// Splits an address into its host, as written, and its port, if it has one.
pub fn split(text: &str) -> Result<(&str, Option<u16>), BadAddress> {
    host_and_port(text).map_err(|cause| bad(text, cause))
}

/// Whether an address to listen on stands for all interfaces.
pub fn has_wildcard_host(text: &str) -> bool {
    split(text).is_ok_and(|(host, _)| is_wildcard(host))
}

/// Whether one process certainly cannot listen on both addresses.
pub fn collide(one: &str, other: &str) -> bool {
    let (Ok((one, Some(port))), Ok((other, other_port))) = (split(one), split(other)) else {
        return false;
    };
    let covers = |all: &str, host: &str| {
        all == "[::]" || (all == "0.0.0.0" && host.parse::<Ipv4Addr>().is_ok())
    };
    let same_host = one == other || covers(one, other) || covers(other, one);
    port != 0 && Some(port) == other_port && same_host
}

fn bad(text: &str, cause: &'static str) -> BadAddress {
    let text = text.to_owned();
    BadAddress { text, cause }
}

fn host_and_port(text: &str) -> Result<(&str, Option<u16>), &'static str> {
    if text.is_empty() {
        return Err("it is empty");
    }
    if text.contains([',', ';']) || text.trim().contains(char::is_whitespace) {
        return Err("it is a list; give each address separately");
    }
    if text.contains(char::is_whitespace) {
        return Err("it starts or ends with white space");
    }
    if text.contains("://") {
        return Err("it is a URL; leave out the scheme and the path");
    }
    if text.contains('/') {
        return Err("it has a slash; leave out the path");
    }
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(NO_HOST);
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, Some(port)),
        _ => (text, None),
    };
    check_host(host)?;
    let port = port.map(str::parse::<u16>).transpose();
    if host.contains(':') && !host.starts_with('[') {
        // The resolver accepts `::1:9000`, so existing settings may have it.
        return match port {
            Ok(Some(port)) if port >= UNBRACKETED_PORT_MIN => Ok((host, Some(port))),
            _ => Err(NEEDS_BRACKETS),
        };
    }
    let port = port.map_err(|_| "the port is not a number up to 65535")?;
    Ok((host, port))
}

fn check_host(host: &str) -> Result<(), &'static str> {
    if host.is_empty() || host == "*" {
        return Err(NO_HOST);
    }
    if host.contains([':', '[', ']']) && !host.contains('@') {
        // A link-local address has a zone: `fe80::1%eth0`.
        let address = without_brackets(host).split('%').next().unwrap_or_default();
        return match address.parse::<Ipv6Addr>() {
            Ok(_) => Ok(()),
            Err(_) => Err(NEEDS_BRACKETS),
        };
    }
    if !host
        .chars()
        .all(|c| c.is_alphanumeric() || "-_.".contains(c))
    {
        return Err("the host has a character that no host name has");
    }
    let numbers: Result<Vec<u64>, _> = host.split('.').map(str::parse).collect();
    match numbers {
        Ok(all) if all.len() > 4 || (all.len() == 4 && all.iter().any(|&number| number > 255)) => {
            Err("an IPv4 address has four numbers up to 255")
        }
        _ => Ok(()),
    }
}

fn without_brackets(host: &str) -> &str {
    let inner = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    inner.unwrap_or(host)
}

fn is_wildcard(host: &str) -> bool {
    let address = without_brackets(host).parse::<IpAddr>();
    host == "0" || address.is_ok_and(|address| address.is_unspecified())
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::{Purpose, check, collide, split};
    use crate::config::tests::random_texts;

    #[test]
    fn addresses_that_the_resolver_accepts_are_accepted() {
        for good in [
            "node-1.example.com.:9000",
            "my_node:1",
            "0.0.0.0:9000",
            "127.1:9000",
            "[::1]:9000",
            "[fe80::1%2]:9000",
            "::1:9000",
        ] {
            assert_eq!(check(good, Purpose::Connect), Ok(()), "{good}");
        }
        assert_eq!(split("[::1]"), Ok(("[::1]", None)));
    }

    #[test]
    fn unusable_addresses_are_refused_with_the_cause() {
        for (text, cause) in [
            ("", "empty"),
            ("9000", "host is missing"),
            (":9000", "host is missing"),
            ("*:9000", "host is missing"),
            ("127.0.0.1", "port is missing"),
            ("a:", "port is not a number"),
            ("a:65536", "port is not a number"),
            ("hdfs://a:9000", "scheme"),
            ("a:9000/", "slash"),
            ("a:1,b:2", "list"),
            ("a:1 b:2", "list"),
            ("a:1\r", "white space"),
            ("::1", "IPv6"),
            ("2001:db8::1:2", "IPv6"),
            ("[::1:9000", "IPv6"),
            ("ada@a:9000", "character"),
            ("${HOST}:9000", "character"),
            ("10.0.0.256:9000", "IPv4"),
        ] {
            let error = check(text, Purpose::Listen).unwrap_err();
            assert!(error.cause.contains(cause), "{error}");
        }
    }

    #[test]
    fn wildcards_and_port_zero_depend_on_the_purpose() {
        let purposes = [
            Purpose::Listen,
            Purpose::Connect,
            Purpose::Advertise,
            Purpose::AdvertiseBoundPort,
        ];
        let allowed = |text: &str| purposes.map(|purpose| check(text, purpose).is_ok());
        assert_eq!(allowed("a:0"), [true, false, false, true]);
        assert_eq!(allowed("0.0.0.0:1"), [true, true, false, false]);
        assert_eq!(allowed("[::]:1"), [true, true, false, false]);
    }

    #[test]
    fn addresses_collide_on_one_port_of_one_interface() {
        assert!(collide("a:1", "a:1") && collide("127.0.0.1:1", "0.0.0.0:1"));
        assert!(!collide("a:0", "a:0") && !collide("a:1", "b:1") && !collide("a:1", ""));
    }

    #[test]
    fn every_socket_address_is_split_at_its_port() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..500 {
            let port: u16 = rng.random();
            let v4 = SocketAddr::from((Ipv4Addr::from(rng.random::<u32>()), port));
            let v6 = SocketAddr::from((Ipv6Addr::from(rng.random::<u128>()), port));
            for text in [v4.to_string(), v6.to_string()] {
                assert_eq!(split(&text).unwrap().1, Some(port), "{text}");
            }
        }
    }

    #[test]
    fn an_accepted_host_is_a_single_word_at_the_start() {
        for text in random_texts(&[
            "a", "1", "9000", ":", "::", "[", "]", ".", "/", ",", " ", "é",
        ]) {
            if let Ok((host, _)) = split(&text) {
                assert!(!host.is_empty() && text.starts_with(host), "{text}");
                assert!(!host.contains(['/', ',', ' ']), "{text}");
            }
        }
    }
}
