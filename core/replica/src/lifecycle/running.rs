//! A node whose replica runs, whether it is held or not.

use crate::lifecycle::decision::{Awaited, Decision, Refusal, decide};
use crate::lifecycle::directory::{Bootstrap, Directory, Flags, Record};
use crate::lifecycle::evidence::{Answer, announcements, is_working, weigh};
use crate::lifecycle::fence::Fence;
use crate::lifecycle::restart::Restart;
use crate::lifecycle::survivors::successor_record;
use crate::{Input, Standing, Stop};
use raft_kv_consensus::Hold;
use raft_kv_protocol::announcement::Succession;
use raft_kv_protocol::id::{Incarnation, NodeId};
use raft_kv_protocol::recovery::{Contact, Order, Report};
use raft_kv_protocol::wire::RestoreOrder;
use std::collections::BTreeSet;

/// Something that has happened to a running node. News of other clusters go to its [`Fence`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// This peer says that it has seen a later start of the node's data directory.
    OlderCopy(NodeId),
    /// The replica [cannot go on](crate::Effects::stop).
    Stop(Stop),
    /// The snapshot cannot be loaded, for this reason.
    Corrupt(String),
    /// The log cannot be applied while it is loaded, because an entry compares a corrupt value.
    CorruptValue,
    /// The disk has no room for the snapshot that the node is receiving.
    NoSpace,
    /// The committed configuration of another member has dropped this node.
    Removed,
    /// An operator has run `init`.
    Permitted,
    /// A client has uploaded a backup, and has committed this order.
    Uploaded(Box<RestoreOrder>),
}

/// What the driver of a [`Running`] node does. It carries these out in their order.
#[derive(Clone, Debug)]
pub enum Action {
    /// It steps this input, which holds the replica or lifts a hold.
    Step(Box<Input>),
    /// It durably replaces the record.
    Store(Box<Record>),
    /// It stores where the cluster came from, which the node has learned from a fellow member.
    StoreSuccession(Succession),
    /// It tells the operator what the empty node now waits for.
    Wait(Awaited),
    /// It stops the replica, and starts again.
    Restart(Restart),
    /// It stops the replica, and exits.
    Exit(Refusal),
}

/// A node that has opened its data directory.
#[derive(Clone, Debug)]
pub struct Running {
    /// Its contact with the nodes to which it has no link.
    pub fence: Fence,
    started: Decision,
    events: Vec<Event>,
    /// What the operator's orders have led to since the last poll.
    ordered: Vec<Action>,
    /// What the driver has been told.
    stored: Record,
    has_stored_succession: bool,
    awaited: Option<Awaited>,
}

impl Running {
    /// A node that has `started` with this decision. A [`Start`](super::Start) creates it.
    pub fn new(flags: Flags, directory: Directory, started: Decision) -> Self {
        Self {
            stored: directory.record.clone(),
            has_stored_succession: directory.succession.is_some(),
            fence: Fence::new(flags, directory, started == Decision::Resume),
            started,
            events: Vec::new(),
            ordered: Vec::new(),
            awaited: None,
        }
    }

    /// Notes an event for the next [poll](Self::poll).
    pub fn report(&mut self, event: Event) {
        if !self.events.contains(&event) {
            self.events.push(event);
        }
    }

    /// Decides again. The driver calls this after each event, order, round and announcement, and
    /// when the replica's holds have changed. `local` is what it has found out on its own machine.
    pub fn poll(&mut self, standing: &Standing, local: Vec<Answer>) -> Vec<Action> {
        let mut answers = self.fence.answers();
        answers.extend(local);
        let Fence { flags, directory, .. } = &mut self.fence;

        // The replica finds and lifts the holds within its cluster, and the record all others.
        let by_other = directory.record.hold_by_other();
        directory.record.holds = standing.holds;
        for hold in [Hold::Refused, Hold::Replaced] {
            directory.record.holds.set(hold, by_other == Some(hold));
        }
        weigh(flags, directory, standing, &answers);
        let mut actions = Vec::new();
        for hold in [Hold::Refused, Hold::Replaced] {
            match (standing.holds.contains(hold), directory.record.holds.contains(hold)) {
                (false, true) => actions.push(Action::Step(Box::new(Input::Hold(hold)))),
                // A node that is about to restart must not take part before it has asked again.
                (true, false) if self.ordered.is_empty() => {
                    actions.push(Action::Step(Box::new(Input::Lift(hold))));
                }
                _ => {}
            }
        }
        if directory.record != self.stored {
            self.stored = directory.record.clone();
            actions.push(Action::Store(Box::new(self.stored.clone())));
        }
        if let Some(succession) =
            directory.succession.as_ref().filter(|_| !self.has_stored_succession)
        {
            self.has_stored_succession = true;
            actions.push(Action::StoreSuccession(succession.clone()));
        }

        actions.append(&mut self.ordered);
        let is_permitted = self.events.contains(&Event::Permitted);
        for event in std::mem::take(&mut self.events) {
            actions.extend(self.on_event(standing, event));
        }
        actions.extend(self.successor(&answers).map(Restart::Empty).map(Action::Restart));
        actions.extend(self.reconsider(standing, answers, is_permitted));
        actions
    }

