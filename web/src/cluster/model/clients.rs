//! The rates of each node's clients, from successive totals.

use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::telemetry::ClientUsage;
use raft_kv_protocol::time::Instant;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// Rates that are older than this are not shown.
const AGE_MAX: Duration = Duration::from_secs(5);

/// What the nodes have last said about their clients.
#[derive(Debug, Default)]
pub struct Clients {
    nodes: BTreeMap<NodeId, Measurement>,
    /// Why the last request was refused, if it was.
    pub refusal: Option<Error>,
}

#[derive(Debug)]
struct Measurement {
    at: Instant,
    totals: Vec<ClientUsage>,
    /// The rate of each total, from the second measurement on.
    rates: Option<Vec<ClientUsage>>,
}

impl Clients {
    /// Adds a node's response.
    pub fn add(&mut self, node: NodeId, at: Instant, response: Result<Vec<ClientUsage>, Error>) {
        self.refusal = response.as_ref().err().cloned();
        let earlier = self.nodes.remove(&node).filter(|earlier| earlier.at < at);
        let Ok(totals) = response else { return };
        let rates = earlier.map(|earlier| {
            totals.iter().map(|it| it.per_second(&earlier.totals, at - earlier.at)).collect()
        });
        self.nodes.insert(node, Measurement { at, totals, rates });
    }

    /// The current rates of a node's clients, if they are known.
    pub fn of(&self, node: NodeId, now: Instant) -> Option<&[ClientUsage]> {
        self.nodes.get(&node).filter(|it| now - it.at <= AGE_MAX)?.rates.as_deref()
    }

    /// The clients that are using any node, with their rates, the heaviest first.
    pub fn busiest(&self, now: Instant) -> Vec<(NodeId, &ClientUsage)> {
        let of = |node: &NodeId| {
            let node = *node;
            self.of(node, now).into_iter().flatten().map(move |rates| (node, rates))
        };
        let mut all: Vec<_> = self.nodes.keys().flat_map(of).collect();
        all.retain(|(_, rates)| rates.weight() > 0);
        all.order_by(|(_, rates)| Reverse(rates.weight()));
        all
    }
}
