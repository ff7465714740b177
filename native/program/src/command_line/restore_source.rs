//! Keeps `raft-kv restore` from replacing a cluster that still has a leader.

use super::archive::block_on;
use crate::error::ExitError;
use raft_kv_cli::shared::EXIT_IDENTITY;
use raft_kv_protocol::announcement::Succession;
use raft_kv_server::{CertificatePaths, SourceSurvey, TlsOptions, survey_source};
use std::path::PathBuf;

/// The node's TLS flags that apply to its peers. They have the same names, so that the restore
/// inherits them from the node's settings.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "TLS, to ask the source for its leader")]
pub(super) struct PeerTlsArgs {
    /// The node's directory of certificates
    #[arg(long, value_name = "DIR")]
    certs_dir: Option<PathBuf>,
    /// The node's certificate
    #[arg(long, value_name = "FILE", requires = "key_file")]
    cert_file: Option<PathBuf>,
    /// The private key of --cert-file
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,
    /// The CAs that issue the certificates of nodes
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// The node's certificate for peers, if it is another one
    #[arg(long, value_name = "FILE", requires = "peer_key_file")]
    peer_cert_file: Option<PathBuf>,
    /// The private key of --peer-cert-file
    #[arg(long, value_name = "FILE", requires = "peer_cert_file")]
    peer_key_file: Option<PathBuf>,
    /// The CAs of peers, if they are not those of clients
    #[arg(long, value_name = "FILE", alias = "peer-trusted-ca-file")]
    peer_ca_file: Option<PathBuf>,
}

impl PeerTlsArgs {
    fn options(self) -> Option<TlsOptions> {
        let own = self.cert_file.zip(self.key_file);
        let paths = CertificatePaths {
            dir: self.certs_dir,
            ca: self.peer_ca_file.or(self.ca_file),
            own: self.peer_cert_file.zip(self.peer_key_file).or(own),
        };
        (paths != CertificatePaths::default()).then(|| paths.into())
    }
}

/// Checks that no member of the source in `succession` has a leader. Also asks at
/// `other_addresses`, where members may have joined since the backup. Returns warnings.
///
/// # Errors
/// One has, or it cannot be asked for lack of TLS flags. A script that was written for `etcdutl`
/// has none, so if the node `runs_as_etcd`, that check is left to its start.
pub(super) fn check_has_no_leader(
    succession: &Succession,
    other_addresses: &[String],
    tls: &PeerTlsArgs,
    runs_as_etcd: bool,
) -> Result<Vec<String>, ExitError> {
    let tls = tls.clone().options();
    let SourceSurvey { with_leader, needing_tls, warnings } =
        block_on(async || Ok(survey_source(succession, other_addresses, tls.as_ref()).await))?;
    if let Some(address) = needing_tls.filter(|_| with_leader.is_none() && !runs_as_etcd) {
        let message = format!(
            "the node at {} may be a member of the source that has a leader, but it needs TLS, so \
             nothing was changed; give --certs-dir or the node's --config, or stop that node; for \
             a drill, use --copy",
            address.escape_debug()
        );
        return Err(ExitError { exit: EXIT_IDENTITY, message });
    }
    with_leader.map_or(Ok(warnings), |member| {
        let message = format!(
            "the source still has a leader, according to node {} at {}, so nothing was changed; \
             to repair one node, do not restore, but start it with an empty data directory; to \
             replace the cluster, stop all its nodes first; for a drill, use --copy",
            member.node,
            member.address.escape_debug()
        );
        Err(ExitError { exit: EXIT_IDENTITY, message })
    })
}
