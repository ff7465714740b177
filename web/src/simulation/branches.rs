//! Alternative histories. A command issued in the past starts a new branch and keeps the old one.

mod codec;

pub use codec::Fork;

use crate::simulation::recipe::{Recipe, STEPS_MAX};
use crate::simulation::run::Run;
use codec::{SavedBranch, SavedBranches};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::Command;

/// The number of branches kept. After its fork, each has its own record and checkpoints.
pub const BRANCHES_MAX: usize = 8;

/// Runs with a common start, one of which is current.
///
/// A branch's *index* is its position in [`Branches::all`], and changes when an older branch is
/// evicted. Its *number* never changes.
#[derive(Clone, Debug)]
pub struct Branches {
    /// Ordered by number, and never empty.
    branches: Vec<Branch>,
    current: usize,
    /// The number of the branch that the user switched from. A fork clears it.
    previous: Option<usize>,
}

/// One history. It is complete without its parent.
#[derive(Clone, Debug)]
pub struct Branch {
    /// The number of branches created before this one. See [`name`].
    pub number: usize,
    /// The point at which it left its parent, or `None` for the first branch.
    pub fork: Option<Fork>,
    /// The number of commands that it has in common with its parent.
    inherited: usize,
    run: Run,
}

/// How two branches differ.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// When they diverged.
    pub at: Instant,
    /// The nodes whose roles or terms differ since then.
    pub nodes: Vec<NodeId>,
}

impl Branch {
    /// The branch's run.
    pub fn run(&self) -> &Run {
        &self.run
    }

    /// Whether the branch starts early enough for a link to include it.
    pub fn fits_in_link(&self) -> bool {
        self.fork.is_none_or(|fork| fork.step <= STEPS_MAX)
    }
}

impl From<Run> for Branches {
    fn from(run: Run) -> Self {
        let first = Branch { number: 0, fork: None, inherited: 0, run };
        Self { branches: vec![first], current: 0, previous: None }
    }
}

impl Branches {
    /// Starts a recipe, with one branch.
    pub fn new(recipe: Recipe) -> Self {
        Run::new(recipe).into()
    }

    /// The branches, oldest first.
    pub fn all(&self) -> &[Branch] {
        &self.branches
    }

    /// The index of the current branch.
    pub fn current(&self) -> usize {
        self.current
    }

    /// The run of the current branch.
    pub fn run(&self) -> &Run {
        &self.branches[self.current].run
    }

    /// The run of the current branch, for playing and seeking.
    pub fn run_mut(&mut self) -> &mut Run {
        &mut self.branches[self.current].run
    }

    /// Issues a command now, on a new branch if the current one has a future. Does nothing at a
    /// failed check. Returns the name of the branch that was evicted for the new one, if any.
    pub fn issue(&mut self, command: Command) -> Option<String> {
        self.run_mut().finish_instant();
        if self.run().sim().has_failed() {
            return None;
        }
        let evicted = if self.run().has_future() { self.fork() } else { None };
        self.run_mut().issue(command);
        evicted
    }

    /// Switches to the branch at `index`, if there is one. Keeps the current time, unless that
    /// branch ends earlier.
    pub fn switch(&mut self, index: usize) {
        let Some(target) = self.branches.get(index) else { return };
        let at = self.run().sim().now().min(target.run.record().end());
        if index != self.current {
            self.previous = Some(self.branches[self.current].number);
        }
        self.current = index;
        self.run_mut().seek_time(at);
    }

    /// The index of the branch to compare the current one with: the branch that the user switched
    /// from, or else its parent, or else its newest child.
    pub fn comparison(&self) -> Option<usize> {
        let current = &self.branches[self.current];
        let preferred = self.previous.or(current.fork.map(|fork| fork.from));
        let is_child = |other: &Branch| other.fork.is_some_and(|fork| fork.from == current.number);
        let preferred = preferred.and_then(|number| self.index_of(number));
        preferred.or_else(|| self.branches.iter().rposition(is_child))
    }

    /// Compares the branches at two indexes, up to the current time or the end of the shorter one.
    /// Returns `None` unless they are distinct and their common ancestor still exists.
    pub fn difference(&self, a: usize, b: usize) -> Option<Difference> {
        let (a, b) = (self.branches.get(a)?, self.branches.get(b)?);
        let at = self.diverged_at(a, b)?;
        let (a, b) = (a.run.record(), b.run.record());
        let until = a.end().min(b.end()).min(self.run().sim().now()).max(at);
        let lanes = a.lanes().iter().zip(b.lanes());
        let differing = lanes.filter(|(a, b)| a.spans(at, until) != b.spans(at, until));
        Some(Difference { at, nodes: differing.map(|(lane, _)| lane.node).collect() })
    }

