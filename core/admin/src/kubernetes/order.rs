//! Divides the objects of a plan into layers, in an order that running controllers accept.
//!
//! **Owners come before their dependents.** The garbage collector remembers the UIDs of deleted
//! owners, even after they have returned. It watches each kind separately, so it may see a pod
//! before its StatefulSet although one transaction has written both. It then examines that
//! StatefulSet, finds its owner among the deleted ones, and deletes it with all that it owns. A
//! pause after each layer lets the collector see every owner first.
//!
//! **A namespace comes after its objects.** Until it is back, the API server lets no controller
//! create anything in it, so none can replace the dependents that are still missing. Objects in a
//! namespace that is in use lack this protection, so their layers follow each other without a
//! pause.
//!
//! **Definitions come first.** The collector takes an owner of a kind that the API server does not
//! serve yet for a deleted one.

use super::key::Kind;
use crate::plan::{Skip, Step};
use raft_kv_protocol::bytes::Bytes;
use std::collections::BTreeMap;

/// The pause after a layer, and what each of the layer's keys adds to it, in milliseconds.
const PAUSE_MS: u32 = 2_000;
const PAUSE_PER_KEY_MS: u32 = 2;
const PAUSE_MS_MAX: u32 = 60_000;

/// Longer chains of owners, and cycles, end in one layer.
const DEPTH_MAX: u8 = 12;

/// An object that the plan writes.
pub(super) struct Entry {
    /// The index of its step.
    pub index: usize,
    pub key: Bytes,
    pub kind: Kind,
    pub uid: Option<Bytes>,
    /// The UIDs of the objects that must be back before it.
    pub needs: Vec<Bytes>,
    /// Whether the object is now absent, replaced or being deleted, rather than just different.
    pub returns: bool,
    pub is_encrypted: bool,
    /// Whether its namespace refuses new objects, because it is absent or being deleted.
    pub is_protected: bool,
}

/// The layer of an object. Lower ones are written first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Layer {
    stage: Stage,
    /// The length of the chain of owners above it.
    depth: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Definitions,
    Unprotected,
    Protected,
    Namespaces,
}

/// The place of a step in the final plan, and what the review has decided about it.
#[derive(Clone, Copy, Debug)]
pub struct Placement {
    /// The index that the step had when it was added to the review.
    pub index: usize,
    pause_ms: Option<u32>,
    skip: Option<Skip>,
}

impl Placement {
    /// Returns `step`, which is that of [`Placement::index`], as it belongs in the final plan.
    pub fn apply(self, step: Step) -> Step {
        Step { pause_ms: self.pause_ms, skip: self.skip.or(step.skip), ..step }
    }
}

impl Entry {
    /// The layer of the object if it needs no other.
    fn own_layer(&self) -> Layer {
        let stage = match self.kind {
            Kind::Definition if self.returns => Stage::Definitions,
            Kind::Namespace => Stage::Namespaces,
            _ if self.is_protected => Stage::Protected,
            _ => Stage::Unprotected,
        };
        let is_late = match self.kind {
            // Their controller deletes those whose pods it does not know.
            Kind::Endpoints => self.is_protected,
            // Their owners cannot be read, and they rarely own anything themselves.
            Kind::Configuration => self.is_encrypted,
            _ => false,
        };
        Layer { stage, depth: if is_late { DEPTH_MAX } else { 0 } }
    }
}

impl Layer {
    /// Whether a controller can create this layer's objects by itself, while they wait their turn.
    pub(super) fn races_with_controllers(self) -> bool {
        self.stage == Stage::Unprotected && self.depth > 0
    }

    /// The pause between this layer, which has this many `keys`, and the `next`.
    fn pause_ms(self, keys: u32, next: Self) -> u32 {
        let has_time = matches!(self.stage, Stage::Definitions | Stage::Protected)
            || next.stage == Stage::Protected;
        let pause_ms = PAUSE_PER_KEY_MS.saturating_mul(keys).saturating_add(PAUSE_MS);
        if has_time { pause_ms.min(PAUSE_MS_MAX) } else { 0 }
    }
}

/// The layer of each entry.
pub(super) fn layers(entries: &[Entry]) -> Vec<Layer> {
    let returning = entries.iter().enumerate().filter(|(_, entry)| entry.returns);
    let positions: BTreeMap<&Bytes, usize> =
        returning.filter_map(|(position, entry)| Some((entry.uid.as_ref()?, position))).collect();
    let mut layers: Vec<Layer> = entries.iter().map(Entry::own_layer).collect();
    // Each round settles at least one more level of owners.
    for _ in 0..DEPTH_MAX {
        for (position, entry) in entries.iter().enumerate() {
            for owner in entry.needs.iter().filter_map(|uid| positions.get(uid)) {
                let Layer { stage, depth } = layers[*owner];
                let below = Layer { stage, depth: DEPTH_MAX.min(depth + 1) };
                layers[position] = layers[position].max(below);
            }
        }
    }
    layers
}

/// Orders all `count` steps of a plan, given the `layers` and the `skips` of some by their index.
/// The others join the first layer, and the steps of a layer keep their order. Returns `None` if
/// that leaves the plan as it is.
pub(super) fn place(
    count: usize,
    layers: &BTreeMap<usize, Layer>,
    skips: &BTreeMap<usize, Skip>,
) -> Option<Vec<Placement>> {
    let first = layers.values().min();
    if skips.is_empty() && first == layers.values().max() {
        return None;
    }
    let mut order = Vec::from_iter((0..count).map(|index| (layers.get(&index).or(first), index)));
    order.sort_unstable();
    let mut placements = Vec::with_capacity(count);
    let mut previous: Option<(Layer, u32)> = None;
    for members in order.chunk_by(|one, other| one.0 == other.0) {
        let layer = members[0].0.copied();
        let mut pause_ms =
            previous.zip(layer).map(|((previous, keys), layer)| previous.pause_ms(keys, layer));
        for &(_, index) in members {
            let skip = skips.get(&index).copied();
            placements.push(Placement { index, pause_ms: pause_ms.take(), skip });
        }
        let keys = members.iter().filter(|(_, index)| layers.contains_key(index)).count();
        previous = layer.zip(Some(u32::try_from(keys).unwrap_or(u32::MAX)));
    }
    Some(placements)
}
