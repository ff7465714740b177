//! One machine: its data directory, and the process that runs on it.

use crate::disk::{Append, Disk};
use crate::sometimes::Sometimes;
use raft_kv_consensus::{Configuration, HardState, Member, SnapshotMeta};
use raft_kv_log::wal::{DiskWrite, Owner, Snapshot};
use raft_kv_protocol::announcement::{Intent, Succession};
use raft_kv_protocol::api::{Bump, CLUSTER_VERSION_MAX};
use raft_kv_protocol::id::{self, ClusterId, EntryId, Incarnation, NodeId, StartId};
use raft_kv_protocol::time::{Instant, UnixTime};
use raft_kv_replica::in_memory::Driver;
use raft_kv_replica::lifecycle::{self, Decision, Event, Flags, Opening, Running};
use raft_kv_replica::{Config, Effects, Input, Recall, Replica, Standing, Stop};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const SEGMENT_BYTES: u64 = 64 << 10;

/// The address of the machine with this index.
pub(super) fn address(index: usize) -> String {
    format!("db{}", index + 1)
}

/// The inverse of [`address`].
pub(super) fn index_of(address: &str) -> usize {
    address["db".len()..].parse::<usize>().expect("it is the address of a machine") - 1
}

/// The initial members of a cluster at these addresses.
pub(super) fn numbered(addresses: &[String]) -> Vec<Member> {
    (1..).zip(addresses).map(|(id, address)| Member::new(NodeId(id), address)).collect()
}

/// The state of a cluster at one entry.
#[derive(Clone, Debug)]
pub(super) struct Backup {
    pub(super) cluster: ClusterId,
    pub(super) snapshot: Snapshot,
}

/// What the operator had in mind with a cluster. Only the checks know this.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Purpose {
    /// The number of the restore, or 0 for a cluster that began empty.
    pub(super) number: u32,
    /// The cluster that it is meant to replace.
    pub(super) replaces: Option<Incarnation>,
}

/// A data directory.
#[derive(Clone, Debug)]
pub(super) struct Directory {
    pub(super) disk: Disk,
    /// What a start finds in it, apart from the log.
    pub(super) markers: lifecycle::Directory,
    /// Whether it has the marker of `init`.
    pub(super) is_permitted: bool,
    /// The process of each peer's latest link.
    pub(super) peers: BTreeMap<NodeId, id::Process>,
    recall: Recall,
    is_restored: bool,
    // Only the checks know the rest.
    pub(super) purpose: Purpose,
    pub(super) has_data: bool,
    /// Whether it is an old copy, and has not been confirmed since.
    pub(super) is_rolled_back: bool,
    /// The machines that have told it of its cluster's data while it was empty.
    pub(super) has_met_data_on: BTreeSet<usize>,
}

/// A running node.
#[derive(Clone, Debug)]
pub(super) struct Process {
    pub(super) replica: Replica,
    pub(super) running: Running,
    pub(super) id: id::Process,
    /// Whether the lifecycle has news since it was last polled.
    pub(super) has_news: bool,
    pub(super) last_round: Instant,
    stop: Option<Stop>,
    /// Serves the snapshots that followers are receiving.
    driver: Driver<()>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Machine {
    /// The flags of its node, if one was ever installed.
    pub(super) flags: Option<Flags>,
    pub(super) directory: Option<Directory>,
    pub(super) process: Option<Process>,
    /// What its wall clock has shown at the start of the run.
    pub(super) clock_origin: UnixTime,
}

impl Backup {
    pub(super) fn configuration(&self) -> &Configuration {
        &self.snapshot.meta.configuration
    }

    /// The addresses of the source's members.
    pub(super) fn addresses(&self) -> Vec<String> {
        self.configuration().members.values().map(|member| member.address.clone()).collect()
    }
}

impl Directory {
    pub(super) fn empty(owner: Owner) -> Self {
        Self {
            disk: Disk::new(owner, SEGMENT_BYTES, false),
            markers: lifecycle::Directory { cluster: owner.cluster, ..Default::default() },
            is_permitted: false,
            peers: BTreeMap::new(),
            purpose: Purpose::default(),
            has_data: false,
            is_rolled_back: false,
            has_met_data_on: BTreeSet::new(),
            recall: Recall::default(),
            is_restored: false,
        }
    }

