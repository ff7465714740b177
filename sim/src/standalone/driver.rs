//! Drives a replica that is the only voter. Its disk writes and its jobs take no time.

use crate::checker::{Check, CheckFailure, Checker, Property, Report, View, ensure};
use crate::disk::ValueFiles;
use crate::node::{OLD_BUILD_VERSION, defragment};
use crate::options::{FuzzOptions, ROOMY_BYTES, limits};
use crate::random::{Random, mix};
use crate::sometimes::{Point, Sometimes};
use crate::undo::UndoDisk;
use crate::workload::access::login_setup;
use crate::workload::fuzz_client::FuzzClient;
use raft_kv_consensus::{Configuration, Durable, HardState, Member};
use raft_kv_log::wal::snapshot::Decoder;
use raft_kv_log::wal::{Snapshot, snapshot};
use raft_kv_protocol::api::{CLUSTER_VERSION_MAX, Caller, WatchRequest};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Incarnation, NodeId, Ticket};
use raft_kv_protocol::request::{Reply, Request};
use raft_kv_protocol::time::{Instant, UnixTime};
use raft_kv_replica::in_memory::{self, Storage};
use raft_kv_replica::storage::StorageInput;
use raft_kv_replica::{Config, Input, Replica};
use raft_kv_store::Store;
use raft_kv_store::fair::Flow;
use std::fmt;
use std::time::Duration;

pub(super) const NODE: NodeId = NodeId(1);

/// More steps without time advancing are reported as a livelock.
const STEPS_MAX: u32 = 100_000;

pub(super) struct Driver<'a> {
    pub(super) replica: Replica,
    pub(super) checker: Checker,
    pub(super) client: FuzzClient,
    pub(super) sometimes: Sometimes,
    pub(super) now: Instant,
    pub(super) requests: u64,
    config: Config,
    undo: UndoDisk,
    driver: in_memory::Driver<ValueFiles>,
    last_reply: Option<Reply>,
    needs_token_key: bool,
    trace: &'a mut dyn FnMut(fmt::Arguments<'_>),
}

