//! The node that the page contacts first, and from which it learns the other members.

/// Longer than any DNS name with a port.
const ADDRESS_BYTES_MAX: usize = 300;

/// The first node's endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Seed {
    /// Whether connections use TLS.
    pub(super) is_secure: bool,
    /// `host:port`.
    pub(super) address: String,
}

impl Seed {
    /// Parses `ws://host:port`, `wss://host:port`, or `host:port`, which uses TLS if the page does.
    pub(super) fn parse(text: &str, is_page_secure: bool) -> Option<Self> {
        let (is_secure, address) = match text.split_once("://") {
            Some(("ws", address)) => (false, address),
            Some(("wss", address)) => (true, address),
            Some(_) => return None,
            None => (is_page_secure, text),
        };
        let address = address.strip_suffix('/').unwrap_or(address);
        let port = address.rsplit_once(':').filter(|_| !address.ends_with(']'));
        let is_valid = (1..=ADDRESS_BYTES_MAX).contains(&address.len())
            && address.chars().all(|c| c.is_ascii_alphanumeric() || ".-:[]_".contains(c))
            && port.is_none_or(|(_, port)| port.parse::<u16>().is_ok());
        is_valid.then(|| Self { is_secure, address: address.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_websocket_endpoints_are_accepted() {
        let seed = |is_secure, address: &str| Some(Seed { is_secure, address: address.into() });
        assert_eq!(Seed::parse("ws://db:8001", true), seed(false, "db:8001"));
        assert_eq!(Seed::parse("wss://[::1]:8001/", false), seed(true, "[::1]:8001"));
        assert_eq!(Seed::parse("db:8001", true), seed(true, "db:8001"));
        let long = "a".repeat(ADDRESS_BYTES_MAX + 1);
        for text in ["", "http://db:8001", "ws://db:99999", "ws://db/x", "a b", &long] {
            assert_eq!(Seed::parse(text, false), None, "{text}");
        }
    }
}
