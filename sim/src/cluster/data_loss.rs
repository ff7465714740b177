//! Disks that lose what they held, and the lives that begin after.

use crate::checker::Check;
use crate::cluster::Sim;
use crate::cluster::fault_atlas::Loss;
use crate::faults::Damage;
use crate::network::{Cargo, Place};
use crate::node::Node;
use crate::sometimes::Point;
use crate::trace::TraceEvent;
use raft_core::id::{EntryId, Incarnation, Index, NodeId, Process};
use raft_core::raft::disk::Durable;
use raft_core::raft::membership::Configuration;
use raft_core::raft::message::{Body, Message};
use raft_core::replica::{Envelope, PeerBody};
use raft_core::request::Request;

/// Lives of the founding are the numbers of their nodes; later ones come after this.
const FIRST_LATER_LIFE: u64 = 1_000;

impl Sim {
    /// Whether a node may lose all its data: [`Command::Wipe`](crate::Command::Wipe) does nothing where too few others remember it.
    pub fn may_wipe(&self, node: NodeId) -> bool {
        let place = self.place(node);
        self.may_begin_again(place) || self.may_lose(place, Loss::Noticed)
    }

    /// Whether it may be started as it always was, and not know that it had data. Where it might take the cluster for new
    /// and find others that do, it is told to join.
    fn may_begin_again(&self, place: usize) -> bool {
        self.nodes[place].is_told_founders && self.may_lose(place, Loss::Wiped)
    }

    /// A node loses its power and all its data, if it may.
    pub(super) fn wipe(&mut self, place: usize) -> Check {
        let as_before = self.may_begin_again(place);
        if !as_before && !self.may_lose(place, Loss::Noticed) {
            self.watch.sometimes.hit(Point::LossForbidden);
            return Ok(());
        }
        self.crash(place)?;
        self.watch.sometimes.hit_if(as_before, Point::FoundedAgain);
        self.lose_life(place, as_before);
        Ok(())
    }

    /// A node loses its power, and bytes of its disk change, if it may lose its data.
    pub(super) fn damage(&mut self, place: usize, damage: Damage, at: u32) -> Check {
        // Who was founded alone and is not alone any more refuses to start, and a person must remove it.
        let waits_for_ever = self.is_irreparable(place) && self.nodes.len() > 1;
        if waits_for_ever || !self.may_lose(place, Loss::Noticed) {
            self.watch.sometimes.hit(Point::LossForbidden);
            return Ok(());
        }
        self.crash(place)?;
        self.nodes[place].disk.damage(damage, at);
        Ok(())
    }

    pub(super) fn copy(&mut self, place: usize) -> Check {
        self.nodes[place].disk.keep_copy();
        Ok(())
    }

    /// A node loses its power and starts at once with an older copy of its directory, if somebody notices
    /// whom that matters to: one who knows a later start, or the leader that it had acknowledged more to.
    pub(super) fn put_back(&mut self, place: usize) -> Check {
        let node = &self.nodes[place];
        // Where nobody could fill it again, it would be up to a person to heed what the node says.
        let is_fit = !node.disk.is_damaged() && !self.is_irreparable(place);
        let Some(disk) = node.disk.put_back().filter(|_| is_fit) else { return Ok(()) };
        let Ok(found) = disk.look() else { return Ok(()) };
        let found = found.durable;
        let id = node.id;
        let is_told = self.is_told_that_it_is_a_copy(place, disk.starts() + 1);
        let allowed = if is_told {
            self.may_lose(place, Loss::Noticed)
        } else {
            // Votes are not taken back, and of what is taken back nothing is needed.
            self.checker.has_voted_as(id, found.hard_state)
                && self.checker.last_on_disk(id).index <= self.checker.committed()
                && self.may_lose(place, Loss::Entries(last(&found)))
        };
        if !allowed {
            self.watch.sometimes.hit(Point::LossForbidden);
            return Ok(());
        }
        self.crash(place)?;
        self.watch.sometimes.hit_if(is_told, Point::CopyFoundAtStart);
        self.watch.sometimes.hit_if(!is_told, Point::CopyNotFound);
        let from = &mut self.nodes[place].set_back_from;
        *from = self.checker.last_on_disk(id).max(*from);
        self.checker.set_back(id, &found);
        self.nodes[place].disk = disk;
        self.start(place)
    }

    /// Nothing can be relied on: the files are set aside, and another life begins that waits to be admitted.
    pub(super) fn start_anew(&mut self, place: usize, why: &str) -> Check {
        let node = Some(Place::Node(self.nodes[place].id));
        if self.is_irreparable(place) {
            self.trace.record(self.now, node, TraceEvent::StartRefused { reason: why.to_owned() });
            self.is_loss_told = true;
            return Ok(());
        }
        self.trace.record(self.now, node, TraceEvent::NewIncarnation { reason: why.to_owned() });
        self.lose_life(place, false);
        self.start(place)
    }

