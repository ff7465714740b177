//! A backtracking search for a linearization of the operations on one key.

use crate::linearizability::{Call, Operation, Outcome, Violation};
use raft_kv_protocol::api::Condition;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::order::Order as _;
use std::collections::BTreeSet;

/// The step limit for one key. Reaching it takes a few seconds and a few hundred megabytes of
/// visited states; the result is then [`Violation::Undecided`].
const STEPS_MAX: u64 = 2_000_000;

/// The state of the key after a prefix of a linearization.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    /// The value, if the key exists, and its revision, if known.
    current: Option<(Bytes, Option<Revision>)>,
    /// The highest revision seen so far. Later writes must have higher revisions.
    floor: Revision,
}

/// An operation to be linearized.
struct Candidate<'a> {
    operation: &'a Operation,
    /// The latest time at which it took effect; `None` if it may never have taken effect.
    latest: Option<u64>,
    /// The revision that it created, if known.
    revision: Option<Revision>,
    /// Whether it sets a value that no read returns and no condition mentions.
    is_unobserved: bool,
}

impl Candidate<'_> {
    /// Whether the two operations are interchangeable in any linearization.
    fn is_equivalent(&self, other: &Self) -> bool {
        match (&self.operation.call, &other.operation.call) {
            (Call::Set { condition, .. }, Call::Set { condition: others, .. })
                if self.is_unobserved && other.is_unobserved =>
            {
                condition == others
            }
            (call, others) => call == others,
        }
    }
}

/// The state of the search.
///
/// The calls and returns of the operations known to have taken effect form a doubly linked list in
/// time order. Linearizing an operation unlinks its call and its return. Any operation whose call
/// precedes the first return in the list may be linearized next. Writes of unknown outcome are not
/// in the list and are tried last, because most of them need not be linearized at all.
pub(super) struct Search<'a> {
    candidates: Vec<Candidate<'a>>,
    elements: Vec<Element>,
    /// The links of the circular list, as indexes into `elements`. The last element is the head.
    next: Vec<usize>,
    prev: Vec<usize>,
    /// The writes of unknown outcome, sorted by invocation time.
    unknown: Vec<usize>,
    /// A bit set of the linearized operations.
    done: Vec<u64>,
    state: State,
    /// The visited combinations of `done` and `state`.
    visited: BTreeSet<(Vec<u64>, State)>,
    /// The linearization so far. Each choice comes with the state before it, for backtracking.
    order: Vec<(Choice, State)>,
}

#[derive(Clone, Copy)]
enum Element {
    Call { operation: usize, returns: usize },
    Return { operation: usize },
    Head,
}

/// The next operation to try: an index into `elements`, or an index into `unknown`.
#[derive(Clone, Copy)]
enum Choice {
    Known(usize),
    Unknown(usize),
}

impl<'a> Search<'a> {
    pub(super) fn new(operations: Vec<&'a Operation>) -> Self {
        let candidates = candidates(&operations);
        let (mut events, mut unknown) = (Vec::new(), Vec::new());
        for (number, Candidate { operation, latest, .. }) in candidates.iter().enumerate() {
            let Some(latest) = latest else {
                unknown.push(number);
                continue;
            };
            // At equal times calls sort before returns, so operations that touch count as
            // concurrent.
            events.push((operation.invoked, false, number));
            events.push(((*latest).max(operation.invoked), true, number));
        }
        events.order();
        unknown.order_by(|number| candidates[*number].operation.invoked);
        let mut returns = vec![0; candidates.len()];
        for (position, (_, is_return, operation)) in events.iter().enumerate() {
            if *is_return {
                returns[*operation] = position;
            }
        }
        let element = |(_, is_return, operation): &(u64, bool, usize)| {
            if *is_return {
                Element::Return { operation: *operation }
            } else {
                Element::Call { operation: *operation, returns: returns[*operation] }
            }
        };
        let head = events.len();
        Self {
            elements: events.iter().map(element).chain([Element::Head]).collect(),
            next: (1..=head).chain([0]).collect(),
            prev: std::iter::once(head).chain(0..head).collect(),
            unknown,
            done: vec![0; candidates.len().div_ceil(64)],
            state: State::default(),
            visited: BTreeSet::new(),
            order: Vec::new(),
            candidates,
        }
    }

