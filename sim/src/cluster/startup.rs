//! Starts a simulated node from its disk, in the steps of a real one: it opens the data directory
//! and rebuilds its state from the snapshot and the log, and then restores its Raft.

use crate::checker::{Check, CheckFailure, Property, check_foreign_leader, ensure};
use crate::cluster::state::{Cluster, address};
use crate::disk::{Found, Recovered, lacks_a_file, with_bad_bytes};
use crate::memory::Memory;
use crate::network::Endpoint;
use crate::queue::Event;
use crate::random::mix;
use crate::sometimes::Point;
use crate::trace::TraceEvent;
use crate::workload::fuzz_client::FuzzClient;
use raft_kv_consensus::{Configuration, Durable, LogSize, Profile};
use raft_kv_log::wal::{ReplayError, Snapshot};
use raft_kv_protocol::api::CLUSTER_VERSION_MAX;
use raft_kv_protocol::id::{Index, NodeId, Revision};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::lifecycle::{Decision, Opening, Restart};
use raft_kv_replica::storage::StorageInput;
use raft_kv_replica::{Config, Input, Replica};
use raft_kv_store::journal::undo::UndoSettings;
use std::time::Duration;

/// What a node has prepared for its replica.
struct Prepared {
    config: Config,
    durable: Durable,
    /// The state that the replica will load, unless it starts from an empty one.
    snapshot: Option<Snapshot>,
    storage_inputs: Vec<StorageInput>,
}

impl Cluster {
    /// Starts a node from its disk. It becomes a new incarnation if the directory is corrupt.
    pub(crate) fn start(&mut self, index: usize) -> Check {
        self.start_after(index, None)
    }

    /// The same for a node whose last run in this process has ended with a restart.
    pub(super) fn start_after(&mut self, index: usize, after: Option<&Restart>) -> Check {
        self.checker.on_true_time(self.now);
        if !self.nodes.iter().any(|node| node.is_up()) {
            self.checker.on_blackout();
        }
        if self.is_file_corrupt() {
            self.nodes[index].disk.corrupt_retired(&mut self.fetch_random);
        }
        let id = self.nodes[index].id;
        self.nodes[index].disk.value_limits = self.options.limits_of(id).values;
        let disk = &self.nodes[index].disk;
        let found = match disk.read() {
            Err(error) if disk.is_corrupt() => {
                self.coverage.sometimes.hit(Point::CorruptionDetected);
                return self.start_new_incarnation(index, &error);
            }
            Err(error) => {
                let facts = format!("after a crash, node {id} cannot start: {error}");
                return Err(CheckFailure { property: Property::Recovery, facts });
            }
            Ok(found) => found,
        };
        let may_be_corrupt = disk.is_corrupt() || !disk.bad_bytes.is_empty();
        ensure(disk.is_corrupt() || !found.is_last_record_corrupt(), Property::Recovery, || {
            format!("node {id} takes a torn write for corruption, and may need an operator")
        })?;
        self.follow_decision(index, &found, after)?;
        let Recovered { durable, snapshot, .. } = self.open_directory(index, found)?;
        let base = durable.snapshot.as_ref().map_or(0, |meta| meta.last.index.0);
        let undo = self.open_undo(index, Index(base + durable.entries.len() as u64));
        if let Some(snapshot) = snapshot.as_ref().filter(|_| may_be_corrupt) {
            self.excuse_corrupt_journal(index, snapshot.store.revision());
        }
        let mut prepared = Prepared {
            config: self.config_of(index, undo),
            durable,
            snapshot,
            storage_inputs: self.opening_inputs(index),
        };
        // Only the replica can get a copy of a corrupt value that an entry compares.
        if self.options.native_fast_paths && after != Some(&Restart::Repair) {
            match self.rebuild_state(index, &mut prepared, undo) {
                Ok(()) => {}
                Err(ReplayError::Value(_)) => {
                    self.checker.check_corruption(id)?;
                    self.coverage.sometimes.hit(Point::RestartedForRepair);
                    let disk = &mut self.nodes[index].disk;
                    disk.crash(&mut self.disk_random, &mut self.coverage.sometimes);
                    return self.start_after(index, Some(&Restart::Repair));
                }
                Err(error) => return Err(cannot_load(id, error)),
            }
        }
        self.restore_replica(index, prepared)
    }

    /// Records what a node with a readable directory has decided.
    fn follow_decision(&mut self, index: usize, found: &Found, after: Option<&Restart>) -> Check {
        let opening = self.decide(index, Some(found), after).map_err(|refusal| {
            let facts = format!("node {} refuses to start: {refusal:?}", self.nodes[index].id);
            CheckFailure { property: Property::StatedIntent, facts }
        })?;
        let Opening { decision, starts, record, mut running, .. } = opening;
        for peer in &self.nodes {
            running.fence.on_linked(peer.id, &address(peer.id));
        }
        let node = &mut self.nodes[index];
        node.disk.store(record);
        node.disk.skip_to_start(starts);
        node.running = Some(running);
        // If the first incarnations know each other from the start, no entry lists them.
        if matches!(decision, Decision::Join(_) | Decision::Wait(_)) && !node.is_first_incarnation()
        {
            node.disk.give_up_bootstrap();
        }
        Ok(())
    }

