//! Challenges: a prepared run, the controls that the reader may use, and goals that the simulator
//! judges. web/challenges/README.md describes the files.

mod attempt;
pub mod file;
pub(super) mod panel;

pub use attempt::{Attempt, Verdict};

use crate::simulation::recipe::Recipe;
use crate::simulation::run::Run;
use crate::simulation::script::condition::Condition;
use crate::simulation::script::{self, Instruction};
use raft_kv_sim::Command;
use std::sync::LazyLock;

/// The most steps of a setup and a solution together. The judge allows twice as many.
const SCRIPT_STEPS_MAX: u64 = 10_000;

macro_rules! challenges {
    ($($name:literal),* $(,)?) => {
        [$(($name, include_str!(concat!("../../challenges/", $name, ".challenge")))),*]
    };
}

/// The challenges that are compiled into the page, from the easiest to the hardest.
pub static ALL: LazyLock<Vec<Challenge>> = LazyLock::new(|| {
    let files = challenges![
        "choose-the-leader",
        "two-leaders",
        "split-vote",
        "delete-an-entry",
        "lost-write",
        "stale-read",
        "double-vote",
        "figure-8",
    ];
    let parse = |(name, source)| parse(name, source).unwrap_or_else(|it| panic!("{name}: {it}"));
    files.into_iter().map(parse).collect()
});

/// The contents of a challenge file.
#[derive(Debug, Default)]
pub struct Challenge {
    /// The name in addresses, which for a built-in challenge is also the file's stem.
    pub name: &'static str,
    /// The heading.
    pub title: &'static str,
    /// One sentence for the list of challenges.
    pub summary: &'static str,
    /// Describes the situation at the start. `**` encloses bold text.
    pub text: &'static str,
    recipe: Recipe,
    /// Whether each reader gets a seed of their own, instead of the recipe's.
    pub takes_any_seed: bool,
    setup: Vec<Instruction>,
    /// The kinds of commands that the reader may issue.
    pub controls: Vec<Control>,
    /// The goals, which must be reached in this order.
    pub goals: Vec<Goal>,
    /// The hints, from the vaguest to the most specific.
    pub hints: Vec<&'static str>,
    /// One way to reach the goals, which the tests play.
    pub solution: Vec<Instruction>,
    /// What the result shows about Raft.
    pub conclusion: &'static str,
}

/// A state that the reader must bring about.
#[derive(Debug)]
pub struct Goal {
    /// The state, as a sentence.
    pub text: &'static str,
    condition: Condition,
}

/// A kind of command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// Crashes and restarts.
    Crashes,
    /// Making an election timeout expire.
    Timeouts,
    /// Cutting and healing links.
    Links,
    /// Dropping, holding, delaying and duplicating single messages.
    Messages,
    /// The client's reads and writes.
    Client,
}

impl Control {
    fn parse(name: &str) -> Option<Self> {
        Some(match name {
            "crashes" => Self::Crashes,
            "timeouts" => Self::Timeouts,
            "links" => Self::Links,
            "messages" => Self::Messages,
            "client" => Self::Client,
            _ => return None,
        })
    }
}

impl Challenge {
    /// The built-in or [opened](file::open) challenge with this name.
    pub fn named(name: &str) -> Option<&'static Self> {
        ALL.iter().chain(file::opened()).find(|challenge| challenge.name == name)
    }

    /// The run after the setup.
    pub fn start(&self) -> Run {
        self.start_with(self.recipe.seed).expect("a test or `file::open` has played the setup")
    }

    fn start_with(&self, seed: u64) -> Result<Run, String> {
        let mut run = Run::new(Recipe { seed, ..self.recipe.clone() });
        play(&self.setup, &mut run)?;
        run.finish_instant();
        run.mark_setup();
        Ok(run)
    }

    /// Whether the reader may issue `command`.
    pub fn allows(&self, command: &Command) -> bool {
        use Command::{Cut, Heal, HealAll, Rejoin, Split};
        let control = match command {
            Command::Crash(_) | Command::RestartAll => Control::Crashes,
            // Any other node would be a new one.
            Command::Restart(node) if self.recipe.is_initial_member(*node) => Control::Crashes,
            Command::FireTimer(_) => Control::Timeouts,
            Cut { .. } | Heal { .. } | HealAll | Split(_) | Rejoin(_) => Control::Links,
            Command::Message { .. } => Control::Messages,
            Command::Write { .. } | Command::Read { .. } | Command::PreferNode(_) => {
                Control::Client
            }
            // The client would retry by itself, only later.
            Command::Retry => return true,
            _ => return false,
        };
        self.controls.contains(&control)
    }
}

/// Runs a script, which may come from a file and must not hang the page.
fn play(script: &[Instruction], run: &mut Run) -> Result<(), String> {
    script.chunks(1).try_for_each(|instruction| {
        script::execute(instruction, run)?;
        let is_short = run.steps() <= SCRIPT_STEPS_MAX;
        is_short.then_some(()).ok_or_else(|| format!("the run exceeds {SCRIPT_STEPS_MAX} events"))
    })
}

fn parse(name: &'static str, source: &'static str) -> Result<Challenge, String> {
    let mut challenge = Challenge { name, ..Challenge::default() };
    script::parse_lines(source, &mut |key, value| parse_line(&mut challenge, key, value))?;
    Ok(challenge)
}

fn parse_line(challenge: &mut Challenge, key: &str, value: &'static str) -> Option<()> {
    match key {
        "title" => challenge.title = value,
        "summary" => challenge.summary = value,
        "text" => challenge.text = value,
        "recipe" => challenge.recipe = script::parse_recipe(value)?,
        "seed" if value == "any" => challenge.takes_any_seed = true,
        "setup" => challenge.setup.extend(script::parse(value)?),
        "allow" => {
            challenge.controls = value.split(' ').map(Control::parse).collect::<Option<_>>()?;
        }
        "goal" => {
            let (text, condition) = value.split_once(" | ")?;
            challenge.goals.push(Goal { text, condition: Condition::parse(condition)? });
        }
        "hint" => challenge.hints.push(value),
        "solution" => challenge.solution.extend(script::parse(value)?),
        "then" => challenge.conclusion = value,
        _ => return None,
    }
    Some(())
}