    /// Searches until a linearization is found, all orders are exhausted, or [`STEPS_MAX`] is hit.
    pub(super) fn run(mut self, key: &Bytes) -> Result<(), Violation> {
        let mut choice = Choice::Known(self.first());
        // For the error: the longest prefix found, and the operation that could not follow it.
        let (mut explained, mut stuck) = (Vec::new(), 0);
        for _ in 0..STEPS_MAX {
            choice = match (choice, self.element(choice)) {
                // The list is empty. The remaining writes of unknown outcome need not have
                // happened.
                (_, Some(Element::Head)) => return Ok(()),
                (_, Some(Element::Return { operation })) => {
                    if self.order.len() >= explained.len() {
                        explained = self.order.iter().map(|(c, _)| self.operation(*c)).collect();
                        stuck = operation;
                    }
                    Choice::Unknown(0)
                }
                (Choice::Unknown(n), None) if !self.is_eligible(n) => match self.backtrack() {
                    Some(last) => self.after(last),
                    None => {
                        let copy = |number: usize| self.candidates[number].operation.clone();
                        return Err(Violation::Impossible {
                            key: key.clone(),
                            explained: explained.into_iter().map(copy).collect(),
                            stuck: Box::new(copy(stuck)),
                        });
                    }
                },
                _ if self.try_linearize(choice) => Choice::Known(self.first()),
                _ => self.after(choice),
            };
        }
        Err(Violation::Undecided { key: key.clone(), operations: self.candidates.len() })
    }

    fn element(&self, choice: Choice) -> Option<Element> {
        match choice {
            Choice::Known(at) => Some(self.elements[at]),
            Choice::Unknown(_) => None,
        }
    }

    /// The choice to try after `choice` has failed.
    fn after(&self, choice: Choice) -> Choice {
        match choice {
            Choice::Known(at) => Choice::Known(self.next[at]),
            Choice::Unknown(n) => Choice::Unknown(n + 1),
        }
    }

    /// The first element of the list.
    fn first(&self) -> usize {
        self.next[self.elements.len() - 1]
    }

    fn operation(&self, choice: Choice) -> usize {
        match choice {
            Choice::Unknown(n) => self.unknown[n],
            Choice::Known(at) => match self.elements[at] {
                Element::Call { operation, .. } | Element::Return { operation } => operation,
                Element::Head => unreachable!("the list head is not an operation"),
            },
        }
    }

    /// Whether `unknown[n]` exists and was invoked no later than the first return in the list.
    fn is_eligible(&self, n: usize) -> bool {
        let Some(number) = self.unknown.get(n) else { return false };
        let mut at = self.first();
        while let Element::Call { .. } = self.elements[at] {
            at = self.next[at];
        }
        match self.elements[at] {
            Element::Return { operation } => {
                let latest = self.candidates[operation].latest.unwrap_or(u64::MAX);
                self.candidates[*number].operation.invoked <= latest
            }
            Element::Call { .. } | Element::Head => true,
        }
    }

    /// Whether `choice` is a write of unknown outcome that is equivalent to an older one not yet
    /// linearized. Trying only the older one prunes symmetric branches.
    fn has_older_equivalent(&self, choice: Choice) -> bool {
        let Choice::Unknown(n) = choice else { return false };
        let candidate = &self.candidates[self.unknown[n]];
        let mut older = self.unknown[..n].iter();
        older.any(|m| !self.is_done(*m) && self.candidates[*m].is_equivalent(candidate))
    }

    fn is_done(&self, number: usize) -> bool {
        self.done[number / 64] & (1 << (number % 64)) != 0
    }

    /// Linearizes `choice` next, if its outcome fits the state and the result has not been visited.
    fn try_linearize(&mut self, choice: Choice) -> bool {
        let number = self.operation(choice);
        if self.is_done(number) || self.has_older_equivalent(choice) {
            return false;
        }
        let candidate = &self.candidates[number];
        let Some(after) = step(&self.state, candidate) else { return false };
        if let Some((Choice::Unknown(_), before)) = self.order.last()
            && step(before, candidate).as_ref() == Some(&after)
        {
            // The preceding write of unknown outcome made no difference, so this branch is
            // redundant.
            return false;
        }
        let (word, bit) = (number / 64, 1 << (number % 64));
        self.done[word] |= bit;
        if !self.visited.insert((self.done.clone(), after.clone())) {
            self.done[word] &= !bit;
            return false;
        }
        self.order.push((choice, std::mem::replace(&mut self.state, after)));
        if let Choice::Known(call) = choice
            && let Element::Call { returns, .. } = self.elements[call]
        {
            for element in [call, returns] {
                let (prev, next) = (self.prev[element], self.next[element]);
                (self.next[prev], self.prev[next]) = (next, prev);
            }
        }
        true
    }

    /// Undoes the last choice and returns it.
    fn backtrack(&mut self) -> Option<Choice> {
        let (choice, before) = self.order.pop()?;
        self.state = before;
        let number = self.operation(choice);
        self.done[number / 64] &= !(1 << (number % 64));
        if let Choice::Known(call) = choice
            && let Element::Call { returns, .. } = self.elements[call]
        {
            for element in [returns, call] {
                let (prev, next) = (self.prev[element], self.next[element]);
                (self.next[prev], self.prev[next]) = (element, element);
            }
        }
        Some(choice)
    }
}

