//! Faults that destroy data (wipes, corruption, restored backups), and the new incarnations that
//! follow. The [`FaultAtlas`](super::fault_atlas::FaultAtlas) decides when they are allowed.

use crate::checker::{Check, CheckFailure, Exemption};
use crate::cluster::fault_atlas::Loss;
use crate::cluster::state::Cluster;
use crate::disk::Disk;
use crate::faults::CorruptionKind;
use crate::network::Endpoint;
use crate::node::Node;
use crate::random::mix;
use crate::sometimes::Point;
use crate::trace::TraceEvent;
use raft_kv_consensus::{Body, Configuration, Durable, Message};
use raft_kv_protocol::id::{EntryId, Incarnation, Index, NodeId};
use raft_kv_replica::lifecycle::Event;
use raft_kv_replica::{Envelope, PeerBody};

/// A node's first incarnation equals its ID. Later incarnations are numbered upwards from here.
const LATER_INCARNATIONS_BASE: u64 = 1_000;

impl Cluster {
    /// Returns whether the atlas allows [`Cluster::wipe`] for this node.
    pub(crate) fn may_wipe(&self, node: NodeId) -> bool {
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
        let disk = &mut self.nodes[index].disk;
        let is_aimed = corruption == CorruptionKind::FlipBit && selector % 2 == 1;
        if is_aimed && let Some(disk) = disk.with_corrupt_last_record(selector) {
            let is_allowed = self.roll_back(index, disk, true)?;
            self.coverage.sometimes.hit_if(is_allowed, Point::LastRecordCorrupt);
        } else {
            disk.corrupt(corruption, selector);
        }
        Ok(())
    }

    pub(super) fn back_up(&mut self, index: usize) -> Check {
        self.nodes[index].disk.take_backup();
        Ok(())
    }

    /// Crashes a node and restarts it from its backup, which was copied or is restored in place.
    pub(super) fn restore_backup(&mut self, index: usize) -> Check {
        let node = &self.nodes[index];
        let backup = node.disk.restore_backup().filter(|_| !node.disk.is_corrupt());
        let Some(mut disk) = backup else { return Ok(()) };
        let is_copied = mix(self.options.seed ^ self.counters.crashes).is_multiple_of(4);
        if is_copied {
            disk.mark_as_copy();
        }
        let is_stale = self.atlas().is_stale_start_detected(index, disk.starts() + 1);
        if self.roll_back(index, disk, is_copied || is_stale)? {
            self.coverage.sometimes.hit(match (is_stale, is_copied) {
                (true, _) => Point::StaleBackupDetectedAtStart,
                (false, true) => Point::CopyStartedUnconfirmed,
                (false, false) => Point::StaleBackupUndetected,
            });
        }
        Ok(())
    }

    /// Crashes a node and restarts it from an earlier `disk` of the same incarnation, if the atlas
    /// allows that. Returns whether it does.
    fn roll_back(
        &mut self,
        index: usize,
        disk: Disk,
        is_noticed: bool,
    ) -> Result<bool, CheckFailure> {
        // If no other node could supply the data again, recovery would need a human.
        let found = disk.read().ok().filter(|_| !self.is_irreparable(index));
        let Some(found) = found.map(|found| found.durable) else { return Ok(false) };
        let (id, atlas) = (self.nodes[index].id, self.atlas());
        let last = last_entry(&found);
        let loss = if is_noticed { Loss::Unconfirmed(last) } else { Loss::RolledBack(last) };
        // No vote or acknowledgement may be undone that a candidate or a leader might still count.
        let is_allowed = (self.checker.has_hard_state(id, found.hard_state)
            || (is_noticed && atlas.are_elections_over(index)))
            && self.checker.last_on_disk(id).index <= self.checker.committed()
            && atlas.may_lose(index, loss);
        if !is_allowed {
            self.coverage.sometimes.hit(Point::LossForbidden);
            return Ok(false);
        }
        self.crash(index)?;
        // The earlier disk has less of a backfill.
        self.nodes[index].undo.iter_mut().for_each(|(_, undo)| undo.backfilled = None);
        let from = &mut self.nodes[index].last_before_rollback;
        *from = self.checker.last_on_disk(id).max(*from);
        self.checker.on_restore(id, &found);
        self.nodes[index].replace_disk(disk);
        self.start(index).map(|()| true)
    }

    /// Restarts a node with corrupt data as an unadmitted incarnation, if it decides on that.
    pub(super) fn start_new_incarnation(&mut self, index: usize, reason: &str) -> Check {
        let (node, reason) = (Some(Endpoint::Node(self.nodes[index].id)), reason.to_owned());
        if self.decide(index, None, None).is_err() {
            self.trace.record(self.now, node, TraceEvent::StartRefused { reason });
            self.is_loss_reported = true;
            return Ok(());
        }
        self.trace.record(self.now, node, TraceEvent::NewIncarnation { reason });
        self.reset_incarnation(index, false);
        self.start(index)
    }

    /// Returns whether the node bootstrapped a single-node cluster, so that no peer can restore its
    /// data. A native node then refuses to start and leaves its files untouched.
    pub(super) fn is_irreparable(&self, index: usize) -> bool {
        self.nodes[index].has_initial_members && self.members.len() == 1
    }

    /// Returns whether the cluster has halted correctly after a majority lost its data: there is no
    /// leader, and the loss was reported if any node was able to detect it.
    pub(crate) fn has_halted(&self) -> bool {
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
        node.replace_disk(node.disk.wiped(incarnation, is_initial_member));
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

    /// Tells a running node that `peer` takes its directory for stale.
    pub(super) fn report_stale_directory(&mut self, node: NodeId, peer: NodeId) -> Check {
        self.coverage.sometimes.hit(Point::StaleBackupDetectedLater);
        self.reconsider(self.index_of(node), Some(Event::OlderCopy(peer)))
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
