//! Carries out what the parts decide when no client has asked for anything.

use crate::raft::Hint;
use crate::replica::jobs::Job;
use crate::replica::state::State;
use crate::replica::state_check::{Action, StateCheckMessage, StateChecks};
use crate::replica::{Availability, PeerBody, Replica};
use crate::store::Accounts;

impl Replica {
    pub(super) fn update_availability(&mut self) {
        if self.tracker.update(&self.state) {
            self.hint(Hint::PollVoters);
        }
        if self.availability() == Availability::Unavailable {
            let error = self.tracker.unavailable_error(&self.state);
            self.watchers.end_all(&error, &self.state.store, &mut self.effects.watch);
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
        while let Some(load) = self.watchers.start_load(self.state.config.limits.query_jobs_max) {
            self.start_job(Job::watch_load(load));
        }
    }

    /// Tells the leader about this node's disk and quota, if that is due.
    pub(super) fn report_limits(&mut self) {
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
        match self.publisher.poll(&self.state) {
            Some(profile) if self.state.is_leader() => {
                let node = self.state.config.id;
                let incarnation = self.state.config.incarnation;
                self.hint(Hint::Profile(node, incarnation, profile));
            }
            Some(profile) => self.send_to_leader(PeerBody::Profile(profile)),
            None => {}
        }
        for (task, write) in self.maintenance.poll(&self.state, &self.versions, &self.quotas) {
            if let Ok(id) = self.propose_own(write) {
                self.maintenance.on_proposed(task, id);
            }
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
