//! The TLS flags of `raft-kv`.

use crate::error::ExitError;
use raft_kv_net::certificates::{CertificatePaths, TlsOptions};
use raft_kv_net::tls::Policy;
use raft_kv_server::NodeOptions;
use std::path::PathBuf;

#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "TLS")]
pub(super) struct TlsArgs {
    /// Use TLS, with ca.crt and either node.crt and node.key (from `raft-cli certs`) or tls.crt and
    /// tls.key (a Kubernetes secret) in this directory. Changed files are reloaded
    #[arg(long, value_name = "DIR")]
    certs_dir: Option<PathBuf>,

    /// This node's certificate. For peers to accept it, it must be valid for the node's host, and
    /// allow the extended key usages serverAuth and clientAuth
    #[arg(long, value_name = "FILE", requires = "key_file")]
    cert_file: Option<PathBuf>,

    /// The private key of --cert-file
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,

    /// The CAs that issue the certificates of nodes and clients
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,

    /// Refuse the certificates of clients and peers that these revocation lists name
    #[arg(long, value_name = "FILE")]
    crl_file: Option<PathBuf>,

    /// With --peer-listen: this node's certificate for peers, if it is another one
    #[arg(long, value_name = "FILE", requires_all = ["peer_listen", "peer_key_file"])]
    peer_cert_file: Option<PathBuf>,

    /// The private key of --peer-cert-file
    #[arg(long, value_name = "FILE", requires = "peer_cert_file")]
    peer_key_file: Option<PathBuf>,

    /// With --peer-listen: the CAs of peers, if they are not those of clients
    #[arg(long, value_name = "FILE", requires = "peer_listen")]
    peer_ca_file: Option<PathBuf>,

    /// With --peer-listen: accept only peers whose certificate has this common name. May be
    /// repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', requires = "peer_listen")]
    peer_allowed_name: Vec<String>,

    /// With TLS: also serve clients that have no certificate. Peers always need one
    #[arg(long)]
    allow_anonymous: bool,

    /// Listen beyond loopback without TLS. Anyone who reaches the port can then read and change
    /// all data
    #[arg(long)]
    insecure: bool,
}

impl TlsArgs {
    /// Validates the flags against each other, and sets them in `options`, which has its ports.
    pub(super) fn apply(self, options: &mut NodeOptions) -> Result<(), ExitError> {
        let own = self.cert_file.zip(self.key_file);
        let paths = CertificatePaths { dir: self.certs_dir, ca: self.ca_file, own };
        let is_complete = paths.dir.is_some() || (paths.ca.is_some() && paths.own.is_some());
        let clients = TlsOptions { crl: self.crl_file, ..paths.clone().into() };
        let peers = TlsOptions {
            paths: CertificatePaths {
                dir: paths.dir,
                ca: self.peer_ca_file.or(paths.ca),
                own: self.peer_cert_file.zip(self.peer_key_file).or(paths.own),
            },
            policy: Policy { common_names: self.peer_allowed_name, ..Policy::default() },
            ..clients.clone()
        };
        let has_tls = peers != TlsOptions::default();
        let problem = match has_tls {
            true if self.insecure => {
                "--insecure turns TLS off, but certificates are given; remove one"
            }
            true if !is_complete => {
                "the TLS flags are incomplete; give --certs-dir, or all of --cert-file, --key-file \
                 and --ca-file"
            }
            false if self.allow_anonymous => {
                "--allow-anonymous needs TLS; add --certs-dir, or remove it"
            }
            _ => {
                options.tls = has_tls.then_some(clients);
                options.peer_tls = (has_tls && options.has_peer_port()).then_some(peers);
                options.insecure = self.insecure;
                options.admission.allow_anonymous = self.allow_anonymous;
                return Ok(());
            }
        };
        Err(ExitError::usage(problem.to_owned()))
    }
}
