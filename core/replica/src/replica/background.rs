//! Executes what the parts decide when no client has asked for anything.

use crate::Availability;
use crate::PeerBody;
use crate::Replica;
use crate::health::speed_check::{Decision, SpeedMessage};
use crate::health::state_check::{Action, StateCheckMessage, StateChecks};
use crate::jobs::Job;
use crate::state::State;
use raft_kv_consensus::{self as raft, Hint};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::Stall;
use raft_kv_store::Accounts;

/// How many bytes a node reads to find out how fast its disk is.
const PROBE_BYTES: u64 = 4 << 10;

impl Replica {
    /// Compares this node with the others if it waits for long, and gives up the leadership if it
    /// is slow. `stall` is what holds up its next entry.
    pub(super) fn check_speed(&mut self, stall: Option<Stall>) {
        self.storage.time_checkpoint(&self.state);
        let disk = self.storage.disk_waits(&self.state);
        let Decision { should_ask, transferee } = self.speed_check.update(&self.state, stall, disk);
        if should_ask {
            let voters = self.state.raft.configuration().all_voters();
            for to in Vec::from_iter(voters.filter(|to| *to != self.state.config.id)) {
                self.send(to, PeerBody::Speed(SpeedMessage::Question));
            }
        }
        if transferee.is_some() {
            // The check proposes another transfer if this one cannot start.
            let _ = self.state.raft.transfer(self.state.now, transferee);
        }
    }

    pub(super) fn on_speed_message(&mut self, from: NodeId, message: SpeedMessage) {
        match message {
            SpeedMessage::Question if self.speed_check.on_question(&self.state, from) => {
                match self.state.store.probe(PROBE_BYTES) {
                    Some(part) => self.start_job(Job::probe(part)),
                    None => self.on_probed(true),
                }
            }
            SpeedMessage::Question => {}
            SpeedMessage::Answer { applied, read_time, checkpoint_time } => {
                self.speed_check.on_answer(&self.state, from, applied, read_time, checkpoint_time);
            }
        }
    }

    /// Answers the questions about this node's speed.
    pub(super) fn on_probed(&mut self, is_readable: bool) {
        let disk = self.storage.disk_waits(&self.state);
        let is_fit = is_readable
            && self.availability() == Availability::Serving
            && !self.storage.repairs.blocks_apply();
        let (answer, askers) = self.speed_check.on_probed(&self.state, is_fit, disk);
        askers.into_iter().for_each(|to| self.send(to, PeerBody::Speed(answer)));
    }

    /// Asks the voters for their wall clocks, if that is due.
    pub(super) fn compare_clocks(&mut self) {
        for (to, question) in self.clocks.poll(&self.state) {
            self.send(to, PeerBody::Clock(question));
        }
    }

    pub(super) fn update_availability(&mut self) {
        if self.tracker.update(&self.state, self.speed_check.is_slow()) {
            self.hint(Hint::PollVoters);
        }
        if self.availability() == Availability::Unavailable {
            let error = self.tracker.unavailable_error(&self.state);
            self.watchers.end_all(&error, &self.state.store, &mut self.effects.watch);
            if self.speed_check.is_slow() {
                self.abandon_blocked_queries();
            }
        }
    }

    pub(super) fn serve_watches(&mut self, accounts: &mut dyn Accounts) {
        let State { store, config, .. } = &self.state;
        self.watchers.dispatch(store, &config.limits, accounts, &mut self.effects.watch);
        if self.watchers.len() > 0 && self.maintenance.poll_subscription(&self.state) {
            self.send_to_leader(PeerBody::Subscribe);
        }
    }

    /// Starts the jobs that read the cold values of watch responses.
    pub(super) fn start_watch_loads(&mut self) {
        while let Some(load) = self.watchers.start_load(self.state.config.limits.query_jobs_max + 1)
        {
            self.start_job(Job::watch_load(load));
        }
    }

    /// Tells the leader about this node's disk and quota, and all members about its memory, if that
    /// is due.
    pub(super) fn report_limits(&mut self) {
        self.quotas.check_space(&self.state);
        if let Some(report) = self.quotas.poll_memory(&self.state) {
            let members = self.state.raft.configuration().members.keys().copied();
            for to in Vec::from_iter(members.filter(|to| *to != self.state.config.id)) {
                self.send(to, PeerBody::Quota(report));
            }
        }
        for report in self.quotas.poll_reports(&self.state).into_iter().flatten() {
            self.send_to_leader(PeerBody::Quota(report));
        }
    }

    /// Makes the node's own proposals and reports. A part repeats a proposal that Raft refuses.
    pub(super) fn maintain(&mut self) {
        if let Some(write) = self.ticks.poll(&self.state, self.tracker.leaderless_for(&self.state))
            && let Ok(id) = self.propose_own(write)
        {
            self.ticks.on_proposed(id, self.state.now);
        }
        if self.ticks.poll_request(&self.state) {
            self.send_to_leader(PeerBody::RequestTick);
        }
        self.report_limits();
        self.raise_alarm();
        match self.publisher.poll(&self.state) {
            Some(profile) if self.state.is_leader() => {
                let node = self.state.config.id;
                let incarnation = self.state.config.incarnation;
                self.hint(Hint::Profile(node, incarnation, profile));
            }
            Some(profile) => self.send_to_leader(PeerBody::Profile(profile)),
            None => {}
        }
        let tasks = self.maintenance.poll(&self.state, &self.versions, &self.quotas, &self.storage);
        for (task, write) in tasks {
            if let Ok(id) = self.propose_own(write) {
                self.maintenance.on_proposed(task, id);
            }
        }
    }

    /// Completes the transfers of the snapshots for which another member has vouched by now.
    pub(super) fn release_last_chunks(&mut self) {
        for (request, data) in self.state_checks.take_releasable(&self.state) {
            self.state.raft.step(self.state.now, raft::Input::Chunk { request, data, done: true });
        }
    }

    /// Runs one `step` of the state checks, and takes the actions that it asks for.
    pub(super) fn check_state(
        &mut self,
        step: impl FnOnce(&mut StateChecks, &State, &mut Vec<Action>),
    ) {
        let mut actions = Vec::new();
        step(&mut self.state_checks, &self.state, &mut actions);
        for action in actions {
            match action {
                Action::Request => {
                    self.send_to_leader(PeerBody::StateCheck(StateCheckMessage::Request));
                }
                Action::Broadcast(message) => {
                    let members = self.state.raft.configuration().members.keys().copied();
                    for to in Vec::from_iter(members.filter(|to| *to != self.state.config.id)) {
                        self.send(to, PeerBody::StateCheck(message));
                    }
                }
                Action::Hash(job) => self.start_job(job),
                Action::Report(event) => self.effects.events.push(event),
                Action::Stop(index) => self.hint(Hint::Diverged(index)),
            }
        }
    }
}
