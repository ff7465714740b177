//! Builds the table of logs.

use crate::simulation::run::Run;
use crate::simulation::selection::Selection;
use crate::view::log::Log;
use crate::view::options::ViewOptions;
use crate::view::query;
use crate::view::scene::Node;
use crate::view::scene::logs::{Cell, Logs, Progress, Row};
use raft_kv_consensus::Role;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_replica::Replica;
use raft_kv_sim::Sim;

pub(super) fn build(run: &Run, options: &ViewOptions, nodes: &[Node]) -> Logs {
    let logs: Vec<_> = nodes.iter().map(|node| Log::of(run, node.id)).collect();
    let last = logs.iter().flatten().map(Log::last_index).max().unwrap_or_default();
    let indexes = options.log_indexes(last);
    let leader = selected_leader(run.sim(), options).or(query::latest_leader(run.sim()));
    let row = |(node, log): (&Node, &Option<Log<'_>>)| Row {
        cells: cells(log.as_ref(), &indexes),
        progress: leader.and_then(|leader| progress(leader, node.id)),
        snapshot: log.as_ref().map(Log::snapshot_index).unwrap_or_default(),
    };
    let rows = nodes.iter().zip(&logs).map(row).collect();
    Logs { indexes, selected: options.selected_entry(), rows }
}

fn cells(log: Option<&Log<'_>>, indexes: &[Index]) -> Vec<Cell> {
    let Some(log) = log else { return vec![Cell::Empty; indexes.len()] };
    let mut cells: Vec<Cell> = indexes.iter().map(|index| log.cell(*index)).collect();
    // A log that ends before the visible range must not look empty.
    if (Index(1)..indexes[0]).contains(&log.last_index()) {
        cells[0] = Cell::Behind(log.last_index());
    }
    cells
}

/// The selected node, if it is a leader. Selecting a stale leader shows its view of the followers.
fn selected_leader<'a>(sim: &'a Sim, options: &ViewOptions) -> Option<&'a Replica> {
    let Some(Selection::Node(id)) = options.selection else { return None };
    query::node(sim, id).filter(|node| node.is_leader())?.replica()
}

fn progress(leader: &Replica, follower: NodeId) -> Option<Progress> {
    let Role::Leader(leader) = leader.raft().role() else { return None };
    let progress = leader.followers.get(&follower)?;
    Some(Progress { match_index: progress.match_index, next_index: progress.next_index })
}
