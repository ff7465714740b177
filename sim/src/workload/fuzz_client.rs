//! A client that follows no protocol. It sends requests of every shape, valid or not, in bursts and
//! without waiting for responses, and picks the IDs of its watches at random. In a large seed it
//! also fills and drains the store. The checker judges every response as it leaves its node.

use crate::options::FuzzOptions;
use crate::random::{Purpose, Random};
use crate::workload::access;
use crate::workload::requests::Generator;
use raft_kv_consensus::RoleName;
use raft_kv_protocol::api::{
    Alarm, Caller, LeaseBatch, OwnedLeases, OwnerFilter, Read, Session, WatchEvent, WatchId,
    WatchRequest, WatchResponse, Write,
};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::AlarmKind;
use raft_kv_protocol::id::{ClientId, LeaseId, Sequence, Ticket};
use raft_kv_protocol::request::{Consistency, Request};
use raft_kv_replica::Replica;
use raft_kv_store::Store;
use std::collections::BTreeSet;
use std::ops::Range;

/// The client's tickets and session IDs, which no other client uses.
pub(crate) const NUMBERS: Range<u64> = 5 << 40..6 << 40;

#[derive(Clone, Debug)]
pub(crate) struct FuzzClient {
    options: FuzzOptions,
    pub(crate) random: Random,
    pub(crate) last_ticket: Ticket,
    /// The last request, which the client may repeat at another node.
    last: Option<(Caller, Request)>,
    lease: Option<LeaseId>,
    is_draining: bool,
    /// Whether the store has no other client.
    is_alone: bool,
    pub(crate) stream: Option<Stream>,
}

/// The client's watch stream.
#[derive(Clone, Debug)]
pub(crate) struct Stream {
    pub(crate) ticket: Ticket,
    /// The position of the node and its number of starts, which identify its process.
    pub(crate) process: (usize, u64),
    /// The IDs whose creation is unanswered. The checker tracks one such request per ID.
    requested: BTreeSet<WatchId>,
    pub(crate) unacknowledged_bytes: usize,
}

impl FuzzClient {
    pub(crate) fn new(seed: u64, options: FuzzOptions) -> Self {
        Self {
            options,
            random: Random::new(seed, Purpose::FuzzClient),
            last_ticket: Ticket(NUMBERS.start),
            last: None,
            lease: None,
            is_draining: false,
            is_alone: false,
            stream: None,
        }
    }

    /// A client that may write every key and end every lease.
    pub(crate) fn alone(seed: u64, options: FuzzOptions) -> Self {
        Self { is_alone: true, ..Self::new(!seed, options) }
    }

    pub(crate) fn owns(ticket: Ticket) -> bool {
        NUMBERS.contains(&ticket.0)
    }

    pub(crate) fn ticket(&mut self) -> Ticket {
        self.last_ticket.0 += 1;
        self.last_ticket
    }

    pub(crate) fn caller(&mut self, store: &Store) -> Caller {
        access::caller(store.auth(), &mut self.random)
    }

    /// The next burst of requests for `replica`.
    pub(crate) fn requests(
        &mut self,
        replica: &Replica,
        limits: &Limits,
    ) -> Vec<(Caller, Request)> {
        let bulk = self.bulk_writes(replica).into_iter();
        let mut burst: Vec<_> = bulk.map(|it| (Caller::Node, write(None, it))).collect();
        burst.extend(self.last.take().filter(|_| self.random.chance(250_000)));
        for _ in 0..self.random.pick(&[1, 1, 1, 2, 8]) {
            self.last = Some((self.caller(replica.store()), self.request(replica, limits)));
            burst.extend(self.last.clone());
        }
        if self.random.chance(if self.is_alone { 100_000 } else { 250_000 }) {
            burst.extend(self.owner_requests(replica));
        }
        // An alarm stops the other clients too, so it is rare and ends with a later burst.
        burst.extend(disarm_all(replica.store()));
        if self.random.chance(20_000) {
            let kind = self.random.pick(&[AlarmKind::Corrupt, AlarmKind::NoSpace]);
            let raise = Write::Raise(Alarm { kind, node: replica.raft().id() });
            burst.insert(0, (self.caller(replica.store()), write(None, raise)));
        }
        burst
    }

    /// Grants a few leases, lists their owner's, and revokes some of those.
    fn owner_requests(&mut self, replica: &Replica) -> Vec<(Caller, Request)> {
        let (holder, other) = (self.caller(replica.store()), self.caller(replica.store()));
        let random = &mut self.random;
        // The leases of locks have higher IDs. Their holders rely on them.
        let [first, last] = [[0, 2, 3, 4], [3, 4, 500, 2_000]].map(|it| LeaseId(random.pick(&it)));
        let owner = holder.name().filter(|_| random.chance(750_000)).cloned();
        let filter = random.pick(&[OwnerFilter::Any, OwnerFilter::Only(owner.clone())]);
        let page = Read::LeasePage { owner: filter, after: random.pick(&[None, Some(first)]) };
        let grant = |id| (holder.clone(), Write::Grant { id: Some(LeaseId(id)), ttl: 2 }.into());
        let mut burst: Vec<_> = (2..=random.between(2, 5)).map(grant).collect();
        burst.push((random.pick(&[holder, other.clone()]), page.into()));
        burst.push((other.clone(), Read::LeaseUsage.into()));
        let caller = random.pick(&[other, access::root()]);
        let batch = LeaseBatch::new((0..3).map(|_| LeaseId(random.between(1, 4))).collect());
        burst.extend(batch.map(|batch| (caller.clone(), Write::KeepAliveBatch(batch).into())));
        burst.push((caller, Write::RevokeOwned(OwnedLeases { owner, first, last }).into()));
        burst
    }

