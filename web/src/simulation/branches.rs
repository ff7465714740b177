//! What might have been: acting in the past begins another branch, and keeps the one that was.

mod codec;

use crate::simulation::run::Run;
use crate::simulation::session::Session;
use raft_core::id::NodeId;
use raft_core::time::Instant;
use raft_sim::Command;

/// The most branches kept. Each has a record and checkpoints of its own from its fork on.
pub const BRANCHES_MAX: usize = 8;

/// All that was played of one beginning. There is always at least one branch.
#[derive(Clone, Debug)]
pub struct Branches {
    branches: Vec<Branch>,
    current: usize,
    /// The number of the branch that the visitor came from, if not by acting in its past.
    left: Option<usize>,
}

/// One course of things.
#[derive(Clone, Debug)]
pub struct Branch {
    /// How many were begun before it; see [`name`].
    pub number: usize,
    /// Where it parted from another; `None` for the first.
    pub fork: Option<Fork>,
    run: Run,
}

/// Where a branch parted from another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fork {
    /// The number of the branch it parted from.
    pub from: usize,
    /// After so many events and commands.
    pub step: u64,
    /// When.
    pub at: Instant,
    /// How many commands they have in common.
    given: usize,
}

/// How two branches differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// When they parted.
    pub at: Instant,
    /// The fingerprint of everything that was played of each.
    pub hashes: (u64, u64),
    /// The nodes whose roles and terms were not the same after that, up to where the shorter one
    /// ends.
    pub nodes: Vec<NodeId>,
}

impl Branch {
    /// What was played of it.
    pub fn run(&self) -> &Run {
        &self.run
    }
}

impl Branches {
    /// The beginning of a session.
    pub fn new(session: Session) -> Self {
        let first = Branch { number: 0, fork: None, run: Run::new(session) };
        Self { branches: vec![first], current: 0, left: None }
    }

    /// The branches, in the order of their beginnings.
    pub fn all(&self) -> &[Branch] {
        &self.branches
    }

    /// The place of the branch before the visitor.
    pub fn current(&self) -> usize {
        self.current
    }

    /// The branch before the visitor.
    pub fn run(&self) -> &Run {
        &self.branches[self.current].run
    }

    /// The same, to be played.
    pub fn run_mut(&mut self) -> &mut Run {
        &mut self.branches[self.current].run
    }

    /// Does something now. If the branch has been played further, or has commands in store, this
    /// begins another one. Returns the name of the branch that was forgotten for it, if one was.
    pub fn act(&mut self, command: Command) -> Option<String> {
        self.run_mut().settle();
        // Nothing can be done to a run that a failed check has stopped; before that moment it can.
        if self.run().sim().violation().is_some() {
            return None;
        }
        let forgotten = if self.run().has_future() { self.fork() } else { None };
        self.run_mut().act(command);
        forgotten
    }

    /// Goes to another branch, to the same moment in it or as near as it was played.
    pub fn switch(&mut self, place: usize) {
        if place < self.branches.len() {
            let at = self.run().sim().now();
            if place != self.current {
                self.left = Some(self.branches[self.current].number);
            }
            self.current = place;
            let run = self.run_mut();
            let end = run.record().end();
            run.seek_time(at.min(end));
        }
    }

    /// How two branches differ up to the moment in view; `None` if they are the same or there is no
    /// such branch.
    pub fn difference(&self, a: usize, b: usize) -> Option<Difference> {
        let (one, other) = (self.branches.get(a)?, self.branches.get(b).filter(|_| a != b)?);
        let (one, other) = (one.run.record(), other.run.record());
        let at = self.parted_at(a, b)?;
        let until = one.end().min(other.end()).min(self.run().sim().now()).max(at);
        let nodes = one.lanes().iter().zip(other.lanes());
        let differs = nodes.filter(|(one, other)| one.spells(at, until) != other.spells(at, until));
        Some(Difference {
            at,
            hashes: (one.hash(), other.hash()),
            nodes: differs.map(|(lane, _)| lane.node).collect(),
        })
    }

    /// The place of the branch of this number, unless it is forgotten.
    fn place_of(&self, number: usize) -> Option<usize> {
        self.branches.iter().position(|branch| branch.number == number)
    }

    /// The number of the next branch: none is given twice.
    fn next_number(&self) -> usize {
        self.branches.last().map_or(0, |last| last.number + 1)
    }

    /// When two branches parted: their records are the same up to there.
    fn parted_at(&self, a: usize, b: usize) -> Option<Instant> {
        // From the later one back to the earlier, or to where both came from.
        let forks = |place: usize| {
            let mut forks = Vec::new();
            let mut next = self.branches.get(place);
            while let Some(branch) = next {
                forks.push((branch.number, branch.fork.map_or(Instant::MAX, |fork| fork.at)));
                next = branch.fork.and_then(|fork| self.branches.get(self.place_of(fork.from)?));
            }
            forks
        };
        let (a, b) = (forks(a), forks(b));
        let common = a.iter().find(|(number, _)| b.iter().any(|(other, _)| other == number))?;
        let before = |forks: &[(usize, Instant)]| {
            let earlier = forks.iter().take_while(|(number, _)| *number != common.0);
            earlier.map(|(_, at)| *at).last().unwrap_or(Instant::MAX)
        };
        Some(before(&a).min(before(&b)))
    }

    fn fork(&mut self) -> Option<String> {
        let Branch { number: from, ref run, .. } = self.branches[self.current];
        let fork = Fork { from, step: run.steps(), at: run.sim().now(), given: run.given().len() };
        let branch = Branch { number: self.next_number(), fork: Some(fork), run: run.fork() };
        let is_full = self.branches.len() == BRANCHES_MAX;
        let forgotten = is_full.then(|| self.forget_one());
        self.branches.push(branch);
        (self.current, self.left) = (self.branches.len() - 1, None);
        forgotten
    }

    /// Forgets the oldest branch that is not before the visitor. Every branch is whole without the
    /// others.
    fn forget_one(&mut self) -> String {
        let oldest = usize::from(self.current == 0);
        let forgotten = self.branches.remove(oldest);
        self.current -= usize::from(oldest < self.current);
        name(forgotten.number)
    }
}

/// What the branch of a number is called: A for the first, then B and so on.
pub fn name(number: usize) -> String {
    let letter = char::from(b'A' + (number % 26) as u8);
    match number / 26 {
        0 => letter.to_string(),
        lap => format!("{letter}{lap}"),
    }
}

/// The place of the branch to compare this one with: the one that was looked at before it, so that
/// any two can be compared; else the one it parted from, or the last one that parted from it.
pub fn beside(branches: &Branches) -> Option<usize> {
    let current = &branches.branches[branches.current];
    let before = branches.left.or(current.fork.map(|fork| fork.from));
    let is_child = |branch: &Branch| branch.fork.is_some_and(|fork| fork.from == current.number);
    let before = before.and_then(|number| branches.place_of(number));
    before.or_else(|| branches.branches.iter().rposition(is_child))
}
