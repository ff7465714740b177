//! Finds the leader, and follows it during a run.

use futures_util::future::join_all;
use raft_kv_client::{ClientError, ConnectOptions};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::NodeId;
use std::cmp::Reverse;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// The pause between two lookups during a run.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a lookup during a run waits for a node that does not respond.
const POLL_TIMEOUT: Duration = Duration::from_millis(500);

/// A cluster's leader.
#[derive(Clone, Debug)]
pub struct Leader {
    /// Its ID.
    pub id: NodeId,
    /// Its address. One that was given is preferred to the advertised one. If the advertised one
    /// [may not be dialled](ConnectOptions::may_dial_members), that of a node that forwards to it.
    pub address: String,
    /// The given addresses, followed by those of the other members.
    pub cluster: Vec<String>,
}

impl Leader {
    /// Asks all nodes in `cluster`, and believes the one with the highest term.
    ///
    /// # Errors
    /// If no node in `cluster` is reachable or none knows a leader.
    pub async fn find(
        cluster: &[String],
        options: &ConnectOptions,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let results =
            join_all(cluster.iter().map(|at| raft_kv_client::status(at, options, timeout))).await;
        let statuses = || {
            let results = cluster.iter().zip(&results);
            results.filter_map(|(address, result)| Some((address, &result.as_ref().ok()?.1)))
        };
        let newest = statuses()
            .filter_map(|(address, status)| Some((status.leader?, address, status)))
            .min_by_key(|(.., status)| Reverse(status.term));
        let leader = newest.and_then(|(id, asked, status)| {
            let named =
                || status.configuration.client_addresses().map(|(id, at)| (id, at.to_owned()));
            let members = || named().filter(|_| options.may_dial_members());
            let address_of = |id| statuses().find(|(_, status)| status.node == id);
            let given = address_of(id).map(|(address, _)| address.clone());
            let given = given.or_else(|| (!options.may_dial_members()).then(|| asked.clone()));
            let address = given.or_else(|| Some(members().find(|(member, _)| *member == id)?.1))?;
            let others =
                members().filter(|(id, at)| address_of(*id).is_none() && !cluster.contains(at));
            let cluster = cluster.iter().cloned().chain(others.map(|(_, address)| address));
            Some(Self { id, address, cluster: cluster.collect() })
        });
        leader.ok_or_else(|| match results.first() {
            Some(Err(error)) if statuses().next().is_none() => error.clone(),
            _ => ClientError::Api(Error::NotLeader { hint: None }),
        })
    }

    /// Spawns a task that publishes every new leader, until all receivers are dropped. It polls,
    /// because a leader that is paused or partitioned does not close its connections.
    pub fn follow(self, options: ConnectOptions) -> watch::Receiver<Self> {
        let (sender, receiver) = watch::channel(self);
        tokio::spawn(async move {
            while !sender.is_closed() {
                sleep(POLL_INTERVAL).await;
                let known = sender.borrow().clone();
                if let Ok(leader) = Self::find(&known.cluster, &options, POLL_TIMEOUT).await
                    && leader.id != known.id
                {
                    sender.send_replace(leader);
                }
            }
        });
        receiver
    }
}
