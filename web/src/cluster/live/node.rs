//! One node of a cluster that is watched, over time.

use super::seen::Seen;
use crate::simulation::record::{RoleSpan, bound};
use crate::view::scene::Role;
use raft_core::id::Term;
use raft_core::time::Instant;
use std::time::Duration;

/// The most moments kept of a node: at ten a second, which only a busy one has, those of nearly
/// seven minutes, in about 2 MiB.
const SEEN_MAX: usize = 4_000;

/// Moments nearer to each other than this become one, unless a role or a term changes.
const SEEN_INTERVAL: Duration = Duration::from_millis(100);

/// What is known of a node.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) seen: Vec<Seen>,
    pub(super) spells: Vec<RoleSpan>,
    /// When it was last heard from.
    pub(super) heard_at: Option<Instant>,
    /// When the page last stopped listening to it.
    pub(super) left_at: Instant,
    /// How it was before this moment is forgotten.
    pub(super) kept_from: Instant,
}

impl Node {
    pub(super) fn new(at: Instant) -> Self {
        let spell =
            RoleSpan { step: 0, from: at, role: Role::Unreachable, term: Term(0), frozen: false };
        let (left_at, kept_from) = (Instant(0), Instant(0));
        Self { seen: Vec::new(), spells: [spell].into(), heard_at: None, left_at, kept_from }
    }

    /// Whether it would be known at a moment that it is silent.
    pub(super) fn is_watched(&self, at: Instant) -> bool {
        self.heard_at.is_some() || at < self.left_at || !self.is_silent(at)
    }

    pub(super) fn is_silent(&self, at: Instant) -> bool {
        self.spell_at(at).role == Role::Unreachable
    }

    /// What it is now.
    pub(super) fn spell(&self) -> &RoleSpan {
        self.spells.last().expect("a node begins with a spell, and the newest is kept")
    }

    /// What it was at a moment.
    pub(super) fn spell_at(&self, at: Instant) -> &RoleSpan {
        let begun = self.spells.partition_point(|spell| spell.from <= at);
        &self.spells[begun.saturating_sub(1)]
    }

    /// How it showed itself at a moment, or last before it.
    pub(super) fn at(&self, at: Instant) -> Option<&Seen> {
        let shown = self.seen.partition_point(|seen| seen.at <= at);
        self.seen.get(shown.checked_sub(1)?)
    }

    /// Keeps a moment, if it is not as the one before.
    pub(super) fn keep(&mut self, seen: Seen) {
        if let Some(last) = self.seen.last_mut() {
            if seen.is_as(last) {
                return;
            }
            if seen.at - last.at < SEEN_INTERVAL && seen.stands_as(last) {
                *last = Seen { at: last.at, ..seen };
                return;
            }
        }
        let members = self.seen.last().map(|last| &last.members);
        let members = members.filter(|members| **members == seen.members).cloned();
        self.seen.push(Seen { members: members.unwrap_or(seen.members.clone()), ..seen });
        if self.seen.len() > SEEN_MAX {
            bound(&mut self.seen, SEEN_MAX);
            self.kept_from = self.seen[0].at;
        }
    }
}