    /// The directory of an initial member of a cluster that is restored at `addresses`.
    pub(super) fn restored(
        owner: Owner,
        backup: &Backup,
        addresses: &[String],
        intent: Intent,
    ) -> Self {
        let source = backup.configuration().cluster_incarnation;
        let store = backup.snapshot.store.clone().restored_with(Bump::default(), source);
        let store = store.expect("the revision is far from its maximum");
        let last = backup.snapshot.meta.last;
        let configuration = Configuration::initial(&numbered(addresses));
        let meta = SnapshotMeta { last, time: store.last_command_time(), configuration };
        let succession = Succession {
            intent,
            source,
            source_cluster: backup.cluster,
            source_addresses: backup.addresses(),
        };
        Self::beginning_with(owner, &Snapshot { meta, store }, succession)
    }

    /// The directory of an initial member of a cluster whose first state is `snapshot`.
    pub(super) fn beginning_with(
        owner: Owner,
        snapshot: &Snapshot,
        succession: Succession,
    ) -> Self {
        let hard_state = Some(HardState { term: snapshot.meta.last.term, vote: None });
        let write = DiskWrite { hard_state, ..DiskWrite::installing(snapshot) };
        let mut directory = Self { is_restored: true, has_data: true, ..Self::empty(owner) };
        let found = directory.disk.read().expect("the disk is empty");
        directory.disk.open(Instant(0), found, &mut Sometimes::default());
        directory.write(Instant(0), write);
        directory.markers.succession = Some(succession);
        directory
    }

    /// The state with the whole log applied, as an export has it.
    pub(super) fn state(&self) -> Snapshot {
        let found = self.disk.read().expect("the disk is intact");
        let mut state = found.snapshot.unwrap_or_default();
        for entry in &found.durable.entries {
            state.apply(entry).expect("the log is intact");
        }
        state
    }

    /// What `node` knows of the log before it starts.
    pub(super) fn standing(&self, node: NodeId) -> Standing {
        let config = Config::new(node, self.disk.incarnation(), Vec::new(), 0);
        Standing { has_leader: false, ..self.read(config, Instant(0)).0.standing() }
    }

    /// Makes a write durable at once.
    fn write(&mut self, now: Instant, write: DiskWrite) {
        // The points that the disk reaches belong to the main simulator.
        let sometimes = &mut Sometimes::default();
        self.disk.append(Append::Write(Box::new(write)));
        self.disk.begin_sync(sometimes);
        self.disk.finish_sync(now, sometimes);
    }

    /// A replica with this directory's log, which nothing has stepped yet, and its stored state.
    fn read(&self, config: Config, now: Instant) -> (Replica, Option<Snapshot>) {
        let found = self.disk.read().expect("the disk is intact");
        let config = Config { is_restored: self.is_restored, ..config };
        (Replica::restore(config, found.durable, now).expect("the log is valid"), found.snapshot)
    }
}

impl Machine {
    pub(super) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Whether its directory had a log or a snapshot when that was last observed.
    pub(super) fn has_data(&self) -> bool {
        self.directory.as_ref().is_some_and(|own| own.has_data)
    }

