//! Making a run small that shows what is wanted: fewer commands, all of it sooner, and fewer nodes.

use crate::simulation::search::{Found, LASTING, Spent, Wanted, first, in_trouble};
use crate::simulation::session::{Cluster, Session};
use raft_core::time::Instant;
use raft_sim::shrink::minimize;

/// The smallest cluster that is tried: with fewer nodes there is nothing to learn about majorities.
const NODES_MIN: u64 = 3;

/// How many seeds are tried with fewer nodes: the draws are others then anyway.
const SEEDS_TRIED: u64 = 50;

/// How many runs of fewer nodes are made small to choose from: they end up far apart.
const RIVALS_MAX: usize = 6;

/// How many events are played to make a run small: a few seconds of a browser.
const EVENTS_MAX: u64 = 2_000_000;

/// The smallest run that shows the same and is found before too much was played: by its nodes, then
/// its commands, then its length, and never longer than what was found. `tell` hears how far it is
/// after each run.
pub fn smaller(found: Found, wanted: &Wanted, tell: impl FnMut(&Spent)) -> Found {
    let Session { seed, bug, cluster, .. } = found.session;
    let (by, mut search) = (found.at, Search { wanted, spent: Spent::default(), tell });
    let trimmed = search.trim(found);
    let Cluster::Playground(nodes) = cluster else { return trimmed };
    let smallest_of = |nodes| {
        let rival = |number| {
            let session = in_trouble(seed.wrapping_add(number), nodes, wanted);
            let rival = search.try_out(Session { bug, ..session }, LASTING)?;
            Some(search.trim(rival)).filter(|rival| rival.at <= by)
        };
        (0..SEEDS_TRIED).filter_map(rival).take(RIVALS_MAX).min_by_key(measure)
    };
    (NODES_MIN..nodes).find_map(smallest_of).unwrap_or(trimmed)
}

/// What runs of as many nodes are compared by.
fn measure(found: &Found) -> (usize, Instant) {
    (found.session.commands.len(), found.at)
}

struct Search<'a, T> {
    wanted: &'a Wanted,
    spent: Spent,
    tell: T,
}

impl<T: FnMut(&Spent)> Search<'_, T> {
    /// Where a session shows it, too, if that is no later than `by` and not too much was played
    /// already.
    fn try_out(&mut self, session: Session, by: Instant) -> Option<Found> {
        if self.spent.events >= EVENTS_MAX {
            return None;
        }
        let found = first(session, self.wanted, by, &mut self.spent);
        (self.tell)(&self.spent);
        found
    }

    /// A run without the commands and the time that it does not need. Losing either may spare more
    /// of the other.
    fn trim(&mut self, mut run: Found) -> Found {
        let by = run.at;
        loop {
            let before = run.session.to_link();
            self.drop_commands(&mut run, by);
            self.hurry(&mut run);
            if run.session.to_link() == before {
                return run;
            }
        }
    }

    fn drop_commands(&mut self, run: &mut Found, by: Instant) {
        minimize(run.session.commands.clone(), |commands| {
            *run = self.try_out(Session { commands, ..run.session.clone() }, by)?;
            Some(run.session.commands.clone())
        });
    }

    /// Takes half off all times, and then a fifth, as long as that goes.
    fn hurry(&mut self, run: &mut Found) {
        for (part, of) in [(1, 2), (4, 5)] {
            while run.session.commands.iter().any(|(at, _)| at.0 > 0) {
                let mut session = run.session.clone();
                session.commands.iter_mut().for_each(|(at, _)| *at = Instant(at.0 * part / of));
                let Some(sooner) = self.try_out(session, run.at) else { break };
                *run = sooner;
            }
        }
    }
}
