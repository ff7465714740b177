//! Further names under which clients may reach a node.

use raft_kv_net::address::Address;
use std::str::FromStr;

/// A host name, parsed from `NAME` or `*.DOMAIN`, optionally with a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPattern {
    name: String,
    port: Option<u16>,
}

impl FromStr for HostPattern {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim().to_ascii_lowercase();
        let (name, port) = split_port(&text);
        let domain = name.strip_prefix("*.").unwrap_or(name);
        let is_valid = format!("{domain}:{}", port.unwrap_or(1)).parse::<Address>().is_ok();
        let pattern = is_valid.then(|| Self { name: name.to_owned(), port });
        pattern.ok_or("not a host name; write it like kv.example.com or *.example.com")
    }
}

impl HostPattern {
    /// Whether the pattern covers `authority`, which has one of `default_ports` if it names none.
    pub(crate) fn matches(&self, authority: &str, default_ports: &[u16]) -> bool {
        let (name, port) = split_port(authority);
        let has_port = |own| port.map_or(default_ports.contains(&own), |port| port == own);
        let has_name = match self.name.strip_prefix('*') {
            Some(domain) => name.ends_with(domain),
            None => name == self.name,
        };
        has_name && self.port.is_none_or(has_port)
    }
}

/// Splits `host[:port]`, and removes the final dot of a fully qualified name.
pub(crate) fn split_port(authority: &str) -> (&str, Option<u16>) {
    let split =
        authority.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = split.map_or((authority, None), |(host, port)| (host, Some(port)));
    (host.strip_suffix('.').unwrap_or(host), port)
}
