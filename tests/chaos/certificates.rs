//! The certificates of a cluster that uses TLS.

use raft_client::{CertificatePaths, ConnectOptions};
use raft_net::address::host_and_port;
use raft_net::certificates::{self, NODE, client_stem};
use raft_net::tls::TlsError;
use raft_net::tls::issue::Authority;
use std::path::{Path, PathBuf};

const DAYS: u32 = 30;

/// The certificate directory of node `id`, or of the clients if `id` is 0.
pub(crate) fn directory(dir: &Path, id: usize) -> PathBuf {
    dir.join(format!("certs-{id}"))
}

/// Creates a CA and a certificate for each node's own host. Returns the options for clients.
pub(crate) fn create(dir: &Path, addresses: &[String]) -> Result<ConnectOptions, TlsError> {
    let (authority, ca) = Authority::generate()?;
    for (id, address) in (1..).zip(addresses) {
        let issued = authority.node(&[host_and_port(address).0.to_owned()], DAYS)?;
        certificates::create_ca(&directory(dir, id), &ca)?;
        certificates::write_pair(&directory(dir, id), NODE, &issued)?;
    }
    let clients = directory(dir, 0);
    certificates::create_ca(&clients, &ca)?;
    certificates::write_pair(&clients, &client_stem("root"), &authority.client("root", DAYS)?)?;
    ConnectOptions::with_tls(&CertificatePaths::in_directory(clients))
}
