//! The URLs that etcd listens on and tells its clients. They may have port 0, or name a Unix
//! socket.

use raft_kv_net::address::parse_listen_address;
use raft_kv_server::{Port, Traffic};
use std::fmt;
use std::str::FromStr;

/// `http[s]://host:port` or `unix[s]://path`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ClientUrl {
    has_tls: bool,
    is_unix: bool,
    address: String,
}

impl ClientUrl {
    /// The port that listens at this URL.
    pub(super) fn port(self, traffic: Traffic) -> Port {
        let Self { has_tls, is_unix, address } = self;
        Port {
            address,
            traffic,
            is_plain: !has_tls,
            offers_tls: false,
            is_dual_stack: true,
            is_unix,
        }
    }
}

impl FromStr for ClientUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (scheme, rest) = text.trim().split_once("://").unwrap_or_default();
        let scheme = &*scheme.to_ascii_lowercase();
        let address = match scheme {
            "http" | "https" => parse_listen_address(rest).ok(),
            "unix" | "unixs" => Some(rest.to_owned()).filter(|path| !path.is_empty()),
            _ => None,
        };
        let address = address.ok_or_else(|| {
            format!("'{text}' is not a supported URL; write http[s]://host:port or unix[s]://path")
        })?;
        Ok(Self { has_tls: scheme.ends_with('s'), is_unix: scheme.starts_with("unix"), address })
    }
}

impl fmt::Display for ClientUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_unix { "unix" } else { "http" };
        write!(f, "{scheme}{}://{}", if self.has_tls { "s" } else { "" }, self.address)
    }
}

/// A URL that only clients use, so it may have a user, a query, or a host that a node cannot bind.
pub(super) struct AdvertisedUrl(pub(super) String);

impl FromStr for AdvertisedUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_url = text.split_once("://").is_some_and(|(scheme, rest)| {
            ["http", "https"].contains(&scheme) && rest.contains(':') && !rest.contains([' ', '/'])
        });
        match text.parse::<ClientUrl>() {
            Err(_) if is_url => Ok(Self(text.to_owned())),
            url => url.map(|url| Self(url.to_string())),
        }
    }
}
