//! The certificates of `--auto-tls` and `--peer-auto-tls`. They encrypt, but authenticate nobody.
//!
//! etcd's peers skip the verification of such certificates. Ours verify them as usual, against a CA
//! whose key is public, so that no second way to accept a certificate exists.

use crate::error::ExitError;
use raft_kv_net::certificates::{self, CA, CertificatePaths, NODE, certificate_path, key_path};
use raft_kv_net::tls::TlsError;
use raft_kv_net::tls::issue::Authority;
use raft_kv_server::data_dir;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

/// Nothing renews the certificate while the node runs.
const DAYS: u32 = 3_650;

/// A certificate to create before the node starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AutoCertificate {
    pub(super) data_dir: PathBuf,
    pub(super) hosts: Vec<String>,
    pub(super) is_for_peers: bool,
}

impl AutoCertificate {
    /// Makes `paths` name this certificate. Clients are still verified with the CA of the flags.
    pub(super) fn apply(&self, paths: &mut CertificatePaths) {
        paths.own = Some((certificate_path(&self.dir(), NODE), key_path(&self.dir(), NODE)));
        if self.is_for_peers {
            paths.ca = Some(certificate_path(&self.dir(), CA));
        }
    }

    /// Writes the files. A certificate for clients is kept, because they may have pinned its CA.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn create(&self) -> Result<(), ExitError> {
        if self.is_for_peers || !certificate_path(&self.dir(), NODE).exists() {
            data_dir::create_empty(&self.data_dir)?;
            self.write().map_err(|error| ExitError::other(error.to_string()))?;
        }
        self.link_etcds_names().map_err(|error| {
            let dir = self.dir();
            ExitError::other(format!("cannot write to {} ({error}); check it", dir.display()))
        })
    }

    /// Bitnami's scripts give the certificate to `etcdctl`, under the names that etcd uses.
    fn link_etcds_names(&self) -> io::Result<()> {
        let here = Path::new("");
        let links = [("cert.pem", certificate_path(here, NODE)), ("key.pem", key_path(here, NODE))];
        for (name, target) in links {
            match symlink(target, self.dir().join(name)) {
                // An earlier start has made the link, or etcd has left its own file.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                linked => linked?,
            }
        }
        Ok(())
    }

    fn dir(&self) -> PathBuf {
        self.data_dir.join("fixtures").join(if self.is_for_peers { "peer" } else { "client" })
    }

    fn write(&self) -> Result<(), TlsError> {
        let (authority, mut ca) =
            if self.is_for_peers { Authority::public()? } else { Authority::generate()? };
        // The key of the clients' CA signs nothing else.
        ca.key.clear();
        certificates::write_pair(&self.dir(), CA, &ca)?;
        certificates::write_pair(&self.dir(), NODE, &authority.node(&self.hosts, DAYS)?)
    }
}
