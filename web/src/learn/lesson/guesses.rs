//! Nodes that are picked on the stage as an answer: who could win an election now.

use crate::simulation::run::Run;
use crate::simulation::selection::Selection;
use crate::view::build::chance::{Chance, chance};
use raft_core::id::NodeId;

/// The guesses at one question.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Guesses {
    /// Each node that was picked, and what its chance was; `None` of one that was down.
    pub made: Vec<(NodeId, Option<Chance>)>,
    /// Whether every node that could win is among them.
    pub has_all: bool,
    /// After how many steps of the run they were made.
    steps: u64,
    /// What was picked when it was last looked at, if it was: what is picked before is no answer.
    seen: Option<Option<Selection>>,
}

impl Guesses {
    /// Something may have been picked since the last time.
    pub(super) fn notice(&mut self, picked: Option<Selection>, run: &Run) {
        if self.steps != run.steps() {
            // Others may win now.
            *self = Self { steps: run.steps(), seen: self.seen, ..Self::default() };
        }
        let Some(before) = self.seen.replace(picked) else { return };
        let Some(Selection::Node(node)) = picked.filter(|_| picked != before) else { return };
        self.made.retain(|(guessed, _)| *guessed != node);
        self.made.push((node, chance(run.sim(), node)));
        let is_found = |node: NodeId| self.made.iter().any(|(guessed, _)| *guessed == node);
        let wins = |node: &NodeId| chance(run.sim(), *node).is_some_and(|chance| chance.wins);
        let mut winners = run.sim().nodes().map(raft_sim::Node::id).filter(wins).peekable();
        self.has_all = winners.peek().is_some() && winners.all(is_found);
    }
}
