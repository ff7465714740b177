//! Has the connection threads answer the reads that share a barrier.

use crate::driver::clients::{self, Reservation};
use crate::inbox::{Batch, Inbox, Submitted};
use hashbrown::HashMap;
use raft_kv_protocol::api::Read;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Ticket;
use raft_kv_replica::{ReadView, Viewed};
use raft_kv_store::Store;
use raft_kv_store::fair::{Demand, Holder};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The driver answers fewer reads itself, which is less work than cloning the store for them.
pub(super) const SHARED_READS_MIN: usize = 8;

/// One task answers this many reads, so that several threads can share a large batch.
const READS_PER_TASK: usize = 64;

type Reads = Vec<Submitted<Read>>;

/// The reads that wait for each barrier.
#[derive(Debug, Default)]
pub(super) struct SharedReads(HashMap<Ticket, Reads>);

impl SharedReads {
    pub(super) fn add(&mut self, barrier: Ticket, reads: Reads) {
        self.0.insert(barrier, reads);
    }

    /// Starts to answer the reads of a `barrier` that has passed.
    pub(super) fn answer(&mut self, barrier: Ticket, view: ReadView, inbox: &Inbox) {
        let mut reads = self.0.remove(&barrier).unwrap_or_default();
        inbox.on_responses(reads.len());
        let shared = Arc::new(Shared { view: Some(view), inbox: inbox.clone(), served: 0.into() });
        inbox.run_beside_connections(move || {
            while reads.len() > READS_PER_TASK {
                let (part, helper) =
                    (reads.split_off(reads.len() - READS_PER_TASK), shared.clone());
                shared.inbox.run_beside_connections(move || helper.answer(part));
            }
            shared.answer(reads);
        });
    }

    /// Fails the reads of `ticket`, if that is a barrier.
    pub(super) fn fail(&mut self, ticket: Ticket, error: &Error, inbox: &Inbox) {
        let Some(reads) = self.0.remove(&ticket) else { return };
        let error = error.clone();
        inbox.on_responses(reads.len());
        inbox.run_beside_connections(move || {
            for Submitted { responder, .. } in reads {
                clients::deliver(responder, Err(error.clone()), Reservation::default());
            }
        });
    }
}

/// A view, which returns to the driver with the last task that uses it.
struct Shared {
    /// `None` only while it is dropped.
    view: Option<ReadView>,
    inbox: Inbox,
    served: AtomicU64,
}

impl Shared {
    fn answer(&self, reads: Reads) {
        let Some(view) = &self.view else { return };
        let (mut reads, mut deferred, mut served) = (reads.into_iter(), Batch::default(), 0);
        for number in 0.. {
            if number % Store::PREFETCH_BATCH == 0 {
                let next = reads.as_slice().iter().take(Store::PREFETCH_BATCH);
                view.prefetch(next.map(|submitted| &submitted.request));
            }
            let Some(Submitted { caller, request, responder }) = reads.next() else { break };
            let mut reservation = Reservation::default();
            let reserve = |bytes| {
                let (holder, flow) = (Holder::Reply(Ticket(0)), responder.flow());
                let demand = Demand { holder, flow, bytes, revision_bytes: 0, may_wait: false };
                reservation.reserve_reply(&responder, demand, &self.inbox)
            };
            match view.answer(caller.clone(), request, reserve) {
                Viewed::Answered(response, work) => {
                    served += u64::from(response.is_ok());
                    if let Some((charge, _)) = responder.payer() {
                        charge.account().consumer().work.fetch_add(work as u64, Relaxed);
                    }
                    clients::deliver(responder, response, reservation);
                }
                Viewed::Deferred(request) => deferred.push(caller, request, responder),
            }
        }
        self.served.fetch_add(served, Relaxed);
        self.inbox.submit_batch(&mut deferred);
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let release = self.view.take().and_then(ReadView::release);
        self.inbox.return_view(release, *self.served.get_mut());
    }
}
