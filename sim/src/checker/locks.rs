//! Compares what the recipes for locks and elections conclude with the model's queue.

use crate::model::Model;
use crate::sometimes::{Point, Sometimes};
use raft_kv_protocol::api::Item;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::client::lock::Place;
use raft_kv_protocol::id::{LeaseId, Revision};

/// The name of the random clients' lock. Only its contenders write keys with this prefix.
pub(crate) const LOCK_NAME: &[u8] = b"lock";

/// What a client believes about the lock.
#[derive(Clone, Debug)]
pub(crate) enum LockReport {
    /// This key is in the queue, behind another.
    Queued(Bytes),
    /// The place was first at this revision.
    First(Place, Revision),
    Holding(Place),
    /// The leader has published a value at this revision, and has kept its lease.
    Proclaimed(Place, LeaseId, Revision),
    /// The place has been released or lost.
    Gone(Place),
    /// The only call with this key had left the queue at this revision.
    Withdrawn(Bytes, Revision),
    /// This item was first when it was written.
    Observed(Item),
    /// This is the first item now.
    Leader(Option<Item>),
}

impl LockReport {
    pub(super) fn is_true(&self, model: &Model, sometimes: &mut Sometimes) -> bool {
        let now = model.state(model.last()).revision;
        let first = |revision| {
            let queue = model.keys(revision).values().filter(|it| it.key.starts_with(LOCK_NAME));
            queue.min_by_key(|item| item.create_revision)
        };
        match self {
            Self::Queued(key) => model.keys(now).get(key).is_some_and(|it| Some(it) != first(now)),
            Self::First(place, revision) => first(*revision).is_some_and(|it| is_at(it, place)),
            Self::Holding(place) => is_in_queue(model, place),
            Self::Proclaimed(place, lease, revision) => {
                sometimes.hit(Point::Proclaimed);
                first(*revision).is_some_and(|it| {
                    is_at(it, place) && (it.mod_revision, it.lease) == (*revision, Some(*lease))
                })
            }
            Self::Gone(place) => !is_in_queue(model, place),
            Self::Withdrawn(key, revision) => {
                sometimes.hit(Point::Withdrawn);
                model.keys(*revision).get(key).is_none()
            }
            Self::Observed(item) => {
                sometimes.hit(Point::LeaderObserved);
                first(item.mod_revision) == Some(item)
            }
            Self::Leader(item) => first(now) == item.as_ref(),
        }
    }
}

pub(super) fn is_in_queue(model: &Model, place: &Place) -> bool {
    let keys = model.keys(model.state(model.last()).revision);
    keys.get(&place.key).is_some_and(|item| is_at(item, place))
}

fn is_at(item: &Item, place: &Place) -> bool {
    (&item.key, item.create_revision) == (&place.key, place.token)
}
