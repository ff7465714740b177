//! Exports a run as a recording, in the format of `raft-cli --json events`: one status report in
//! JSON per line. A final line holds a link to the run.

use crate::simulation::link::{Link, Moment};
use crate::simulation::play::Play;
use crate::simulation::recipe::Recipe;
use raft_kv_sim::trace::{print_report, print_run, read_run};

/// The size limit of a recording: about 20,000 reports, which a browser parses in 1 to 2 seconds.
pub const BYTES_MAX: usize = 16 << 20;

/// Returns the recording of the first `steps` steps of a recipe, and whether it is complete. One
/// that would exceed [`BYTES_MAX`] ends early, without a link.
pub fn write(recipe: &Recipe, steps: u64) -> (String, bool) {
    let (mut play, mut text) = (Play::new(recipe), String::new());
    play.sim.record_reports();
    while play.steps < steps && play.step(recipe) {
        for report in play.sim.take_reports() {
            if !push_line(&mut text, &print_report(&report)) {
                return (text, false);
            }
        }
    }
    let link = Link { moment: Some(Moment::of(&play)), ..Link::new(recipe.clone()) };
    let is_complete = push_line(&mut text, &print_run(&link.to_string()));
    (text, is_complete)
}

/// Appends a line if it fits, and returns whether it did.
fn push_line(text: &mut String, line: &str) -> bool {
    let fits = text.len() + line.len() < BYTES_MAX;
    if fits {
        text.push_str(line);
        text.push('\n');
    }
    fits
}

/// The link at the end of a recording, if there is one and this simulator reproduces its run.
pub fn link(trace: &str) -> Option<Link> {
    let last_line = trace.trim_end().lines().next_back()?.trim();
    let link = Link::parse(read_run(last_line)?).ok()?;
    let Moment { steps, fingerprint, .. } = link.moment?;
    let play = Play::after(&link.recipe, steps);
    ((play.steps, play.sim.trace_hash()) == (steps, fingerprint)).then_some(link)
}
