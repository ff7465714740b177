//! Asks the source of an offline restore whether it still has a leader.
//!
//! The question is an exchange of announcements, because that needs a node's certificate but no
//! user. The caller announces no address, so the node that answers takes no note of it.

use crate::settings::Tls;
use crate::transport::announce::exchange;
use crate::transport::dial::open_at;
use futures_util::future::join_all;
use raft_kv_net::certificates::TlsOptions;
use raft_kv_net::tls::{Audience, NodeTls, Policy, TlsError};
use raft_kv_protocol::announcement::{Announcement, Succession};
use raft_kv_protocol::id::Incarnation;
use raft_kv_replica::link::Failure;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

/// How long a member may go on naming a leader that has just been stopped.
const STALE_LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before a member that names a leader is asked again.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// How long to wait for a connection to a machine that may be gone.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// What the members of a restore's source have said.
#[derive(Debug, Default)]
pub struct SourceSurvey {
    /// The announcement of a member that has a leader, if there is one.
    pub with_leader: Option<Announcement>,
    /// The address of a node that could not be asked because no certificates were given.
    pub needing_tls: Option<String>,
    /// Which nodes could not be asked, and why.
    pub warnings: Vec<String>,
}

/// Looks for a leader of the source in `succession`, at its addresses and at `other_addresses`.
/// `tls` has the certificates that the restored node will show to its peers.
pub async fn survey_source(
    succession: &Succession,
    other_addresses: &[String],
    tls: Option<&TlsOptions>,
) -> SourceSurvey {
    let mut survey = SourceSurvey::default();
    if succession.source == Incarnation::UNKNOWN {
        return survey;
    }
    let addresses = BTreeSet::from_iter(succession.source_addresses.iter().chain(other_addresses));
    let connections = addresses.into_iter().map(async |address| {
        let connection = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        matches!(connection, Ok(Ok(_))).then_some(address)
    });
    let listening = Vec::from_iter(join_all(connections).await.into_iter().flatten());
    let (tls, advice) = match tls.map(load).transpose() {
        Ok(peers) => (Tls { peers, ..Tls::default() }, "check the TLS flags".to_owned()),
        Err(error) => (Tls::default(), error.to_string()),
    };
    let answers = join_all(listening.iter().map(|address| ask(address, &tls, succession))).await;
    for (address, answer) in listening.into_iter().zip(answers) {
        match answer {
            Some(other) if is_working_source(succession, &other) => {
                survey.with_leader = Some(other);
            }
            Some(_) => {}
            None => {
                if tls.peers.is_none() && refuses_plaintext(address).await {
                    survey.needing_tls = Some(address.clone());
                }
                survey.warnings.push(format!(
                "the program at {} could not be asked whether the source has a leader ({advice}); \
                 if it is a member of the source, stop it before you start this node",
                address.escape_debug()
            ));
            }
        }
    }
    survey
}

/// Whether a node at `address` turns a connection without TLS away. A proxy whose node is down
/// only closes it, and must not stand in the way of a restore.
async fn refuses_plaintext(address: &str) -> bool {
    let Ok(targets) = lookup_host(address).await else { return false };
    let options = Tls::default().connect_options();
    let attempts = targets.map(|target| open_at(target, address, &options));
    join_all(attempts).await.iter().any(|it| matches!(it, Err(Failure::Rejected(_))))
}

fn load(options: &TlsOptions) -> Result<Arc<NodeTls>, TlsError> {
    let (policy, audience) = (Policy::default(), Audience::Peers(None));
    NodeTls::new(&options.read()?, &policy, audience, Handle::current()).map(Arc::new)
}

/// The announcement of the node at `address`, once any stale leader has expired there.
async fn ask(address: &str, tls: &Tls, succession: &Succession) -> Option<Announcement> {
    let deadline = Instant::now() + STALE_LEADER_TIMEOUT;
    loop {
        let other = exchange(address, tls, &Announcement::default()).await?.announcement;
        if !is_working_source(succession, &other) || Instant::now() >= deadline {
            return Some(other);
        }
        sleep(RETRY_INTERVAL).await;
    }
}

fn is_working_source(succession: &Succession, other: &Announcement) -> bool {
    other.has_leader && succession.is_from(other.incarnation)
}
