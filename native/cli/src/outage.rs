//! How a command that runs for good outlasts an outage of its cluster, and a restore.

use super::output::Output;
use raft_kv_client::{Client, ClientError, ClusterId, Error, Request, Status};
use raft_kv_protocol::id::Incarnation;
use std::time::Duration;
use tokio::time::sleep;

/// The pause after a request has failed in spite of its own retries.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The pause after a refusal, which someone has to put right. A log-in takes much of a node's time.
const REFUSAL_DELAY: Duration = Duration::from_secs(2);

/// How often a command asks whether its cluster is still the same.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Whether `error` may pass, or may mean that the cluster was restored.
pub(super) fn is_outage(error: &ClientError) -> bool {
    error.is_transient() || matches!(error, ClientError::Api(Error::ClusterMismatch { .. }))
}

/// Repeats `attempt` for as long as it fails with an error that `may_pass`. Reports an outage
/// or a refusal when it begins.
pub(super) async fn retry<T, F: Future<Output = Result<T, ClientError>>>(
    output: Output,
    may_pass: impl Fn(&ClientError) -> bool,
    mut attempt: impl FnMut() -> F,
) -> Result<T, ClientError> {
    let mut was_outage = None;
    loop {
        match attempt().await {
            Err(error) if may_pass(&error) => {
                let is_outage = is_outage(&error);
                if was_outage.replace(is_outage) != Some(is_outage) {
                    output.info(&format!("Waiting for the cluster: {error}"));
                }
                sleep(if is_outage { RETRY_DELAY } else { REFUSAL_DELAY }).await;
            }
            result => return result,
        }
    }
}

/// Runs `work`, and starts it again with another client whenever the cluster has been replaced. A
/// client never does that by itself, because the revisions and leases that it knows are then void.
pub(super) async fn across_restores<T, F: Future<Output = T>>(
    mut client: Client,
    output: Output,
    mut work: impl FnMut(Client) -> F,
) -> T {
    loop {
        tokio::select! {
            result = work(client.clone()) => return result,
            next = successor(&client) => client = next,
        }
        output.info("The cluster has been restored or created anew; going on with the new one");
    }
}

/// What tells one cluster from another.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Identity {
    id: ClusterId,
    incarnation: Incarnation,
    first_ancestor: Incarnation,
}

/// The identity of the client's cluster, and whether that has a leader.
async fn identify(client: &Client) -> Option<(Identity, bool)> {
    let client = client.clone().with_timeout(client.timeout().min(POLL_INTERVAL));
    let status: Status = client.call(Request::Status).await.ok()?;
    let incarnation = status.configuration.cluster_incarnation;
    if incarnation == Incarnation::UNKNOWN {
        return None;
    }
    let id = client.cluster()?;
    let identity = Identity { id, incarnation, first_ancestor: status.first_cluster };
    Some((identity, status.leader.is_some()))
}

/// Waits until the client's cluster does not work, while one of its addresses leads to a cluster
/// that has its data or its members. Returns a client for that one.
async fn successor(client: &Client) -> Client {
    let own = loop {
        match identify(client).await {
            // A command may start during the very outage that ends with a restore.
            Some((own, _)) => break own,
            None => sleep(RETRY_DELAY).await,
        }
    };
    loop {
        sleep(POLL_INTERVAL).await;
        if identify(client).await == Some((own, true)) {
            continue;
        }
        for address in client.addresses() {
            let other = Client::new(vec![address], client.timeout());
            let other = other.with_options(client.options().clone());
            let is_successor = |(it, has_leader): (Identity, bool)| {
                let is_related = it.first_ancestor == own.first_ancestor;
                has_leader && it != own && (is_related || it.id.has_same_addresses(own.id))
            };
            if identify(&other).await.is_some_and(is_successor) {
                other.add_addresses(&client.addresses());
                return other;
            }
        }
    }
}
