//! What the gate needs to know about each path. Any path that is not named here needs a log-in.

use crate::api::admission::is_probe;
use crate::api::{etcd, http};
use crate::inbox::Format;
use crate::transport::PEER_PATH;
use hashbrown::HashMap;
use hyper::{Method, Request};
use raft_kv_client::CLIENT_PATH;
use raft_kv_net::page::Page;
use raft_kv_store::fair::Purpose;

/// Who may make a request while authentication is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// Only a caller that has logged in.
    Closed,
    /// The same, but a node answers even before it has the cluster's users.
    Status,
    /// Like the status, and any client certificate will do, so a scraper need not be a user.
    Metrics,
    /// Anyone. Valid credentials lift the limits of a caller without a log-in.
    Open,
    /// Anyone, and credentials are left to the handler.
    Public,
    /// Like a public path, with any host name, and without a client slot.
    Probe,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    pub(super) access: Access,
    pub(super) purpose: Purpose,
    pub(super) format: Format,
    /// Whether the response can last indefinitely.
    pub(super) is_stream: bool,
    /// Whether the client keeps the request open while it waits for the response.
    pub(super) is_duplex: bool,
}

pub(super) struct Routes {
    etcd: HashMap<String, Route>,
    page: Page,
}

/// The route of a call of etcd's API, by a name such as `KV.Put`.
fn etcd_route(name: &str, format: Format) -> Route {
    let access = match name {
        "Auth.Authenticate" | "Health.Check" => Access::Public,
        // etcd's clients log in again only if a watch is refused within its stream.
        "Watch.Watch" | "Health.Watch" => Access::Open,
        // As from etcd 3.7 on, a client can ask whether it has to log in.
        "Auth.AuthStatus" => Access::Open,
        _ => Access::Closed,
    };
    let purpose = match name {
        "KV.Range" | "KV.RangeStream" => Purpose::Read,
        "Lease.LeaseTimeToLive" | "Lease.LeaseLeases" | "Election.Leader" => Purpose::Read,
        "KV.Put" | "KV.Txn" | "Lease.LeaseGrant" | "Election.Proclaim" => Purpose::Write,
        "Watch.Watch" | "Health.Watch" | "Election.Observe" => Purpose::Watch,
        "Lock.Lock" | "Election.Campaign" => Purpose::Watch,
        _ => Purpose::Control,
    };
    let is_duplex = matches!(name, "Watch.Watch" | "Lease.LeaseKeepAlive");
    let is_stream = is_duplex || purpose == Purpose::Watch;
    Route { access, purpose, format, is_stream, is_duplex: is_duplex && format == Format::Protobuf }
}

impl Routes {
    pub(super) fn new(page: Page) -> Self {
        let route = |(path, api, name): (String, &str, String)| {
            (
                path,
                etcd_route(&name, if api == "grpc" { Format::Protobuf } else { Format::Gateway }),
            )
        };
        Self { etcd: etcd::calls().into_iter().map(route).collect(), page }
    }

    pub(super) fn of<B>(&self, request: &Request<B>, is_grpc: bool) -> Route {
        let (path, query) = (request.uri().path(), request.uri().query());
        if let Some(route) = self.etcd.get(path) {
            return *route;
        }
        if is_grpc
            && !["/v1/", "/v3/", "/v3beta/"].iter().any(|it| path.starts_with(it))
            && path.contains('.')
        {
            // An unknown method, such as one for reflection, may be a stream.
            return Route { is_duplex: true, ..etcd_route("", Format::Protobuf) };
        }
        let access = match path {
            _ if is_probe(path) => Access::Probe,
            // The two WebSocket protocols have gates of their own.
            "/v1/login" | CLIENT_PATH | PEER_PATH => Access::Public,
            "/v1/status" => Access::Status,
            "/metrics" => Access::Metrics,
            _ if self.page.has_file(path) => Access::Public,
            _ => Access::Closed,
        };
        let (is_key, is_stream) = (path.starts_with("/v1/kv/"), path.starts_with("/v1/watch/"));
        let purpose = match *request.method() {
            _ if is_stream => Purpose::Watch,
            Method::PUT => Purpose::Write,
            Method::POST if path == http::txn::PATH || path == "/v1/lease" => Purpose::Write,
            Method::GET | Method::HEAD if is_key => Purpose::Read,
            _ => Purpose::Control,
        };
        // Without a query, a key's value is sent as it is.
        let format = if is_key && query.is_none() { Format::Binary } else { Format::Json };
        Route { access, purpose, format, is_stream, is_duplex: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_paths_and_methods_need_a_login() {
        let routes = Routes::new(Page::default());
        for path in ["/etcdserverpb.KV/New", "/new.Service/Watch", "/v3/kv/new", "/v1/new", "/new"]
        {
            let request = Request::post(path).body(()).unwrap();
            assert_eq!([true, false].map(|it| routes.of(&request, it).access), [Access::Closed; 2]);
        }
    }
}
