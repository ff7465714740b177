//! One node of the model: the real core, its disk, and the driver that feeds it inputs. Each input
//! is followed by the checks in `checks`.

pub(crate) mod checks;

use crate::explore::chain::{ChainId, Chains};
use crate::explore::disk::{Disk, PendingWrite, StoredSnapshot};
use crate::explore::fingerprint::Origin;
use crate::explore::node::checks::PriorState;
use crate::explore::violation::{Check, violation};
use raft_kv_consensus::{
    self as raft, Change, Chunk, Config, ConfirmedRead, Durable, Envelope, Event, Goal, Hint,
    Member, Raft, Role,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{Incarnation, Index, NodeId, WriteSeq};
use raft_kv_protocol::time::Instant;
use std::time::Duration;

/// Both the heartbeat interval and the election timeout. A leader steps down after two heartbeats
/// without a response.
const STEP: Duration = Duration::from_secs(1);

/// The assumed clock drift when read leases are enabled. Any small value works.
const LEASE_DRIFT_PERCENT: u32 = 1;

/// A node and its disk.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    config: Config,
    pub(crate) raft: Raft,
    pub(crate) disk: Disk,
    /// The latest snapshot.
    snapshot_data: Option<StoredSnapshot>,
    history: History,
    now: Instant,
    /// The number of restarts.
    starts: u64,
    /// The latest write submitted to the disk.
    submitted: WriteSeq,
    /// Whether it has processed batched inputs whose output has not been collected yet.
    pub(crate) needs_flush: bool,
}

/// A log as a list of prefix ids.
#[derive(Clone, Debug, Default)]
struct History {
    base: Index,
    /// The id of the prefix that ends at `base`, then one id for each later entry.
    chains: Vec<ChainId>,
}

/// An input to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Input {
    /// A message is delivered.
    Deliver(PacketId),
    /// The clock advances to the node's deadline, and the node is woken.
    Timeout,
    /// The clock advances to the node's deadline, but the node is not woken yet.
    LateWake,
    /// The clock advances by this many microseconds.
    Pass(u64),
    /// The oldest write in flight becomes durable.
    Synced,
    /// The node crashes and restarts.
    Crash {
        /// The number of unsynced writes that survive, oldest first.
        kept: u8,
    },
    /// A client writes this value.
    Write(u8),
    /// A client starts a read with this token.
    Read(u8),
    /// The log is compacted.
    Snapshot,
    /// An operator removes this node if it is a member, and otherwise adds it.
    Change(NodeId),
    /// An operator replaces a voter through a joint configuration.
    Replace {
        /// The voter to remove.
        node: NodeId,
        /// The node to add.
        by: NodeId,
    },
    /// An operator transfers leadership to this node.
    Transfer(NodeId),
    /// The disk becomes full (`true`) or regains free space (`false`).
    DiskFull(bool),
    /// The node restarts with an empty disk, as a new incarnation.
    Wipe,
    /// The output of earlier batched inputs is collected.
    Flush,
}

/// How the driver handles the output of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Handling {
    /// Disk writes become durable at once, unless an earlier write is still in flight.
    Immediate,
    /// Disk writes stay in flight.
    SlowDisk,
    /// The output is collected together with that of the next input.
    Batched,
}

/// The id of an interned message.
pub(crate) type PacketId = u32;

/// A message in flight.
pub(crate) type Packet = Envelope;

/// The output of a node after an input.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    pub(crate) sent: Vec<Packet>,
    pub(crate) reads: Vec<ConfirmedRead>,
    pub(crate) events: Vec<Event>,
    pub(crate) wrote: bool,
}

