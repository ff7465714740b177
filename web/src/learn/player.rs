//! The state of the step that the reader is on.

use super::catalog;
use super::clip::Clip;
use super::lesson::{Choice, Lesson, Step, Task};
use crate::simulation::playback::{Playback, Speed};
use crate::simulation::run::Run;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::micros;
use std::time::Duration;

/// The default speed, in simulated seconds per real second. A message then takes about 0.7 s.
const DEFAULT_SPEED: f64 = 0.25;

/// An animation that would take longer at the default speed runs faster.
const DEFAULT_SECONDS_MAX: f64 = 5.0;

/// How far a step's animation has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It starts when the reader does the task.
    Waiting(Task),
    /// It is running.
    Playing,
    /// It is stopped before its end.
    Paused,
    /// It has ended, or the step has none.
    Finished,
}

/// Plays one step at a time. Only the reader's input changes the step.
#[derive(Debug)]
pub struct Player {
    lesson: &'static Lesson,
    index: usize,
    clip: Clip,
    /// The current moment while playing or paused.
    replay: Run,
    playback: Playback,
    phase: Phase,
    answer: Option<usize>,
    wrong_node: Option<NodeId>,
    /// The ID of the message that the reader has selected.
    message: Option<u64>,
}

impl Player {
    /// Starts the step at `index`. Panics if the lesson has no such step.
    pub fn new(lesson: &'static Lesson, index: usize) -> Self {
        let clip = Clip::record(lesson, index);
        let phase = match lesson.steps[index].task {
            Some(task) => Phase::Waiting(task),
            None if clip.length_us() == 0 => Phase::Finished,
            None => Phase::Playing,
        };
        let (replay, playback) = (clip.replay(), Playback::new(speed(&lesson.steps[index], &clip)));
        let (answer, wrong_node, message) = (None, None, None);
        Self { lesson, index, clip, replay, playback, phase, answer, wrong_node, message }
    }

    /// Opens an untrusted path of the form `LESSON[/STEP[/at=MICROSECONDS][/answer=INDEX]]`.
    /// Returns `None` if it is malformed or names no step.
    pub fn from_path(path: &str) -> Option<Self> {
        let mut segments = path.trim_end_matches('/').splitn(4, '/');
        let lesson = catalog::find(segments.next()?)?;
        let number: usize = segments.next().unwrap_or("1").parse().ok()?;
        let index = number.checked_sub(1).filter(|index| *index < lesson.steps.len())?;
        let mut player = Self::new(lesson, index);
        for segment in segments {
            match segment.split_once('=')? {
                ("at", offset_us) => {
                    player.phase = Phase::Paused;
                    player.advance(offset_us.parse().ok()?);
                }
                ("answer", choice) => player.choose(choice.parse().ok()?),
                _ => return None,
            }
        }
        Some(player)
    }

    /// The path of the step's beginning.
    pub fn path(&self) -> String {
        self.lesson.path(self.index)
    }

    /// The path of this exact moment.
    pub fn exact_path(&self) -> String {
        let mut path = self.path();
        if !self.step().script.is_empty() && !matches!(self.phase, Phase::Waiting(_)) {
            path += &format!("/at={}", self.offset_us());
        }
        path.extend(self.answer.map(|choice| format!("/answer={choice}")));
        path
    }

