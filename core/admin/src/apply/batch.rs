//! One transaction of an apply.

use crate::plan::Step;
use raft_kv_protocol::api::{Compare, Delete, KeyRange, Op, Put, Relation, Target, Txn};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::TxnLimits;

/// A node has memory for three lists of the longest length. More writes than one list may have are
/// divided into up to this many nested transactions, each with half that length.
const PARTS_MAX: usize = 6;

/// The keys that must not have changed for a step to be written: its own, and neighbours that
/// already have their values.
#[derive(Clone, Debug)]
pub(super) struct Span {
    pub(super) first: Bytes,
    pub(super) last: Bytes,
    /// Whether it follows the span of the previous write with no other key between them.
    pub(super) is_joined: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Batch {
    limits: TxnLimits,
    /// Indexes into the plan.
    steps: Vec<usize>,
    /// The first and the last key of each compared range.
    ranges: Vec<(Bytes, Bytes)>,
    /// The [size](Txn::size) of the transaction.
    bytes: usize,
}

impl Batch {
    pub(super) fn new(limits: TxnLimits) -> Self {
        Self { limits, steps: Vec::new(), ranges: Vec::new(), bytes: 0 }
    }

    pub(super) fn steps(&self) -> &[usize] {
        &self.steps
    }

    /// Adds the step with this `index`, and returns `false` if it does not fit.
    pub(super) fn add(&mut self, index: usize, step: &Step, span: &Span) -> bool {
        let extended = self.ranges.last().filter(|_| span.is_joined);
        let range = (extended.map_or(&span.first, |it| &it.0).clone(), span.last.clone());
        let kept = self.ranges.len() - usize::from(extended.is_some());
        let value_bytes = value(step).map_or(0, |value| value.len());
        let bytes = self.bytes - extended.map_or(0, range_bytes)
            + (range_bytes(&range) + step.key.len() + value_bytes);
        let fits =
            bytes as u64 <= self.limits.bytes_max && self.has_room(self.steps.len() + 1, kept + 1);
        if fits {
            self.ranges.truncate(kept);
            self.ranges.push(range);
            self.steps.push(index);
            self.bytes = bytes;
        }
        fits
    }

    fn has_room(&self, writes: usize, ranges: usize) -> bool {
        let half = self.length_max() / 2;
        writes <= self.length_max()
            || ranges.max(PARTS_MAX) <= half && writes + ranges + PARTS_MAX <= PARTS_MAX * half
    }

    fn length_max(&self) -> usize {
        self.limits.operations_max as usize
    }

    /// Writes the steps, provided that no key in the ranges was written after `revision`.
    pub(super) fn txn(&self, steps: &[Step], revision: Revision) -> Txn {
        let compare = self.ranges.iter().map(|(first, last)| Compare {
            keys: match KeyRange::Key(last.clone()) {
                only if first == last => only,
                last => KeyRange::new(first.clone(), last.end()),
            },
            relation: Relation::Less,
            target: Target::ModRevision(revision.next().0.cast_signed()),
        });
        let writes = |part: &[usize]| Vec::from_iter(part.iter().map(|at| write(&steps[*at])));
        let success = if self.steps.len() <= self.length_max() {
            writes(&self.steps)
        } else {
            let parts = self.steps.chunks(self.length_max() / 2);
            parts.map(|part| Op::Txn(Txn { success: writes(part), ..Txn::default() })).collect()
        };
        Txn { compare: compare.collect(), success, failure: Vec::new() }
    }
}

fn range_bytes((first, last): &(Bytes, Bytes)) -> usize {
    if first == last { first.len() } else { first.len() + last.len() + 1 }
}

fn value(step: &Step) -> Option<&Bytes> {
    step.old.as_ref()?.value.as_ref()
}

fn write(step: &Step) -> Op {
    let key = step.key.clone();
    match value(step) {
        // Keeping its lease, which is none, makes the transaction fail if the key is gone.
        Some(value) => {
            Op::Put(Put { keep_lease: step.new.is_some(), ..Put::new(key, value.clone()) })
        }
        None => Op::Delete(Delete { keys: KeyRange::Key(key), previous: false }),
    }
}