    /// The earliest fork on the path between two branches through their common ancestor.
    fn diverged_at(&self, a: &Branch, b: &Branch) -> Option<Instant> {
        let (mut a, mut b, mut earliest) = (a, b, None);
        while a.number != b.number {
            // A parent is always older than its children.
            let newer = if a.number > b.number { &mut a } else { &mut b };
            earliest = Some(newer.fork?.at.min(earliest.unwrap_or(Instant::MAX)));
            *newer = self.parent(newer)?;
        }
        earliest
    }

    fn index_of(&self, number: usize) -> Option<usize> {
        self.branches.iter().position(|branch| branch.number == number)
    }

    fn parent(&self, branch: &Branch) -> Option<&Branch> {
        Some(&self.branches[self.index_of(branch.fork?.from)?])
    }

    /// Starts a branch at the current position. If there are too many, evicts the oldest one
    /// other than the parent, and returns its name.
    fn fork(&mut self) -> Option<String> {
        let Branch { number: from, ref run, .. } = self.branches[self.current];
        let branch = Branch {
            number: self.branches.last().map_or(0, |last| last.number + 1),
            fork: Some(Fork { from, step: run.steps(), at: run.sim().now() }),
            inherited: run.issued().len(),
            run: run.fork(),
        };
        let is_full = self.branches.len() == BRANCHES_MAX;
        let evicted = is_full.then(|| self.branches.remove(usize::from(self.current == 0)));
        (self.current, self.previous) = (self.branches.len(), None);
        self.branches.push(branch);
        evicted.map(|branch| name(branch.number))
    }

    /// Encodes the branches that [fit in a link](Branch::fits_in_link), each up to [`STEPS_MAX`].
    /// Returns `None` if the current branch does not fit, or is the only one that does.
    pub fn to_link(&self) -> Option<String> {
        let fitting = self.branches.iter().filter(|branch| branch.fits_in_link());
        let branches: Vec<SavedBranch> = fitting.map(|branch| self.save(branch)).collect();
        let number = self.branches[self.current].number;
        let current = branches.iter().position(|branch| branch.number == number)?;
        let saved = SavedBranches { current, previous: self.previous, branches };
        (saved.branches.len() > 1).then(|| saved.to_string())
    }

    fn save(&self, branch: &Branch) -> SavedBranch {
        let (steps, end, fingerprint) = branch.run.furthest_within(STEPS_MAX);
        let has_parent = self.parent(branch).is_some_and(Branch::fits_in_link);
        let omitted = if has_parent { branch.inherited } else { 0 };
        let recipe = branch.run.recipe();
        SavedBranch {
            number: branch.number,
            steps,
            end,
            fingerprint: fingerprint as u32,
            fork: branch.fork,
            setup: recipe.setup,
            commands: recipe.commands[omitted..].to_vec(),
        }
    }

    /// Replays the output of [`Branches::to_link`], and rewinds the current branch, whose recipe
    /// must be `recipe`. Returns `None` if the text is invalid or a branch plays differently.
    pub fn from_link(recipe: &Recipe, text: &str) -> Option<Self> {
        let SavedBranches { current, previous, branches } =
            SavedBranches::parse(text, BRANCHES_MAX)?;
        let mut restored = Self { branches: Vec::new(), current, previous };
        for saved in &branches {
            let branch = restored.replay(recipe, saved)?;
            restored.branches.push(branch);
        }
        restored.run_mut().seek(0);
        (restored.run().recipe() == recipe).then_some(restored)
    }

    fn replay(&mut self, recipe: &Recipe, saved: &SavedBranch) -> Option<Branch> {
        let mut run = if let Some(fork) = saved.fork
            && let Some(index) = self.index_of(fork.from)
        {
            // A branch starts with the command that created it.
            saved.commands.first().filter(|(at, _)| *at == fork.at)?;
            let parent = &mut self.branches[index].run;
            // Rewind first, because the parent may be at that step with a later clock.
            parent.seek(0);
            parent.seek(fork.step);
            parent.fork()
        } else {
            Run::new(Recipe { commands: Vec::new(), ..recipe.clone() })
        };
        let inherited = run.issued().len();
        run.set_setup(saved.setup);
        run.schedule(&saved.commands)?;
        run.seek(saved.steps);
        run.advance(saved.end, 0, None);
        let is_identical = run.sim().trace_hash() as u32 == saved.fingerprint;
        is_identical.then_some(Branch { number: saved.number, fork: saved.fork, inherited, run })
    }
}

/// The name of the branch with this number: A to Z, then A1 to Z1, and so on.
pub fn name(number: usize) -> String {
    let letter = char::from(b'A' + (number % 26) as u8);
    match number / 26 {
        0 => letter.to_string(),
        round => format!("{letter}{round}"),
    }
}