/// How a history uses one value.
#[derive(Clone, Default)]
struct ValueUsage {
    writers: u32,
    /// The return time and revision of the earliest read of the value.
    first_read: Option<(u64, Revision)>,
    is_condition: bool,
}

/// Builds the candidates. If a write of unknown outcome is the only writer of a value that was
/// read, then the first such read gives the write's revision and the latest time it took effect.
fn candidates<'a>(operations: &[&'a Operation]) -> Vec<Candidate<'a>> {
    let mut written: Vec<&Bytes> = Vec::new();
    for operation in operations {
        if let Call::Set { value, .. } = &operation.call {
            written.push(value);
        }
    }
    written.order();
    written.dedup();
    // The extra slot is shared by all values that were never written.
    let mut usage = vec![ValueUsage::default(); written.len() + 1];
    let position = |value: &Bytes| written.binary_search(&value).unwrap_or(written.len());
    for operation in operations {
        if let Call::Set { value, .. } = &operation.call {
            usage[position(value)].writers += 1;
        }
        if let Call::Set { condition: Condition::Value(value), .. }
        | Call::Delete { condition: Condition::Value(value) } = &operation.call
        {
            usage[position(value)].is_condition = true;
        }
        if let (Some(Outcome::Value { value, revision }), Some(at)) =
            (&operation.result, operation.returned)
        {
            let first = &mut usage[position(value)].first_read;
            *first = Some(first.unwrap_or((at, *revision)).min((at, *revision)));
        }
    }
    let candidate = |operation: &&'a Operation| {
        let of_value = match &operation.call {
            Call::Set { value, .. } => Some(&usage[position(value)]),
            Call::Delete { .. } | Call::Get => None,
        };
        let is_unobserved = of_value.is_some_and(|of| of.first_read.is_none() && !of.is_condition);
        let (latest, revision) = match (of_value, &operation.result) {
            (Some(of), None) if of.writers == 1 => of.first_read.unzip(),
            (_, Some(Outcome::Written { revision, .. })) => (operation.returned, Some(*revision)),
            _ => (operation.returned, None),
        };
        Candidate { operation, latest, revision, is_unobserved }
    };
    operations.iter().map(candidate).collect()
}

/// The state after applying `candidate` to `state`, or `None` if that contradicts its outcome. A
/// write of unknown outcome whose condition fails also yields `None`: it is as if it never
/// happened.
fn step(state: &State, candidate: &Candidate<'_>) -> Option<State> {
    let operation = candidate.operation;
    let current = state.current.as_ref();
    let known = current.and_then(|(_, revision)| *revision);
    let may_be = |revision: Revision| match known {
        Some(known) => known == revision,
        // A write of unknown outcome set the value, so any revision above the floor is possible.
        None => revision > state.floor,
    };
    // A response that includes a revision reveals it, if it was unknown.
    let seen = |value: &Bytes, revision: Revision| State {
        current: Some((value.clone(), Some(revision))),
        floor: state.floor.max(revision),
    };
    let written = || State {
        current: match &operation.call {
            Call::Set { value, .. } => Some((value.clone(), candidate.revision)),
            Call::Delete { .. } | Call::Get => None,
        },
        floor: state.floor.max(candidate.revision.unwrap_or_default()),
    };
    // Deleting an absent key creates no revision, and reports the current one.
    let is_noop = current.is_none() && matches!(operation.call, Call::Delete { .. });
    let revision_increases = candidate
        .revision
        .is_none_or(|revision| revision > state.floor || (is_noop && revision == state.floor));
    let (Call::Set { condition, .. } | Call::Delete { condition }) = &operation.call else {
        return match &operation.result {
            Some(Outcome::NotFound) => current.is_none().then(|| state.clone()),
            Some(Outcome::Value { value, revision }) => {
                let fits = current.is_some_and(|(have, _)| have == value) && may_be(*revision);
                fits.then(|| seen(value, *revision))
            }
            _ => None,
        };
    };
    let holds = match condition {
        Condition::Any => true,
        Condition::Absent => current.is_none(),
        Condition::Value(value) => current.is_some_and(|(have, _)| have == value),
        Condition::Revision(revision) => current.is_some() && may_be(*revision),
    };
    match &operation.result {
        Some(Outcome::Written { existed, .. }) => {
            (holds && revision_increases && *existed == current.is_some()).then(written)
        }
        Some(Outcome::ConditionFailed { revision: Some(revision) }) => {
            let (value, _) = current.filter(|_| may_be(*revision))?;
            let fails = match condition {
                Condition::Revision(wanted) => wanted != revision,
                _ => !holds,
            };
            fails.then(|| seen(value, *revision))
        }
        Some(Outcome::ConditionFailed { revision: None }) => {
            (current.is_none() && !holds).then(|| state.clone())
        }
        None => (holds && revision_increases).then(written),
        Some(Outcome::Value { .. } | Outcome::NotFound) => None,
    }
}
