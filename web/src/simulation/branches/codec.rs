//! The encoding of branches in a link:
//!
//! ```text
//! branches = CURRENT-COUNT[-PREVIOUS] branch...
//! branch   = .branch=NUMBER-STEPS-END-FINGERPRINT[-PARENT-STEP-TIME][.setup=N][~TIME-COMMAND...]
//! ```
//!
//! Times are in microseconds. `COUNT` detects a link that was cut off between two branches.

use crate::simulation::recipe::{STEPS_MAX, format_timed, parse_timed};
use raft_kv_protocol::time::Instant;
use raft_kv_sim::Command;
use std::fmt;

const BRANCH_PREFIX: &str = ".branch=";
const SETUP_PREFIX: &str = ".setup=";

/// An upper bound for branch numbers, far above what a user can reach.
const NUMBER_LIMIT: u64 = 1 << 20;

/// The point at which a branch left its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fork {
    /// The parent's number.
    pub from: usize,
    /// The number of steps that the two have in common.
    pub step: u64,
    /// The time of the fork.
    pub at: Instant,
}

/// The branches in a link.
pub(super) struct SavedBranches {
    /// The index of the current branch.
    pub(super) current: usize,
    /// The number of the branch that the user switched from.
    pub(super) previous: Option<usize>,
    pub(super) branches: Vec<SavedBranch>,
}

/// The data needed to replay one branch.
pub(super) struct SavedBranch {
    pub(super) number: usize,
    /// How far the branch was played, in steps.
    pub(super) steps: u64,
    /// How far the branch was played, in time.
    pub(super) end: Instant,
    /// The lower half of the fingerprint after `steps`.
    pub(super) fingerprint: u32,
    pub(super) fork: Option<Fork>,
    /// The number of setup commands in the branch's recipe.
    pub(super) setup: usize,
    /// The commands since the fork, or all commands if the link does not contain the parent.
    pub(super) commands: Vec<(Instant, Command)>,
}

impl SavedBranches {
    /// Parses the output of `Display`, with at most `limit` branches.
    pub(super) fn parse(text: &str, limit: usize) -> Option<Self> {
        let mut parts = text.split(BRANCH_PREFIX);
        let (current, count, previous) = match parse_numbers(parts.next()?)?[..] {
            [current, count] => (current, count, None),
            [current, count, previous @ ..NUMBER_LIMIT] => {
                (current, count, Some(previous as usize))
            }
            _ => return None,
        };
        let branches: Vec<_> = parts.take(limit).map(SavedBranch::parse).collect::<Option<_>>()?;
        let is_valid = branches.len() as u64 == count
            && current < count
            && branches.is_sorted_by(|a, b| a.number < b.number);
        is_valid.then_some(Self { current: current as usize, previous, branches })
    }
}

impl fmt::Display for SavedBranches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.current, self.branches.len())?;
        if let Some(previous) = self.previous {
            write!(f, "-{previous}")?;
        }
        self.branches.iter().try_for_each(|branch| write!(f, "{BRANCH_PREFIX}{branch}"))
    }
}

impl SavedBranch {
    fn parse(text: &str) -> Option<Self> {
        let (head, commands) = match text.split_once('~') {
            Some((head, commands)) => (head, parse_timed(commands)?),
            None => (text, Vec::new()),
        };
        let (head, setup) = head.split_once(SETUP_PREFIX).unwrap_or((head, "0"));
        let numbers = parse_numbers(head)?;
        let (&[number, steps, end, fingerprint], fork) = numbers.split_first_chunk()?;
        if number >= NUMBER_LIMIT || steps > STEPS_MAX {
            return None;
        }
        let fork = match *fork {
            [] => None,
            [from, step, at] if from < number && step <= STEPS_MAX => {
                Some(Fork { from: from as usize, step, at: Instant(at) })
            }
            _ => return None,
        };
        Some(Self {
            number: number as usize,
            steps,
            end: Instant(end),
            fingerprint: fingerprint.try_into().ok()?,
            fork,
            setup: setup.parse().ok()?,
            commands,
        })
    }
}

impl fmt::Display for SavedBranch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}-{}", self.number, self.steps, self.end.0, self.fingerprint)?;
        if let Some(Fork { from, step, at }) = self.fork {
            write!(f, "-{from}-{step}-{}", at.0)?;
        }
        if self.setup > 0 {
            write!(f, "{SETUP_PREFIX}{}", self.setup)?;
        }
        f.write_str(&format_timed(&self.commands))
    }
}

/// Parses numbers separated by dashes. Stops after 8, one more than any valid list has.
fn parse_numbers(text: &str) -> Option<Vec<u64>> {
    text.split('-').take(8).map(|number| number.parse().ok()).collect()
}
