//! The breadth-first search. The first violation it finds has a shortest counterexample.

use crate::explore::bounds::{BUDGET_KINDS, Bounds, FaultBudget, Start};
use crate::explore::cluster::Cluster;
use crate::explore::counterexample;
use crate::explore::fingerprint::Permutation;
use crate::explore::node::Input;
use crate::explore::space::Space;
use crate::explore::steps::Step;
use crate::explore::violation::{Check, Violation};
use raft_kv_protocol::id::NodeId;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fmt;
use std::time::{Duration, Instant};

/// The state count and the time at which an incomplete search stops.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limit {
    pub(crate) states: usize,
    pub(crate) until: Instant,
}

/// The result of a search.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// The number of states, up to permutations of node ids.
    pub(crate) states: usize,
    /// The number of states without symmetry reduction.
    pub(crate) unreduced_states: u64,
    pub(crate) transitions: u64,
    /// The number of steps from the start within which every state was visited.
    pub(crate) depth: usize,
    /// Whether every state within the bounds was visited.
    pub(crate) is_complete: bool,
    pub(crate) time: Duration,
    /// The number of distinct single-node states.
    pub(crate) nodes: usize,
    /// The number of inputs that the real core executed.
    pub(crate) moves: usize,
    /// The violated property and its counterexample, as lines of text.
    pub(crate) violation: Option<(Violation, Vec<String>)>,
}

/// An upper bound on the heartbeats that a new node needs to catch up.
const HEARTBEATS_TO_JOINT_MAX: usize = 4;

/// The interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Visits every state within `bounds`, or until `limit` is reached. States that differ only by one
/// of `permutations` count as one. Calls `on_progress` periodically.
pub(crate) fn search(
    bounds: &Bounds,
    limit: Limit,
    permutations: Vec<Permutation>,
    on_progress: impl Fn(&Report),
) -> Report {
    let (started, mut reported_at) = (Instant::now(), Instant::now());
    let mut report = Report::default();
    let mut space = Space::new(permutations);
    let root = match start(&mut space, bounds) {
        Ok(root) => root,
        Err(violation) => {
            let trace = vec!["in the fault-free run that leads to the initial state".to_owned()];
            return Report { violation: Some((violation, trace)), ..report };
        }
    };
    // Maps each visited state's fingerprint to that of its predecessor.
    let mut seen: HashMap<u64, u64> = HashMap::new();
    let root_fingerprint = root.fingerprint(&space, bounds);
    seen.insert(root_fingerprint, root_fingerprint);
    report.unreduced_states = root.symmetric_states(&space, bounds);
    let (mut frontier, mut next) = (Vec::new(), Vec::new());
    root.pack(bounds, &mut frontier);
    let (mut steps, mut after) = (Vec::new(), Vec::new());
    while !frontier.is_empty() && report.violation.is_none() {
        let mut words = frontier.as_slice();
        while !words.is_empty() {
            let cluster = Cluster::unpack(bounds, &mut words);
            let fingerprint = cluster.fingerprint(&space, bounds);
            cluster.steps(&space, bounds, &mut steps);
            for step in &steps {
                if let Err(violation) = cluster.successors(*step, &mut space, bounds, &mut after) {
                    let path = path_to(fingerprint, &seen, root_fingerprint);
                    report.violation =
                        Some((violation, counterexample::trace(&root, &path, &mut space, bounds)));
                    break;
                }
                report.transitions += after.len() as u64;
                for cluster in &after {
                    if let Entry::Vacant(entry) = seen.entry(cluster.fingerprint(&space, bounds)) {
                        entry.insert(fingerprint);
                        report.unreduced_states += cluster.symmetric_states(&space, bounds);
                        cluster.pack(bounds, &mut next);
                    }
                }
            }
            (report.states, report.time) = (seen.len(), started.elapsed());
            (report.nodes, report.moves) = (space.nodes.len(), space.moves());
            if reported_at.elapsed() >= PROGRESS_INTERVAL {
                reported_at = Instant::now();
                on_progress(&report);
            }
            let is_at_limit = seen.len() >= limit.states || Instant::now() >= limit.until;
            if report.violation.is_some() || is_at_limit {
                return report;
            }
        }
        report.depth += usize::from(!next.is_empty());
        frontier.clear();
        std::mem::swap(&mut frontier, &mut next);
    }
    report.is_complete = true;
    report
}

/// The fingerprints on the path from `root` to `fingerprint`, both included.
fn path_to(fingerprint: u64, seen: &HashMap<u64, u64>, root: u64) -> Vec<u64> {
    let mut path = vec![fingerprint];
    while path[path.len() - 1] != root {
        path.push(seen[&path[path.len() - 1]]);
    }
    path.reverse();
    path
}

/// Builds the initial state by running a fault-free prefix.
fn start(space: &mut Space, bounds: &Bounds) -> Check<Cluster> {
    let mut cluster = Cluster::new(space, bounds);
    if bounds.start == Start::Empty {
        return Ok(cluster);
    }
    let generous = Bounds { link: 8, terms: 1, ..bounds.clone() }.with(FaultBudget::Heartbeat, 15);
    let generous = generous
        .with(FaultBudget::Change, 1)
        .with(FaultBudget::Tick, 15 * u8::from(bounds.has_leases()));
    // The first timeout elects node 1. The second sends a heartbeat with the commit index.
    for _ in 0..2 {
        cluster.run(Input::Timeout, space, &generous)?;
    }
    assert!(space.node(cluster.nodes[0]).leads(), "node 1 wins a fault-free election");
    if bounds.start == Start::Joint {
        let (node, by) = (NodeId(3), NodeId(4));
        cluster.run(Input::Replace { node, by }, space, &generous)?;
        for _ in 0..HEARTBEATS_TO_JOINT_MAX {
            cluster.run(Input::Timeout, space, &generous)?;
        }
        assert!(cluster.is_joint(space), "the new node catches up and becomes a voter");
    }
    cluster.used = [0; BUDGET_KINDS];
    Ok(cluster)
}

impl Cluster {
    /// Gives node 1 the input, then delivers messages until none is in flight or the configuration
    /// is joint.
    fn run(&mut self, input: Input, space: &mut Space, generous: &Bounds) -> Check {
        let (mut step, mut after) = (Some(Step::immediate(0, input)), Vec::new());
        while let Some(next) = step.filter(|_| !self.is_joint(space)) {
            self.successors(next, space, generous, &mut after)?;
            match (after.pop(), next.input) {
                (Some(next), _) => *self = next,
                // The delivery changed nothing and left the message in flight, so drop it.
                (None, Input::Deliver(packet)) => self.net.remove(packet),
                (None, _) => {}
            }
            step = self.net.packets().first().map(|packet| {
                let (_, to) = space.link_of(*packet);
                Step::immediate(to.0 as usize - 1, Input::Deliver(*packet))
            });
        }
        Ok(())
    }

    fn is_joint(&self, space: &Space) -> bool {
        space.node(self.nodes[0]).raft.configuration().is_joint()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { states, unreduced_states, transitions, depth, time, nodes, moves, .. } = self;
        let extent = if self.is_complete {
            "complete".to_owned()
        } else {
            format!("complete up to depth {depth}")
        };
        write!(
            f,
            "{states} states ({extent}; {unreduced_states} without symmetry reduction), \
             {transitions} transitions, depth {depth}, {nodes} node states, \
             {moves} inputs to the core, {:.1} s",
            time.as_secs_f64()
        )
    }
}
