//! Branches in the letters of a link: the place of the one in view, how many there are, and the
//! number of the one that was looked at before, if any; and then each.
//!
//! `1-2.branch=0-300-9000000-3735928559.branch=1-250-7000000-19088743-0-100-5000000~5000000-crash-2`
//!
//! A branch is its number; to which step and which microsecond it was played, and the lower half of
//! its fingerprint there; from which branch it parted, if it did, after how many steps and when;
//! and the commands that this other does not have.

use super::{BRANCHES_MAX, Branch, Branches, Fork};
use crate::sandbox::link::STEPS_MAX;
use crate::simulation::run::Run;
use crate::simulation::session::{self, Session};
use raft_core::time::Instant;

/// What each branch begins with.
const BRANCH: &str = ".branch=";

/// The highest number of a branch that is read: more than anybody begins.
const NUMBER_MAX: u64 = 1 << 20;

impl Branch {
    /// Whether a link goes as far as where it parted.
    pub fn is_near(&self) -> bool {
        self.fork.is_none_or(|fork| fork.step <= STEPS_MAX)
    }
}

impl Branches {
    /// The branches, each as far as a link goes, without those that parted further in; `None` if
    /// the one in view is among these, or alone.
    pub fn to_link(&self) -> Option<String> {
        let (mut text, mut count, mut current) = (String::new(), 0, None);
        for (place, branch) in self.branches.iter().enumerate().filter(|(_, it)| it.is_near()) {
            let Branch { number, fork, run } = branch;
            let (steps, until, hash) = run.furthest_within(STEPS_MAX);
            text.push_str(&format!("{BRANCH}{number}-{steps}-{}-{}", until.0, hash as u32));
            let mut commands = &run.session().commands[..];
            if let Some(Fork { from, step, at, given }) = *fork {
                text.push_str(&format!("-{from}-{step}-{}", at.0));
                if self.place_of(from).is_some_and(|from| self.branches[from].is_near()) {
                    commands = &commands[given..];
                }
            }
            text.push_str(&session::print_timed(commands));
            current = if place == self.current { Some(count) } else { current };
            count += 1;
        }
        let left = self.left.map(|left| format!("-{left}")).unwrap_or_default();
        current.filter(|_| count > 1).map(|current| format!("{current}-{count}{left}{text}"))
    }

    /// The branches of such letters, played again; each stands somewhere, and the one in view,
    /// which is `session`, at its beginning. `None` if they are damaged, or play differently.
    pub fn from_link(session: &Session, text: &str) -> Option<Self> {
        let mut parts = text.split(BRANCH);
        let (current, count, left) = match numbers(parts.next()?)?[..] {
            [current, count] => (current, count, None),
            [current, count, left @ ..NUMBER_MAX] => (current, count, Some(left as usize)),
            _ => return None,
        };
        let mut all = Self { branches: Vec::new(), current: usize::try_from(current).ok()?, left };
        for part in parts.take(BRANCHES_MAX) {
            let branch = all.play_again(session, part)?;
            all.branches.push(branch);
        }
        all.branches.get_mut(all.current)?.run.seek(0);
        (all.branches.len() as u64 == count && all.run().session() == session).then_some(all)
    }

    /// The branch that comes after these.
    fn play_again(&mut self, session: &Session, text: &str) -> Option<Branch> {
        let (head, commands) = match text.split_once('~') {
            Some((head, commands)) => (head, session::read_timed(commands)?),
            None => (text, Vec::new()),
        };
        let [number, steps, until, hash, ref parted @ ..] = numbers(head)?[..] else { return None };
        let is_next = (self.next_number() as u64..NUMBER_MAX).contains(&number);
        let mut fork = match *parted {
            _ if !is_next || steps > STEPS_MAX => return None,
            [] => None,
            [from, step, at] if from < number && step <= STEPS_MAX => {
                Some(Fork { from: from as usize, step, at: Instant(at), given: 0 })
            }
            _ => return None,
        };
        let mut run = Run::new(Session { commands: Vec::new(), ..session.clone() });
        if let Some(fork) = &mut fork
            && let Some(place) = self.place_of(fork.from)
        {
            let from = &mut self.branches[place].run;
            // From the beginning, since its clock may be ahead of that step.
            from.seek(0);
            from.seek(fork.step);
            (run, fork.given) = (from.fork(), from.given().len());
            commands.first().filter(|(at, _)| *at == fork.at)?;
        }
        run.plan(&commands)?;
        run.seek(steps);
        // Time passes after the last step.
        run.advance(Instant(until), 0, None);
        let is_same = u64::from(run.sim().trace_hash() as u32) == hash;
        is_same.then_some(Branch { number: number as usize, fork, run })
    }
}

/// Numbers between dashes, a few more at most than a branch has.
fn numbers(text: &str) -> Option<Vec<u64>> {
    let mut numbers = Vec::new();
    for number in text.split('-').take(8) {
        numbers.push(number.parse().ok()?);
    }
    Some(numbers)
}
