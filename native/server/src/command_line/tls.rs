//! The TLS flags of `raft-kv`.

use crate::error::StartupError;
use crate::options::Security;
use raft_net::certificates::CertificatePaths;
use std::path::PathBuf;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct TlsArgs {
    /// Use TLS, with ca.crt and either node.crt and node.key (from `raft-cli certs`) or tls.crt and
    /// tls.key (a Kubernetes secret) in this directory. Changed files are reloaded
    #[arg(long, value_name = "DIR", help_heading = "TLS")]
    certs_dir: Option<PathBuf>,

    /// This node's certificate. It must be valid for the node's host, and have the extended key
    /// usages serverAuth and clientAuth
    #[arg(long, value_name = "FILE", help_heading = "TLS", requires = "key_file")]
    cert_file: Option<PathBuf>,

    /// The private key of --cert-file
    #[arg(long, value_name = "FILE", help_heading = "TLS", requires = "cert_file")]
    key_file: Option<PathBuf>,

    /// The CAs that issue the certificates of nodes and clients
    #[arg(long, value_name = "FILE", help_heading = "TLS")]
    ca_file: Option<PathBuf>,

    /// With TLS: also serve clients that have no certificate. Peers always need one
    #[arg(long, help_heading = "TLS")]
    allow_anonymous: bool,

    /// Listen beyond loopback without TLS. Anyone who reaches the port can then read and change
    /// all data
    #[arg(long, help_heading = "TLS")]
    insecure: bool,
}

impl TlsArgs {
    /// Validates the flags against each other.
    pub(super) fn security(&self) -> Result<Security, StartupError> {
        let Self { certs_dir, cert_file, key_file, ca_file, allow_anonymous, insecure } =
            self.clone();
        let paths = CertificatePaths { dir: certs_dir, ca: ca_file, own: cert_file.zip(key_file) };
        let has_tls = paths != CertificatePaths::default();
        let is_complete = paths.dir.is_some() || (paths.ca.is_some() && paths.own.is_some());
        let problem = match has_tls {
            true if insecure => "--insecure turns TLS off, but certificates are given; remove one",
            true if is_complete => return Ok(Security::Tls { paths, allow_anonymous }),
            true => {
                "the TLS flags are incomplete; give --certs-dir, or all of --cert-file, --key-file \
                 and --ca-file"
            }
            false if allow_anonymous => {
                "--allow-anonymous needs TLS; add --certs-dir, or remove it"
            }
            false if insecure => return Ok(Security::Insecure),
            false => return Ok(Security::LoopbackOnly),
        };
        Err(StartupError::usage(problem.to_owned()))
    }
}