    /// What a node finds out about its disk at once.
    fn opening_inputs(&mut self, index: usize) -> Vec<StorageInput> {
        let purged = StorageInput::PurgeComplete(self.nodes[index].disk.purged());
        [purged].into_iter().chain(self.measure_disk(index)).collect()
    }

    /// Opens the log for writing, counts the start, and checks what the node has recovered.
    fn open_directory(&mut self, index: usize, found: Found) -> Result<Recovered, CheckFailure> {
        let serves_old_entries = self.serves_old_entries();
        let node = &mut self.nodes[index];
        self.coverage.sometimes.hit_if(node.disk.is_corrupt(), Point::CorruptionHarmless);
        let mut recovered = node.disk.open(self.now, found, &mut self.coverage.sometimes);
        if recovered.has_stale_record {
            let facts = format!("node {} has a torn write that could reappear", node.id);
            return Err(CheckFailure { property: Property::Recovery, facts });
        }
        self.counters.torn_tails += u64::from(recovered.torn);
        node.starts += 1;
        node.clock = node.clock.restarted(self.now, self.clocks.origin(self.now));
        if self.violation.is_none() {
            let restart = self.checker.on_start(node.id, &recovered.durable)?;
            self.coverage.on_start(self.now, node, &recovered.durable, restart);
        }
        if !serves_old_entries {
            recovered.durable.earlier_terms.clear();
        }
        if !self.options.restores_commit {
            recovered.durable.commit = Index(0);
        }
        // A journal that cannot be loaded is like a corrupt snapshot, which has its own fault.
        if let Some(snapshot) = &recovered.snapshot {
            let mut needed = snapshot.store.files();
            needed.give_up_undo(Revision(u64::MAX));
            node.disk.bad_bytes.retain(|(file, _)| needed.journal().all(|(read, _)| read != *file));
        }
        // A sole member refuses to start without a value file, so its files always open.
        if let Some(meta) = &recovered.durable.snapshot
            && meta.configuration.members.len() > 1
            && !node.disk.bad_bytes.is_empty()
        {
            let snapshot =
                with_bad_bytes(node.disk.bad_bytes.clone(), || node.disk.decode_snapshot(meta));
            let snapshot = snapshot.map_err(|error| cannot_load(node.id, error))?;
            let sometimes = &mut self.coverage.sometimes;
            sometimes.hit_if(lacks_a_file(&snapshot.store), Point::StartedWithoutValueFile);
            recovered.snapshot = Some(snapshot);
        }
        Ok(recovered)
    }

    fn config_of(&self, index: usize, undo: Option<UndoSettings>) -> Config {
        let node = &self.nodes[index];
        let initial_members =
            if node.disk.is_initial_member() { self.members.clone() } else { Vec::new() };
        let bootstrap_delay = self.connections.settings.redial_delay_max();
        let mut profile = Profile::default();
        if self.options.has_profiles {
            let generation = if self.options.profiles_change { node.starts / 2 } else { 0 };
            profile.name = format!("start-{generation}");
        }
        Config {
            id: node.id,
            incarnation: node.incarnation(),
            initial_members,
            bootstrap_delay: self.options.native_fast_paths.then_some(bootstrap_delay),
            expects_no_peer: false,
            is_restored: false,
            holds: node.disk.record().holds,
            no_duplicates: self.options.network.no_duplicates,
            seed: mix(self.options.seed ^ mix(node.id.0) ^ mix(node.starts << 32)),
            extensions: self.options.extensions,
            timing: self.options.timing.clone(),
            limits: self.options.limits_of(node.id),
            // These change during a run, so `report_builds` and `report_limits` give them.
            cluster_version_max: None,
            capacity_bytes: None,
            disk_bytes: None,
            quota_bytes: None,
            profile,
            undo,
            recall: self.options.native_fast_paths.then(|| node.recall.clone()),
            skipped: LogSize::default(),
        }
    }

    /// Takes the committed entries out of the prepared log, and applies them to the prepared state.
    fn rebuild_state(
        &mut self,
        index: usize,
        prepared: &mut Prepared,
        undo: Option<UndoSettings>,
    ) -> Result<(), ReplayError> {
        let config = &mut prepared.config;
        config.skipped = prepared.durable.skip_committed(config.limits.log_keep_bytes);
        let has_skipped = config.skipped.entries > 0;
        let Some(meta) = prepared.durable.snapshot.as_ref().filter(|_| has_skipped) else {
            return Ok(());
        };
        let node = &mut self.nodes[index];
        self.coverage.sometimes.hit(Point::StateRebuilt);
        let stored = prepared.snapshot.take().unwrap_or_else(|| {
            // These members may know each other's incarnations from the start. Then no entry admits
            // them, and the rebuild would keep no undo history (seed 82008204).
            let mut empty = Snapshot::default();
            empty.meta.configuration = Configuration::initial(&prepared.config.initial_members);
            empty
        });
        let bad_bytes = node.disk.bad_bytes.clone();
        let rebuilt =
            with_bad_bytes(bad_bytes, || node.disk.rebuild(stored, meta.last.index, undo));
        prepared.snapshot = Some(rebuilt?);
        Ok(())
    }