    fn on_event(&mut self, standing: &Standing, event: Event) -> Option<Action> {
        let restart = match event {
            Event::OlderCopy(peer) => {
                Restart::OlderCopy { is_doubted: self.doubts(standing, peer) }
            }
            Event::Stop(Stop::Outvoted(leader)) => {
                // No leader's history changes what the weightier holds say.
                let address = self.fence.peers.get(&leader)?.clone();
                let contact = Contact { cluster: self.fence.directory.cluster, address };
                (standing.hold <= Some(Hold::LostWrites)).then_some(Restart::Empty(contact))?
            }
            Event::Stop(Stop::Resync(corruption)) => {
                Restart::Corrupt(format!("{corruption}, and no member has a copy any more"))
            }
            Event::Stop(stop) => return Some(Action::Exit(Refusal::Stopped(stop))),
            Event::Corrupt(reason) => Restart::Corrupt(reason),
            Event::CorruptValue => Restart::Repair,
            Event::NoSpace => Restart::NoSpace,
            // The writes of a held node must stay within the operator's reach.
            Event::Removed if standing.holds.stops() => return None,
            Event::Removed => return Some(Action::Exit(Refusal::Removed)),
            Event::Permitted => {
                self.fence.flags.bootstrap = Bootstrap::Permitted;
                return None;
            }
            Event::Uploaded(order) => Restart::Restore(order),
        };
        Some(Action::Restart(restart))
    }

    /// Whether the node must be unconfirmed, if `peer` has seen a later start of it.
    fn doubts(&self, standing: &Standing, peer: NodeId) -> bool {
        let configuration = &standing.configuration;
        // A node that knows no members believes any peer, just as it follows any leader.
        if configuration.members.is_empty() || configuration.members.contains_key(&peer) {
            return !standing.is_vouched_for;
        }
        // A sole voter vouches for itself, and a doubt costs it only a moment. Any other node could
        // lose its quorum on the word of a stranger, so it waits for proof on the link that
        // follows.
        configuration.all_voters().eq([self.fence.flags.node])
    }

    /// A node of the cluster for which this one was told to give up its data, once that works.
    fn successor(&self, answers: &[Answer]) -> Option<Contact> {
        let Fence { flags, directory, .. } = &self.fence;
        let cluster = directory.record.follows?.cluster;
        let successor = announcements(answers).find(|other| {
            other.cluster == cluster && is_working(other) && other.members.contains(&flags.address)
        })?;
        Some(Contact { cluster, address: successor.address.clone() })
    }

    /// What follows if the node would now decide otherwise than at its start.
    fn reconsider(
        &mut self,
        standing: &Standing,
        answers: Vec<Answer>,
        is_permitted: bool,
    ) -> Option<Action> {
        let Fence { flags, directory, .. } = &self.fence;
        match decide(flags, directory, standing, &answers) {
            Decision::Stop(refusal) => Some(Action::Exit(refusal)),
            Decision::Create if self.started == Decision::Create => None,
            Decision::Create if is_permitted => Some(Action::Restart(Restart::Stated)),
            Decision::Create => Some(Action::Restart(Restart::Decided(answers))),
            Decision::Join(cluster) if cluster != directory.cluster => {
                Some(Action::Restart(Restart::Decided(answers)))
            }
            Decision::Wait(awaited) if self.awaited.as_ref() != Some(&awaited) => {
                self.awaited = Some(awaited.clone());
                Some(Action::Wait(awaited))
            }
            Decision::Join(_) | Decision::Resume | Decision::Wait(_) => None,
        }
    }

