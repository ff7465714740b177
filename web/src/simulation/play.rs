//! Executes a session forwards, without history or checkpoints.

use crate::simulation::injection;
use crate::simulation::session::Session;
use raft_kv_core::time::Instant;
use raft_kv_sim::Sim;

/// The state of a session after some steps. Every method must be given the same session.
#[derive(Clone, Debug)]
pub struct Play {
    /// The simulated cluster.
    pub sim: Sim,
    /// The number of the session's commands issued so far.
    pub issued: usize,
    /// The number of events and commands so far.
    pub steps: u64,
}

/// The kind of the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// A simulator event.
    Event,
    /// A command of the session, at this time. Events with the same time come first.
    Command(Instant),
}

impl Play {
    /// Starts a session.
    pub fn new(session: &Session) -> Self {
        Self { sim: session.start(), issued: 0, steps: 0 }
    }

    /// Plays a session for `steps` steps, or to its end if that comes first.
    pub fn after(session: &Session, steps: u64) -> Self {
        let mut play = Self::new(session);
        while play.steps < steps && play.step(session) {}
        play
    }

    /// The time of the next step, or `None` if the run is over.
    pub fn next_at(&self, session: &Session) -> Option<Instant> {
        match self.next(session)? {
            Next::Event => self.sim.next_event_at(),
            Next::Command(at) => Some(at),
        }
    }

    /// The kind of the next step, or `None` if the run is over.
    pub fn next(&self, session: &Session) -> Option<Next> {
        if self.sim.has_failed() {
            return None;
        }
        let event_at = self.sim.next_event_at();
        match session.commands.get(self.issued) {
            Some((at, _)) if event_at.is_none_or(|event| *at < event) => Some(Next::Command(*at)),
            _ => event_at.map(|_| Next::Event),
        }
    }

    /// Takes one step. Returns false if the run is over.
    pub fn step(&mut self, session: &Session) -> bool {
        let Some(next) = self.next(session) else { return false };
        // Another session may have changed the active bug since the last step.
        injection::with(session.injected(), || match next {
            Next::Event => _ = self.sim.step(),
            Next::Command(at) => {
                self.sim.run_until(at);
                self.sim.command(session.commands[self.issued].1.clone());
                self.issued += 1;
            }
        });
        self.steps += 1;
        true
    }
}