impl<'a> Driver<'a> {
    /// Draws the settings for a client with these `options`. [`Driver::start`] must follow.
    pub(super) fn new(
        random: &mut Random,
        client: FuzzClient,
        options: FuzzOptions,
        trace: &'a mut dyn FnMut(fmt::Arguments<'_>),
    ) -> Self {
        let incarnation = Incarnation(1);
        let members = vec![Member { id: NODE, address: "node:1".to_owned(), incarnation }];
        let mut config = Config::new(NODE, incarnation, members, random.below(u64::MAX));
        config.limits = limits::standalone(random, options.bulk_keys > 0);
        let mut checker =
            Checker::new(Configuration::initial(&config.initial_members), config.limits.clone());
        checker.on_wipe(NODE, incarnation);
        checker.set_clock_skew(Some(0));
        let tight = random.pick(&[300, 1_000]) * u64::from(options.bulk_keys.max(15));
        let memory_bytes = if random.chance(300_000) { tight } else { ROOMY_BYTES };
        config.capacity_bytes = Some(memory_bytes);
        config.disk_bytes = Some(memory_bytes + memory_bytes / 8);
        config.quota_bytes = random.chance(150_000).then_some(tight / 8);
        let version = if random.chance(150_000) { OLD_BUILD_VERSION } else { CLUSTER_VERSION_MAX };
        config.cluster_version_max = Some(version);
        Self {
            replica: Replica::restore(config.clone(), Durable::default(), Instant(0))
                .expect("the drawn limits are possible"),
            checker,
            client,
            sometimes: Sometimes::default(),
            now: Instant(0),
            requests: 0,
            undo: UndoDisk::new(config.seed, incarnation),
            driver: in_memory::Driver::default(),
            config,
            last_reply: None,
            needs_token_key: true,
            trace,
        }
    }

    /// Starts the replica from `snapshot` or from nothing, and waits until it is the leader.
    pub(super) fn start(&mut self, snapshot: Option<Snapshot>) -> Check {
        let (raft, meta) = (self.replica.raft(), snapshot.as_ref().map(|it| it.meta.clone()));
        let durable = meta.map_or_else(Durable::default, |meta| Durable {
            hard_state: HardState { term: raft.term(), vote: raft.vote() },
            commit: meta.last.index,
            snapshot: Some(meta),
            ..Durable::default()
        });
        self.checker.on_blackout();
        self.checker.on_restore(NODE, &durable);
        self.checker.on_start(NODE, &durable)?;
        let applied = durable.snapshot.as_ref().map(|meta| meta.last.index).unwrap_or_default();
        self.config.undo = self.undo.open(applied);
        self.replica =
            Replica::restore(self.config.clone(), durable, self.now).map_err(|error| {
                CheckFailure { property: Property::Recovery, facts: error.to_string() }
            })?;
        if let Some(snapshot) = snapshot {
            self.replica.step(self.now, Input::SnapshotLoaded(Box::new(snapshot)));
        }
        self.sleep(self.config.timing.election_timeout_max)?;
        ensure(self.replica.raft().leader() == Some(NODE), Property::Liveness, || {
            "the only voter does not elect itself".to_owned()
        })
    }

    /// Encodes and decodes the state as a whole or a local snapshot, and restarts the replica with
    /// the result.
    pub(super) fn reload(&mut self) -> Check {
        (self.trace)(format_args!("{}  reload", self.now));
        let Snapshot { meta, store } = self.replica.clone_state().expect("the state is loaded");
        let mut decoder = Decoder::for_node(self.config.limits.values);
        let bytes = if self.requests.is_multiple_of(3) {
            snapshot::encode(&meta, &store)
        } else {
            let mut checkpoint = Snapshot { meta: meta.clone(), store: store.clone() };
            checkpoint
                .store
                .write_files(&mut self.driver.storage, u64::MAX)
                .expect("the disk has space");
            let chunk = snapshot::Encoder::local(checkpoint, usize::MAX).chunk(0);
            chunk.ok().flatten().expect("a local snapshot reads no value").0
        };
        let decoded = decoder.push(&bytes);
        let mut loaded = decoded
            .and_then(|()| decoder.finish_in(&self.driver.storage, &|| true))
            .map_err(|error| {
            let facts = format!("the snapshot of entry {} cannot be read: {error}", meta.last);
            CheckFailure { property: Property::Restore, facts }
        })?;
        loaded.store.values_mut().spill(&mut self.driver.storage).expect("the disk has space");
        self.checker.on_snapshot_read(NODE, meta.last.index, &loaded.store)?;
        let summary = |it: &Store| {
            (it.state_hash(0), it.footprint().used_bytes(), it.footprint().logical_bytes())
        };
        ensure(summary(&store) == summary(&loaded.store), Property::Restore, || {
            format!(
                "a snapshot has changed the hash or the size of the state at entry {}",
                meta.last
            )
        })?;
        self.sometimes.hit_if(store.lease_count() > 0, Point::SnapshotWithLeases);
        self.client.stream = None;
        self.start(Some(loaded))
    }

    /// Raises the cluster version to the highest, which must succeed.
    pub(super) fn upgrade(&mut self) -> Check {
        self.config.cluster_version_max = Some(CLUSTER_VERSION_MAX);
        self.replica.step(self.now, Input::SupportedVersion(NODE, CLUSTER_VERSION_MAX));
        let reply = self.call(Request::Finalize { version: CLUSTER_VERSION_MAX })?;
        ensure(reply.is_some(), Property::Liveness, || "an upgrade cannot be finalized".to_owned())
    }

    /// Sends a request that is always permitted. Returns its reply if it succeeds.
    pub(super) fn call(&mut self, request: Request) -> Result<Option<Reply>, CheckFailure> {
        self.call_all(vec![(Caller::Node, request)]).map(|()| self.last_reply.take())
    }

    /// Sends the requests in one step, and waits for their responses.
    pub(super) fn call_all(&mut self, requests: Vec<(Caller, Request)>) -> Check {
        self.now = self.now + Duration::from_millis(1);
        // The wall clock runs backwards now and then.
        self.replica
            .step(self.now, Input::WallClock(UnixTime(self.now.0 + mix(self.now.0) % 3_000)));
        for (caller, request) in requests {
            let (ticket, flow) = (self.client.ticket(), Flow::default());
            (self.trace)(format_args!("{}  {ticket} from {caller}: {request:?}", self.now));
            self.requests += 1;
            self.checker.on_request(NODE, ticket, &caller, &request);
            self.replica
                .step(self.now, Input::Client { ticket, flow, caller, request: request.into() });
        }
        self.settle()?;
        let deadline = self.now + self.config.timing.call_timeout();
        while let Some(request) = self.checker.unanswered(NODE) {
            let facts = || format!("{request:?} is never answered");
            ensure(self.replica.deadline() < deadline, Property::Availability, facts)?;
            self.sleep(self.replica.deadline() - self.now)?;
        }
        Ok(())
    }

    /// Sends a message on a watch stream, as any caller.
    pub(super) fn watch(&mut self, stream: Ticket, request: WatchRequest) {
        let (caller, flow) = (self.client.caller(self.replica.store()), Flow::default());
        (self.trace)(format_args!("{}  {stream} from {caller}: {request:?}", self.now));
        self.checker.on_watch_request(NODE, stream, &caller, &request);
        self.replica.step(self.now, Input::Watch { stream, flow, caller, request });
    }

    pub(super) fn report(&mut self, report: Report) -> Check {
        self.checker.on_report(self.now, report, &mut self.sometimes)
    }

    pub(super) fn sleep(&mut self, duration: Duration) -> Check {
        self.now = self.now + duration;
        self.replica.step(self.now, Input::Wake);
        self.settle()
    }

    /// Checks and executes the replica's effects until it has no work left.
    pub(super) fn settle(&mut self) -> Check {
        self.checker.on_true_time(self.now);
        for _ in 0..STEPS_MAX {
            if std::mem::take(&mut self.needs_token_key) {
                self.replica.step(self.now, Input::Login(login_setup(NODE, self.now)));
            }
            let mut effects = self.replica.effects();
            self.needs_token_key = effects.needs_token_key;
            defragment(&mut self.replica);
            for (ticket, response) in &effects.reply {
                (self.trace)(format_args!("{}  {ticket} gets {response:?}", self.now));
                // The checker accepts these errors, but here only backpressure has a cause.
                let is_needless = response.as_ref().is_err_and(|error| {
                    error.is_retriable() && !matches!(error, Error::Overloaded { .. })
                });
                ensure(!is_needless, Property::Availability, || {
                    format!("a request gets {response:?}")
                })?;
            }
            for (stream, response) in &effects.watch {
                (self.trace)(format_args!("{}  {stream} gets {response:?}", self.now));
                self.client.on_watch_response(*stream, response);
            }
            self.checker.on_step(&View::of(&self.replica), &effects, &mut self.sometimes)?;
            if let Some((_, response)) = effects.reply.pop() {
                self.last_reply = response.ok();
            }
            if let Some(write) = &effects.write {
                self.checker.on_sync(NODE, write.seq)?;
            }
            let mut inputs = Vec::new();
            self.driver.accept(&mut effects);
            self.driver.finish(|result| inputs.push(result));
            inputs.extend((self.replica.deadline() <= self.now).then_some(Input::Wake));
            if inputs.is_empty() {
                return Ok(());
            }
            inputs.into_iter().for_each(|input| self.replica.step(self.now, input));
        }
        let facts = format!("livelock: {STEPS_MAX} steps without time advancing");
        Err(CheckFailure { property: Property::Liveness, facts })
    }
}

impl Storage for ValueFiles {
    fn checkpoint(&mut self, Snapshot { mut store, .. }: Snapshot) -> StorageInput {
        store.write_files(self, u64::MAX).expect("the disk has space");
        StorageInput::CheckpointCommitted { files: store.files(), first_segment: 0 }
    }
}
