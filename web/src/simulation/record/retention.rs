//! Bounds the memory of recorded history.

/// The limit for each of events, client requests and a node's role spans. That many events take
/// a few MiB.
pub(super) const ITEMS_MAX: usize = 10_000;

/// Drops the oldest items once there are more than `limit`. A tenth goes at a time, to amortize
/// moving the rest.
pub fn trim_oldest<T>(items: &mut Vec<T>, limit: usize) {
    if items.len() > limit {
        items.drain(..limit / 10);
    }
}
