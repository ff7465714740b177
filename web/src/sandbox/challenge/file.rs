//! Challenges from files that the user opens, such as a lecturer's homework. The text is untrusted.
//!
//! Such a challenge is named after a hash of its text. A link therefore refers to one version of
//! one file, and a student who edits the goals gets links that the original does not judge.

use super::{Attempt, Challenge, Verdict, parse, play};
use crate::simulation::recipe::Cluster;
use std::cell::RefCell;

/// The largest file, in bytes: ten times the largest of the built-in challenges.
const BYTES_MAX: usize = 16 << 10;

/// The longest line, in bytes. It also bounds the nesting of a condition.
const LINE_BYTES_MAX: usize = 1_000;

thread_local! {
    static OPENED: RefCell<Vec<&'static Challenge>> = const { RefCell::new(Vec::new()) };
}

/// Whether a file of this name is a challenge. Editors and mail programs may append `.txt`.
pub fn has_extension(name: &str) -> bool {
    name.trim_end_matches(".txt").ends_with(".challenge")
}

/// The challenges that have been opened since the page was loaded.
pub(super) fn opened() -> Vec<&'static Challenge> {
    OPENED.with_borrow(Vec::clone)
}

/// Reads a challenge, plays its setup and its solution, and makes it known to [`Challenge::named`].
///
/// # Errors
/// A clause that tells the file's author what is wrong.
pub fn open(text: &str) -> Result<&'static Challenge, String> {
    if text.len() > BYTES_MAX {
        return Err(format!("it is larger than {} KiB", BYTES_MAX >> 10));
    }
    if let Some(index) = text.lines().position(|line| line.len() > LINE_BYTES_MAX) {
        return Err(format!("line {} is longer than {LINE_BYTES_MAX} bytes", index + 1));
    }
    // Scripts borrow their text for good. Each file that the user opens leaks these few kilobytes.
    let challenge = &*Box::leak(Box::new(parse(name_of(text).leak(), text.to_owned().leak())?));
    check(challenge)?;
    OPENED.with_borrow_mut(|opened| {
        opened.retain(|other| other.name != challenge.name);
        opened.push(challenge);
    });
    Ok(challenge)
}

/// Hashes the lines with FNV-1a, except for comments and the solution, which an author removes
/// from the students' copy.
fn name_of(text: &str) -> String {
    let is_shared = |line: &&str| !line.starts_with('#') && !line.starts_with("solution: ");
    let bytes = text.lines().map(str::trim).filter(is_shared).flat_map(str::bytes);
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    });
    format!("file-{hash:016x}")
}

fn check(challenge: &'static Challenge) -> Result<(), String> {
    let recipe = &challenge.recipe;
    if challenge.title.is_empty() || challenge.goals.is_empty() {
        return Err("it needs a `title` line and a `goal` line".to_owned());
    }
    if recipe.cluster == Cluster::Swarm || recipe.replay.is_some() {
        return Err("its `recipe` must have `nodes`, and neither `run` nor `replay`".to_owned());
    }
    let mut run = challenge.start_with(recipe.seed).map_err(|it| format!("in its setup, {it}"))?;
    if challenge.solution.is_empty() {
        return Ok(());
    }
    play(&challenge.solution, &mut run).map_err(|it| format!("in its solution, {it}"))?;
    match Attempt::new(challenge).judge(&run) {
        Verdict::Solved(_) => Ok(()),
        Verdict::Invalid => Err("its solution uses a control that `allow` lacks".to_owned()),
        Verdict::Open(_) | Verdict::TooLong => Err("its solution misses a goal".to_owned()),
    }
}
