//! The values of `--initial-cluster` and its companions.

use raft_kv_net::address::{Address, Addresses, Url, host_and_port};
use std::str::FromStr;

/// The value of `--initial-cluster-token` that stands for none.
pub(in crate::command_line) const DEFAULT_TOKEN: &str = "etcd-cluster";

/// Stands for a Unix socket whose path does not look like `host:port`.
const UNIX_ADDRESS: &str = "localhost:2380";

/// The URL at which other members reach a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::command_line) struct PeerUrl(pub Url);

impl FromStr for PeerUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.contains(',') {
            return Err("a member has several peer URLs; keep one".to_owned());
        }
        // Only a sole member can have a Unix socket, so nothing ever dials this address.
        if let Some((scheme @ ("unix" | "unixs"), path)) = text.split_once("://") {
            let address = path.parse().map_or(UNIX_ADDRESS.to_owned(), |Address(address)| address);
            return Ok(Self(Url { has_tls: scheme == "unixs", address }));
        }
        let mut url: Url = text.parse()?;
        // Containers with a single member often advertise a wildcard, which dials loopback.
        if url.address.parse::<Address>().is_err() {
            url.address = format!("127.0.0.1:{}", host_and_port(&url.address).1);
        }
        Ok(Self(url))
    }
}

/// A list of `NAME=URL`. It is sorted by name, because etcd allows each member its own order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::command_line) struct Members(pub Vec<(String, PeerUrl)>);

impl FromStr for Members {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut members = Self(Vec::new());
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let (name, url) =
                item.split_once('=').ok_or(format!("{item:?} has no name; write NAME=URL"))?;
            // A member that has never started has no name.
            if !name.is_empty() && members.find(name).is_some() {
                return Err(format!("member {name:?} has several peer URLs; keep one"));
            }
            members.0.push((name.to_owned(), url.parse()?));
        }
        if members.0.len() > 1 && (text.contains("=unix://") || text.contains("=unixs://")) {
            return Err(
                "only a sole member can have a Unix socket; give hosts and ports".to_owned()
            );
        }
        members.0.sort_by(|(a, _), (b, _)| a.cmp(b));
        members.addresses().join(",").parse::<Addresses>().map(|_| members)
    }
}

impl Members {
    /// The `host:port` of each member.
    pub(in crate::command_line) fn addresses(&self) -> Vec<String> {
        self.0.iter().map(|(_, PeerUrl(url))| url.address.clone()).collect()
    }

    /// The id that the member `name` gets in a new cluster, and its URL.
    pub(in crate::command_line) fn find(&self, name: &str) -> Option<(u64, &PeerUrl)> {
        (1..).zip(&self.0).find_map(|(id, (own, url))| (own == name).then_some((id, url)))
    }
}
