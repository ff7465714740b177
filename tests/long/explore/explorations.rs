//! The bounds that are explored, each with budgets for a few kinds of event. A bug that needs more
//! kinds at once, more messages in flight or a longer run is left to the randomized simulator.

use crate::explore::bounds::FaultBudget::{
    Batch, Change, Crash, DiskFull, Duplicate, Heartbeat, LateWake, Read, SlowWrite, Snapshot,
    Tick, Transfer, Wipe, Write,
};
use crate::explore::bounds::{Bounds, Start};

/// Explorations that each complete within seconds.
pub(crate) fn small() -> Vec<Bounds> {
    let empty = |terms| Bounds::new(Start::Empty, terms);
    let leader = |terms| Bounds::new(Start::Leader, terms);
    let joint = |terms| Bounds::new(Start::Joint, terms).nodes(4);
    vec![
        empty(1),
        leader(2).with(Write, 1),
        leader(2).with(Crash, 1),
        leader(2).with(Change, 1),
        leader(2).with(Transfer, 1),
        leader(1).with(Write, 3),
        leader(1).with(Write, 2).with(Heartbeat, 1),
        leader(1).with(Snapshot, 1).with(Write, 1).with(Crash, 1).with(Heartbeat, 1),
        leader(1).initial_members(2).with(Change, 1).with(Heartbeat, 2),
        leader(1).nodes(2).initial_members(1).with(Change, 1).with(Heartbeat, 2).with(SlowWrite, 1),
        joint(1).with(Crash, 1),
        leader(2).with(Tick, 1).with(Read, 1),
        leader(1).with(Wipe, 1).with(Heartbeat, 3),
    ]
}

/// Explorations that take minutes. The later ones may reach the state limit before they complete.
pub(crate) fn large() -> Vec<Bounds> {
    let empty = |terms| Bounds::new(Start::Empty, terms);
    let leader = |terms| Bounds::new(Start::Leader, terms);
    let joint = |terms| Bounds::new(Start::Joint, terms).nodes(4);
    vec![
        leader(1).with(Write, 3).with(Heartbeat, 1),
        leader(2).with(Transfer, 1).with(Write, 1),
        leader(1).initial_members(2).with(Change, 1).with(Heartbeat, 3),
        joint(1).with(Heartbeat, 1).with(Crash, 1),
        empty(2),
        leader(2).with(Write, 2),
        leader(2).with(Write, 3),
        leader(3).with(Write, 1),
        empty(2).with(Crash, 1),
        leader(2).with(Crash, 2),
        leader(2).with(Write, 1).with(Crash, 1),
        leader(2).with(Write, 1).with(SlowWrite, 1).with(Crash, 1),
        leader(2).with(Write, 1).with(Change, 1),
        leader(2).with(Change, 1).with(Crash, 1),
        leader(2).initial_members(2).with(Change, 1).with(Heartbeat, 2),
        joint(2),
        leader(2).with(Transfer, 1).with(Heartbeat, 1),
        leader(2).with(Transfer, 1).with(Crash, 1),
        leader(2).with(Write, 1).with(Read, 1),
        leader(2).with(Read, 1).with(Heartbeat, 1),
        leader(2).with(Tick, 2).with(Read, 1),
        leader(2).with(Tick, 1).with(Read, 1).with(Transfer, 1),
        leader(2).with(Tick, 1).with(Read, 1).with(Crash, 1),
        leader(2).with(Tick, 2).with(Write, 1).with(Read, 1),
        leader(2).with(Write, 1).with(Heartbeat, 1),
        leader(2).with(Write, 1).with(Duplicate, 1),
        leader(2).with(Heartbeat, 1).link(2),
        leader(2).with(Write, 1).with(Snapshot, 1),
        leader(2).with(Write, 1).with(DiskFull, 2),
        leader(2).with(Write, 1).with(Batch, 1),
        leader(2).with(Write, 1).with(LateWake, 1),
        leader(2).with(Wipe, 1).with(Heartbeat, 2),
    ]
}
