//! How a seed varies the replicas' size limits.

use crate::random::{Purpose, Random};
use raft_kv_protocol::config::{Limits, Retention, ValueLimits};
use std::time::Duration;

/// Draws the limits of a run. A seed without store clients leaves those of queries, watches
/// and the request path at their defaults.
///
/// The result names every field, so that a new limit does not compile until it has its choices.
/// Give it to `vary!`: another draw from `raft` would change the runs that the page shows.
pub(super) fn draw(raft: &mut Random, store: &mut Random, has_store_clients: bool) -> Limits {
    let default = Limits::default();
    // Snapshots contain the history, so a long one would dominate a small run.
    let history_bytes = store.pick(&[500, 2 << 10, 6 << 10]);
    macro_rules! vary {
        ($field:ident: $($low:expr),+) => {
            if has_store_clients { store.pick(&[$($low,)+ default.$field]) } else { default.$field }
        };
    }
    Limits {
        sessions_max: raft.pick(&[4, 8, 1_000, 1_000]),
        promotion_lag_max: raft.pick(&[0, 5, 4_096]),
        requests_max: raft.pick(&[2, 64, 1_024]),
        write_window_bytes: raft.pick(&[4 << 10, 128 << 10, 2 << 20]),
        append_bytes_max: raft.pick(&[100, 1 << 10, 64 << 10]),
        append_entries_max: raft.pick(&[1, 2, 16, 1_024]),
        inflight_messages_max: raft.pick(&[1, 2, 8, 64]),
        inflight_bytes_max: raft.pick(&[256, 4 << 10, 1 << 20]),
        writes_max: raft.pick(&[1, 2, 4, 16]),
        write_bytes_max: raft.pick(&[100, 1 << 10, 8 << 20]),
        apply_entries_max: raft.pick(&[1, 4, 64, 4_096]),
        snapshot_log_bytes: raft.pick(&[4 << 10, 64 << 10, 1 << 20]),
        snapshot_log_entries: raft.pick(&[5, 20, 100, 500]),
        log_keep_entries: raft.pick(&[0, 1, 5, 50]),
        log_keep_bytes: raft.pick(&[200, 16 << 20]),
        snapshot_chunk_bytes: raft.pick(&[128, 1 << 10, 16 << 10]),
        // The age depends on the timing, so the caller chooses it.
        history_retention: Retention { bytes: Some(history_bytes), ..Retention::ALL },
        // A single-key client sends up to two values of 1,000 bytes.
        request_bytes_max: vary!(request_bytes_max: 2_100, 3_000),
        // `Options::limits_of` varies it between nodes.
        txn_ops_max: default.txn_ops_max,
        list_keys_max: vary!(list_keys_max: 1, 3),
        list_bytes_max: vary!(list_bytes_max: 1, 50),
        members_max: vary!(members_max: 4, 7),
        address_bytes_max: vary!(address_bytes_max: 16),
        inline_work_max: vary!(inline_work_max: 1, 2, 8),
        watch_window_bytes: vary!(watch_window_bytes: 1, 300, 2 << 10),
        watch_work_max: vary!(watch_work_max: 1, 3, 40),
        batch_entries_max: vary!(batch_entries_max: 2, 4),
        held_messages_max: vary!(held_messages_max: 12),
        query_jobs_max: vary!(query_jobs_max: 1),
        small_reply_bytes_max: vary!(small_reply_bytes_max: 0, 300),
        reply_bytes_max: vary!(reply_bytes_max: 16 << 10),
        prefetch_keys_min: vary!(prefetch_keys_min: 0),
        backlog_bytes_min: vary!(backlog_bytes_min: 0, 1 << 10),
        log_bytes_max: vary!(log_bytes_max: 2 << 10, 16 << 10),
        values: if has_store_clients || store.chance(600_000) {
            values(store)
        } else {
            default.values
        },
        paced_bytes_min: default.paced_bytes_min,
        scrub_pause_min: default.scrub_pause_min,
        checkpoint_retry_pause: default.checkpoint_retry_pause,
        checkpoint_delay_max: default.checkpoint_delay_max,
        scanned_blocks_max: default.scanned_blocks_max,
    }
}

/// Draws how a node stores its values. Most of those in a run have only a few bytes.
pub(super) fn values(random: &mut Random) -> ValueLimits {
    let default = ValueLimits::default();
    ValueLimits {
        inline_bytes_max: random.pick(&[0, 0, 3, default.inline_bytes_max]),
        cache_bytes: random.pick(&[0, 0, 1 << 10, default.cache_bytes]),
        dirty_bytes_max: random.pick(&[1 << 10, 8 << 10, default.dirty_bytes_max]),
        block_bytes: random.pick(&[1, 40, default.block_bytes]),
        file_bytes: random.pick(&[50, 1 << 10, default.file_bytes]),
        collected_bytes_per_key: random.pick(&[0, 0, 4, default.collected_bytes_per_key]),
    }
}

/// Raises the limits under which thousands of keys could not be written, sent, watched or compacted
/// within a run.
pub(super) fn enlarge(limits: Limits, random: &mut Random) -> Limits {
    let history_bytes = random.pick(&[32 << 10, 256 << 10, 1 << 20]);
    Limits {
        history_retention: Retention { bytes: Some(history_bytes), ..limits.history_retention },
        request_bytes_max: limits.request_bytes_max.max(32 << 10),
        reply_bytes_max: limits.reply_bytes_max.max(256 << 10),
        requests_max: limits.requests_max.max(2_048),
        append_entries_max: limits.append_entries_max.max(16),
        append_bytes_max: limits.append_bytes_max.max(1 << 10),
        write_bytes_max: limits.write_bytes_max.max(1 << 10),
        write_window_bytes: limits.write_window_bytes.max(1 << 20),
        inflight_bytes_max: limits.inflight_bytes_max.max(32 << 10),
        snapshot_log_bytes: limits.snapshot_log_bytes.max(64 << 10),
        log_bytes_max: limits.log_bytes_max.max(256 << 10),
        snapshot_log_entries: limits.snapshot_log_entries.max(100),
        snapshot_chunk_bytes: random.pick(&[16 << 10, 128 << 10]),
        inline_work_max: random.pick(&[100, 2_048]),
        watch_window_bytes: random.pick(&[64 << 10, 1 << 20]),
        watch_work_max: random.pick(&[500, 16_384]),
        values: ValueLimits {
            dirty_bytes_max: limits.values.dirty_bytes_max.max(128 << 10),
            file_bytes: limits.values.file_bytes.max(1 << 10),
            ..limits.values
        },
        ..limits
    }
}

/// Draws the limits of a standalone run. They vary for the store, and hold no request back.
pub(crate) fn standalone(random: &mut Random, is_large: bool) -> Limits {
    let (raft, default) =
        (&mut Random::new(random.below(u64::MAX), Purpose::Options), Limits::default());
    let drawn = draw(raft, random, true);
    let history_retention = random.pick(&[
        Retention::ALL,
        Retention::ALL,
        Retention { bytes: Some(8 << 10), ..Retention::ALL },
        Retention { age: Some(Duration::from_secs(2)), ..Retention::ALL },
        Retention { revisions: Some(20), ..Retention::ALL },
    ]);
    let limits = Limits {
        history_retention,
        requests_max: default.requests_max,
        write_window_bytes: default.write_window_bytes,
        write_bytes_max: default.write_bytes_max,
        snapshot_log_bytes: default.snapshot_log_bytes,
        snapshot_log_entries: default.snapshot_log_entries,
        log_bytes_max: default.log_bytes_max,
        ..drawn
    };
    if is_large { enlarge(limits, random) } else { limits }
}
