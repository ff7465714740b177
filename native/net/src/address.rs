//! Parsing and validation of `host:port` addresses in command-line flags.

use raft_kv_protocol::config::MEMBERS_MAX;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

/// The addresses of a cluster: lowercase `host:port`, without duplicates. A node's id is its
/// 1-based position in the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses(pub Vec<String>);

/// A lowercase `host:port` that other machines can dial, so not a wildcard such as `0.0.0.0`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address(pub String);

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let address = parse_bind_address(text)?;
        if parse_ip(host_and_port(&address).0).is_some_and(|ip| ip.is_unspecified()) {
            Err(format!(
                "'{address}' is a wildcard address; give the address at which other nodes reach \
                 this one"
            ))
        } else {
            Ok(Self(address))
        }
    }
}

/// `http://host:port` or `https://host:port`. The host may be a wildcard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    /// Whether the scheme is `https`.
    pub has_tls: bool,
    /// The lowercase `host:port`.
    pub address: String,
}

impl FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let lowercase = text.trim().to_ascii_lowercase();
        let (scheme, address) = lowercase.split_once("://").unwrap_or_default();
        match (scheme, parse_bind_address(address)) {
            ("http" | "https", Ok(address)) => Ok(Self { has_tls: scheme == "https", address }),
            _ => Err(format!("'{text}' is not a supported URL; write it as http[s]://host:port")),
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.has_tls { "https" } else { "http" }, self.address)
    }
}

/// Parses an address to listen on. Unlike an [`Address`], it may be a wildcard.
///
/// # Errors
/// A message that names the problem and shows the expected format.
pub fn parse_bind_address(text: &str) -> Result<String, String> {
    let address = text.trim().to_ascii_lowercase();
    validate(&address).map(|()| address)
}

/// Does as [`parse_bind_address`], but also accepts port 0, for which the system chooses one.
///
/// # Errors
/// As for [`parse_bind_address`].
pub fn parse_listen_address(text: &str) -> Result<String, String> {
    let Some(host) = text.trim().strip_suffix(":0") else { return parse_bind_address(text) };
    parse_bind_address(&format!("{host}:1")).map(|_| text.trim().to_ascii_lowercase())
}

impl FromStr for Addresses {
    type Err = String;

    /// Parses a comma-separated list.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut addresses: Vec<String> = Vec::new();
        for address in text.trim().trim_end_matches(',').split(',') {
            let Address(address) = address.parse()?;
            if addresses.contains(&address) {
                return Err(format!("{address} is listed twice; give each node its own address"));
            }
            addresses.push(address);
        }
        if addresses.len() > MEMBERS_MAX {
            Err(format!("too many addresses ({}); give at most {MEMBERS_MAX}", addresses.len()))
        } else {
            Ok(Self(addresses))
        }
    }
}

/// Splits a validated address into host and port. An IPv6 host keeps its brackets.
pub fn host_and_port(address: &str) -> (&str, u16) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host, port.parse().unwrap_or_default())
}

/// Whether `host` is `localhost` or a loopback IP address.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || parse_ip(host).is_some_and(|ip| ip.is_loopback())
}

/// Whether `host` is an IP address rather than a name.
pub fn is_ip_address(host: &str) -> bool {
    parse_ip(host).is_some()
}

fn parse_ip(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[').trim_end_matches(']').parse().ok()
}

fn validate(address: &str) -> Result<(), String> {
    let invalid = |what: &str| {
        Err(format!("'{address}' {what}; write it as host:port, such as localhost:8001"))
    };
    let Some((host, port)) = address.rsplit_once(':') else { return invalid("has no port") };
    if !port.bytes().all(|byte| byte.is_ascii_digit())
        || !port.parse().is_ok_and(|port: u16| port > 0)
    {
        return invalid("has no port from 1 to 65535");
    }
    if let Some(bare) = host.strip_prefix('[') {
        return if bare.strip_suffix(']').is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok()) {
            Ok(())
        } else {
            invalid("has no IPv6 address between its brackets")
        };
    }
    let is_name_byte =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    if !host.is_empty() && host.bytes().all(is_name_byte) {
        Ok(())
    } else {
        invalid("has no host name or IP address")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_trimmed_and_lowercased() {
        let Addresses(addresses) = "LocalHost:8001, 10.0.0.2:8002,[::1]:8003".parse().unwrap();
        assert_eq!(addresses, ["localhost:8001", "10.0.0.2:8002", "[::1]:8003"]);
    }

    #[test]
    fn malformed_addresses_are_rejected_with_a_hint() {
        let malformed = [
            "",
            "localhost",
            "localhost:",
            ":8001",
            "localhost:0",
            "localhost:65536",
            "localhost:+1",
            "localhost:http",
            ",",
            "a:1,,b:2",
            "a b:1",
            "http://a:1",
            "user@a:1",
            "::1:8001",
            "[::1:8001",
            "[]:8001",
            "[localhost]:8001",
            "a:1/x",
        ];
        for text in malformed {
            let error = text.parse::<Addresses>().unwrap_err();
            assert!(error.contains("; "), "{text}: {error}");
        }
    }

    #[test]
    fn duplicates_are_rejected_regardless_of_case() {
        let error = "node:1,NODE:1".parse::<Addresses>().unwrap_err();
        assert!(error.contains("node:1 is listed twice"), "{error}");
    }

    #[test]
    fn loopback_is_recognized_by_name_and_by_ip() {
        for host in ["localhost", "127.0.0.1", "127.3.2.1", "[::1]"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["0.0.0.0", "[::]", "10.0.0.1", "localhost.example.com", "[fe80::1]"] {
            assert!(!is_loopback(host), "{host}");
        }
    }
}
