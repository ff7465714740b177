//! The logs of a real cluster, in the grid that shows those of a simulation.

use crate::cluster::model::format;
use crate::cluster::model::logs::LogSampler;
use crate::cluster::scene;
use crate::view::options::ViewOptions;
use crate::view::scene::Scene;
use crate::view::scene::logs::{Cell, Logs, Progress, Row};
use raft_kv_core::health::ClusterState;
use raft_kv_core::id::{Index, NodeId};
use raft_kv_core::request::{EntryContent, LogExcerpt};
use raft_kv_display::escape;

/// The members with their logs, for [`render::logs`](crate::render::logs).
pub fn scene(state: Option<&ClusterState>, sampler: &LogSampler, options: &ViewOptions) -> Scene {
    let mut scene = scene::present(state, &[], options);
    let indexes = options.log_indexes(sampler.last_index);
    let leader = state.and_then(|state| sampler.excerpts.get(&state.leader?));
    let is_reporting = |id: NodeId| {
        state.iter().flat_map(|it| &it.members).any(|it| it.id == id && it.status.is_some())
    };
    let mut rows = Vec::new();
    for node in &mut scene.nodes {
        let own = sampler.excerpts.get(&node.id);
        let progress = (leader.iter().flat_map(|it| &it.followers).find(|it| it.node == node.id))
            .map(|it| Progress { match_index: it.match_index, next_index: it.next_index });
        let current = own.filter(|_| is_reporting(node.id));
        let matched = leader.zip(progress.map(|it| it.match_index));
        let cell = |index: &Index| match current {
            Some(excerpt) => cell(excerpt, *index),
            None => remembered_cell(own, matched, *index),
        };
        let mut cells: Vec<Cell> = indexes.iter().map(cell).collect();
        let last = own.map(|it| it.last_index);
        let last = if current.is_some() { last } else { last.max(matched.map(|it| it.1)) };
        if let Some(last) = last.filter(|last| (Index(1)..indexes[0]).contains(last)) {
            cells[0] = Cell::Behind(last);
        }
        // A status is newer than the excerpt.
        node.commit = current.map_or(Index(0), |it| it.commit_index);
        rows.push(Row { cells, progress, snapshot: own.map_or(Index(0), |it| it.snapshot_index) });
    }
    Scene { logs: Logs { indexes, selected: None, rows }, ..scene }
}

/// Says that the logs are only a sample, if they are.
pub fn remark(sampler: &LogSampler) -> String {
    let text = |rate: f64| format!("A sample of {} entries/s", format::integer(rate as u64));
    sampler.busy_rate.map(text).unwrap_or_default()
}

fn cell(excerpt: &LogExcerpt, index: Index) -> Cell {
    match excerpt.entries.iter().find(|entry| entry.index == index) {
        Some(entry) => Cell::Entry {
            term: entry.term,
            label: label(&entry.content),
            durable: index <= excerpt.durable_index,
            committed: index <= excerpt.commit_index,
            applied: index <= excerpt.applied_index,
        },
        None if index <= excerpt.base.index => Cell::Compacted(excerpt.base),
        None if index > excerpt.last_index => Cell::Empty,
        None => Cell::Unknown,
    }
}

/// A cell of a node that does not report. Up to its matchIndex, it has the leader's entries (§5.3).
/// Beyond that, it is shown as it was `last_seen`. As in a simulation, it knows of no commits.
fn remembered_cell(
    last_seen: Option<&LogExcerpt>,
    matched: Option<(&LogExcerpt, Index)>,
    index: Index,
) -> Cell {
    let leader = matched.filter(|(_, match_index)| index <= *match_index).map(|(leader, _)| leader);
    match leader.or(last_seen).map_or(Cell::Unknown, |excerpt| cell(excerpt, index)) {
        Cell::Entry { term, label, durable, .. } => {
            let durable = durable || leader.is_some();
            Cell::Entry { term, label, durable, committed: false, applied: false }
        }
        other => other,
    }
}

/// Labels an entry as a simulation does, with the last segment of its key and without its value.
fn label(content: &EntryContent) -> String {
    let name = |key: &[u8]| {
        let segment = key.rsplit(|byte| *byte == b'/').find(|it| !it.is_empty()).unwrap_or(key);
        let is_cut = segment.len() == LogExcerpt::KEY_BYTES_MAX;
        format!("{}{}", if is_cut { "…" } else { "" }, escape::key(segment))
    };
    match content {
        EntryContent::Put(key) => format!("{}=…", name(key)),
        EntryContent::Delete(key) => format!("−{}", name(key)),
        EntryContent::Hidden => "(hidden)".to_owned(),
        EntryContent::Other(kind) => format::truncate(kind),
    }
}
