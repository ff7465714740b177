//! Follows a disk that has next to no free space.
//!
//! If that is so on a quorum, the leader stops all puts, and the nodes go on taking the deletes
//! that free space. But if the others have room, puts keep coming. They would use up this node's
//! reserve, and it could then not even collect its dead values. It therefore stops taking commands
//! once puts that the leader has accepted although it knew have begun to do that.

use crate::state::State;
use raft_kv_protocol::id::{Index, Term};
use raft_kv_protocol::time::Instant;

/// The leader knows by the time of this many measurements.
const MEASUREMENTS_UNTIL_KNOWN: u32 = 3;

/// An unbroken series of measurements that have found the disk exhausted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Exhaustion {
    pub(super) since: Instant,
    /// The term of the latest one.
    term: Term,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// There have been this many measurements.
    Reporting(u32),
    /// The leader may have accepted the entries up to this one without knowing.
    Applying(Index),
    /// Those are applied, and have left this [total](raft_kv_store::Store::put_count) of puts.
    Watching(u64),
    /// More puts have followed.
    Outvoted,
}

impl Exhaustion {
    pub(super) fn new(state: &State) -> Self {
        Self { since: state.now, term: state.raft.term(), stage: Stage::Reporting(1) }
    }

    /// The series after one more measurement.
    pub(super) fn continued(self, state: &State) -> Self {
        let put_count = state.store.put_count();
        let term = state.raft.term();
        let stage = match self.stage {
            Stage::Outvoted => Stage::Outvoted,
            // A new leader does not know yet.
            _ if term != self.term => Stage::Reporting(1),
            Stage::Reporting(count) if count + 1 < MEASUREMENTS_UNTIL_KNOWN => {
                Stage::Reporting(count + 1)
            }
            Stage::Reporting(_) => Stage::Applying(state.raft.log().last_index()),
            // A leader's snapshot brings another total.
            _ if state.raft.inspect().is_loading() => Stage::Reporting(1),
            Stage::Applying(last) if state.applied.index >= last => Stage::Watching(put_count),
            Stage::Watching(before) if put_count > before => Stage::Outvoted,
            stage => stage,
        };
        Self { term, stage, ..self }
    }

    /// Whether the cluster goes on accepting puts.
    pub(super) fn is_outvoted(self) -> bool {
        self.stage == Stage::Outvoted
    }
}
