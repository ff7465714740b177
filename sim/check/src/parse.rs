//! Finds the lines of a trace among a program's other output, and turns them into steps.

mod fields;

use crate::log::Log;
use crate::order;
use crate::trace::{Body, Event, Message, NodeId, Role, State, Step, Trace};
use fields::{Fields, label, node_id, printable};
use serde_json::{Deserializer, Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

const EVENTS: [&str; 8] =
    ["start", "crash", "state", "send", "recv", "apply", "timer", "membership"];

// These bound the memory that a trace takes. Entries that a line repeats do not count.
const NODES_MAX: usize = 32;
const STEPS_MAX: usize = 2_000_000;
const LINE_BYTES_MAX: usize = 4 << 20;
const LOG_ENTRIES_MAX: usize = 2_000_000;
const MESSAGE_ENTRIES_MAX: usize = 8_000_000;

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

/// Whether any line of a text is meant to be in the trace format. It may still be malformed.
pub fn is_trace(text: &str) -> bool {
    event_names(text).any(|name| EVENTS.contains(&name))
}

/// The value of each `"event"` key. This needs no valid JSON, so that a broken line is reported
/// instead of being taken for other output.
fn event_names(text: &str) -> impl Iterator<Item = &str> {
    text.split("\"event\"").skip(1).filter_map(|rest| {
        rest.trim_start().strip_prefix(':')?.trim_start().strip_prefix('"')?.split('"').next()
    })
}

/// The JSON object in a line, which may have other text before and after it.
fn object(line: &str) -> fields::Result<Map<String, Value>> {
    if line.len() > LINE_BYTES_MAX {
        return Err(format!("expected a line of at most {} MiB", LINE_BYTES_MAX >> 20));
    }
    let mut braces = line.match_indices('{').map(|(start, _)| &line[start..]);
    let json = braces.find(|rest| rest[1..].trim_start().starts_with('"'));
    match json.and_then(|json| Deserializer::from_str(json).into_iter().next()) {
        Some(Ok(Value::Object(object))) => Ok(object),
        Some(Err(error)) => {
            let cause = error.to_string().replace(" line 1 ", " its ");
            Err(format!("expected a JSON object on one line ({cause})"))
        }
        _ => Err("expected a JSON object on one line".to_owned()),
    }
}

/// Whether the line shows that logs start at index 0: an empty one then ends at -1.
fn counts_from_zero(line: &str) -> bool {
    let ends_before_zero =
        |object| Fields { object: &object, shift: 0 }.integer("lastLogIndex") == Ok(Some(-1));
    line.contains("-1") && line.contains("Vote") && object(line).is_ok_and(ends_before_zero)
}

impl Trace {
    /// Reads a trace from files, each given as its name and its text. The lines of one node must be
    /// in order, also if they are spread over several files.
    ///
    /// # Errors
    /// If a line of the trace is malformed, if there is no `state` line, or if the trace is over
    /// one of the limits in docs/traces.md.
    pub fn parse(files: &[(&str, &str)]) -> Result<Self, ParseError> {
        let mut parser = Parser::default();
        if files.iter().any(|(_, text)| text.lines().any(counts_from_zero)) {
            parser.shift = 1;
            parser.trace.notes.push(
                "The trace's logs start at index 0. This report counts from 1, as the paper does."
                    .to_owned(),
            );
        }
        for (file, (name, text)) in files.iter().enumerate() {
            let name = printable(name, 200);
            for (number, line) in (1..).zip(text.split_inclusive('\n')) {
                match parser.line(file, number, line) {
                    Ok(()) => {}
                    // A killed process can leave half a line.
                    Err(_) if number > 1 && !line.ends_with('\n') && object(line).is_err() => {
                        parser.trace.notes.push(format!("The last line of {name} is incomplete."));
                    }
                    Err(message) => {
                        return Err(ParseError { place: Some((name, number)), message });
                    }
                }
            }
            parser.trace.files.push(name);
        }
        parser.finish()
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
    log_entries: usize,
    message_entries: usize,
    unknown_event: Option<String>,
    lines_while_down: usize,
}

/// What a node's next line may leave out.
#[derive(Default)]
struct NodeState {
    name: Option<Value>,
    is_down: bool,
    term: u64,
    vote: Option<NodeId>,
    commit: u64,
    log: Log,
}

impl Parser {
    fn line(&mut self, file: usize, line: usize, text: &str) -> fields::Result<()> {
        if !is_trace(text) {
            if self.unknown_event.is_none() && text.contains("\"node\"") {
                self.unknown_event = event_names(text).next().map(label);
            }
            return Ok(());
        }
        let object = object(text)?;
        let fields = Fields { object: &object, shift: self.shift };
        let name = object.get("event").and_then(Value::as_str);
        let Some(name) = name.filter(|name| EVENTS.contains(name)) else { return Ok(()) };
        let node = fields.node("node")?;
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
            self.lines_while_down += 1;
            return Ok(());
        }
        let event = match name {
            "start" | "crash" => {
                (state.is_down, state.vote, state.commit) = (name == "crash", None, 0);
                if state.is_down { Event::Crash } else { Event::Start }
            }
            "state" => Event::State(Box::new(self.state(node, fields)?)),
            "send" => {
                let message = self.intern(fields.message(node, fields.node("to")?)?)?;
                Event::Send { message, received: None }
            }
            "recv" => {
                let message = fields.message(fields.node("from")?, node)?;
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
            "timer" => {
                self.trace.given.timer = true;
                Event::Timer
            }
            _ => {
                self.trace.given.membership = true;
                Event::Membership
            }
        };
        self.trace.steps.push(Step { node, file, line, event });
        at_most(self.trace.steps.len(), STEPS_MAX, "lines")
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
        self.message_entries += if position == next { entries } else { 0 };
        at_most(self.message_entries, MESSAGE_ENTRIES_MAX, "entries in messages")?;
        Ok(position)
    }

    fn state(&mut self, id: NodeId, fields: Fields<'_>) -> fields::Result<State> {
        let (node, given) = (self.nodes.entry(id).or_default(), &mut self.trace.given);
        let has_paper_name = fields.get("term").is_none() && fields.get("currentTerm").is_some();
        let term = fields.term(if has_paper_name { "currentTerm" } else { "term" })?;
        let (role, commit) = (fields.role()?, fields.index("commitIndex")?);
        let vote = fields.get("votedFor").map(node_id);
        node.vote = vote.unwrap_or(node.vote.filter(|_| term == node.term));
        (node.term, node.commit) = (term, commit.unwrap_or(node.commit));
        let mut state =
            State { term, role, vote: node.vote, commit: node.commit, ..State::default() };
        if role == Role::Leader {
            state.match_index = fields.per_node("matchIndex", NODES_MAX)?;
            state.next_index = fields.per_node("nextIndex", NODES_MAX)?;
            if fields.get("matchIndex").is_some_and(Value::is_array) {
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
            let change = node.log.diff(base, first, entries).ok_or(
                "expected `log` to continue the previous log or the snapshot without a gap; \
                 check `firstIndex` and `lastIncludedIndex`",
            )?;
            node.log.apply(&change);
            self.log_entries += change.stored_entries();
            at_most(self.log_entries, LOG_ENTRIES_MAX, "new entries in logs")?;
            state.log = Some(change);
        }
        given.vote |= vote.is_some();
        given.commit |= commit.is_some();
        given.log |= state.log.is_some();
        given.match_index |= !state.match_index.is_empty();
        Ok(state)
    }

    fn finish(mut self) -> Result<Trace, ParseError> {
        let trace = &mut self.trace;
        if !trace.steps.iter().any(|step| matches!(step.event, Event::State(_))) {
            let example = r#"{"node":1,"event":"state","term":0,"role":"follower"}"#;
            let message = format!("expected at least one line such as {example}");
            return Err(ParseError { place: None, message });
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
        if let Some(name) = self.unknown_event {
            trace
                .notes
                .push(format!("Lines with unknown events, such as \"{name}\", were ignored."));
        }
        if self.lines_while_down > 0 {
            let count = self.lines_while_down;
            trace.notes.push(format!("Lines between a crash and a start were ignored: {count}."));
        }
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