    /// Whether a node was founded alone, so that nobody could fill it again: native refuses to start then,
    /// and leaves everything as it is.
    fn is_irreparable(&self, place: usize) -> bool {
        self.nodes[place].is_told_founders && self.members.len() == 1
    }

    /// Whether too few nodes remember, so that nothing can be decided, nobody leads, and somebody has said why if
    /// anybody can: one who remembers, or one who refuses to start.
    pub(super) fn has_halted(&self) -> bool {
        let nobody_leads = !self.nodes.iter().any(Node::leads);
        let too_few = !self.has_well_quorum(&|node| self.nodes[self.place(node)].abandoned);
        // Who has no vote, as far as it knows, asks nobody and learns nothing. And it knows of a loss only by another life than
        // its log names: not of an older copy, nor of a founder whose life it was never told.
        let sees_it = |own: &Configuration, voter: NodeId| {
            let passes = |other| !own.is_stranger(other, self.nodes[self.place(other)].life());
            own.is_voter(voter) && !own.has_quorum(passes)
        };
        let could_tell = |now: &Configuration, voter: NodeId| {
            let replica = self.nodes[self.place(voter)].replica();
            replica.is_some_and(|replica| sees_it(replica.raft().configuration(), voter))
                && self.remembers(now, voter)
        };
        let nobody_can = !self
            .checker
            .configurations()
            .any(|now| now.all_voters().any(|voter| could_tell(now, voter)));
        nobody_leads && too_few && (self.is_loss_told || nobody_can)
    }

    /// Pre-votes for one term are asked for again and again, and an answer does not say when: one from a life that is over
    /// cannot be told from that of a life that has just begun.
    pub(super) fn note_late_answer(&mut self, envelope: &Envelope) {
        let Envelope { from, incarnation, to, body } = envelope;
        if let PeerBody::Raft(Message { body: Body::RequestVoteReply { campaign, .. }, .. }) = body
            && *incarnation != self.nodes[self.place(*from)].life()
        {
            let place = self.place(*to);
            let known = &mut self.nodes[place].misled_about;
            *known = (*known).max(*campaign);
        }
    }

    fn lose_life(&mut self, place: usize, is_founder: bool) {
        self.counters.lives_lost += 1;
        let life = Incarnation(FIRST_LATER_LIFE + self.counters.lives_lost);
        let node = &mut self.nodes[place];
        node.disk = node.disk.wiped(life, is_founder);
        node.set_back_from = EntryId::default();
        self.checker.wiped(node.id, life);
    }

    /// A message has come from one node to another: whether the one is told that its directory is an older
    /// copy. Nodes tell when they connect, so this is about processes that run now.
    pub(super) fn is_older_copy(&mut self, from: NodeId, to: NodeId, start: u64) -> bool {
        let sender = &self.nodes[self.place(from)];
        if !sender.is_up() || sender.starts != start {
            return false;
        }
        let process = sender.process();
        let place = self.place(to);
        let is_copy = self.nodes[place].refuses(from, process);
        if !is_copy {
            self.nodes[place].seats.insert(from, process);
        }
        is_copy
    }

    /// A node that runs has been told that its directory is an older copy.
    pub(super) fn begin_anew(&mut self, node: NodeId) -> Check {
        let place = self.place(node);
        self.watch.sometimes.hit(Point::CopyFoundLater);
        self.crash(place)?;
        self.start_anew(place, Process::OLDER_COPY)
    }

    /// The disk of a node does what it does when there is nothing to write.
    pub(super) fn rest(&mut self, place: usize) {
        let node = &mut self.nodes[place];
        // The reserve is not for marks, and who stands still makes none.
        if !node.disk_is_full && !node.is_paused() {
            node.disk.rest(self.now, &mut self.watch.sometimes);
        }
    }

    /// Whether the operator wants this still: not when all is healed, and not when too few remember.
    pub(super) fn is_wanted_still(&self, cargo: &Cargo) -> bool {
        match cargo {
            Cargo::Request { request: Request::Change { change, .. }, .. } => {
                !self.ending && self.may_change(change)
            }
            _ => !self.ending,
        }
    }
}

/// The last entry of a log.
fn last(found: &Durable) -> EntryId {
    let base = found.snapshot.as_ref().map(|meta| meta.last).unwrap_or_default();
    let entry = found.entries.last().map(|entry| EntryId {
        term: entry.term,
        index: Index(base.index.0 + found.entries.len() as u64),
    });
    entry.unwrap_or(base)
}