impl Node {
    /// A node that has never run. Only an initial member is configured with the initial members.
    pub(crate) fn new(id: NodeId, initial_members: u8, leases: bool) -> Self {
        let initial_members = 1..=u64::from(initial_members);
        let members = if initial_members.contains(&id.0) {
            initial_members.map(|id| member(NodeId(id))).collect()
        } else {
            Vec::new()
        };
        let mut config = Config::new(id, Incarnation(1), members, seed(id, 0));
        let Config { timing, limits, .. } = &mut config;
        (timing.election_timeout_min, timing.election_timeout_max) = (STEP, STEP);
        (timing.heartbeat_interval, timing.batch_delay) = (STEP, Duration::ZERO);
        timing.read_lease_drift_percent = leases.then_some(LEASE_DRIFT_PERCENT);
        (limits.log_keep_entries, limits.writes_max) = (0, 2);
        let disk = Disk::default();
        let now = Instant(0);
        let raft = Raft::restore(config.clone(), Durable::default(), now).expect("valid settings");
        let history = History { base: Index(0), chains: vec![0] };
        let (starts, submitted) = (0, WriteSeq(0));
        Self {
            config,
            raft,
            disk,
            snapshot_data: None,
            history,
            now,
            starts,
            submitted,
            needs_flush: false,
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        self.config.id
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        self.config.incarnation
    }

    pub(crate) fn leads(&self) -> bool {
        matches!(self.raft.role(), Role::Leader(_))
    }

    /// The time until the node's deadline, in microseconds.
    pub(crate) fn until_deadline_us(&self) -> u64 {
        self.raft.deadline().0.saturating_sub(self.now.0)
    }

    /// The id of the log prefix that ends at `index`, or `None` if `index` is outside the log.
    pub(crate) fn chain_at(&self, index: Index) -> Option<ChainId> {
        self.history.chains.get(index.0.checked_sub(self.history.base.0)? as usize).copied()
    }

    /// The node's state as `Debug` text, and the origin for normalizing its times and write
    /// numbers.
    pub(crate) fn debug_state(&self) -> (String, Origin) {
        let Self { raft, disk, snapshot_data, submitted, needs_flush, .. } = self;
        let origin = Origin {
            now_us: self.now.0,
            past_us_max: 2 * STEP.as_micros() as u64,
            has_leases: self.config.timing.read_lease_drift_percent.is_some(),
            submitted: submitted.0,
            durable: disk.in_flight.front().map_or(*submitted, |write| write.out.seq.prev()).0,
        };
        let incarnation = self.config.incarnation;
        (format!("{raft:?} {incarnation:?} {disk:?} {snapshot_data:?} {needs_flush}"), origin)
    }

    /// Processes one input and runs the single-node checks.
    pub(crate) fn step<'a>(
        &mut self,
        input: Input,
        handling: Handling,
        packet: impl Fn(PacketId) -> &'a Packet,
        chains: &mut Chains,
    ) -> Check<Effects> {
        let before = PriorState::of(self);
        let mut effects = Effects::default();
        let now = self.now;
        match input {
            Input::Deliver(id) => self.deliver(packet(id).clone())?,
            Input::Timeout => {
                self.now = now.max(self.raft.deadline());
                self.raft.step(self.now, raft::Input::Wake);
            }
            Input::LateWake => self.now = now.max(self.raft.deadline()),
            Input::Pass(us) => self.now = now + Duration::from_micros(us),
            Input::Synced => {
                if let Some(seq) = self.disk.sync()? {
                    self.raft.step(now, raft::Input::Persisted(seq));
                }
            }
            Input::Crash { kept } => {
                for _ in 0..kept {
                    self.disk.sync()?;
                }
                self.disk.in_flight.clear();
                self.restart(chains)?;
                before.check_restart(self)?;
                return Ok(effects);
            }
            Input::Wipe => {
                self.disk = Disk::default();
                // A wiped node must join the cluster, not bootstrap it again.
                self.config.initial_members.clear();
                self.config.incarnation.0 += 1;
                self.restart(chains)?;
                return Ok(effects);
            }
            Input::Write(value) => {
                // A rejected proposal changes nothing.
                let _ = self.raft.propose(now, vec![value]);
            }
            Input::Read(token) => {
                let _ = self.raft.read(now, u64::from(token));
            }
            Input::Snapshot => {
                let applied = self.raft.take_committed().last();
                if let Some(meta) = self.raft.compact(now, applied) {
                    let chain =
                        self.chain_at(meta.last.index).expect("committed entries are in the log");
                    self.snapshot_data = Some((meta, chain));
                }
            }
            Input::Change(node) => {
                let change = if self.raft.configuration().members.contains_key(&node) {
                    Change::Remove(node)
                } else {
                    Change::Add { member: member(node), goal: Goal::Vote }
                };
                let _ = self.raft.change(now, &change);
            }
            Input::Replace { node, by } => {
                let _ = self.raft.change(now, &Change::Replace { node, by: member(by) });
            }
            Input::Transfer(to) => {
                let _ = self.raft.transfer(now, Some(to));
            }
            Input::DiskFull(is_full) => {
                self.raft.step(now, raft::Input::Hint(Hint::DiskFull(is_full)));
            }
            Input::Flush => {}
        }
        self.update_history(chains);
        if handling == Handling::Batched {
            self.needs_flush = true;
        } else {
            self.flush(handling, chains, &mut effects)?;
        }
        before.check(self)?;
        Ok(effects)
    }

