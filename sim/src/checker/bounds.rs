//! Checks that logs, messages and in-flight data stay within their [`Limits`].

use crate::checker::exemption::Exemption;
use crate::checker::view::View;
use crate::checker::violation::{Check, Property, ensure};
use raft_kv_consensus::{Body, Entry, Message, Mode, Payload, Progress};
use raft_kv_log::wal::DiskWrite;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{EntryId, Index, NodeId};
use std::collections::BTreeMap;

/// For each follower that is receiving a snapshot: its last entry, and the acknowledged bytes.
pub(super) type Transfers = BTreeMap<NodeId, (EntryId, u64)>;

/// The snapshot transfers of a node, which are none unless it is a leader.
pub(super) fn transfers(view: &View<'_>) -> Transfers {
    let transfer = |(follower, progress): (&NodeId, &Progress)| match progress.mode {
        Mode::Snapshot { last, chunks } => Some((*follower, (last, chunks.acked))),
        Mode::Probe { .. } | Mode::Replicate => None,
    };
    view.followers.into_iter().flatten().filter_map(transfer).collect()
}

/// Checks the log's growth since the last snapshot. The threshold grows with `store_bytes`, the
/// largest that a store has been.
pub(super) fn check_node(
    view: &View<'_>,
    disk_is_full: bool,
    store_bytes: usize,
    limits: &Limits,
) -> Check {
    let node = view.node;
    let entries = view.applied.0.saturating_sub(view.snapshot.index.0);
    let scale = (store_bytes / limits.snapshot_log_bytes.max(1)).max(1) as u64;
    let limit = limits.snapshot_log_entries.saturating_mul(4 * scale);
    let is_first = view.snapshot.index == Index(0);
    let is_exempt = Exemption::CannotSnapshot.applies_if(is_first || disk_is_full);
    ensure(is_exempt || entries < limit, Property::Bounds, || {
        format!("the log of node {node} has grown by {entries} entries since its snapshot")
    })
}

/// Checks the number of disk writes in flight.
pub(super) fn check_writes(node: NodeId, in_flight: usize, limits: &Limits) -> Check {
    ensure(in_flight <= limits.writes_max, Property::Bounds, || {
        format!("node {node} has {in_flight} disk writes in flight, more than the limit")
    })
}

/// A full disk must get no commands: its last spare segment is for terms, votes and configurations,
/// and for the entries that a checkpoint is waiting for.
pub(super) fn check_reserve(view: &View<'_>, write: &DiskWrite, was_held: bool) -> Check {
    let commands = write.entries.iter().filter(|e| matches!(e.payload, Payload::Command(_)));
    let count = commands.count();
    let is_exempt = Exemption::HeldBeforeDiskWasFull.applies_if(was_held)
        || (count > 0 && write.first <= view.snapshot.index);
    ensure(is_exempt || !view.disk_is_full || count == 0, Property::Bounds, || {
        format!("node {} writes {count} commands to its full disk", view.node)
    })
}

/// Checks backpressure on a leader's uncommitted commands. Guaranteed shares can triple the
/// window, a command takes at most one window, and the last one may exceed the limit.
pub(super) fn check_uncommitted(view: &View<'_>, limits: &Limits) -> Check {
    let own = (view.commit.next().0..=view.log.last_index().0)
        .filter_map(|index| view.log.entry(Index(index)))
        .filter(|e| e.term == view.term && matches!(e.payload, Payload::Command(_)));
    let sizes = own.map(|entry| entry.size().min(limits.write_window_bytes));
    let (bytes, last) = sizes.fold((0, 0), |(sum, _), size| (sum + size, size));
    ensure(bytes - last <= 3 * limits.write_window_bytes, Property::Bounds, || {
        format!("leader {} has accepted {bytes} uncommitted bytes, more than the limit", view.node)
    })
}

/// Checks the size of a message, and the bytes in flight to its recipient. `before` are the node's
/// transfers before the step that has produced the message.
pub(super) fn check_message(
    view: &View<'_>,
    before: &Transfers,
    to: NodeId,
    message: &Message,
    limits: &Limits,
) -> Check {
    let node = view.node;
    match &message.body {
        Body::AppendEntries { entries, prev, stream, .. } if !entries.is_empty() => {
            let bytes: usize = entries.iter().map(Entry::size).sum();
            let fits = entries.len() <= limits.append_entries_max.max(1)
                && (bytes <= limits.append_bytes_max || entries.len() == 1);
            ensure(fits, Property::Bounds, || {
                format!("leader {node} sends {} entries of {bytes} bytes at once", entries.len())
            })?;
            let progress = view.followers.and_then(|followers| followers.get(&to));
            let is_counted = |p: &&Progress| {
                let is_unknown = p.stream != *stream || p.log_reverted || p.mode != Mode::Replicate;
                !Exemption::UnknownMatchIndex.applies_if(is_unknown)
            };
            let Some(progress) = progress.filter(is_counted) else { return Ok(()) };
            let before = (progress.match_index.next().0..=prev.index.0)
                .filter_map(|index| view.log.entry(Index(index)));
            let in_flight: usize = before.map(Entry::size).sum();
            ensure(in_flight <= limits.inflight_bytes_max, Property::Bounds, || {
                format!(
                    "leader {node} exceeds its window with {in_flight} bytes in flight to node {to}"
                )
            })
        }
        Body::InstallSnapshot { meta, data, offset, .. } => {
            let mode = view.followers.and_then(|followers| followers.get(&to)).map(|p| p.mode);
            // The leader may have begun to send another snapshot since (seed 8103705).
            if let Some(Mode::Snapshot { last, chunks }) = mode
                && last == meta.last
            {
                // A later input of the same step may have told the leader that the follower has
                // lost its chunks. This one was within the window when it left (seed 83011382).
                let earlier = before.get(&to).filter(|(snapshot, _)| *snapshot == last);
                let acked = chunks.acked.max(earlier.map_or(0, |(_, acked)| *acked));
                let in_flight = offset.saturating_sub(acked);
                ensure(in_flight <= limits.inflight_bytes_max as u64, Property::Bounds, || {
                    format!(
                        "leader {node} exceeds its window with {in_flight} snapshot bytes in \
                             flight to node {to}"
                    )
                })?;
            }
            ensure(data.len() <= limits.snapshot_chunk_bytes, Property::Bounds, || {
                format!("leader {node} sends {} bytes of its snapshot at once", data.len())
            })
        }
        _ => Ok(()),
    }
}
