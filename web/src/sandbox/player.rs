//! The Sandbox's model: the branches of one recipe, their playback, the selection, and any
//! challenge.

use super::challenge::{Attempt, Challenge, Control, Verdict};
use crate::simulation::branches::{BRANCHES_MAX, Branches};
use crate::simulation::event::{EventKind, PauseWhen};
use crate::simulation::link::{Link, STEPS_MAX};
use crate::simulation::playback::{Playback, Speed};
use crate::simulation::recipe::Recipe;
use crate::simulation::run::Run;
use crate::simulation::selection::Selection;
use raft_kv_protocol::id::NodeId;
use raft_kv_sim::Command;
use std::time::Duration;

/// The extra field of a link that names its challenge.
pub(super) const CHALLENGE: &str = "challenge";

/// The extra field for the number of hints that the reader has seen.
pub(super) const HINTS: &str = "hints";

/// How long "Time out now" lets time pass for a node's disk. A healthy one needs far less.
const VOTE_SYNC_MAX: Duration = Duration::from_secs(1);

/// In a challenge, a single step does not skip a longer silence. Usual timeouts are shorter.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// A message for the user about the outcome of an operation, if one is needed.
pub(super) type Notice = Option<String>;

pub(super) struct Player {
    pub(super) branches: Branches,
    pub(super) playback: Playback,
    pub(super) selection: Option<Selection>,
    pub(super) pause_when: Option<PauseWhen>,
    pub(super) attempt: Option<Attempt>,
}

impl Player {
    /// The default recipe, paused at its start.
    pub(super) fn new() -> Self {
        let branches = Branches::new(Recipe::default());
        let playback = Playback::new(Speed::for_run(branches.run()));
        Self { branches, playback, selection: None, pause_when: None, attempt: None }
    }

    pub(super) fn run(&self) -> &Run {
        self.branches.run()
    }