    fn request(&mut self, replica: &Replica, limits: &Limits) -> Request {
        let (client, opened) = (ClientId(self.ticket().0), replica.raft().commit_index());
        let sequence = Sequence(self.random.pick(&[0, 1, u64::MAX]));
        let session = self.random.chance(250_000).then_some(Session { client, opened, sequence });
        // A session may also be misused for another write with the same sequence number.
        let session = match &self.last {
            Some((_, Request::Write { session, .. })) if self.random.chance(250_000) => *session,
            _ => session,
        };
        let consistency = self.random.pick(&[Consistency::Local, Consistency::Linearizable]);
        let mut generator = self.generator(replica.store());
        match generator.random.below(24) {
            // Requests at the bounds are large, and would take most of a standalone run's time.
            0..6 if generator.is_alone && generator.random.chance(850_000) => {
                write(session, generator.write())
            }
            0 => generator.cluster_request(limits),
            1..3 => Request::Read { read: generator.boundary_read(limits), consistency },
            3..6 => write(session, generator.boundary_write(limits)),
            6 => write(session, generator.short_write()),
            7..10 => write(session, generator.single_key_write()),
            10..15 => write(session, generator.write()),
            _ => Request::Read { read: generator.read(), consistency },
        }
    }

    fn generator<'a>(&'a mut self, store: &'a Store) -> Generator<'a> {
        let lease = self.lease.filter(|_| store.lease_count() >= self.options.leases.into());
        let mut generator = Generator::new(&mut self.random, store, lease);
        (generator.options, generator.is_alone) = (self.options, self.is_alone);
        if self.is_alone {
            generator.lease =
                generator.existing_lease().filter(|_| generator.random.chance(600_000));
        }
        generator
    }

    /// Grants many leases once. In a large seed, also keeps filling the store until it has two
    /// thirds of the numbered keys, and draining it to an eighth.
    fn bulk_writes(&mut self, replica: &Replica) -> Vec<Write> {
        let (store, keys) = (replica.store(), usize::from(self.options.bulk_keys));
        let is_draining = store.len() > if self.is_draining { keys / 8 } else { keys * 2 / 3 };
        let may_grant = self.lease.is_none() && replica.raft().role_name() == RoleName::Leader;
        let mut generator = self.generator(store);
        let writes = match generator.random.below(4) {
            0 if may_grant => generator.grants(),
            _ if keys == 0 => Vec::new(),
            _ if is_draining => vec![generator.drain()],
            1 | 2 => (0..keys.div_ceil(400)).map(|_| generator.fill()).collect(),
            _ => Vec::new(),
        };
        (self.lease, self.is_draining) = (generator.lease.or(self.lease), is_draining);
        writes
    }

    pub(crate) fn connect(&mut self, process: (usize, u64)) {
        let (ticket, requested) = (self.ticket(), BTreeSet::new());
        self.stream = Some(Stream { ticket, process, requested, unacknowledged_bytes: 0 });
    }

    /// The next burst of messages on the stream, whose node has this `store`.
    pub(crate) fn watch_requests(&mut self, store: &Store, limits: &Limits) -> Vec<WatchRequest> {
        let Some(mut stream) = self.stream.take().filter(|_| self.random.below(32) > 0) else {
            return vec![WatchRequest::Acknowledge { bytes: usize::MAX }, WatchRequest::Close];
        };
        let ids = u64::from(self.options.watches);
        let mut generator = self.generator(store);
        let mut requests = Vec::new();
        for _ in 0..=generator.random.below(2 + ids / 4) {
            let id = generator.random.below(ids).wrapping_sub(1);
            match generator.random.below(8) {
                0 | 1 => requests.push(WatchRequest::Cancel { id }),
                2 => requests.push(WatchRequest::Progress { id: Some(id).filter(|id| id % 4 > 0) }),
                _ if stream.requested.insert(id) => {
                    let mut watch = generator.watch();
                    if generator.random.below(32) == 0 {
                        watch.keys = generator.long_keys(limits);
                    }
                    requests.push(WatchRequest::Create { id, watch });
                }
                _ => {}
            }
        }
        self.stream = Some(stream);
        requests
    }

    /// Handles a response, unless it is for another stream.
    pub(crate) fn on_watch_response(&mut self, ticket: Ticket, response: &WatchResponse) {
        let Some(stream) = self.stream.as_mut().filter(|it| it.ticket == ticket) else { return };
        stream.unacknowledged_bytes += response.size();
        if let WatchEvent::Created { id } | WatchEvent::Rejected { id, .. } = &response.event {
            stream.requested.remove(id);
        }
    }
}

pub(crate) fn write(session: Option<Session>, write: Write) -> Request {
    Request::Write { session, write, count_replicas: false }
}

/// The requests that end the alarms of `store`.
pub(crate) fn disarm_all(store: &Store) -> impl Iterator<Item = (Caller, Request)> {
    store.alarms().map(|alarm| (Caller::Node, write(None, Write::Disarm(alarm))))
}