    /// Collects and executes the core's output.
    fn flush(&mut self, handling: Handling, chains: &mut Chains, effects: &mut Effects) -> Check {
        self.needs_flush = false;
        while let Some(output) = self.raft.output() {
            for wanted in output.chunks {
                if let Some((meta, chain)) = &self.snapshot_data
                    && meta.last == wanted.last
                {
                    let data = Bytes::copy_from_slice(&chain.to_le_bytes());
                    self.raft
                        .step(self.now, raft::Input::Chunk { request: wanted, data, done: true });
                }
            }
            for packet in output.messages {
                checks::check_send(self, packet.to, &packet.message)?;
                effects.sent.push(packet);
            }
            effects.reads.extend(output.reads);
            effects.events.extend(output.events);
            let Some(out) = output.write else { continue };
            effects.wrote = true;
            self.submitted = out.seq;
            let snapshot_data = self.snapshot_data.clone().filter(|_| out.snapshot.is_some());
            let index = |position| Index(out.first.0 + position as u64);
            let chain =
                |position| self.chain_at(index(position)).expect("written entries are in the log");
            let prefixes = (0..out.entries.len()).map(chain).collect();
            self.disk.in_flight.push_back(PendingWrite { out, snapshot_data, prefixes });
            if handling == Handling::SlowDisk || self.disk.in_flight.len() > 1 {
                continue;
            }
            if let Some(seq) = self.disk.sync()? {
                self.raft.step(self.now, raft::Input::Persisted(seq));
                self.update_history(chains);
            }
        }
        Ok(())
    }

    fn restart(&mut self, chains: &mut Chains) -> Check {
        self.snapshot_data = self.disk.snapshot.clone();
        self.starts += 1;
        self.config.seed = seed(self.id(), self.starts);
        let meta = self.snapshot_data.as_ref().map(|(meta, _)| meta.clone());
        let Disk { hard_state, commit, .. } = self.disk;
        let durable = Durable {
            hard_state,
            snapshot: meta,
            entries: self.disk.read()?,
            commit,
            ..Durable::default()
        };
        self.raft = Raft::restore(self.config.clone(), durable, self.now)
            .map_err(|error| violation("Disk", error.to_string()))?;
        if self.raft.inspect().is_loading() {
            self.raft.step(self.now, raft::Input::Loaded(self.raft.snapshot_last()));
        }
        self.submitted = WriteSeq(0);
        self.needs_flush = false;
        self.update_history(chains);
        Ok(())
    }

    /// Delivers a message, and loads the snapshot in it at once. That always fits one chunk.
    fn deliver(&mut self, packet: Packet) -> Check {
        let mut received = None;
        self.raft.step_verifying(self.now, raft::Input::Message(packet), |chunk| {
            received = Some(chunk.clone());
            true
        });
        let Some(Chunk { meta, data, .. }) = received else { return Ok(()) };
        let chain = data.as_ref().try_into().map(ChainId::from_le_bytes).map_err(|_| {
            violation(
                "Snapshots",
                format!("the snapshot up to {} has invalid data {data:?}", meta.last),
            )
        })?;
        self.raft.step(self.now, raft::Input::Loaded(self.raft.snapshot_last()));
        self.snapshot_data = Some((meta, chain));
        Ok(())
    }

    /// Recomputes `history` from the log.
    fn update_history(&mut self, chains: &mut Chains) {
        let log = self.raft.log();
        let base = log.base();
        let from_snapshot = self.snapshot_data.as_ref().filter(|(meta, _)| meta.last == base);
        let at_base = match from_snapshot {
            Some((_, chain)) => *chain,
            None => self.chain_at(base.index).unwrap_or_default(),
        };
        let mut ids = vec![at_base];
        for index in base.index.next().0..=log.last_index().0 {
            let entry = log.entry(Index(index)).expect("a log has no gaps");
            ids.push(chains.after(ids[ids.len() - 1], entry));
        }
        self.history = History { base: base.index, chains: ids };
    }
}

/// A member with the node's first incarnation.
fn member(id: NodeId) -> Member {
    Member { id, address: id.to_string(), incarnation: Incarnation(1) }
}

/// The core mixes the node id into its seed. This cancels the id out, so that nodes stay symmetric,
/// and mixes in the restart count, so that a restarted node draws new numbers.
fn seed(id: NodeId, starts: u64) -> u64 {
    id.0.rotate_left(32) ^ starts
}
