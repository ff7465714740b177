//! Drives the [lifecycle](raft_kv_replica::lifecycle) of a site's nodes, and checks each hold, exit
//! and new cluster against what the operator has stated.

use crate::checker::{Check, Property, ensure};
use crate::disasters::machine::{Directory, Purpose, address, index_of};
use crate::disasters::site::Site;
use crate::sometimes::Point;
use raft_kv_consensus::{Hold, Member};
use raft_kv_log::wal::Owner;
use raft_kv_protocol::announcement::Announcement;
use raft_kv_protocol::config::Timing;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClusterId, Incarnation, Process, StartId};
use raft_kv_replica::lifecycle::{
    Action, Answer, Bootstrap, Decision, Flags, Next, Opening, Record, Refusal, Restart, Start,
    survive,
};

impl Site<'_> {
    /// Gives a machine other flags and another data directory, and starts its node.
    pub(super) fn install(&mut self, index: usize, flags: Flags, directory: Directory) -> Check {
        self.crash(index);
        let (node, cluster) = (flags.node, directory.markers.cluster);
        let purpose = directory.purpose;
        self.record(index, format_args!("becomes node {node} of {cluster}, with {purpose:?}"));
        self.refused.remove(&cluster);
        self.machines[index].flags = Some(flags);
        self.machines[index].directory = Some(directory);
        self.start(index)
    }

    pub(super) fn wipe(&mut self, index: usize) {
        self.crash(index);
        self.record(index, format_args!("is wiped"));
        self.machines[index].directory = None;
        self.wiped.insert(index);
        for flags in self.machines.iter().filter_map(|machine| machine.flags.as_ref()) {
            let members = Vec::from_iter(flags.initial_members.iter().map(|it| index_of(it)));
            if !members.is_empty() && !members.iter().any(|it| self.machines[*it].has_data()) {
                self.may_create.insert(flags.new_cluster);
                self.wiped.retain(|wiped| !members.contains(wiped));
            }
        }
    }

    /// Starts the node of a machine.
    pub(super) fn start(&mut self, index: usize) -> Check {
        if self.machines[index].directory.is_none() {
            self.create_directory(index, self.flags_of(index).new_cluster);
        }
        self.start_after(index, None)
    }

    pub(super) fn create_directory(&mut self, index: usize, cluster: ClusterId) -> &mut Directory {
        let owner = self.new_owner(index, cluster);
        self.machines[index].directory.insert(Directory::empty(owner))
    }

    fn new_owner(&mut self, index: usize, cluster: ClusterId) -> Owner {
        Owner { cluster, node: self.flags_of(index).node, incarnation: self.new_incarnation() }
    }

    fn start_after(&mut self, index: usize, after: Option<&Restart>) -> Check {
        let (mut flags, directory) = (self.flags_of(index).clone(), self.directory_of(index));
        if directory.is_permitted {
            flags.bootstrap = Bootstrap::Permitted;
        }
        let (markers, standing) = (directory.markers.clone(), directory.standing(flags.node));
        let mut start = Start::new(flags, markers, standing, after, (&Timing::default(), self.now));
        let seed = self.random.below(u64::MAX);
        loop {
            match start.poll(self.now) {
                Next::Ask { .. } => {
                    let answers = self.ask(index, &start, StartId::new(start.count(), seed as u32));
                    start.on_answers(answers);
                }
                Next::Run(opening) => return self.open(index, *opening, seed),
                Next::Exit(refusal) => return self.exit(index, &refusal),
            }
        }
    }

    /// Sends the hello and the announcement of a starting node.
    fn ask(&mut self, index: usize, start: &Start, id: StartId) -> Vec<Answer> {
        let (own, mut answers) = (start.announcement(), Vec::new());
        let process =
            Process { incarnation: self.directory_of(index).disk.incarnation(), start: id };
        let initial_members = self.flags_of(index).initial_members.clone();
        let members = if own.members.is_empty() { &initial_members } else { &own.members };
        for called in start.addresses() {
            let callee = index_of(&called);
            if !self.may_dial(index, callee) {
                continue;
            }
            let announcement = Box::new(self.respond(callee, own.clone()));
            let (have, want) = (announcement.cluster, own.cluster);
            if members.contains(&called) && have != want {
                answers.push(Answer::Refused(Error::ClusterMismatch { have, want }));
            } else if members.contains(&called) && self.knows_later_start(callee, own.node, process)
            {
                answers.push(Answer::Refused(Error::OlderCopy { node: own.node }));
            }
            self.note_data(index, &announcement);
            answers.push(Answer::Announced { called: Some(called), announcement });
        }
        answers
    }

    fn open(&mut self, index: usize, opening: Opening, seed: u64) -> Check {
        self.record(index, format_args!("starts: {:?}", opening.decision));
        if opening.starts_over {
            self.sometimes.hit(Point::EmptyNodeJoinedRestored);
            let old = self.directory_of(index);
            let (is_permitted, met) = (old.is_permitted, old.has_met_data_on.clone());
            let directory = self.create_directory(index, opening.cluster);
            (directory.is_permitted, directory.has_met_data_on) = (is_permitted, met);
        }
        if opening.decision == Decision::Create {
            self.check_creation(index, opening.cluster)?;
        }
        self.check_holds(index, &opening.record)?;
        self.machines[index].run(opening, self.now, seed);
        Ok(())
    }

    /// Lets a node call the addresses that its fence names, if a round is due.
    pub(super) fn run_fence(&mut self, caller: usize) {
        let now = self.now;
        let process = self.process_of(caller);
        if process.running.fence.pause().is_none_or(|pause| now < process.last_round + pause) {
            return;
        }
        process.last_round = now;
        let standing = process.replica.standing();
        for (called, own) in process.fence().begin_round(&standing) {
            if self.may_dial(caller, index_of(&called)) {
                let response = self.respond(index_of(&called), own);
                self.note_data(caller, &response);
                self.process_of(caller).fence().receive(&standing, response, Some(&called));
            }
        }
    }

    /// Passes an announcement to a running node, and returns its response.
    fn respond(&mut self, index: usize, other: Announcement) -> Announcement {
        self.note_data(index, &other);
        let process = self.process_of(index);
        let standing = process.replica.standing();
        let response = process.running.fence.response(&standing, &other);
        process.fence().receive(&standing, other, None);
        response
    }

    /// Notes for the checks that an empty node has heard of its cluster's data.
    fn note_data(&mut self, index: usize, other: &Announcement) {
        let directory = self.machines[index].directory.as_mut().expect("the node has started");
        if other.has_data && !directory.has_data && other.cluster == directory.markers.cluster {
            directory.has_met_data_on.insert(index_of(&other.address));
        }
    }

    /// Polls the lifecycle of a running node that has news, and carries out its actions.
    pub(super) fn reconsider(&mut self, index: usize) -> Check {
        let process = self.process_of(index);
        if !std::mem::take(&mut process.has_news) {
            return Ok(());
        }
        for action in process.running.poll(&process.replica.standing(), Vec::new()) {
            match action {
                Action::Step(input) => self.step(index, *input),
                Action::Store(record) => {
                    self.check_holds(index, &record)?;
                    self.directory_mut(index).markers.record = *record;
                }
                Action::StoreSuccession(learned) => {
                    self.sometimes.hit(Point::SuccessionLearned);
                    self.directory_mut(index).markers.succession = Some(learned);
                }
                Action::Wait(_) => {}
                Action::Restart(restart) => {
                    self.rewrite(index, &restart);
                    return self.start_after(index, Some(&restart));
                }
                Action::Exit(refusal) => return self.exit(index, &refusal),
            }
        }
        Ok(())
    }

    /// Stops a node, and rewrites its directory if `restart` asks for that.
    fn rewrite(&mut self, index: usize, restart: &Restart) {
        self.crash(index);
        match restart {
            Restart::Empty(contact) => {
                self.record(index, format_args!("sets its data aside for {contact:?}"));
                let purpose = self.directory_of(index_of(&contact.address)).purpose;
                let directory = self.create_directory(index, contact.cluster);
                directory.purpose = purpose;
                directory.markers.record = Record::emptied(&contact.address);
            }
            Restart::Survive { cluster, members, record } => {
                self.record(index, format_args!("goes on as {cluster}"));
                let directory = self.survivor(index, *cluster, members);
                self.machines[index].directory.insert(directory).markers.record =
                    (**record).clone();
            }
            _ => {}
        }
    }

    fn survivor(&mut self, index: usize, cluster: ClusterId, members: &[Member]) -> Directory {
        let owner = self.new_owner(index, cluster);
        let old = self.directory_of(index);
        let source = (old.markers.cluster, old.markers.succession.clone());
        let (state, old_purpose) = (old.state(), old.purpose);
        let replaced = state.meta.configuration.cluster_incarnation;
        let (state, succession) = survive(state, source, owner.node, members).expect("it has room");
        let mut directory = Directory::beginning_with(owner, &state, succession);
        self.restores += 1;
        let has_formed = replaced != Incarnation::UNKNOWN;
        let replaces = if has_formed { Some(replaced) } else { old_purpose.replaces };
        directory.purpose = Purpose { number: self.restores, replaces };
        directory
    }

    /// Checks that a node which decides to create a cluster does not bury one that has data.
    fn check_creation(&self, index: usize, cluster: ClusterId) -> Check {
        let own = self.directory_of(index);
        let has_data = |other: &usize| {
            self.machines[*other].has_data() && self.directory_of(*other).markers.cluster == cluster
        };
        if own.markers.is_initial_member || self.late_voters.contains(&index) {
            return Ok(());
        }
        ensure(!own.has_met_data_on.iter().any(has_data), Property::StatedIntent, || {
            format!("{} creates a cluster, although it has met that cluster's data", address(index))
        })?;
        let mut members = self.flags_of(index).initial_members.iter().map(|it| index_of(it));
        let is_unstated = self.wiped.contains(&index) && !own.is_permitted;
        ensure(!is_unstated || !members.any(|it| has_data(&it)), Property::StatedIntent, || {
            format!("{} was wiped, and creates a cluster that has data", address(index))
        })
    }

    /// Checks that the operator has stated what a node's `record` newly holds it for.
    fn check_holds(&mut self, index: usize, record: &Record) -> Check {
        let Directory { markers, purpose, .. } = self.directory_of(index);
        let is_new =
            |hold: &Hold| record.holds.contains(*hold) && !markers.record.holds.contains(*hold);
        let (Some(hold), Some(other)) =
            ([Hold::Replaced, Hold::Refused].into_iter().find(is_new), &record.other)
        else {
            return Ok(());
        };
        let (cluster, purpose, has_founded) =
            (markers.cluster, *purpose, markers.is_initial_member);
        let standing = self.directory_of(index).standing(self.flags_of(index).node);
        let own = standing.configuration.cluster_incarnation;
        let theirs = self.clusters.get(&other.incarnation).copied().unwrap_or_default();
        let is_rival = purpose.replaces.is_some() && purpose.replaces == theirs.replaces;
        let is_justified = self.replaces(other.incarnation, own)
            || self.resumed.contains(&(other.incarnation, own))
            || (is_rival && theirs.number > purpose.number)
            || (hold == Hold::Refused
                && !standing.has_formed
                && (purpose.replaces == Some(other.incarnation) || is_rival));
        self.record(index, format_args!("is held as {hold:?} by {}", other.cluster));
        ensure(is_justified, Property::StatedIntent, || {
            format!("nobody has asked for it, but {} is held as {hold:?}", address(index))
        })?;
        self.sometimes.hit(match (hold, purpose.number, has_founded) {
            (Hold::Refused, ..) => Point::ReplacementRefused,
            (_, 1.., _) => Point::RestoredMemberFenced,
            (_, 0, true) => Point::InitialMemberFenced,
            (_, 0, false) => Point::LaterMemberFenced,
        });
        // Whoever restores a majority of the source's machines has stated the intent clearly
        // enough.
        let is_restored = |address: &&String| {
            let directory = self.machines[index_of(address)].directory.as_ref();
            directory.is_some_and(|own| own.markers.cluster == cluster)
        };
        let has_ended =
            2 * other.addresses.iter().filter(is_restored).count() > other.addresses.len();
        if hold == Hold::Refused && !has_ended && !self.clusters.values().any(|it| *it == purpose) {
            self.refused.entry(cluster).or_default().insert(index);
        }
        Ok(())
    }

    /// Ends the process of a node that has refused to run. Only one without data may do so.
    fn exit(&mut self, index: usize, refusal: &Refusal) -> Check {
        self.crash(index);
        self.record(index, format_args!("exits: {refusal:?}"));
        ensure(!self.machines[index].has_data(), Property::StatedIntent, || {
            format!("the node at {} has data, and exits: {refusal:?}", address(index))
        })
    }
}
