//! Chooses the node that a client and its clones use, and keeps the connection to it.

use crate::connection::Connection;
use crate::error::{ClientError, unreachable};
use crate::link::{Link, lock};
use crate::options::ConnectOptions;
use raft_kv_net::websocket::Encoding;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Base timeout for connecting and completing the handshake. It is raised to 1/10 of a call's
/// timeout and capped at 1/3 of it, so that a dead host cannot use up the whole call.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The least time for a response. A leader may spend half of it counting replicas.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// How long a call with this `timeout` waits for one node before it tries another.
pub(crate) fn attempt_timeout(timeout: Duration) -> Duration {
    ATTEMPT_TIMEOUT_MIN.max(timeout / 3)
}

#[derive(Debug)]
pub(crate) struct Endpoints {
    pub(crate) options: ConnectOptions,
    probe_timeout: Duration,
    state: Mutex<State>,
    /// Held by the one task that connects for all.
    connecting: tokio::sync::Mutex<()>,
}

/// One stay at a node. However many calls fail during it, the client moves on once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Visit {
    /// The node's position in the address list.
    pub(crate) index: usize,
    number: u64,
}

#[derive(Debug, Default)]
struct State {
    addresses: Vec<String>,
    visit: Visit,
    /// The index at which to continue if a leader's advertised address is unreachable from here.
    fallback: Option<usize>,
    link: Option<Arc<Link>>,
    /// From the first handshake. Later ones require it, so a retry cannot reach another cluster.
    cluster: Option<ClusterId>,
}

impl Endpoints {
    pub(crate) fn new(addresses: Vec<String>, options: ConnectOptions, timeout: Duration) -> Self {
        let state = Mutex::new(State { addresses, ..State::default() });
        Self { options, probe_timeout: attempt_timeout(timeout), state, connecting: ().into() }
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        lock(&self.state).addresses.clone()
    }

    pub(crate) fn add_addresses(&self, addresses: &[String]) {
        let known = &mut lock(&self.state).addresses;
        for address in addresses {
            if !known.contains(address) {
                known.push(address.clone());
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        lock(&self.state).addresses.len()
    }

    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        lock(&self.state).cluster
    }

    pub(crate) fn visit(&self) -> Visit {
        lock(&self.state).visit
    }

    pub(crate) fn connected(&self) -> Option<(usize, NodeId)> {
        let state = lock(&self.state);
        Some((state.visit.index, state.link.as_ref()?.welcome.node))
    }

    fn open_link(&self) -> (Visit, Option<Arc<Link>>) {
        let state = lock(&self.state);
        (state.visit, state.link.clone().filter(|link| link.is_open()))
    }

    /// Returns the shared connection to the current node, and opens it if necessary.
    pub(crate) async fn link(
        &self,
        deadline: Instant,
        timeout: Duration,
    ) -> (Visit, Result<Arc<Link>, ClientError>) {
        let (visit, link) = self.open_link();
        if let Some(link) = link {
            return (visit, Ok(link));
        }
        // A call with little time, such as a renewal, does not wait for one with more.
        let wait_until = Instant::now() + attempt_timeout(timeout);
        let _connecting = timeout_at(deadline.min(wait_until), self.connecting.lock()).await;
        let (visit, link) = self.open_link();
        if let Some(link) = link {
            return (visit, Ok(link));
        }
        let link = Box::pin(self.connect(visit, deadline, timeout)).await;
        let link = link.map(|(address, it)| Arc::new(Link::start(address, it, self.probe_timeout)));
        if link.is_err() {
            self.leave(visit, None);
        }
        let mut state = lock(&self.state);
        if let Ok(link) = &link
            && state.visit == visit
        {
            state.link.take_if(|old| !old.is_open());
            return (visit, Ok(state.link.get_or_insert_with(|| link.clone()).clone()));
        }
        (visit, link)
    }

    /// Opens a connection for one call, through the current node to the member `to`.
    pub(crate) async fn relayed_link(
        &self,
        to: NodeId,
        deadline: Instant,
        timeout: Duration,
    ) -> (Visit, Result<Arc<Link>, ClientError>) {
        let visit = self.visit();
        let opening = async {
            let (address, connection) = self.connect(visit, deadline, timeout).await?;
            let relayed = timeout_at(deadline, connection.relay(&address, to)).await;
            let connection = relayed.map_err(|_| unreachable(&address, "timed out"))??;
            Ok(Arc::new(Link::start(address, connection, self.probe_timeout)))
        };
        (visit, Box::pin(opening).await)
    }

    /// Opens a connection to the node of `visit`, and returns it with its address.
    pub(crate) async fn connect(
        &self,
        visit: Visit,
        deadline: Instant,
        timeout: Duration,
    ) -> Result<(String, Connection), ClientError> {
        let Some(address) = lock(&self.state).addresses.get(visit.index).cloned() else {
            let reason = "the address list is empty; specify at least one address".to_owned();
            return Err(Error::Invalid { reason }.into());
        };
        let each = CONNECT_TIMEOUT.max(timeout / 10).min(timeout / 3);
        let (options, cluster) = (&self.options, self.cluster());
        let connection =
            Connection::open(&address, options, cluster, Encoding::Binary, deadline, each).await?;
        // Such a node may belong to a cluster that has been replaced, and has no leader to name.
        if connection.welcome.incarnation == Incarnation::UNKNOWN {
            return Err(Error::Held.into());
        }
        if *lock(&self.state).cluster.get_or_insert(connection.welcome.cluster)
            != connection.welcome.cluster
        {
            return Err(unreachable(&address, "it belongs to another cluster"));
        }
        Ok((address, connection))
    }

    /// Makes the next call open a new connection to the same node.
    pub(crate) fn disconnect(&self) {
        let mut state = lock(&self.state);
        let index = state.visit.index;
        state.move_to(index);
    }

    /// Moves to the `leader`'s address or else the next one, unless `visit` is over already.
    pub(crate) fn leave(&self, visit: Visit, leader: Option<String>) {
        let mut state = lock(&self.state);
        if state.visit != visit || state.addresses.is_empty() {
            return;
        }
        let next = state.fallback.take().unwrap_or((visit.index + 1) % state.addresses.len());
        let index = leader.map_or(next, |leader| {
            state.addresses.iter().position(|address| *address == leader).unwrap_or_else(|| {
                state.addresses.push(leader);
                state.addresses.len() - 1
            })
        });
        state.fallback = Some(next).filter(|next| *next != index);
        state.move_to(index);
    }
}

impl State {
    /// The old connection stays open until its calls have ended. Its watches move at once.
    fn move_to(&mut self, index: usize) {
        self.visit = Visit { index, number: self.visit.number + 1 };
        if let Some(link) = self.link.take() {
            link.end_watches();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_visit_ends_once_and_an_unreachable_leader_starves_no_address() {
        let addresses = ["a:1", "b:1", "c:1"].map(str::to_owned).to_vec();
        let endpoints = Endpoints::new(addresses, ConnectOptions::default(), Duration::ZERO);
        let tried = [(); 6].map(|()| {
            let visit = endpoints.visit();
            let address = endpoints.addresses()[visit.index].clone();
            endpoints.leave(visit, (address != "leader:1").then(|| "leader:1".to_owned()));
            endpoints.leave(visit, None);
            address
        });
        assert_eq!(tried, ["a:1", "leader:1", "b:1", "leader:1", "c:1", "leader:1"]);
    }
}
