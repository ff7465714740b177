//! Branches in the letters of a link: the place of the one in view and how many there are, and then each.
//!
//! `1-2.branch=0-300-9000000-3735928559.branch=1-250-7000000-19088743-0-100-5000000~5000000-crash-2`
//!
//! A branch is its number; to which step and which microsecond it was played, and the lower half of its fingerprint there;
//! from which branch it parted, if it did, after how many steps and when; and the commands that this other does not have.

use super::{BRANCHES_MAX, Branch, Branches, Fork};
use crate::link::STEPS_MAX;
use crate::run::Run;
use crate::session::{self, Session};
use raft_core::time::Instant;

/// What each branch begins with.
const BRANCH: &str = ".branch=";

/// The highest number of a branch that is read: more than anybody begins.
const NUMBER_MAX: u64 = 1 << 20;

impl Branches {
    /// All branches, each as far as a link goes; `None` if there is only one, or one parted further in than that.
    pub fn to_link(&self) -> Option<String> {
        let mut text = format!("{}-{}", self.current, self.branches.len());
        for Branch { number, fork, run } in &self.branches {
            let (steps, until, hash) = run.furthest_within(STEPS_MAX);
            text.push_str(&format!("{BRANCH}{number}-{steps}-{}-{}", until.0, hash as u32));
            let mut commands = &run.session().commands[..];
            if let Some(Fork { from, step, at, given }) = *fork {
                if step > STEPS_MAX {
                    return None;
                }
                text.push_str(&format!("-{from}-{step}-{}", at.0));
                commands = self.place_of(from).map_or(commands, |_| &commands[given..]);
            }
            text.push_str(&session::print_timed(commands));
        }
        (self.branches.len() > 1).then_some(text)
    }

    /// The branches of such letters, played again; each stands somewhere, and the one in view, which is `session`, at its
    /// beginning. `None` if they are damaged, or play differently.
    pub fn from_link(session: &Session, text: &str) -> Option<Self> {
        let mut parts = text.split(BRANCH);
        let [current, count] = numbers(parts.next()?)?[..] else { return None };
        let mut all = Self { branches: Vec::new(), current: usize::try_from(current).ok()? };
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
