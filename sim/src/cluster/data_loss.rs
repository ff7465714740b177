//! Faults that destroy data (wipes, corruption, restored backups), and the new incarnations that
//! follow. The [`FaultAtlas`](super::fault_atlas::FaultAtlas) decides when they are allowed.

use crate::checker::{Check, Exemption, Property, ensure};
use crate::cluster::Sim;
use crate::cluster::fault_atlas::Loss;
use crate::faults::CorruptionKind;
use crate::network::Endpoint;
use crate::node::Node;
use crate::sometimes::Point;
use crate::trace::TraceEvent;
use raft_kv_core::id::{EntryId, Incarnation, Index, NodeId, Process};
use raft_kv_core::raft::{Body, Configuration, Durable, Message};
use raft_kv_core::replica::{Envelope, PeerBody};

/// A node's first incarnation equals its ID. Later incarnations are numbered upwards from here.
const LATER_INCARNATIONS_BASE: u64 = 1_000;

impl Sim {
    /// Returns whether [`Command::Wipe`](crate::Command::Wipe) would take effect on this node. It
    /// is ignored if too few other nodes still have the data.
    pub fn may_wipe(&self, node: NodeId) -> bool {
        let index = self.index_of(node);
        self.may_bootstrap_again(index) || self.atlas().may_lose(index, Loss::Detected)
    }

    /// Returns whether a wiped node may restart with its original initial-member list. If it could
    /// form a second cluster that way, it is restarted as a joining node instead.
    fn may_bootstrap_again(&self, index: usize) -> bool {
        self.nodes[index].has_initial_members && self.atlas().may_lose(index, Loss::Wiped)
    }

    /// Crashes a node and erases its disk, if the atlas allows it.
    pub(super) fn wipe(&mut self, index: usize) -> Check {
        let bootstraps = self.may_bootstrap_again(index);
        if !bootstraps && !self.atlas().may_lose(index, Loss::Detected) {
            self.coverage.sometimes.hit(Point::LossForbidden);
            return Ok(());
        }
        self.crash(index)?;
        self.coverage.sometimes.hit_if(bootstraps, Point::BootstrappedAgain);
        self.reset_incarnation(index, bootstraps);
        Ok(())
    }

    /// Crashes a node and corrupts its disk, if the atlas allows it.
    pub(super) fn corrupt_disk(
        &mut self,
        index: usize,
        corruption: CorruptionKind,
        selector: u32,
    ) -> Check {
        // A node that bootstrapped alone refuses to start after corruption, even if the cluster has
        // grown since. Only a human could remove it.
        let needs_human = self.is_irreparable(index) && self.nodes.len() > 1;
        if needs_human || !self.atlas().may_lose(index, Loss::Detected) {
            self.coverage.sometimes.hit(Point::LossForbidden);
            return Ok(());
        }
        self.crash(index)?;
        self.nodes[index].disk.corrupt(corruption, selector);
        Ok(())
    }

    pub(super) fn back_up(&mut self, index: usize) -> Check {
        self.nodes[index].disk.take_backup();
        Ok(())
    }

    /// Crashes a node and restarts it from its backup. This is allowed only if the rollback will be
    /// detected where it matters: by a peer that has seen a later start of the node, or by the
    /// leader to which the node had acknowledged more entries.
    pub(super) fn restore_backup(&mut self, index: usize) -> Check {
        let node = &self.nodes[index];
        // If no other node could supply the data again, recovery would need a human.
        let is_eligible = !node.disk.is_corrupt() && !self.is_irreparable(index);
        let Some(disk) = node.disk.restore_backup().filter(|_| is_eligible) else { return Ok(()) };
        let Ok(found) = disk.read() else { return Ok(()) };
        let found = found.durable;
        let id = node.id;
        let is_detected = self.atlas().is_stale_start_detected(index, disk.starts() + 1);
        let allowed = if is_detected {
            self.atlas().may_lose(index, Loss::Detected)
        } else {
            // An undetected rollback must not undo a vote or remove uncommitted entries, whose
            // acknowledgements a leader might still count.
            self.checker.has_hard_state(id, found.hard_state)
                && self.checker.last_on_disk(id).index <= self.checker.committed()
                && self.atlas().may_lose(index, Loss::RolledBack(last_entry(&found)))
        };
        if !allowed {
            self.coverage.sometimes.hit(Point::LossForbidden);
            return Ok(());
        }
        self.crash(index)?;
        self.coverage.sometimes.hit_if(is_detected, Point::StaleBackupDetectedAtStart);
        self.coverage.sometimes.hit_if(!is_detected, Point::StaleBackupUndetected);
        let from = &mut self.nodes[index].last_before_rollback;
        *from = self.checker.last_on_disk(id).max(*from);
        self.checker.on_restore(id, &found);
        self.nodes[index].disk = disk;
        self.start(index)
    }

    /// Discards the node's untrustworthy data and restarts it as an unadmitted incarnation.
    pub(super) fn start_new_incarnation(&mut self, index: usize, reason: &str) -> Check {
        let node = Some(Endpoint::Node(self.nodes[index].id));
        if self.is_irreparable(index) {
            self.trace.record(
                self.now,
                node,
                TraceEvent::StartRefused { reason: reason.to_owned() },
            );
            self.is_loss_reported = true;
            return Ok(());
        }
        self.trace.record(self.now, node, TraceEvent::NewIncarnation { reason: reason.to_owned() });
        self.reset_incarnation(index, false);
        self.start(index)
    }

    /// Returns whether the node bootstrapped a single-node cluster, so that no peer can restore its
    /// data. A native node then refuses to start and leaves its files untouched.
    fn is_irreparable(&self, index: usize) -> bool {
        self.nodes[index].has_initial_members && self.members.len() == 1
    }

