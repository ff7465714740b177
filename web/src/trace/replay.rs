//! A checked trace, and the nodes' states at one of its lines.

use super::lines::Lines;
use crate::simulation::role::{Role, RoleSpan};
use crate::view::layout::NODES_MAX;
use raft_kv_check::{self as check, Body, Checking, Event, Log, ParseError, Run, Suite, Trace};
use raft_kv_protocol::id::Term;
use raft_kv_protocol::time::Instant;
use std::collections::BTreeMap;
use std::rc::Rc;

/// A trace need not have a clock, but the stage needs one. Each step takes this long.
pub const STEP_US: u64 = 1_000_000;

/// The time on that clock at which a step happens.
pub fn time_of(step: usize) -> Instant {
    Instant((step as u64 + 1) * STEP_US)
}

/// The output of one or more tests.
#[derive(Debug)]
pub struct Output {
    /// What the checker has made of it.
    pub suite: Suite,
    /// The contents of the files.
    texts: Vec<String>,
}

/// Files that are being checked. A long trace takes seconds, in which the page must go on drawing.
pub struct Opening {
    files: Vec<(String, String)>,
    checking: Checking,
}

fn borrow(files: &[(String, String)]) -> Vec<(&str, &str)> {
    files.iter().map(|(name, text)| (&**name, &**text)).collect()
}

impl Opening {
    /// Begins to check the files, each a name and a text.
    ///
    /// # Errors
    /// If the files are not a trace.
    pub fn new(files: Vec<(String, String)>) -> Result<Self, ParseError> {
        Ok(Self { checking: Checking::new(&borrow(&files))?, files })
    }

    /// Checks a slice, and returns the output after the last one.
    ///
    /// # Errors
    /// If the files are not a trace.
    pub fn advance(&mut self) -> Result<Option<Output>, ParseError> {
        let suite = self.checking.advance(&borrow(&self.files), &[])?;
        let texts =
            |files: Vec<(String, String)>| files.into_iter().map(|(_, text)| text).collect();
        Ok(suite.map(|suite| Output { suite, texts: texts(std::mem::take(&mut self.files)) }))
    }

    /// How much of the files has been read, from 0 to 100.
    pub fn percent(&self) -> usize {
        let total: usize = self.files.iter().map(|(_, text)| text.len()).sum();
        ((total - self.checking.remaining_bytes()) / total.div_ceil(100).max(1)).min(100)
    }
}

/// The trace of one test, with a cursor.
#[derive(Debug)]
pub struct Replay {
    output: Rc<Output>,
    /// The test's position in the output.
    test: usize,
    /// The test's lines.
    pub lines: Lines,
    /// The nodes that fit on the stage. They include the one that the first finding is about.
    pub(super) shown_nodes: Vec<check::NodeId>,
    /// Each node's roles over the whole trace.
    spans: BTreeMap<check::NodeId, Vec<RoleSpan>>,
    /// The nodes after the current step.
    pub(super) nodes: BTreeMap<check::NodeId, NodeState>,
    /// The log index that the latest steps are about.
    pub(super) focus: u64,
    /// The first and the last entry that the current step has removed.
    pub(super) removed: Option<[u64; 2]>,
    /// The number of steps that `nodes` includes.
    played: usize,
    now: Instant,
    row: usize,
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
    /// Replays the test at this position in the output. The cursor is at the report's
    /// [lead](check::Report::lead), or else at the end.
    pub fn new(output: Rc<Output>, test: usize) -> Self {
        let test = test.min(output.suite.runs.len() - 1);
        let Run { trace, report } = &output.suite.runs[test];
        let lead = report.lead().unwrap_or(trace.steps.len() - 1);
        let mut shown_nodes = Vec::from_iter(trace.nodes.iter().copied().take(NODES_MAX));
        if !shown_nodes.contains(&trace.steps[lead].node) {
            shown_nodes[NODES_MAX - 1] = trace.steps[lead].node;
        }
        let mut replay = Self {
            lines: Lines::new(trace, &output.texts),
            spans: spans(trace),
            shown_nodes,
            nodes: BTreeMap::new(),
            focus: 0,
            removed: None,
            played: 0,
            now: Instant(0),
            row: 0,
            output,
            test,
        };
        replay.seek(time_of(lead));
        replay
    }

    /// Gives the output back, to replay another of its tests.
    pub fn into_output(self) -> Rc<Output> {
        self.output
    }

    /// All tests.
    pub fn suite(&self) -> &Suite {
        &self.output.suite
    }

    /// This test's trace and report.
    pub fn run(&self) -> &Run {
        &self.output.suite.runs[self.test]
    }

    /// The trace. It has at least one step.
    pub fn trace(&self) -> &Trace {
        &self.run().trace
    }

    /// The contents of one of the trace's files.
    pub(super) fn text(&self, file: usize) -> &str {
        &self.output.texts[file]
    }

    /// The part that a step has in a finding, as a CSS class.
    pub(super) fn mark(&self, step: usize) -> Option<&'static str> {
        let report = &self.run().report;
        if report.violations.iter().any(|violation| violation.step == step) {
            Some("broken")
        } else if report.remarks.iter().any(|remark| remark.step == step) {
            Some("remark")
        } else {
            self.findings().any(|(_, earlier)| earlier == Some(step)).then_some("related")
        }
    }

    /// The step of each violation and remark, and the earlier step that leads up to it.
    pub(super) fn findings(&self) -> impl Iterator<Item = (usize, Option<usize>)> {
        let report = &self.run().report;
        let violations =
            report.violations.iter().map(|violation| (violation.step, violation.cause));
        violations.chain(report.remarks.iter().map(|remark| (remark.step, remark.related)))
    }

    /// A node's role and term after a step, unless it logs nothing at all.
    pub(super) fn span(&self, node: check::NodeId, step: usize) -> Option<&RoleSpan> {
        let spans = self.spans.get(&node)?;
        spans[..spans.partition_point(|span| span.from <= time_of(step))].last()
    }

    /// The position of the cursor's line among [`Lines::all`].
    pub fn row(&self) -> usize {
        self.row
    }

    /// The file and the number of that line, as `run.jsonl:12`.
    pub fn place(&self) -> String {
        let line = &self.lines.all[self.row];
        format!("{}:{}", self.trace().files[line.file as usize], line.number)
    }

    /// Moves the cursor to a line, if there is one at this position.
    pub fn seek_row(&mut self, row: usize) {
        if let Some(line) = self.lines.all.get(row) {
            self.seek(time_of(line.step as usize));
            self.row = row;
        }
    }

    /// The cursor. During playback, it is between two steps.
    pub fn now(&self) -> Instant {
        self.now
    }

    /// The time of the last step.
    pub fn end(&self) -> Instant {
        time_of(self.trace().steps.len() - 1)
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
        let output = self.output.clone();
        let trace = &output.suite.runs[self.test].trace;
        (self.played..count).for_each(|step| self.play(trace, step));
        self.played = count;
        self.row = self.lines.row_of(self.step());
    }

    fn play(&mut self, trace: &Trace, step: usize) {
        let node = self.nodes.entry(trace.steps[step].node).or_default();
        self.removed = None;
        match &trace.steps[step].event {
            Event::Start | Event::Crash => (node.state, node.commit, node.applied) = (None, 0, 0),
            Event::Apply { index, .. } | Event::ApplySnapshot { index } => node.applied = *index,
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
                ) = trace.message(step).map(|message| &message.body)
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
