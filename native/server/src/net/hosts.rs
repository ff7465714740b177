//! Protects a node from foreign web pages by checking the `Origin` and `Host` headers.
//!
//! A browser lets any page connect to any address, but names the page in `Origin`. The origin must
//! therefore be a node of this cluster, or the requested host itself. A page can also point its own
//! host name at this node (DNS rebinding), so `Host` must be one of this node's names or an IP
//! address, which an attacker cannot rebind. The port does not matter, since containers and
//! tunnels change it. The operator can allow further names, as hosts and as origins.

use crate::options::host_pattern::{HostPattern, split_port};
use hyper::header::{HOST, HeaderName, ORIGIN};
use hyper::{HeaderMap, Method, Request, Version};
use raft_kv_net::address::{host_and_port, is_ip_address, is_loopback};
use raft_kv_protocol::error::Error;
use std::collections::BTreeSet;
use std::sync::{PoisonError, RwLock};

/// The accepted values of the `Host` and `Origin` headers.
#[derive(Debug)]
pub(crate) struct AllowedHosts {
    own: String,
    /// The names from `--allow-host`.
    names: RwLock<Vec<HostPattern>>,
    /// The origins of the cluster's nodes, such as `http://localhost:8001`.
    origins: RwLock<BTreeSet<String>>,
}

impl AllowedHosts {
    /// Allows the node at `own` as a host, and it and the members at `addresses` as origins.
    pub(crate) fn new<A: AsRef<str>>(own: &str, addresses: impl IntoIterator<Item = A>) -> Self {
        let allowed =
            Self { own: own.to_owned(), names: RwLock::default(), origins: RwLock::default() };
        allowed.set_members(addresses);
        allowed
    }

    /// Replaces the further names that are allowed as hosts and as origins.
    pub(crate) fn set_names(&self, names: Vec<HostPattern>) {
        *self.names.write().unwrap_or_else(PoisonError::into_inner) = names;
    }

    /// Replaces the allowed origins after a membership change.
    pub(crate) fn set_members<A: AsRef<str>>(&self, addresses: impl IntoIterator<Item = A>) {
        let others = addresses.into_iter().flat_map(|address| aliases(address.as_ref()));
        let all = aliases(&self.own).into_iter().chain(others);
        let origins = all.map(|name| format!("http://{name}")).collect();
        *self.origins.write().unwrap_or_else(PoisonError::into_inner) = origins;
    }

    /// Checks a request, unless it cannot come from a page. A browser sends `Origin` with every
    /// POST, and never uses HTTP/2 without TLS. Clients of etcd's API may therefore use any host
    /// name.
    ///
    /// # Errors
    /// As for [`AllowedHosts::check`].
    pub(crate) fn check_request<B>(&self, request: &Request<B>) -> Result<(), Error> {
        let is_exempt = request.version() == Version::HTTP_2 || request.method() == Method::POST;
        if is_exempt && !request.headers().contains_key(ORIGIN) {
            return Ok(());
        }
        self.check(request.headers())
    }

    /// Checks a request that arrived over TLS. Any host is allowed, because a page that points its
    /// own name at this node fails the browser's check of the certificate.
    ///
    /// # Errors
    /// [`Error::Denied`] if the origin is not allowed.
    pub(crate) fn check_tls_request<B>(&self, request: &Request<B>) -> Result<(), Error> {
        let Some(origin) = single(request.headers(), ORIGIN)? else { return Ok(()) };
        let host = host_of(request)?;
        let is_node = |name: &str| {
            host.as_deref() == Some(name)
                || self.is_named(name, &[443])
                || self.is_cluster_origin(&format!("http://{name}"))
        };
        if origin.strip_prefix("https://").is_some_and(is_node) {
            return Ok(());
        }
        Err(foreign_origin(&origin))
    }

