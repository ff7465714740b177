//! Making a run small that shows what is wanted: fewer nodes, then fewer commands, and all of it sooner.

use crate::hunt::{Found, Spent, Wanted, first, in_trouble};
use crate::session::{Cluster, Session};
use raft_core::time::Instant;
use raft_sim::shrink::fewer;

/// The smallest cluster that is tried: with fewer nodes there is nothing to learn about majorities.
const NODES_MIN: u64 = 3;

/// How many seeds are tried with fewer nodes: the draws are others then anyway.
const SEEDS_TRIED: u64 = 50;

/// How many events are played to make a run small: a few seconds of a browser.
const EVENTS_MAX: u64 = 2_000_000;

/// The smallest run that shows the same and is found before too much was played. `tell` hears how far it is
/// after each run.
pub fn smaller(found: Found, wanted: &Wanted, tell: impl FnMut(&Spent)) -> Found {
    let mut search =
        Search { best: found, is_smaller: true, wanted, spent: Spent::default(), tell };
    search.with_fewer_nodes();
    while search.is_smaller {
        search.is_smaller = false;
        search.drop_commands();
        search.hurry();
    }
    search.best
}

struct Search<'a, T> {
    best: Found,
    /// Whether it has become smaller since this was last asked.
    is_smaller: bool,
    wanted: &'a Wanted,
    spent: Spent,
    tell: T,
}

impl<T: FnMut(&Spent)> Search<'_, T> {
    /// Whether a smaller session shows it, too, and no later than `by`: then it is the best from now on.
    fn try_out(&mut self, session: Session, by: Instant) -> bool {
        if self.spent.events >= EVENTS_MAX {
            return false;
        }
        let found = first(session, self.wanted, &mut self.spent).filter(|found| found.at <= by);
        (self.tell)(&self.spent);
        let is_found = found.is_some();
        if let Some(found) = found {
            (self.best, self.is_smaller) = (found, true);
        }
        is_found
    }

    fn with_fewer_nodes(&mut self) {
        let Session { seed, what_if, cluster: Cluster::Playground(nodes), .. } = self.best.session
        else {
            return;
        };
        for nodes in NODES_MIN..nodes {
            let seeds = (0..SEEDS_TRIED).map(|number| seed.wrapping_add(number));
            for seed in seeds {
                let session = Session { what_if, ..in_trouble(seed, nodes, self.wanted) };
                if self.try_out(session, Instant::MAX) {
                    return;
                }
            }
        }
    }

    fn drop_commands(&mut self) {
        let commands = self.best.session.commands.clone();
        fewer(commands, |commands| {
            let session = Session { commands, ..self.best.session.clone() };
            self.try_out(session, Instant::MAX).then(|| self.best.session.commands.clone())
        });
    }

    /// Takes half off all times, and then a fifth, as long as that goes.
    fn hurry(&mut self) {
        for (part, of) in [(1, 2), (4, 5)] {
            loop {
                let mut session = self.best.session.clone();
                let is_at_once = session.commands.iter().all(|(at, _)| at.0 == 0);
                session.commands.iter_mut().for_each(|(at, _)| *at = Instant(at.0 * part / of));
                if is_at_once || !self.try_out(session, self.best.at) {
                    break;
                }
            }
        }
    }
}
