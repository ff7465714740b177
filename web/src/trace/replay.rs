//! A checked trace, and the nodes' states at one of its steps.

use crate::simulation::role::{Role, RoleSpan};
use raft_kv_check::{self as check, Body, Event, Log, ParseError, Report, Trace};
use raft_kv_core::id::Term;
use raft_kv_core::time::Instant;
use std::collections::BTreeMap;

/// A trace has no clock, but the stage and the timeline need one. Each step takes this long.
pub const STEP_US: u64 = 1_000_000;

/// The time at which a step happens. The first is at 1, as it is numbered for the user.
pub fn time_of(step: usize) -> Instant {
    Instant((step as u64 + 1) * STEP_US)
}

/// A trace with a cursor.
#[derive(Debug)]
pub struct Replay {
    /// The trace. It has at least one step.
    pub trace: Trace,
    /// The checker's verdict.
    pub report: Report,
    /// Each node's roles over the whole trace.
    pub(super) spans: BTreeMap<check::NodeId, Vec<RoleSpan>>,
    /// The nodes after the current step.
    pub(super) nodes: BTreeMap<check::NodeId, NodeState>,
    /// The log index that the latest steps are about.
    pub(super) focus: u64,
    /// The first and the last entry that the current step has removed.
    pub(super) removed: Option<[u64; 2]>,
    /// The number of steps that `nodes` includes.
    played: usize,
    now: Instant,
}

/// What a node has logged so far, apart from its role and term.
#[derive(Debug, Default)]
pub(super) struct NodeState {
    /// The step of its latest state, unless it has crashed since.
    pub state: Option<usize>,
    pub log: Log,
    pub commit: u64,
    pub applied: u64,
}

impl Replay {
    /// Checks the files, each a name and a text. The cursor is at the first step that breaks a
    /// rule, or else at the end.
    ///
    /// # Errors
    /// If the files are not a trace.
    pub fn open(files: &[(&str, &str)]) -> Result<Self, ParseError> {
        let trace = Trace::parse(files)?;
        let (report, spans) = (check::check(&trace), spans(&trace));
        let (nodes, now) = (BTreeMap::new(), Instant(0));
        let mut replay =
            Self { trace, report, spans, nodes, focus: 0, removed: None, played: 0, now };
        replay.seek(replay.report.violation.as_ref().map_or(replay.end(), |it| time_of(it.step)));
        Ok(replay)
    }

    /// The cursor. During playback, it is between two steps.
    pub fn now(&self) -> Instant {
        self.now
    }

    /// The time of the last step.
    pub fn end(&self) -> Instant {
        time_of(self.trace.steps.len() - 1)
    }

    /// The latest step at or before the cursor.
    pub fn step(&self) -> usize {
        self.played - 1
    }

    /// Moves the cursor, but not out of the trace. Going back replays from the start.
    pub fn seek(&mut self, to: Instant) {
        self.now = to.clamp(time_of(0), self.end());
        let count = (self.now.0 / STEP_US) as usize;
        if count < self.played {
            (self.nodes, self.played, self.focus) = (BTreeMap::new(), 0, 0);
        }
        (self.played..count).for_each(|step| self.play(step));
        self.played = count;
    }

    fn play(&mut self, step: usize) {
        let node = self.nodes.entry(self.trace.steps[step].node).or_default();
        self.removed = None;
        match &self.trace.steps[step].event {
            Event::Start | Event::Crash => (node.state, node.commit, node.applied) = (None, 0, 0),
            Event::Apply { index, .. } => node.applied = *index,
            Event::State(state) => {
                if state.commit > node.commit {
                    self.focus = state.commit;
                }
                (node.state, node.commit) = (Some(step), state.commit);
                let Some(change) = &state.log else { return };
                let last = node.log.last().index;
                if change.kept < last.max(change.last_index()) {
                    self.focus = change.kept + 1;
                }
                self.removed = (change.kept < last).then_some([change.kept + 1, last]);
                node.log.apply(change);
            }
            _ => {
                if let Some(
                    Body::AppendEntries { prev: Some(id), .. }
                    | Body::RequestVote { last: Some(id) },
                ) = self.trace.message(step).map(|message| &message.body)
                {
                    self.focus = id.index;
                }
            }
        }
    }
}

fn spans(trace: &Trace) -> BTreeMap<check::NodeId, Vec<RoleSpan>> {
    let mut lanes = BTreeMap::<_, Vec<RoleSpan>>::new();
    for (position, step) in trace.steps.iter().enumerate() {
        let first = RoleSpan {
            step: 0,
            from: Instant(0),
            role: Role::Follower,
            term: Term(0),
            paused: false,
        };
        let lane = lanes.entry(step.node).or_insert_with(|| vec![first]);
        let last = lane[lane.len() - 1];
        let (role, term) = match &step.event {
            Event::Crash => (Role::Down, last.term),
            Event::State(state) => (role(state.role), Term(state.term)),
            _ => continue,
        };
        if (role, term) != (last.role, last.term) {
            lane.push(RoleSpan {
                step: position as u64,
                from: time_of(position),
                role,
                term,
                ..first
            });
        }
    }
    lanes
}

fn role(role: check::Role) -> Role {
    match role {
        check::Role::Follower => Role::Follower,
        check::Role::PreCandidate => Role::PreCandidate,
        check::Role::Candidate => Role::Candidate,
        check::Role::Leader => Role::Leader,
    }
}