    /// Checks a request's headers. `Origin` may be absent, as it is for clients other than pages.
    ///
    /// # Errors
    /// [`Error::Denied`] if the host or the origin is not allowed.
    pub(crate) fn check(&self, headers: &HeaderMap) -> Result<(), Error> {
        let host =
            single(headers, HOST)?.ok_or_else(|| denied("the Host header is missing; send one"))?;
        let (name, own_name) = (split_port(&host).0, split_port(&self.own).0);
        let is_own = name == own_name || name == "localhost" || is_ip_address(name);
        if !is_own && !self.is_named(&host, &[80, 443]) {
            return Err(denied(&format!(
                "host {host} is not a name of this node; use {}, or start the node with \
                 --allow-host {name}",
                self.own
            )));
        }
        let Some(origin) = single(headers, ORIGIN)? else { return Ok(()) };
        // A proxy may terminate TLS, so either scheme is possible.
        let is_allowed = match origin.split_once("://") {
            Some(("http", authority)) => authority == host || self.is_named(authority, &[80]),
            Some(("https", authority)) => authority == host || self.is_named(authority, &[443]),
            _ => false,
        };
        if is_allowed || self.is_cluster_origin(&origin) {
            return Ok(());
        }
        Err(foreign_origin(&origin))
    }

    /// Checks that the request is for one of the [further names](Self::set_names).
    ///
    /// # Errors
    /// [`Error::Denied`] if it is not.
    pub(crate) fn require_named<B>(&self, request: &Request<B>) -> Result<(), Error> {
        let is_named = host_of(request)?.is_some_and(|host| self.is_named(&host, &[80]));
        let reason = "the host is not allowed; use a name from the node's --host-whitelist";
        is_named.then_some(()).ok_or_else(|| denied(reason))
    }

    fn is_named(&self, authority: &str, default_ports: &[u16]) -> bool {
        let names = self.names.read().unwrap_or_else(PoisonError::into_inner);
        names.iter().any(|pattern| pattern.matches(authority, default_ports))
    }

    fn is_cluster_origin(&self, origin: &str) -> bool {
        self.origins.read().unwrap_or_else(PoisonError::into_inner).contains(origin)
    }
}

/// The ways to write `address` in a URL: loopback has three usual names, and port 80 is optional.
fn aliases(address: &str) -> Vec<String> {
    let (host, port) = host_and_port(address);
    let hosts =
        if is_loopback(host) { vec![host, "localhost", "127.0.0.1", "[::1]"] } else { vec![host] };
    let without_port = hosts.iter().filter(|_| port == 80).map(|host| (*host).to_owned());
    let with_port = hosts.iter().map(|host| format!("{host}:{port}"));
    with_port.chain(without_port).collect()
}

fn host_of<B>(request: &Request<B>) -> Result<Option<String>, Error> {
    let authority = request.uri().authority().map(|name| name.as_str().to_ascii_lowercase());
    Ok(authority.or(single(request.headers(), HOST)?))
}

/// The lowercased value of a header that may occur at most once.
fn single(headers: &HeaderMap, name: HeaderName) -> Result<Option<String>, Error> {
    let mut values = headers.get_all(&name).iter();
    let value = values.next();
    if values.next().is_some() {
        return Err(denied(&format!("duplicate {name} header; send only one")));
    }
    let text = value.map(|value| value.to_str().map(str::to_ascii_lowercase));
    text.transpose().map_err(|_| denied(&format!("invalid {name} header; send ASCII text")))
}

fn foreign_origin(origin: &str) -> Error {
    denied(&format!(
        "origin {origin} is not allowed; use the page served by a node of this cluster, or name \
         the origin's host with --allow-host"
    ))
}

