//! The logs of a real cluster, in the grid that shows those of a simulation.

use crate::cluster::model::format;
use crate::cluster::model::log_tail::{Item, LogTail};
use crate::cluster::model::logs::LogSampler;
use crate::cluster::scene;
use crate::view::options::ViewOptions;
use crate::view::scene::Scene;
use crate::view::scene::logs::{Cell, Logs, Progress, Row};
use raft_kv_admin::escape;
use raft_kv_admin::health::ClusterState;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::request::{EntryContent, LogExcerpt};

/// The members with their logs, for [`render::logs`](crate::render::logs).
pub fn scene(state: Option<&ClusterState>, sampler: &LogSampler, options: &ViewOptions) -> Scene {
    let mut scene = scene::present(state, &[], options);
    let tail = &sampler.tail;
    let indexes = columns(sampler, options);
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
            Some(excerpt) => cell(excerpt, tail, *index),
            None => remembered_cell(own, matched, tail, *index),
        };
        let mut cells: Vec<Cell> = indexes.iter().map(cell).collect();
        let last = own.map(|it| it.last_index);
        let last = if current.is_some() { last } else { last.max(matched.map(|it| it.1)) };
        // The log may end before the first column, or within a folded run.
        if let Some(last) = last.filter(|last| *last > Index(0) && !indexes.contains(last))
            && let Some(column) = indexes.iter().position(|index| *index > last)
        {
            cells[column] = Cell::Behind(last);
        }
        // A status is newer than the excerpt.
        node.commit = current.map_or(Index(0), |it| it.commit_index);
        rows.push(Row { cells, progress, snapshot: own.map_or(Index(0), |it| it.snapshot_index) });
    }
    Scene { logs: Logs { indexes, selected: None, rows }, ..scene }
}

/// The indexes to show. A folded run of entries gets one column, which has its last index.
fn columns(sampler: &LogSampler, options: &ViewOptions) -> Vec<Index> {
    let plain = options.log_indexes(sampler.last_index);
    let items = &sampler.tail.items;
    if items.iter().all(|item| item.first == item.last) {
        return plain;
    }
    // One column stays empty, for the next entry.
    let shown = &items[items.len().saturating_sub(plain.len() - 1)..];
    let newest = shown.last().map_or(0, |item| item.last.0);
    let empty = (newest + 1..).map(Index);
    shown.iter().map(|item| item.last).chain(empty).take(plain.len()).collect()
}

/// Says that the logs are only a sample, if they are, or else what the cluster's own entries among
/// the latest ones mean.
pub fn remark(sampler: &LogSampler) -> String {
    if let Some(rate) = sampler.busy_rate {
        return format!("A sample of {} entries/s", format::integer(rate as u64));
    }
    let latest = || sampler.tail.items.iter().rev().take(7);
    let is_setup = |item: &Item| {
        let kinds = ["config", "settings", "capacity"];
        matches!(&item.content, EntryContent::Other(kind) if kinds.contains(&&**kind))
    };
    if latest().any(Item::is_upkeep) {
        "leases: the ticks and renewals that keep their time".to_owned()
    } else if latest().any(is_setup) {
        "config, settings, capacity: the cluster’s own members and limits".to_owned()
    } else {
        String::new()
    }
}

fn cell(excerpt: &LogExcerpt, tail: &LogTail, index: Index) -> Cell {
    let item = tail.get(index);
    let own = excerpt.entries.iter().find(|entry| entry.index == index);
    // All nodes have the same committed entries.
    let is_committed = index > excerpt.base.index && index <= excerpt.commit_index;
    let remembered = item.filter(|_| is_committed).map(|item| (item.term, &item.content));
    match own.map(|entry| (entry.term, &entry.content)).or(remembered) {
        Some((term, content)) => Cell::Entry {
            term,
            label: match item.filter(|item| item.term == term && item.first < item.last) {
                Some(run) => format!("leases ×{}", run.last.0 - run.first.0 + 1),
                None => label(content),
            },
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
/// Beyond that, it is shown as it was `last_seen`. An entry is committed if any node knows
/// that, and a node that does not run has applied nothing.
fn remembered_cell(
    last_seen: Option<&LogExcerpt>,
    matched: Option<(&LogExcerpt, Index)>,
    tail: &LogTail,
    index: Index,
) -> Cell {
    let leader = matched.filter(|(_, match_index)| index <= *match_index).map(|(leader, _)| leader);
    match leader.or(last_seen).map_or(Cell::Unknown, |excerpt| cell(excerpt, tail, index)) {
        Cell::Entry { term, label, durable, committed, .. } => {
            let durable = durable || leader.is_some();
            let committed = committed || tail.is_committed(index, term);
            Cell::Entry { term, label, durable, committed, applied: false }
        }
        other => other,
    }
}

/// Labels an entry with the last segment of its key and without its value.
fn label(content: &EntryContent) -> String {
    let name = |key: &[u8]| {
        let segment = key.rsplit(|byte| *byte == b'/').find(|it| !it.is_empty()).unwrap_or(key);
        let is_cut = segment.len() == LogExcerpt::KEY_BYTES_MAX;
        format!("{}{}", if is_cut { "…" } else { "" }, escape::key(segment))
    };
    match content {
        EntryContent::Put(key) => format!("set {}", name(key)),
        EntryContent::Delete(key) => format!("delete {}", name(key)),
        EntryContent::Hidden => "(hidden)".to_owned(),
        EntryContent::Other(kind) => format::truncate(kind),
    }
}
