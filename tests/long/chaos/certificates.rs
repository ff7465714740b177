//! The certificates of a cluster that uses TLS.

use raft_kv_client::{CertificatePaths, ConnectOptions};
use raft_kv_net::address::host_and_port;
use raft_kv_net::certificates::{self, CA, NODE, certificate_path, client_stem, key_path};
use raft_kv_net::tls::issue::Authority;
use raft_kv_net::tls::{Connector, TlsError};
use raft_kv_protocol::api::ROOT;
use std::path::{Path, PathBuf};

const DAYS: u32 = 30;

/// A user with the permission for the clients' keys.
pub(crate) const BY_CERTIFICATE: &str = "by-certificate";

/// A user with a certificate and a password, whose only permission is for other keys.
pub(crate) const OUTSIDER: &str = "outsider";

/// The users who have a certificate.
const CERTIFIED: [&str; 3] = [ROOT, BY_CERTIFICATE, OUTSIDER];

/// The certificate directory of node `id`, or of the clients if `id` is 0.
pub(crate) fn directory(dir: &Path, id: usize) -> PathBuf {
    dir.join(format!("certs-{id}"))
}

/// Creates a CA, and certificates for each node's own host and for the users. Returns the options
/// for clients that act as root.
pub(crate) fn create(dir: &Path, addresses: &[String]) -> Result<ConnectOptions, TlsError> {
    let (authority, ca) = Authority::generate()?;
    for (id, address) in (1..).zip(addresses) {
        let issued = authority.node(&[host_and_port(address).0.to_owned()], DAYS)?;
        certificates::create_ca(&directory(dir, id), &ca)?;
        certificates::write_pair(&directory(dir, id), NODE, &issued)?;
    }
    let clients = directory(dir, 0);
    certificates::create_ca(&clients, &ca)?;
    for user in CERTIFIED {
        certificates::write_pair(&clients, &client_stem(user), &authority.client(user, DAYS)?)?;
    }
    ConnectOptions::with_tls(&CertificatePaths::in_directory(clients))
}

/// Returns a connector that trusts the nodes, and presents the certificate of `user` or none.
pub(crate) fn connector(dir: &Path, user: Option<&str>) -> Result<Connector, TlsError> {
    let clients = directory(dir, 0);
    let files = |stem: String| (certificate_path(&clients, &stem), key_path(&clients, &stem));
    let (ca, own) = (Some(certificate_path(&clients, CA)), user.map(client_stem).map(files));
    Connector::new(&CertificatePaths { dir: None, ca, own }.read_for_client()?)
}