fn denied(reason: &str) -> Error {
    Error::Denied { reason: reason.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::HeaderValue;

    fn allows(own: &str, host: &str, origin: Option<&str>) -> bool {
        let addresses = ["localhost:8001", "localhost:8002", "db.example:8003"].map(str::to_owned);
        let mut headers = HeaderMap::new();
        headers.insert(HOST, HeaderValue::from_str(host).unwrap());
        if let Some(origin) = origin {
            headers.insert(ORIGIN, HeaderValue::from_str(origin).unwrap());
        }
        AllowedHosts::new(own, addresses).check(&headers).is_ok()
    }

    #[test]
    fn own_name_and_loopback_aliases_are_allowed_hosts() {
        for host in
            ["localhost:8001", "LOCALHOST:9001", "localhost", "127.0.0.1:8001", "[::1]:8001"]
        {
            assert!(allows("localhost:8001", host, None), "{host}");
        }
        for host in ["localhost.evil.example", "evil.example:8001", "db.example:8003", ""] {
            assert!(!allows("localhost:8001", host, None), "{host}");
        }
        assert!(allows("db.example:8003", "db.example:8003", None));
        assert!(allows("db.example:8003", "localhost:9001", None), "a published port");
    }

    #[test]
    fn ip_address_is_allowed_as_host_and_as_its_own_origin() {
        for host in ["10.0.0.1:8003", "[fe80::1]:8003", "10.0.0.1", "[fe80::1]"] {
            assert!(allows("db.example:8003", host, None), "{host}");
            assert!(allows("db.example:8003", host, Some(&format!("http://{host}"))), "{host}");
            assert!(!allows("db.example:8003", host, Some("http://evil.example")), "{host}");
        }
        assert!(!allows("db.example:8003", "127.1:8003", None), "browsers normalize this form");
    }

    #[test]
    fn only_cluster_origins_are_allowed() {
        for origin in ["http://localhost:8001", "http://127.0.0.1:8002", "http://db.example:8003"] {
            assert!(allows("localhost:8001", "localhost:8001", Some(origin)), "{origin}");
        }
        for origin in
            ["http://evil.example", "https://localhost:9000", "http://localhost:9000", "null"]
        {
            assert!(!allows("localhost:8001", "localhost:8001", Some(origin)), "{origin}");
        }
    }

    #[test]
    fn allowed_origins_follow_membership_changes() {
        let allowed = AllowedHosts::new("localhost:8001", ["localhost:8001", "localhost:8002"]);
        let is_allowed = |origin: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(HOST, HeaderValue::from_static("localhost:8001"));
            headers.insert(ORIGIN, HeaderValue::from_static(origin));
            allowed.check(&headers).is_ok()
        };
        assert!(is_allowed("http://localhost:8002") && !is_allowed("http://localhost:8004"));
        allowed.set_members(["localhost:8004"]);
        assert!(!is_allowed("http://localhost:8002") && is_allowed("http://localhost:8004"));
        assert!(is_allowed("http://localhost:8001"), "the node's own origin stays allowed");
    }

    #[test]
    fn missing_or_duplicate_host_is_rejected() {
        let allowed = AllowedHosts::new("localhost:8001", ["localhost:8001"]);
        let mut headers = HeaderMap::new();
        assert!(allowed.check(&headers).is_err());
        headers.append(HOST, HeaderValue::from_static("localhost:8001"));
        assert!(allowed.check(&headers).is_ok());
        headers.append(HOST, HeaderValue::from_static("localhost:8001"));
        assert!(allowed.check(&headers).is_err());
    }

    #[test]
    fn further_names_are_allowed_as_hosts_and_as_origins() {
        let allowed = AllowedHosts::new("db:8001", ["db:8001"]);
        let names = ["KV.example", "*.svc.example", "proxy.example:443"];
        allowed.set_names(names.map(|name| name.parse().unwrap()).into());
        for (name, is_allowed) in [
            ("kv.example", true),
            ("kv.example.:9001", true),
            ("kv-0.kv.svc.example:8001", true),
            ("proxy.example", true),
            ("proxy.example:444", false),
            ("evilsvc.example", false),
            ("kv.example.evil.example", false),
        ] {
            let origin = format!("https://{name}");
            for headers in [vec![(HOST, name)], vec![(HOST, "db:8001"), (ORIGIN, &origin)]] {
                let headers = headers.into_iter().map(|(key, value)| (key, value.parse().unwrap()));
                assert_eq!(allowed.check(&headers.collect()).is_ok(), is_allowed, "{name}");
            }
        }
    }

    #[test]
    fn port_80_may_be_omitted() {
        let allowed = AllowedHosts::new("db.example:80", ["db.example:80"]);
        let mut headers = HeaderMap::new();
        headers.insert(HOST, HeaderValue::from_static("db.example"));
        headers.insert(ORIGIN, HeaderValue::from_static("http://db.example"));
        assert!(allowed.check(&headers).is_ok());
    }
}