    /// Opens a link, paused. Returns a warning if the run differs from the one that was shared.
    pub(super) fn open(&mut self, link: &Link) -> Option<&'static str> {
        let previous_default = Speed::for_run(self.run());
        let (branches, warning) = link.restore();
        self.branches = branches;
        self.selection = link.selection;
        self.attempt = link.extra(CHALLENGE).and_then(Challenge::named).map(|challenge| {
            let mut attempt = Attempt::with_seed(challenge, link.recipe.seed);
            attempt.show_hints(link.extra(HINTS).and_then(|it| it.parse().ok()).unwrap_or(0));
            attempt
        });
        if let (Some(attempt), None) = (&self.attempt, link.moment) {
            attempt.resume(self.branches.run_mut());
        }
        // The user's speed is kept, unless the new run has another time scale.
        let default = Speed::for_run(self.run());
        let speed = if default == previous_default { self.playback.speed } else { default };
        self.playback = Playback::new(speed);
        warning
    }

    /// A link to the current moment. It has no moment if the run is too long to replay.
    pub(super) fn link_to_moment(&self) -> Link {
        let mut link = Link::to_moment(&self.branches);
        link.selection = self.selection;
        self.with_challenge(link)
    }

    /// A link to the current moment, or to the latest one that a link can name.
    pub(super) fn link_to_nearest_moment(&self) -> Link {
        let link = Link::to_nearest_moment(&self.branches);
        self.with_challenge(Link { selection: self.selection, ..link })
    }

    /// A link to the start of the recipe.
    pub(super) fn link_to_start(&self) -> Link {
        self.with_challenge(Link::to_start(&self.branches))
    }

    fn with_challenge(&self, link: Link) -> Link {
        match &self.attempt {
            Some(attempt) => with_attempt(link, attempt),
            None => link,
        }
    }

    /// The state of the challenge at the current step, if there is one.
    pub(super) fn verdict(&mut self) -> Option<Verdict> {
        Some(self.attempt.as_mut()?.judge(self.branches.run()))
    }

    /// Plays the reader's attempt from the end of the challenge's setup.
    pub(super) fn replay_attempt(&mut self) {
        let Some(start) = self.attempt.as_ref().map(Attempt::start) else { return };
        self.branches.run_mut().seek(start.steps());
        self.playback.set_playing(true);
    }

    /// Pauses, and returns the run for a seek.
    pub(super) fn pause(&mut self) -> &mut Run {
        self.playback.set_playing(false);
        self.branches.run_mut()
    }

    pub(super) fn toggle_playing(&mut self) {
        self.playback.set_playing(!self.playback.is_playing() && self.run().next_at().is_some());
    }

    /// Seeks to a step, which may come from an embedding page and is therefore bounded.
    pub(super) fn seek(&mut self, step: u64) {
        let run = self.pause();
        run.seek(step.min(run.record().steps().max(STEPS_MAX)));
    }

    /// Goes to the next event. A challenge with long timeouts waits for the reader instead, since a
    /// step too many would start an election that they have not planned.
    pub(super) fn step_forward(&mut self) -> Notice {
        let controls = self.attempt.as_ref().map_or(&[][..], |it| &it.challenge.controls);
        let can_time_out = controls.contains(&Control::Timeouts);
        let run = self.pause();
        let silence = run.next_at().map_or(Duration::ZERO, |at| at - run.sim().now());
        if can_time_out && silence > SILENCE_MAX && !run.has_future() {
            return Some(format!(
                "Nothing happens for the next {} s. Select a node and choose “Time out now”, or \
                 press Play to wait.",
                silence.as_secs()
            ));
        }
        run.step_forward();
        None
    }

    pub(super) fn seek_end(&mut self) {
        let run = self.pause();
        run.seek_time(run.record().end());
    }

    pub(super) fn seek_next_key_event(&mut self) -> Notice {
        let run = self.pause();
        let before = run.steps();
        run.seek_next_key_event();
        (run.steps() == before && run.next_at().is_some())
            .then(|| "Only heartbeats follow. Write a value, or crash a node.".to_owned())
    }

    pub(super) fn select(&mut self, selection: Option<Selection>) {
        self.selection = selection;
        // A message would arrive before the user has read its menu.
        if let Some(Selection::Message(_)) = selection {
            self.pause();
        }
    }

    /// Issues commands at the current moment. In the past, this starts a new branch.
    pub(super) fn issue(&mut self, commands: Vec<Command>) -> Notice {
        if self.run().sim().has_failed() {
            return Some("The run has ended here. Rewind to try something else.".to_owned());
        }
        if let Some(attempt) = &self.attempt {
            if attempt.is_in_setup(self.run()) {
                return Some("The challenge begins later. Go forward in time first.".to_owned());
            }
            if !commands.iter().all(|command| attempt.challenge.allows(command)) {
                return Some("This challenge does not allow that.".to_owned());
            }
        }
        if let [Command::FireTimer(node)] = commands[..]
            && !self.finish_saving_vote(node)
        {
            return Some(format!("Node {node} must first save its vote. Let some time pass."));
        }
        let evicted = commands.into_iter().filter_map(|it| self.branches.issue(it)).last()?;
        Some(format!("Branch {evicted} was removed, because only {BRANCHES_MAX} are kept."))
    }

    /// A node ignores its election timeout while it writes its vote to disk. Plays until it has
    /// finished, and returns false if that takes long or a recorded command comes first.
    fn finish_saving_vote(&mut self, id: NodeId) -> bool {
        let is_saving = |run: &Run| {
            let node = run.sim().nodes().find(|node| node.id() == id && node.is_syncing());
            let raft = node.and_then(|node| Some(node.replica()?.raft()));
            raft.is_some_and(|raft| raft.vote().is_some() && raft.leader().is_none())
        };
        let run = self.branches.run_mut();
        let deadline = run.sim().now() + VOTE_SYNC_MAX;
        while is_saving(run) {
            let next_event = run.sim().next_event_at().filter(|at| *at <= deadline);
            if next_event.is_none() || run.next_at() != next_event {
                return false;
            }
            run.step();
        }
        true
    }

    /// Plays the simulated time that is due by `clock_ms`.
    pub(super) fn advance(&mut self, clock_ms: &dyn Fn() -> f64) -> Notice {
        let run = self.branches.run_mut();
        let before = run.steps();
        let has_paused = self.playback.frame(run, clock_ms(), self.pause_when, clock_ms);
        // A goal may hold only briefly, so playback stops at the step that solves the challenge.
        if let Some(Verdict::Solved(step)) = self.verdict()
            && step > before
        {
            self.seek(step);
            return None;
        }
        let run = self.run();
        if !has_paused || self.pause_when != Some(PauseWhen::Fault) {
            return None;
        }
        let fault = run.record().events_at(run.steps()).find(|it| it.kind == EventKind::Fault)?;
        Some(format!("Paused at a fault: {}.", fault.text))
    }
}

/// Adds the challenge's name to a link, and the number of hints that were used.
pub(super) fn with_attempt(link: Link, attempt: &Attempt) -> Link {
    let link = link.with_extra(CHALLENGE, attempt.challenge.name);
    if attempt.hints_shown > 0 { link.with_extra(HINTS, &attempt.hints_shown) } else { link }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::recipe::parse_command;

    fn figure_8() -> Player {
        let attempt = Attempt::new(Challenge::named("figure-8").unwrap());
        let mut player = Player::new();
        player.open(&with_attempt(Link::new(attempt.start().recipe().clone()), &attempt));
        player
    }

    fn issue(player: &mut Player, command: &str) -> Notice {
        player.issue(vec![parse_command(command).unwrap()])
    }

    #[test]
    fn second_timeout_while_paused_starts_a_second_election() {
        let mut player = figure_8();
        for command in ["restart-1", "fire-1", "fire-1"] {
            assert_eq!(issue(&mut player, command), None);
        }
        let node = player.run().sim().nodes().next().unwrap();
        assert_eq!(node.replica().unwrap().raft().term().0, 3);
    }

    #[test]
    fn stepping_stops_before_a_long_silence_of_a_challenge() {
        let mut player = figure_8();
        let start = player.run().sim().now();
        issue(&mut player, "restart-1");
        issue(&mut player, "fire-1");
        let notice = (0..100).find_map(|_| player.step_forward());
        assert!(notice.unwrap().starts_with("Nothing happens for the next 5"));
        assert!(player.run().sim().now() - start < Duration::from_secs(2));
    }
}
