//! A client like etcd's stream of renewals: it renews several leases in overlapping batches at one
//! node, and passes the answers through a [`RenewalStream`].
//!
//! Its leases have different times to live, and some are missing. The checker judges each answer
//! as it leaves the node. This client checks their order.

use crate::checker::{Property, ensure};
use crate::client::{Action, Api, Context, Requester};
use crate::options::TTL_MAX;
use crate::sometimes::Point;
use raft_kv_protocol::api::{LeaseBatch, Write};
use raft_kv_protocol::client::{Call, OpenRenewal, RenewalStream};
use raft_kv_protocol::id::LeaseId;
use raft_kv_protocol::request::Reply;
use raft_kv_protocol::time::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// No other client chooses the IDs from here on.
const FIRST_ID: u64 = 1 << 50;

/// How many of its newest leases the client renews.
const LEASES: u64 = 3;

#[derive(Clone, Debug)]
pub(crate) struct Renewer {
    slots: [Slot; 3],
    stream: RenewalStream,
    granted: u64,
    /// When each lease was first reported as gone.
    gone_at: BTreeMap<LeaseId, Instant>,
    next_at: Instant,
}

/// A call, with its start and its renewals.
#[derive(Clone, Debug)]
struct Slot {
    requester: Requester,
    started_at: Instant,
    renewals: Vec<(LeaseId, OpenRenewal)>,
}

impl Renewer {
    pub(crate) fn new(timeout: Duration) -> Self {
        // The answers that matter most come after a stall, so this client waits long.
        let requester = Requester::new(Api::Etcd, timeout + Duration::from_secs(5));
        let slot = Slot { requester, started_at: Instant(0), renewals: Vec::new() };
        Self {
            slots: [slot.clone(), slot.clone(), slot],
            stream: RenewalStream::default(),
            granted: 0,
            gone_at: BTreeMap::new(),
            next_at: Instant(0),
        }
    }

    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) {
        if cx.is_stopped {
            return self.slots.iter_mut().for_each(|slot| slot.requester.cancel(cx));
        }
        if cx.is_due(self.next_at) {
            // Only the calls of a burst can overtake each other.
            let pause_max = cx.random.pick(&[0, 5, 1_500]);
            self.next_at = cx.pause(Duration::from_millis(pause_max));
            self.start_call(cx);
        }
        for index in 0..self.slots.len() {
            let slot = &mut self.slots[index];
            let Some(response) = slot.requester.poll(cx) else { continue };
            let (renewals, started_at) = (std::mem::take(&mut slot.renewals), slot.started_at);
            // An error would end a real stream, and its renewals would have no answer.
            let Ok(Reply::Renewed(batch)) = response else { continue };
            for ((id, renewal), found) in renewals.into_iter().zip(batch.remaining) {
                let is_alive = self.stream.answer(renewal, found) > 0;
                let was_gone = self.gone_at.get(&id).is_some_and(|at| started_at < *at);
                cx.sometimes.hit_if(was_gone && found > 0, Point::RenewalOvertaken);
                cx.actions.push(Action::Check(ensure(
                    !(is_alive && was_gone),
                    Property::Lease,
                    || format!("a stream reports lease {id} as gone, and then as alive"),
                )));
                if !is_alive {
                    self.gone_at.entry(id).or_insert(cx.now);
                }
            }
        }
    }

    fn start_call(&mut self, cx: &mut Context<'_>) {
        let node = self.slots[0].requester.last_node;
        let Some(slot) = self.slots.iter_mut().find(|slot| slot.requester.is_idle()) else {
            return;
        };
        let ids = (self.granted.saturating_sub(LEASES)..self.granted).map(|it| FIRST_ID + it);
        let ids = Vec::from_iter(ids.map(LeaseId));
        let write = match LeaseBatch::new(ids.clone()).map(|it| (it, cx.random.below(6))) {
            None | Some((_, 0)) => {
                self.granted += 1;
                let id = Some(LeaseId(FIRST_ID + self.granted - 1));
                Write::Grant { id, ttl: cx.random.pick(&[2, TTL_MAX]) }
            }
            Some((_, 1)) => Write::Revoke { id: cx.random.pick(&ids) },
            Some((batch, _)) => {
                slot.renewals = ids.into_iter().map(|id| (id, self.stream.begin(id))).collect();
                Write::KeepAliveBatch(batch)
            }
        };
        (slot.started_at, slot.requester.preferred) = (cx.now, Some(node));
        slot.requester.start(cx, Call::new(write.into(), Instant::MAX));
    }
}
