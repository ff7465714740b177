//! Lets a node's small reads share barriers, as a busy native driver does.

use raft_kv_protocol::api::{Caller, Read};
use raft_kv_protocol::id::Ticket;
use raft_kv_replica::{Effects, Input, ReadView, Viewed};
use raft_kv_store::Accounts;
use raft_kv_store::fair::{Demand, Flow, Holder};
use std::collections::BTreeMap;

/// The tickets of barriers count down from this one, which no client reaches.
const FIRST_BARRIER: u64 = u64::MAX - 1;

#[derive(Clone, Debug, Default)]
pub(crate) struct SharedReads {
    /// The reads that have no barrier yet.
    arrived: Vec<SharedRead>,
    by_barrier: BTreeMap<Ticket, Vec<SharedRead>>,
    barriers: u64,
}

#[derive(Clone, Debug)]
struct SharedRead {
    ticket: Ticket,
    flow: Flow,
    caller: Caller,
    read: Read,
    is_call: bool,
}

/// What has become of the reads whose barriers have ended.
#[derive(Debug, Default)]
pub(crate) struct Resolved {
    /// What the node must step next.
    pub(crate) inputs: Vec<Input>,
    pub(crate) answered: usize,
    pub(crate) deferred: usize,
}

impl SharedReads {
    /// Keeps `input` if it is a read that can share a barrier, and otherwise returns it.
    pub(crate) fn select(&mut self, input: Input) -> Option<Input> {
        let is_call = matches!(input, Input::Call { .. });
        if let Input::Client { ticket, flow, caller, request }
        | Input::Call { ticket, flow, caller, request } = &input
            && let Ok(read) = ReadView::select(request.request().clone())
        {
            let (ticket, flow, caller) = (*ticket, *flow, caller.clone());
            self.arrived.push(SharedRead { ticket, flow, caller, read, is_call });
            return None;
        }
        Some(input)
    }

    /// Returns the barriers for the reads that have arrived.
    pub(crate) fn start_barriers(&mut self) -> Vec<Input> {
        let mut barriers = Vec::new();
        for is_call in [false, true] {
            let reads = Vec::from_iter(self.arrived.extract_if(.., |it| it.is_call == is_call));
            if !reads.is_empty() {
                let ticket = Ticket(FIRST_BARRIER - self.barriers);
                self.barriers += 1;
                self.by_barrier.insert(ticket, reads);
                barriers.push(Input::Barrier { ticket, is_call });
            }
        }
        barriers
    }

    /// Replaces the views and the errors of barriers in `effects` with the responses to their
    /// reads.
    pub(crate) fn resolve(&mut self, effects: &mut Effects, memory: &mut dyn Accounts) -> Resolved {
        let mut resolved = Resolved::default();
        if self.by_barrier.is_empty() {
            return resolved;
        }
        for (ticket, response) in std::mem::take(&mut effects.reply) {
            match self.by_barrier.remove(&ticket) {
                Some(reads) => {
                    effects.reply.extend(reads.iter().map(|it| (it.ticket, response.clone())));
                }
                None => effects.reply.push((ticket, response)),
            }
        }
        for (barrier, view) in std::mem::take(&mut effects.views) {
            let reads = self.by_barrier.remove(&barrier).expect("a barrier ends once");
            for SharedRead { ticket, flow, caller, read, is_call } in reads {
                let holder = Holder::Reply(ticket);
                let reserve = |bytes| {
                    memory.reserve(Demand {
                        holder,
                        flow,
                        bytes,
                        revision_bytes: 0,
                        may_wait: false,
                    })
                };
                match view.answer(caller.clone(), read, reserve) {
                    Viewed::Answered(response, _) => {
                        resolved.answered += 1;
                        effects.reply.push((ticket, response));
                    }
                    Viewed::Deferred(request) => {
                        resolved.deferred += 1;
                        let request = request.into();
                        resolved.inputs.push(if is_call {
                            Input::Call { ticket, flow, caller, request }
                        } else {
                            Input::Client { ticket, flow, caller, request }
                        });
                    }
                }
            }
            resolved.inputs.extend(view.release().map(Input::from));
        }
        resolved
    }
}
