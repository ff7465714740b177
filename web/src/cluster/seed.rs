//! The node that the page contacts first, and from which it learns the other members.

use crate::browser::dom::{self, Result};
use crate::browser::{address, storage};
use wasm_bindgen::JsValue;

/// Where the browser keeps the key of `raft-cli ui`. Its storage is private to the page's origin.
const KEY_ITEM: &str = "raft-kv-ui-key";

/// Longer than any DNS name with a port.
const ADDRESS_BYTES_MAX: usize = 300;

/// The first node's endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seed {
    /// Whether connections use TLS.
    pub(super) is_secure: bool,
    /// `host:port`, followed by the path under which a proxy serves the node.
    pub(super) address: String,
    /// Whether this is the server of the page. Any other came from a link, and must not receive a
    /// password.
    pub(super) is_own: bool,
    /// Set if that server is `raft-cli ui`, to the key that it asks for.
    pub(super) key: Option<String>,
}

impl Seed {
    /// The node that serves this page, unless a static web server does.
    pub(super) fn of_page() -> Result<Option<Self>> {
        if !address::is_served_by_node() {
            return Ok(None);
        }
        let location = dom::window().location();
        let path = location.pathname()?;
        let address = location.host()? + path.rsplit_once('/').unwrap_or_default().0;
        let key = dom::html().has_attribute("data-served-by-cli").then(take_key).transpose()?;
        Ok(Some(Self { is_secure: is_page_secure()?, address, is_own: true, key }))
    }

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
        is_valid.then(|| Self { is_secure, address: address.to_owned(), is_own: false, key: None })
    }

    /// The endpoint as [`Seed::parse`] takes it.
    pub(super) fn url(&self) -> String {
        format!("{}://{}", if self.is_secure { "wss" } else { "ws" }, self.address)
    }
}

/// Whether the page came over HTTPS.
pub(super) fn is_page_secure() -> Result<bool> {
    Ok(dom::window().location().protocol()? == "https:")
}

/// Moves the key from the address into the browser's storage, so that a shared link lacks it.
fn take_key() -> Result<String> {
    let (window, location) = (dom::window(), dom::window().location());
    let Some(key) = location.search()?.strip_prefix("?key=").map(str::to_owned) else {
        return Ok(storage::load(KEY_ITEM).unwrap_or_default());
    };
    storage::save(KEY_ITEM, &key);
    // Where storage is blocked, a reload needs the key in the address.
    if storage::load(KEY_ITEM).as_ref() == Some(&key) {
        let url = location.pathname()? + &location.hash()?;
        window.history()?.replace_state_with_url(&JsValue::NULL, "", Some(&url))?;
    }
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_websocket_endpoints_are_accepted() {
        let seed = |is_secure, address: &str| {
            Some(Seed { is_secure, address: address.into(), is_own: false, key: None })
        };
        assert_eq!(Seed::parse("ws://db:8001", true), seed(false, "db:8001"));
        assert_eq!(Seed::parse("wss://[::1]:8001/", false), seed(true, "[::1]:8001"));
        assert_eq!(Seed::parse("db:8001", true), seed(true, "db:8001"));
        let long = "a".repeat(ADDRESS_BYTES_MAX + 1);
        for text in ["", "http://db:8001", "ws://db:99999", "ws://db/x", "a b", &long] {
            assert_eq!(Seed::parse(text, false), None, "{text}");
        }
    }
}