    /// Opens the directory, and runs the node as it has decided.
    pub(super) fn run(&mut self, opening: Opening, now: Instant, seed: u64) {
        let Opening { decision, starts, record, running, .. } = opening;
        let flags = self.flags.as_ref().expect("a node is installed");
        let directory = self.directory.as_mut().expect("a start creates the directory");
        let markers = &mut directory.markers;
        let has_founded = decision == Decision::Resume && markers.is_initial_member;
        markers.is_initial_member = has_founded || decision == Decision::Create;
        (markers.starts, markers.is_doubted, markers.record) = (starts, false, record);
        let addresses = if markers.is_initial_member { &flags.initial_members[..] } else { &[] };
        let incarnation = directory.disk.incarnation();
        let config = Config {
            holds: markers.record.holds,
            bootstrap_delay: Some(Duration::from_millis(100)),
            cluster_version_max: Some(CLUSTER_VERSION_MAX),
            recall: Some(directory.recall.clone()),
            ..Config::new(flags.node, incarnation, numbered(addresses), seed)
        };
        let (mut replica, snapshot) = directory.read(config, now);
        let found = directory.disk.read().expect("the disk is intact");
        directory.disk.open(now, found, &mut Sometimes::default());
        if let Some(snapshot) = snapshot {
            replica.step(now, Input::SnapshotLoaded(Box::new(snapshot)));
        }
        self.process = Some(Process {
            replica,
            running,
            id: id::Process { incarnation, start: StartId::new(starts, seed as u32) },
            has_news: true,
            last_round: now,
            stop: None,
            driver: Driver::default(),
        });
    }

    /// Lets the node work until it is idle. Returns its messages, replies and events.
    pub(super) fn settle(&mut self, now: Instant) -> Effects {
        let mut all = Effects::default();
        let (Some(process), Some(directory)) = (&mut self.process, &mut self.directory) else {
            return all;
        };
        process.replica.step(now, Input::WallClock(UnixTime(self.clock_origin.0 + now.0)));
        let mut inputs = Vec::from_iter((now >= process.replica.deadline()).then_some(Input::Wake));
        loop {
            inputs.drain(..).for_each(|input| process.replica.step(now, input));
            let effects = process.replica.effects();
            if let Some(write) = effects.write {
                inputs.push(Input::Persisted(write.seq));
                directory.write(now, write);
            }
            if let Some(meta) = effects.load {
                let snapshot = directory.disk.read_snapshot(&meta).expect("it was just stored");
                inputs.push(Input::SnapshotLoaded(Box::new(snapshot)));
            }
            inputs.extend(effects.jobs.into_iter().map(|job| Input::JobDone(job.run())));
            inputs.extend(
                effects
                    .fetches
                    .into_iter()
                    .filter_map(|fetch| process.driver.fetch(fetch, usize::MAX)),
            );
            if let Some(recall) = effects.recall {
                directory.recall = *recall;
            }
            if let Some(stop) = effects.stop.filter(|it| process.stop.replace(*it) != Some(*it)) {
                process.report(Event::Stop(stop));
            }
            all.send.extend(effects.send);
            all.reply.extend(effects.reply);
            all.events.extend(effects.events);
            if inputs.is_empty() {
                break;
            }
        }
        let raft = process.replica.raft();
        process.has_news |= raft.inspect().holds() != directory.markers.record.holds;
        directory.has_data = raft.log().last_index().0 > 0;
        directory.is_permitted &= raft.inspect().known_commit().0 == 0;
        // A sole voter confirms itself, which proves nothing.
        directory.is_rolled_back &= raft.inspect().is_unconfirmed()
            || raft.leader().is_none_or(|leader| leader == raft.id());
        all
    }

    /// A backup of what the running node has applied.
    pub(super) fn back_up(&self) -> Backup {
        let replica = &self.process.as_ref().expect("the node runs").replica;
        let (index, store) = (replica.applied_index(), replica.store().clone());
        let term = replica.raft().log().term_at(index).expect("the log has the applied entry");
        let configuration = replica.raft().configuration().clone();
        let time = store.last_command_time();
        let meta = SnapshotMeta { last: EntryId { term, index }, time, configuration };
        let cluster = self.directory.as_ref().expect("the node runs").markers.cluster;
        Backup { cluster, snapshot: Snapshot { meta, store } }
    }
}

impl Process {
    pub(super) fn report(&mut self, event: Event) {
        self.running.report(event);
        self.has_news = true;
    }

    /// The fence, for a report to it.
    pub(super) fn fence(&mut self) -> &mut lifecycle::Fence {
        self.has_news = true;
        &mut self.running.fence
    }

    /// The incarnation of its cluster, once that has formed.
    pub(super) fn cluster(&self) -> Incarnation {
        self.replica.raft().inspect().cluster_incarnation()
    }
}