    /// The current lesson.
    pub fn lesson(&self) -> &'static Lesson {
        self.lesson
    }

    /// The index of the current step, from 0.
    pub fn index(&self) -> usize {
        self.index
    }

    /// The current step.
    pub fn step(&self) -> &'static Step {
        &self.lesson.steps[self.index]
    }

    /// Whether this is the lesson's last step.
    pub fn is_last_step(&self) -> bool {
        self.index + 1 == self.lesson.steps.len()
    }

    /// The state of the animation.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// The first and last moment of the step.
    pub fn clip(&self) -> &Clip {
        &self.clip
    }

    /// The moment to show.
    pub fn run(&self) -> &Run {
        match self.phase {
            Phase::Waiting(_) => &self.clip.start,
            Phase::Playing | Phase::Paused => &self.replay,
            Phase::Finished => &self.clip.end,
        }
    }

    /// The narration to show.
    pub fn text(&self) -> &'static str {
        let outcome = self.step().outcome.filter(|_| !matches!(self.phase, Phase::Waiting(_)));
        outcome.unwrap_or(self.step().text)
    }

    /// The reader's answer to the step's question, and its index.
    pub fn answer(&self) -> Option<(usize, &'static Choice)> {
        self.answer.map(|index| (index, &self.step().choices[index]))
    }

    /// The node that the reader last clicked instead of the task's node.
    pub fn wrong_node(&self) -> Option<NodeId> {
        self.wrong_node
    }

    /// The ID of the message whose fields are shown: the reader's choice, or else the step's. There
    /// is none while messages move.
    pub fn message(&self) -> Option<u64> {
        let sim = self.run().sim();
        let chosen = self.message.filter(|id| sim.flights().any(|flight| flight.id == *id));
        match self.phase {
            Phase::Playing => None,
            Phase::Waiting(_) | Phase::Paused => chosen,
            Phase::Finished => chosen.or_else(|| self.step().message.as_ref()?.find(sim).pop()),
        }
    }

    /// Pauses, and selects a message. Selecting it again clears the selection.
    pub fn select_message(&mut self, id: Option<u64>) {
        self.message = id.filter(|_| id != self.message());
        self.pause();
    }

    /// Selects the message in flight with the next higher ID, wrapping around.
    pub fn select_next_message(&mut self) {
        let ids = || self.run().sim().flights().filter(|it| !it.lost).map(|it| it.id);
        self.message = ids().filter(|id| Some(*id) > self.message()).min().or(ids().min());
        self.pause();
    }

    /// Whether the step is a question whose right answer is not shown.
    pub fn awaits_answer(&self) -> bool {
        !self.step().choices.is_empty()
            && self.answer().is_none_or(|(_, choice)| !choice.is_correct)
    }

    /// Whether this is the last step of the core course.
    pub fn ends_core_course(&self) -> bool {
        let last_lesson = catalog::core_course().last();
        self.is_last_step() && last_lesson.is_some_and(|last| last.name == self.lesson.name)
    }

    /// Does the open task, reveals the answer to the open question, or else starts the next step,
    /// which may be in the next lesson. Returns false at the end of the catalog.
    pub fn forward(&mut self) -> bool {
        if matches!(self.phase, Phase::Waiting(_)) {
            self.start_task();
        } else if self.awaits_answer() {
            self.answer = self.step().choices.iter().position(|choice| choice.is_correct);
        } else if !self.is_last_step() {
            *self = Self::new(self.lesson, self.index + 1);
        } else if let Some(lesson) = catalog::after(self.lesson) {
            *self = Self::new(lesson, 0);
        } else {
            return false;
        }
        true
    }

    /// Whether there is a previous step, in this lesson or an earlier one.
    pub fn can_go_back(&self) -> bool {
        self.index > 0 || catalog::before(self.lesson).is_some()
    }

    /// Shows the end of the previous step, if there is one.
    pub fn back(&mut self) {
        *self = match (self.index, catalog::before(self.lesson)) {
            (0, None) => return,
            (0, Some(lesson)) => Self::new(lesson, lesson.steps.len() - 1),
            (index, _) => Self::new(self.lesson, index - 1),
        };
        self.phase = Phase::Finished;
    }

    /// Answers the step's question. An index without a choice is ignored.
    pub fn choose(&mut self, index: usize) {
        if index < self.step().choices.len() {
            self.answer = Some(index);
        }
    }

    /// Starts the animation if it is waiting for the task.
    pub fn start_task(&mut self) {
        if matches!(self.phase, Phase::Waiting(_)) {
            (self.phase, self.wrong_node) = (Phase::Playing, None);
            self.advance(0);
        }
    }

    /// Handles a click on a node, which matters only to a task that asks for one.
    pub fn click_node(&mut self, node: NodeId) {
        match self.phase {
            Phase::Waiting(Task::Node(target)) if node == target => self.start_task(),
            Phase::Waiting(Task::Node(_)) => self.wrong_node = Some(node),
            _ => {}
        }
    }

    /// Pauses or resumes the animation, or restarts a finished step.
    pub fn toggle(&mut self) {
        match self.phase {
            Phase::Waiting(_) => {}
            Phase::Playing => self.pause(),
            Phase::Paused => self.phase = Phase::Playing,
            Phase::Finished => *self = Self::new(self.lesson, self.index),
        }
    }

    /// Pauses a running animation.
    pub fn pause(&mut self) {
        if self.phase == Phase::Playing {
            self.phase = Phase::Paused;
            self.playback.set_playing(false);
        }
    }

    /// Skips to the end of a running animation.
    pub fn skip_animation(&mut self) {
        if self.phase == Phase::Playing {
            self.phase = Phase::Finished;
        }
    }

    /// Advances a running animation to the frame with the timestamp `now_ms`.
    pub fn tick(&mut self, now_ms: f64) {
        if self.phase == Phase::Playing {
            self.playback.set_playing(true);
            let elapsed = self.playback.elapsed(now_ms);
            self.advance(micros(elapsed));
        }
    }

    fn advance(&mut self, simulated_us: u64) {
        if simulated_us >= self.clip.length_us() - self.offset_us() {
            self.phase = Phase::Finished;
        } else {
            let until = self.replay.sim().now() + Duration::from_micros(simulated_us);
            self.replay.advance(until, u64::MAX, None);
        }
    }

    /// The simulated microseconds since the start of the clip.
    fn offset_us(&self) -> u64 {
        self.run().sim().now().0 - self.clip.start.sim().now().0
    }
}

fn speed(step: &Step, clip: &Clip) -> Speed {
    let length = clip.length_us() as f64 / 1e6;
    Speed::nearest(match step.seconds {
        Some(seconds) => length / f64::from(seconds),
        None => DEFAULT_SPEED.max(length / DEFAULT_SECONDS_MAX),
    })
}