    /// Takes an operator's order, which the next [poll](Self::poll) carries out. An order that has
    /// been carried out before has no effect.
    ///
    /// # Errors
    /// A clause that says why the node declines.
    pub fn order(&mut self, standing: &Standing, order: Order) -> Result<(), String> {
        let is_late = self.is_late(standing);
        let Fence { flags, directory, .. } = &mut self.fence;
        let record = &mut directory.record;
        let held = |hold: Hold| format!("it is held, because {}", hold.reason());
        let action = match (order, standing.hold) {
            (Order::Vote, Some(hold)) if hold > Hold::Unconfirmed => return Err(held(hold)),
            (Order::Vote, _) if is_late => Action::Restart(Restart::Vote),
            (Order::Vote, _) => Action::Step(Box::new(Input::Lift(Hold::Unconfirmed))),
            (Order::Resume, _) => match record.hold_by_other() {
                None => return Ok(()),
                // Each of the two clusters would then ignore the other.
                Some(Hold::Refused) if standing.has_formed => {
                    return Err("its source has taken its fence back".to_owned());
                }
                Some(hold) => {
                    let other = record.lift_hold_by_other();
                    record.overruled.extend(other.filter(|_| hold == Hold::Replaced));
                    record
                        .overruled
                        .drain(..record.overruled.len().saturating_sub(Record::CLUSTERS_MAX));
                    // What the other cluster has said before the order no longer counts.
                    self.fence.forget_answers();
                    Action::Restart(Restart::Stated)
                }
            },
            (Order::Empty(contact), _) if contact.address == flags.address => {
                return Err("it cannot get the data from itself".to_owned());
            }
            (Order::Empty(contact), _) => Action::Restart(Restart::Empty(contact)),
            (Order::Follow(_) | Order::Survive { .. }, _) if standing.has_leader => {
                return Err("it has a leader".to_owned());
            }
            (Order::Follow(successor), _) if standing.last > successor.last => {
                return Err("its log is newer than that of the new cluster".to_owned());
            }
            (Order::Follow(successor), _) => {
                record.follows = Some(successor);
                return Ok(());
            }
            (Order::Survive { .. }, _) if !standing.has_data => {
                return Err("it has no data".to_owned());
            }
            (Order::Survive { cluster, members }, _) => {
                let is_listed = members.iter().any(|member| member.id == flags.node);
                if !is_listed || !cluster.has_same_addresses(directory.cluster) {
                    return Err("the order is for another node".to_owned());
                }
                let record = Box::new(successor_record(directory));
                Action::Restart(Restart::Survive { cluster, members, record })
            }
        };
        self.ordered.push(action);
        Ok(())
    }

    /// Whether the node is an empty initial member that has not taken part in creating its cluster.
    fn is_late(&self, standing: &Standing) -> bool {
        let Fence { flags, directory, .. } = &self.fence;
        !standing.has_data
            && flags.is_initial_member()
            && !directory.is_initial_member
            && directory.cluster == flags.new_cluster
    }

    /// What the node of this `incarnation` tells `raft-cli recover`.
    pub fn describe(&self, standing: &Standing, incarnation: Incarnation) -> Report {
        let Fence { flags, directory, peers, .. } = &self.fence;
        let Record { other, data_at, .. } = &directory.record;
        let mut contacts = BTreeSet::from_iter(self.fence.contacts().chain(peers.values()));
        contacts.extend(data_at.iter().chain(other.iter().flat_map(|other| &other.addresses)));
        if !standing.has_data {
            contacts.extend(&flags.initial_members);
        }
        contacts.retain(|address| {
            **address != flags.address && standing.configuration.member_at(address).is_none()
        });
        Report {
            cluster: directory.cluster,
            cluster_incarnation: standing.committed_incarnation(),
            node: flags.node,
            incarnation,
            address: flags.address.clone(),
            hold: standing.hold,
            other: other.clone(),
            has_leader: standing.has_leader,
            last: standing.last,
            last_write: standing.last_write,
            configuration: standing.configuration.clone(),
            succession: directory.succession.clone(),
            contradicted_by: standing.contradicted_by.clone(),
            listed_cluster: (!flags.initial_members.is_empty()).then_some(flags.new_cluster),
            is_late: self.is_late(standing),
            has_quarantined_data: directory.has_quarantined_data,
            contacts: contacts.into_iter().cloned().collect(),
            failure: None,
        }
    }
}
