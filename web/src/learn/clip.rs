//! The part of a run that one step shows.

use super::lesson::Lesson;
use crate::simulation::run::Run;
use crate::simulation::script::{self, condition::Baseline};

/// The first and last moment of a step. Both depend only on the lesson file, so a step looks the
/// same however the reader reaches it.
#[derive(Debug)]
pub struct Clip {
    /// The moment before the step's setup.
    pub baseline: Baseline,
    /// The run after the setup.
    pub start: Run,
    /// The run after the script.
    pub end: Run,
    /// Why the step's script stopped early. The tests ensure that this is `None` in the catalog.
    pub error: Option<String>,
}

impl Clip {
    /// Runs the step at `index`, after the steps that it continues.
    pub fn record(lesson: &Lesson, index: usize) -> Self {
        let step = &lesson.steps[index];
        let mut start = match &step.recipe {
            Some(recipe) => Run::new(recipe.clone()),
            None => Self::record(lesson, step.parent).end,
        };
        let baseline = Baseline::of(&start);
        let setup = script::execute(&step.setup, &mut start);
        let mut end = start.clone();
        let error = setup.and_then(|()| script::execute(&step.script, &mut end)).err();
        Self { baseline, start, end, error }
    }

    /// The length in simulated microseconds.
    pub fn length_us(&self) -> u64 {
        self.end.sim().now().0 - self.start.sim().now().0
    }

    /// The first moment, with the script's commands scheduled. Advancing it replays the clip.
    pub fn replay(&self) -> Run {
        let mut run = self.start.clone();
        run.schedule(&self.end.recipe().commands[self.start.recipe().commands.len()..]);
        run
    }
}
