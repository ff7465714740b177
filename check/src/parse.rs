//! Finds the lines of a trace among a program's other output, and turns them into steps.

mod fields;
mod lines;
mod sections;
mod slips;

use crate::log::{EntryId, Log};
use crate::order;
use crate::trace::{
    Body, Event, Failure, Message, NodeId, Role, State, Step, Trace, Unread, Variable,
};
use fields::{Fields, label, node_id, printable};
use lines::Object;
pub use lines::is_trace;
use sections::Section;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, mem};

// These bound the memory that a trace takes. Entries that a line repeats do not count.
const NODES_MAX: usize = 32;
const STEPS_MAX: usize = 2_000_000;
const LOG_ENTRIES_MAX: usize = 2_000_000;
const MESSAGE_ENTRIES_MAX: usize = 8_000_000;
const SOURCES_MAX: usize = 10_000;

/// Why some files are not a trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError {
    /// The file's name and the line number, unless the error concerns all files.
    pub place: Option<(String, usize)>,
    /// What was expected.
    pub message: String,
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            Some((file, line)) => write!(f, "{file}:{line}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl std::error::Error for ParseError {}

/// Whether the line shows that logs start at index 0: an empty one then ends at -1.
fn counts_from_zero(line: &str) -> bool {
    let ends_before_zero =
        |object: &Object| Fields { object, shift: 0 }.integer("lastLogIndex") == Ok(Some(-1));
    line.contains("Vote")
        && line.contains("-1")
        && lines::split(line).is_ok_and(|line| line.events.iter().any(ends_before_zero))
}

/// Reads the tests in some files, a slice at a time. Each call gets the same files, as their names
/// and their texts.
pub(crate) struct Reading {
    names: Vec<String>,
    is_from_zero: bool,
    /// For each test, its sections, or what remains of them. The next one is last in both lists.
    tests: Vec<Vec<Section>>,
    /// The parser of the test that has been begun.
    parser: Option<Parser>,
    totals: Totals,
    has_begun: bool,
    /// The failure of a test that has printed no trace.
    pub untraced_failure: Option<Failure>,
}

impl Reading {
    pub(crate) fn new(files: &[(&str, &str)]) -> Result<Self, ParseError> {
        let sections::Output { mut tests, untraced_failure } = sections::split(files)?;
        tests.reverse();
        tests.iter_mut().for_each(|sections| sections.reverse());
        Ok(Self {
            names: files.iter().map(|(name, _)| printable(name, 200)).collect(),
            is_from_zero: files.iter().any(|(_, text)| text.lines().any(counts_from_zero)),
            tests,
            parser: None,
            totals: Totals::default(),
            has_begun: false,
            untraced_failure,
        })
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.tests.is_empty()
    }

    pub(crate) fn remaining_bytes(&self) -> usize {
        self.tests.iter().flatten().map(|section| section.bytes.len()).sum()
    }

    /// Reads up to `lines_max` lines. Returns a test's trace if that has completed one.
    pub(crate) fn advance(
        &mut self,
        files: &[(&str, &str)],
        lines_max: usize,
    ) -> Result<Option<Trace>, ParseError> {
        let Some(mut sections) = self.tests.pop() else { return Ok(None) };
        let mut parser = self.parser.take().unwrap_or_else(|| self.begin(&sections));
        if let Some(section) = sections.last_mut() {
            parser.read(files[section.file].1, section, lines_max)?;
        }
        sections.pop_if(|section| section.bytes.is_empty());
        if !sections.is_empty() {
            self.tests.push(sections);
            self.parser = Some(parser);
            return Ok(None);
        }
        self.totals = parser.totals;
        if parser.nodes.values().any(|node| node.has_state) {
            return parser.finish().map(Some);
        }
        if let Some(error) = parser.unread_error() {
            return Err(error);
        }
        self.untraced_failure = self.untraced_failure.take().or(parser.trace.test.failure);
        Ok(None)
    }

    fn begin(&mut self, sections: &[Section]) -> Parser {
        let shift = i64::from(self.is_from_zero);
        let mut parser = Parser { totals: self.totals, shift, ..Parser::default() };
        let is_later = mem::replace(&mut self.has_begun, true);
        parser.awaits_starts = is_later && sections.iter().any(|section| section.has_start);
        let trace = &mut parser.trace;
        trace.files.clone_from(&self.names);
        trace.test = sections::test(sections);
        trace.lines = vec![1..1; self.names.len()];
        sections.iter().for_each(|section| trace.lines[section.file] = section.lines.clone());
        if self.is_from_zero {
            trace.notes.push(
                "The trace's logs start at index 0. This report counts from 1, as the paper does."
                    .to_owned(),
            );
        }
        parser
    }

    /// The error for files in which no test has a `state`.
    pub(crate) fn no_trace(&self, files: &[(&str, &str)]) -> ParseError {
        let example = r#"{"node":1,"event":"state","term":0,"role":"follower"}"#;
        let mut message = format!("expected at least one line such as {example}");
        if files.iter().any(|(_, text)| text.contains("no tests to run")) {
            message += "; no test ran, so check the pattern after `go test -run`";
        } else if let Some(failure) = &self.untraced_failure {
            message += &format!("; the output says only: {}", failure.message);
        } else if files.iter().any(|(_, text)| text.starts_with("ok  ")) {
            message += "; `go test` hides the output of tests that pass, so add `-v`";
        }
        ParseError { place: None, message }
    }
}

#[derive(Default)]
struct Parser {
    trace: Trace,
    shift: i64,
    nodes: BTreeMap<NodeId, NodeState>,
    /// The position of each message in the trace's list.
    messages: BTreeMap<Message, usize>,
    /// The steps whose `matchIndex` is a list, so that its positions must be mapped to nodes.
    positional: Vec<usize>,
    /// The position of each `at` in the trace's list.
    sources: BTreeMap<String, u32>,
    totals: Totals,
    /// Whether a node's lines before its `start` come from the threads of an earlier test.
    awaits_starts: bool,
    started: BTreeSet<NodeId>,
    /// The first message that lacks a field which only a Raft without a log can do without.
    incomplete: Option<ParseError>,
    has_entries: bool,
    /// The name of the first event that the format does not have.
    unknown_event: String,
    unknown_events: Ignored,
    lines_while_down: Ignored,
}

/// Lines that are left out on purpose.
#[derive(Default)]
struct Ignored {
    count: usize,
    /// The file and the line of the first.
    first: Option<(usize, usize)>,
}

impl Ignored {
    fn add(&mut self, file: usize, line: usize) {
        self.count += 1;
        self.first.get_or_insert((file, line));
    }

    fn note(&self, trace: &Trace, subject: &str) -> Option<String> {
        let (file, line) = self.first?;
        let name = &trace.files[file];
        Some(format!("{subject} were ignored: {}, first at {name}:{line}.", self.count))
    }
}

/// What the tests so far take of the limits.
#[derive(Clone, Copy, Default)]
struct Totals {
    steps: usize,
    log_entries: usize,
    message_entries: usize,
}

/// What a node's next line may leave out.
#[derive(Default)]
struct NodeState {
    name: Option<Value>,
    is_down: bool,
    has_state: bool,
    log_slips: slips::LogSlips,
    term: u64,
    vote: Option<NodeId>,
    commit: u64,
    log: Log,
}

impl Parser {
    /// Takes up to `lines_max` lines from the front of a section of `text`.
    fn read(
        &mut self,
        text: &str,
        section: &mut Section,
        lines_max: usize,
    ) -> Result<(), ParseError> {
        let file = section.file;
        for line in text[section.bytes.clone()].split_inclusive('\n').take(lines_max) {
            let number = section.lines.start;
            section.lines.start += 1;
            section.bytes.start += line.len();
            let Err(message) = self.line(file, number, line) else { continue };
            // A killed process can leave half a line.
            if number > 1 && !line.ends_with('\n') && lines::split(line).is_err() {
                self.add_unread(file, number, "the file ends in the middle of it");
                continue;
            }
            let place = Some((self.trace.files[file].clone(), number));
            // A line may be wrong only because an earlier one is missing.
            return Err(self.unread_error().unwrap_or(ParseError { place, message }));
        }
        Ok(())
    }

    fn add_unread(&mut self, file: usize, line: usize, reason: &'static str) {
        match self.trace.unread.last_mut().filter(|unread| unread.file == file) {
            Some(unread) => unread.count += 1,
            None => self.trace.unread.push(Unread { file, line, reason, count: 1 }),
        }
    }

    fn unread_error(&self) -> Option<ParseError> {
        let Unread { file, line, reason, .. } = self.trace.unread.first()?;
        let place = Some((self.trace.files[*file].clone(), *line));
        Some(ParseError { place, message: format!("expected an event, but {reason}") })
    }

    fn line(&mut self, file: usize, line: usize, text: &str) -> fields::Result<()> {
        if !is_trace(text) {
            self.other_text(file, line, text);
            return Ok(());
        }
        let lines::Line { events, rest } = lines::split(text)?;
        events.iter().try_for_each(|object| self.event(file, line, object))?;
        self.other_text(file, line, &rest);
        Ok(())
    }

    fn other_text(&mut self, file: usize, line: usize, text: &str) {
        if let Some(reason) = lines::damage(text) {
            self.add_unread(file, line, reason);
        } else if text.contains("\"node\"")
            && let Some(name) = lines::event_names(text).next()
        {
            if lines::EVENTS.contains(&name) {
                return self.add_unread(file, line, "it is not a JSON object");
            }
            if self.unknown_events.count == 0 {
                self.unknown_event = label(name);
            }
            self.unknown_events.add(file, line);
        }
    }

    fn event(&mut self, file: usize, line: usize, object: &Object) -> fields::Result<()> {
        let fields = Fields { object, shift: self.shift };
        let name = object.get("event").and_then(Value::as_str).unwrap_or_default();
        let node = fields.node("node")?;
        if self.awaits_starts && name != "start" && !self.started.contains(&node) {
            self.lines_while_down.add(file, line);
            return Ok(());
        }
        if name == "start" {
            self.started.insert(node);
        }
        let state = self.node(node)?;
        let written = fields.get("node").filter(|name| name.is_string());
        if let Some(name) =
            written.filter(|name| state.name.get_or_insert((*name).clone()) != *name)
        {
            let name = label(&name.to_string());
            return Err(format!("expected a different number at the end of each `node`: {name}"));
        }
        // The threads of a killed node may run on for a while.
        if state.is_down && name != "start" {
            self.lines_while_down.add(file, line);
            return Ok(());
        }
        let event = match name {
            "start" | "crash" => {
                let is_crash = name == "crash";
                let has_run = state.has_state;
                state.is_down = is_crash;
                state.vote = None;
                state.commit = 0;
                state.log_slips.restart();
                self.trace.given.crash |= is_crash;
                self.trace.given.restart |= has_run && !is_crash;
                if is_crash { Event::Crash } else { Event::Start }
            }
            "state" => Event::State(Box::new(self.state(node, fields)?)),
            "send" => {
                let message = fields.message(node, fields.node("to")?)?;
                self.trace.given.sends = true;
                self.note_missing_field(file, line, fields, &message);
                Event::Send { message: self.intern(message)?, received: None }
            }
            "recv" => {
                let message = fields.message(fields.node("from")?, node)?;
                state.log_slips.receive(&message);
                self.note_missing_field(file, line, fields, &message);
                let given = &mut self.trace.given;
                match message.body {
                    Body::RequestVote { .. } => given.vote_requests = true,
                    Body::RequestVoteReply { .. } => given.vote_replies = true,
                    Body::AppendEntries { .. } => given.appends = true,
                    Body::AppendEntriesReply { .. } => given.append_replies = true,
                    Body::InstallSnapshot { .. } => given.snapshots = true,
                    _ => {}
                }
                Event::Receive { message: self.intern(message)?, sent: None }
            }
            "apply" => {
                self.trace.given.apply = true;
                Event::Apply { index: fields.required_index("index")?, command: fields.command() }
            }
            "apply-snapshot" => {
                self.trace.given.apply_snapshot = true;
                Event::ApplySnapshot { index: fields.required_index("index")? }
            }
            "propose" => {
                self.trace.given.propose = true;
                let id =
                    EntryId { index: fields.required_index("index")?, term: fields.term("term")? };
                let command = fields.required("command", "any value", |_| fields.command())?;
                Event::Propose { id, command }
            }
            "blocked" => Event::Blocked,
            "timer" => {
                self.trace.given.timer = true;
                Event::Timer
            }
            _ => {
                self.trace.given.membership = true;
                Event::Membership
            }
        };
        let time_ms = fields.time_ms();
        let source = object.get("at").and_then(Value::as_str).and_then(|at| self.source(at));
        self.trace.given.time |= time_ms.is_some();
        self.trace.steps.push(Step { node, file, line, time_ms, event, source });
        self.totals.steps += 1;
        at_most(self.totals.steps, STEPS_MAX, "lines")
    }

    fn source(&mut self, at: &str) -> Option<u32> {
        if let Some(position) = self.sources.get(at) {
            return Some(*position);
        }
        let position = self.sources.len();
        (position < SOURCES_MAX).then(|| {
            self.sources.insert(at.to_owned(), position as u32);
            self.trace.sources.push(printable(at, 200));
            position as u32
        })
    }

    fn note_missing_field(&mut self, file: usize, line: usize, fields: Fields<'_>, of: &Message) {
        if self.incomplete.is_none()
            && let Some(message) = slips::missing_field(fields, of)
        {
            let place = Some((self.trace.files[file].clone(), line));
            self.incomplete = Some(ParseError { place, message });
        }
    }

    fn node(&mut self, id: NodeId) -> fields::Result<&mut NodeState> {
        at_most(self.nodes.len() + usize::from(!self.nodes.contains_key(&id)), NODES_MAX, "nodes")?;
        Ok(self.nodes.entry(id).or_default())
    }

    fn intern(&mut self, message: Message) -> fields::Result<usize> {
        self.node(message.from)?;
        self.node(message.to)?;
        let next = self.messages.len();
        let entries = match &message.body {
            Body::AppendEntries { terms, .. } => terms.len(),
            _ => 0,
        };
        let position = *self.messages.entry(message).or_insert(next);
        self.totals.message_entries += if position == next { entries } else { 0 };
        at_most(self.totals.message_entries, MESSAGE_ENTRIES_MAX, "entries in messages")?;
        Ok(position)
    }

    fn state(&mut self, id: NodeId, fields: Fields<'_>) -> fields::Result<State> {
        let (node, given) = (self.nodes.entry(id).or_default(), &mut self.trace.given);
        let has_paper_name = fields.get("term").is_none() && fields.get("currentTerm").is_some();
        let term = fields.term(if has_paper_name { "currentTerm" } else { "term" })?;
        let (role, commit) = (fields.role()?, fields.index("commitIndex")?);
        let vote = fields.get("votedFor").map(node_id);
        node.vote = vote.unwrap_or(node.vote.filter(|_| term == node.term));
        let old_commit = node.commit;
        node.term = term;
        node.commit = commit.unwrap_or(old_commit);
        let mut state =
            State { term, role, vote: node.vote, commit: node.commit, ..State::default() };
        state.snapshot_bytes = fields.integer("snapshotBytes")?.map(|bytes| bytes.max(0) as u64);
        given.snapshot_bytes |= state.snapshot_bytes.is_some();
        if role == Role::Leader {
            state.match_index = fields.per_node("matchIndex", NODES_MAX)?;
            state.next_index = fields.per_node("nextIndex", NODES_MAX)?;
            let is_list = |name| fields.get(name).is_some_and(Value::is_array);
            if is_list("matchIndex") || is_list("nextIndex") {
                self.positional.push(self.trace.steps.len());
            }
        }
        if fields.get("log").is_some() {
            let base = fields.entry_id("lastIncludedIndex", "lastIncludedTerm")?;
            let base = base.filter(|base| base.term > 0).unwrap_or_default();
            let entries = fields.entries("log")?;
            // No leader has term 0, so such an entry only fills the list's first position.
            let has_dummy = entries.first().is_some_and(|entry| entry.term == 0);
            let first = fields.first_index()?.unwrap_or(base.index + u64::from(!has_dummy));
            node.log_slips.check_first_entry(first, &entries, node.has_state)?;
            given.commands |= entries.iter().any(|entry| entry.command.is_some());
            let change = node.log.diff(base, first, entries).ok_or(
                "expected `log` to continue the previous log or the snapshot without a gap; \
                 check `firstIndex` and `lastIncludedIndex`",
            )?;
            node.log_slips.check_compaction(&node.log, &change, old_commit)?;
            node.log.apply(&change);
            given.compaction |= base.index > 0;
            self.has_entries |= change.last_index() > 0;
            self.totals.log_entries += change.stored_entries();
            at_most(self.totals.log_entries, LOG_ENTRIES_MAX, "new entries in logs")?;
            state.log = Some(change);
        }
        node.has_state = true;
        self.has_entries |= node.commit > 0;
        given.vote |= vote.is_some();
        given.commit |= commit.is_some();
        given.log |= state.log.is_some();
        given.match_index |= !state.match_index.is_empty();
        if let Some(places) = fields.object.get("written") {
            for (variable, name) in Variable::NAMES {
                let source = places[name].as_str().and_then(|at| self.source(at));
                state.written.extend(source.map(|source| (variable, source)));
            }
        }
        Ok(state)
    }

    fn finish(mut self) -> Result<Trace, ParseError> {
        let trace = &mut self.trace;
        if let Some(error) = self.incomplete.filter(|_| self.has_entries) {
            return Err(error);
        }
        trace.nodes = self.nodes.into_keys().collect();
        let mut messages = Vec::from_iter(self.messages);
        messages.sort_unstable_by_key(|(_, position)| *position);
        trace.messages = messages.into_iter().map(|(message, _)| message).collect();
        for (position, step) in trace.steps.iter_mut().enumerate() {
            let Event::State(state) = &mut step.event else { continue };
            // Programs whose nodes start at 1 write "no vote" as 0.
            state.vote = state.vote.filter(|vote| trace.nodes.contains(vote));
            if self.positional.binary_search(&position).is_ok() {
                map_positions(&mut state.match_index, &trace.nodes);
                map_positions(&mut state.next_index, &trace.nodes);
            }
        }
        let unknown = format!("Lines with unknown events, such as \"{}\",", self.unknown_event);
        let stopped = "Lines of nodes that had been stopped";
        let notes =
            [self.unknown_events.note(trace, &unknown), self.lines_while_down.note(trace, stopped)];
        trace.notes.extend(notes.into_iter().flatten());
        let others = BTreeSet::from_iter(trace.messages.iter().filter_map(|it| match &it.body {
            Body::PreVote => Some("PreVote"),
            Body::Other { name } => Some(&**name),
            _ => None,
        }));
        if !others.is_empty() {
            let names = Vec::from_iter(others.into_iter().take(8)).join(", ");
            trace.notes.push(format!("These messages are shown, but not checked: {names}."));
        }
        order::sort(trace);
        Ok(self.trace)
    }
}

/// A list with one element per node is in the order of the nodes. A longer one is indexed by their
/// numbers, and a shorter one cannot be interpreted.
fn map_positions(list: &mut Vec<(NodeId, u64)>, nodes: &[NodeId]) {
    if list.len() == nodes.len() {
        list.iter_mut().zip(nodes).for_each(|((position, _), node)| *position = *node);
    } else if list.len() < nodes.len() {
        list.clear();
    }
}

fn at_most(count: usize, limit: usize, what: &str) -> fields::Result<()> {
    if count > limit {
        Err(format!("expected a trace with at most {limit} {what}"))
    } else {
        Ok(())
    }
}
