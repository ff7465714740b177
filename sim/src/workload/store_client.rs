//! A client that uses ranges, transactions, leases, compaction and local reads. It does not judge
//! the responses: the checker compares each with the model as it leaves its node.

use crate::node::Node;
use crate::random::Random;
use crate::workload::access;
use crate::workload::requests::Generator;
use raft_core::error::Error;
use raft_core::id::{ClientId, LeaseId, NodeId, Sequence, Ticket};
use raft_core::request::{Consistency, Reply, Request, Response};
use raft_core::store::auth::{AuthChange, Caller};
use raft_core::store::command::{Read, Session, Write};
use raft_core::time::Instant;
use std::time::Duration;

/// How often a request is sent before the client gives up.
const ATTEMPTS_MAX: u32 = 4;

/// How often a client renews its lease: a third of the shortest time to live.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(660);

/// The part that a client plays in authentication.
#[derive(Clone, Debug, Default)]
pub(crate) enum Role {
    /// The run has no authentication.
    #[default]
    Anonymous,
    /// Sends each request as a random caller.
    User,
    /// Changes users and roles. Holds the number of completed steps of [`access::setup`].
    Administrator(usize),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct StoreClient {
    role: Role,
    /// The caller of the request in progress.
    caller: Caller,
    session: Option<Session>,
    /// The request in progress, and the number of attempts sent.
    request: Option<(Request, u32)>,
    /// The attempt that awaits a response.
    ticket: Option<Ticket>,
    /// The node that has answered the last request.
    node: Option<NodeId>,
    /// The lease that the client holds, and when to renew it.
    lease: Option<(LeaseId, Instant)>,
}

impl StoreClient {
    pub(crate) fn new(role: Role) -> Self {
        Self { role, ..Self::default() }
    }

    /// Whether the client is between two steps of [`access::setup`]. It then does not pause, so
    /// that most of the run has authentication on.
    pub(crate) fn is_setting_up(&self) -> bool {
        self.request.is_none()
            && matches!(self.role, Role::Administrator(step) if step < access::setup().len())
    }

    /// Handles the client's timer: retries its request or starts the next one. Returns what to send
    /// under `ticket`, where and as whom, unless the chosen node is down.
    pub(crate) fn on_timer(
        &mut self,
        now: Instant,
        ticket: Ticket,
        nodes: &[Node],
        random: &mut Random,
    ) -> Option<(NodeId, Caller, Request)> {
        // Staying with a node makes local reads follow the client's own writes.
        let stays = self.ticket.take().is_none() && self.request.is_none() && random.below(4) > 0;
        let any = nodes[random.below(nodes.len() as u64) as usize].id;
        let node = self.node.filter(|_| stays).unwrap_or(any);
        let replica = nodes.iter().find(|it| it.id == node)?.replica()?;
        self.request.take_if(|(_, attempts)| *attempts == ATTEMPTS_MAX);
        if self.request.is_none() {
            let store = replica.store();
            let lease = self.lease.map(|(id, _)| id);
            self.caller = match self.role {
                Role::Anonymous => Caller::Anonymous,
                Role::Administrator(_) if random.below(8) > 0 => access::root(),
                Role::User | Role::Administrator(_) => access::caller(store.auth(), random),
            };
            let mut request = self.next_request(now, Generator::new(random, store, lease));
            if let Request::Write { session, .. } = &mut request
                && random.below(8) > 0
            {
                // Tickets are unique, and the offset avoids the IDs of the other clients.
                let (client, opened) =
                    (ClientId(1 << 32 | ticket.0), replica.raft().commit_index());
                let own =
                    self.session.get_or_insert(Session { client, opened, sequence: Sequence(0) });
                own.sequence = own.sequence.next();
                *session = Some(*own);
            }
            self.request = Some((request, 0));
        }
        let (request, attempts) = self.request.as_mut()?;
        *attempts += 1;
        (self.ticket, self.node) = (Some(ticket), Some(node));
        Some((node, self.caller.clone(), request.clone()))
    }

    fn next_request(&mut self, now: Instant, mut generator: Generator<'_>) -> Request {
        let write = |write| Request::Write { session: None, write, count_replicas: false };
        if let Role::Administrator(step) = self.role {
            let planned = access::setup().into_iter().nth(step);
            return write(Write::Auth(planned.unwrap_or_else(|| access::change(generator.random))));
        }
        let is_user = matches!(self.role, Role::User);
        // Some leases are abandoned, and must expire.
        if let Some((id, _)) = self.lease.take_if(|(_, renew_at)| *renew_at <= now)
            && generator.random.below(5) > 0
        {
            self.lease = Some((id, now + RENEWAL_INTERVAL));
            return write(Write::KeepAlive { id });
        }
        let consistency = match generator.random.below(5) {
            0 => Consistency::Local,
            1 => Consistency::Linearizable,
            2 if is_user => return write(generator.short_write()),
            _ => return write(generator.write()),
        };
        let is_query = is_user && generator.random.below(8) == 0;
        let read =
            if is_query { Read::Auth(access::query(generator.random)) } else { generator.read() };
        Request::Read { read, consistency }
    }

    /// Handles a response. Returns `false` if the client no longer waits for it.
    pub(crate) fn on_response(
        &mut self,
        now: Instant,
        ticket: Ticket,
        response: &Response,
    ) -> bool {
        if self.ticket.take_if(|awaited| *awaited == ticket).is_none() {
            return false;
        }
        let write = match &self.request {
            Some((Request::Write { write, .. }, _)) => Some(write),
            _ => None,
        };
        match (write, response) {
            (_, Err(error)) if error.is_retriable() || *error == Error::OutcomeUnknown => {
                return true;
            }
            (_, Err(Error::SessionExpired)) => self.session = None,
            (Some(Write::Grant { .. }), Ok(Reply::Lease(lease))) => {
                self.lease = Some((lease.id, now + RENEWAL_INTERVAL));
            }
            (Some(Write::KeepAlive { .. }), Err(Error::LeaseNotFound)) => self.lease = None,
            (Some(Write::Auth(change)), _) => {
                if let Role::Administrator(step) = &mut self.role {
                    let is_off = *change == AuthChange::Disable && response.is_ok();
                    *step = if is_off { 0 } else { *step + 1 };
                }
            }
            _ => {}
        }
        self.request = None;
        true
    }
}