    /// Returns whether the cluster has halted correctly after a majority lost its data: there is no
    /// leader, and the loss was reported if any node was able to detect it.
    pub(super) fn has_halted(&self) -> bool {
        let atlas = self.atlas();
        let no_leader = !self.nodes.iter().any(Node::is_leader);
        let no_quorum = !atlas.has_intact_quorum(&|node| self.nodes[self.index_of(node)].abandoned);
        // Only a node that believes it is a voter campaigns, and so learns of the loss. It detects
        // a loss only as an incarnation that differs from its configuration, so it misses restored
        // backups and initial members whose incarnation it never learned.
        let sees_loss = |own: &Configuration, voter: NodeId| {
            let looks_intact =
                |other| !own.is_unadmitted(other, self.nodes[self.index_of(other)].incarnation());
            own.is_voter(voter) && !own.has_quorum(looks_intact)
        };
        let can_report = |configuration: &Configuration, voter: NodeId| {
            let replica = self.nodes[self.index_of(voter)].replica();
            replica.is_some_and(|replica| sees_loss(replica.raft().configuration(), voter))
                && atlas.is_intact(configuration, voter)
        };
        let is_undetectable = !self.checker.configurations().any(|configuration| {
            configuration.all_voters().any(|voter| can_report(configuration, voter))
        });
        no_leader
            && no_quorum
            && (self.is_loss_reported
                || Exemption::UndetectableQuorumLoss.applies_if(is_undetectable))
    }

    /// Records a vote response from an incarnation that has since ended. Pre-votes for one term are
    /// retried and responses carry no timestamp, so the recipient may take the old incarnation for
    /// the current one and report a quorum loss that is not real.
    pub(super) fn record_stale_vote_response(&mut self, envelope: &Envelope) {
        let Envelope { from, incarnation, to, body } = envelope;
        if let PeerBody::Raft(Message {
            body: Body::RequestVoteReply { election_term, .. }, ..
        }) = body
            && *incarnation != self.nodes[self.index_of(*from)].incarnation()
        {
            let index = self.index_of(*to);
            let known = &mut self.nodes[index].stale_response_term;
            *known = (*known).max(*election_term);
        }
    }

    /// Erases the node's disk and assigns it a new incarnation.
    fn reset_incarnation(&mut self, index: usize, is_initial_member: bool) {
        self.counters.incarnations_lost += 1;
        let incarnation = Incarnation(LATER_INCARNATIONS_BASE + self.counters.incarnations_lost);
        let node = &mut self.nodes[index];
        node.disk = node.disk.wiped(incarnation, is_initial_member);
        node.last_before_rollback = EntryId::default();
        node.is_undersized = self
            .options
            .storage
            .as_ref()
            .is_some_and(|storage| storage.replacements_lack.is_some());
        self.checker.on_wipe(node.id, incarnation);
    }

    /// Models the connection handshake when a message arrives. Returns whether `to` rejects `from`
    /// for running on a stale data directory. Only processes that are still running can connect.
    pub(super) fn is_stale_sender(&mut self, from: NodeId, to: NodeId, start: u64) -> bool {
        let sender = &self.nodes[self.index_of(from)];
        if !sender.is_up() || sender.starts != start {
            return false;
        }
        let process = sender.process();
        let index = self.index_of(to);
        let is_stale = self.nodes[index].rejects(from, process);
        if !is_stale {
            self.nodes[index].peer_processes.insert(from, process);
        }
        is_stale
    }

    /// Restarts a running node as a new incarnation after a peer reported its directory as stale.
    pub(super) fn restart_stale_node(&mut self, node: NodeId) -> Check {
        let index = self.index_of(node);
        self.coverage.sometimes.hit(Point::StaleBackupDetectedLater);
        self.crash(index)?;
        self.start_new_incarnation(index, Process::OLDER_COPY)
    }

    /// Acts as the operator if the node has stopped as superseded, and restarts it empty. With only
    /// one cluster, that may happen only to a wiped node whose log ends before the bootstrap entry.
    pub(super) fn replace_if_superseded(&mut self, index: usize) -> Check {
        let node = &self.nodes[index];
        if !node.replica().is_some_and(|replica| replica.raft().inspect().is_superseded()) {
            return Ok(());
        }
        let (id, incarnation) = (node.id, node.incarnation());
        let is_voter = |configuration: &Configuration| {
            configuration.is_voter(id) && configuration.incarnation_of(id) == incarnation
        };
        let is_voter = self.checker.configurations().any(is_voter);
        ensure(!is_voter, Property::Membership, || {
            format!("voter {id} mistakes its own cluster for an older one")
        })?;
        self.crash(index)?;
        self.reset_incarnation(index, false);
        self.start(index)
    }

    /// Lets the node's disk catch up on its idle-time work: deleting old files and marking the log.
    pub(super) fn idle_disk(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        // Marks may not use the reserve of a full disk, and a paused node writes none.
        if !node.disk_is_full && !node.is_paused() {
            node.disk.run_idle_work(self.now, &mut self.coverage.sometimes);
        }
    }
}

/// Returns the ID of the last entry in the recovered log, or that of the snapshot if it is empty.
fn last_entry(found: &Durable) -> EntryId {
    let base = found.snapshot.as_ref().map(|meta| meta.last).unwrap_or_default();
    let entry = found.entries.last().map(|entry| EntryId {
        term: entry.term,
        index: Index(base.index.0 + found.entries.len() as u64),
    });
    entry.unwrap_or(base)
}
