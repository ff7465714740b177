//! Builds the table of logs.

use crate::simulation::run::Run;
use crate::simulation::selection::Selection;
use crate::view::log::Log;
use crate::view::options::ViewOptions;
use crate::view::query;
use crate::view::scene::Node;
use crate::view::scene::logs::{Cell, Logs, Progress, Row};
use raft_core::id::{Index, NodeId};
use raft_core::raft::Role;
use raft_core::replica::Replica;
use raft_sim::Sim;

pub(super) fn build(run: &Run, options: &ViewOptions, nodes: &[Node]) -> Logs {
    let logs: Vec<_> = nodes.iter().map(|node| Log::of(run, node.id)).collect();
    let last = logs.iter().flatten().map(Log::last_index).max().unwrap_or_default();
    let indexes = options.log_indexes(last);
    let leader = selected_leader(run.sim(), options).or(query::latest_leader(run.sim()));
    let row = |(node, log): (&Node, &Option<Log<'_>>)| {
        let log = log.as_ref();
        let cell = |index: &Index| log.map_or(Cell::Empty, |log| log.cell(*index));
        let bounds = log.map(|log| [log.snapshot_index(), log.last_index()]).unwrap_or_default();
        let progress = leader.and_then(|leader| progress(leader, node.id));
        Row::new(indexes.iter().map(cell).collect(), indexes[0], bounds, progress)
    };
    let rows = nodes.iter().zip(&logs).map(row).collect();
    Logs { indexes, selected: options.selected_entry(), rows }
}

/// The selected node, if it is a leader. Selecting a stale leader shows its view of the followers.
fn selected_leader<'a>(sim: &'a Sim, options: &ViewOptions) -> Option<&'a Replica> {
    let Some(Selection::Node(id)) = options.selection else { return None };
    query::node(sim, id).filter(|node| node.is_leader())?.replica()
}

fn progress(leader: &Replica, follower: NodeId) -> Option<Progress> {
    let Role::Leader(leader) = leader.raft().role() else { return None };
    let progress = leader.followers.get(&follower)?;
    Some(Progress { match_index: progress.match_index, next_index: Some(progress.next_index) })
}