    /// Creates the replica, gives it the inputs of a start, and lets it take its first step.
    fn restore_replica(&mut self, index: usize, prepared: Prepared) -> Check {
        let Prepared { config, durable, snapshot, storage_inputs } = prepared;
        let node = &mut self.nodes[index];
        let is_checked = self.violation.is_none();
        if is_checked && let Some(Snapshot { meta, store }) = &snapshot {
            self.checker.on_snapshot_read(node.id, meta.last.index, store)?;
        }
        let now = node.clock.read(self.now);
        let silent_since = if self.options.native_fast_paths {
            config.timing.election_timer_start(durable.hard_state.term, now)
        } else {
            now
        };
        let mut replica = Replica::restore(config, durable, silent_since)
            .map_err(|error| cannot_load(node.id, error))?;
        storage_inputs.into_iter().for_each(|input| replica.step(silent_since, Input::from(input)));
        let started =
            TraceEvent::Started { term: replica.raft().term(), last: replica.raft().log().last() };
        self.trace.record(self.now, Some(Endpoint::Node(node.id)), started);
        let knows_cluster = self.checker.knows_cluster_incarnation(node.id);
        if is_checked && self.options.restores_commit && knows_cluster {
            check_foreign_leader(&replica, silent_since)?;
        }
        node.replica = Some(replica);
        (node.upkeep, node.needs_token_key, node.stop) = (None, true, None);

        let capacities = [Some(4 << 10), Some(64 << 10), None];
        let capacity = capacities[(mix(self.options.seed ^ node.starts << 32) % 3) as usize];
        let has_store_clients = self.options.store().is_some_and(|store| store.clients > 0);
        node.memory = Memory::new(capacity.filter(|_| has_store_clients), FuzzClient::owns);
        if node.disk_is_full {
            node.receive(Input::DiskFull(true));
        }
        self.report_builds(index);
        (0..self.nodes.len()).for_each(|peer| self.report_limits(peer));
        self.start_links(index);
        if let Some(snapshot) = snapshot {
            self.begin_load(index, snapshot);
        }
        self.run(index, false)
    }

    /// Gives a node its snapshot, at once or after a random delay.
    pub(super) fn begin_load(&mut self, index: usize, mut snapshot: Snapshot) {
        let (node, load_max) = (&mut self.nodes[index], self.options.load_max);
        node.disk.spill(&mut snapshot);
        self.coverage.sometimes.hit_if(node.loading.is_some(), Point::LoadedObsoleteSnapshot);
        self.queue.cancel(node.loaded.take());
        // An earlier load may finish just before it is cancelled.
        node.load(self.now);
        node.loading = Some(snapshot);
        if !load_max.is_zero() && !node.load_hangs {
            let latency = self.disk_random.duration(Duration::ZERO, load_max);
            node.loaded = Some(self.queue.at(self.now + latency, Event::Loaded(node.id)));
        } else if !node.load_hangs {
            node.load(self.now);
        }
    }

    /// Chooses the build of a node that is starting, and tells all nodes, as its hellos would.
    pub(super) fn report_builds(&mut self, index: usize) {
        if self.options.storage.is_none() && !self.options.has_upgrade {
            return;
        }
        let node = &mut self.nodes[index];
        if self.checker.cluster_version() > 0 {
            node.cluster_version_max = CLUSTER_VERSION_MAX;
        }
        self.checker.on_build(node.id, node.cluster_version_max);
        let builds = Vec::from_iter(self.nodes.iter().map(|it| (it.id, it.cluster_version_max)));
        for replica in self.nodes.iter_mut().filter_map(|node| node.replica.as_mut()) {
            for (id, version) in &builds {
                // An earlier time leaves the replica's clock as it is.
                replica.step(Instant::default(), Input::SupportedVersion(*id, *version));
            }
        }
    }

    /// Starts the initial members, and the spares if those run from the beginning.
    pub(crate) fn bootstrap(&mut self) {
        let running = if self.options.spares_run { self.nodes.len() } else { self.members.len() };
        for index in 0..running {
            let check = self.start(index);
            self.finish_event(check);
        }
    }
}

/// The failure of a node that cannot load a state from an intact disk.
pub(super) fn cannot_load(node: NodeId, error: impl std::fmt::Display) -> CheckFailure {
    let facts = format!("node {node} cannot load its state: {error}");
    CheckFailure { property: Property::Recovery, facts }
}
