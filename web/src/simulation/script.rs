//! The language in which lessons and challenges drive the simulator. web/lessons/README.md
//! describes it.

pub mod condition;
pub mod messages;

use crate::simulation::bugs;
use crate::simulation::demos::Demo;
use crate::simulation::recipe::{self, Recipe};
use crate::simulation::run::Run;
use condition::{Baseline, Condition, split_keyword};
use messages::MessageFilter;
use raft_kv_sim::{Command, MessageAction};
use std::time::Duration;

/// The number of simulation steps after which `until` and `wait` give up.
const UNTIL_STEPS_MAX: u64 = 20_000;

/// One instruction of a script.
#[derive(Debug)]
pub struct Instruction {
    /// The source text, for error messages.
    text: &'static str,
    operation: Operation,
}

#[derive(Debug)]
enum Operation {
    Command(Command),
    Wait(Duration),
    Until(Condition),
    Messages(MessageAction, MessageFilter),
}

/// Parses instructions that are separated by commas.
pub(crate) fn parse(text: &'static str) -> Option<Vec<Instruction>> {
    let instruction = |text| Some(Instruction { text, operation: Operation::parse(text)? });
    text.split(',').map(str::trim).map(instruction).collect()
}

/// Passes each `key: value` line of a file to `parse_line`, which returns `None` to reject it.
/// Skips empty lines and comments. An error names the first malformed line.
pub(crate) fn parse_lines(
    source: &'static str,
    parse_line: &mut dyn FnMut(&str, &'static str) -> Option<()>,
) -> Result<(), String> {
    for (number, line) in (1..).zip(source.lines().map(str::trim)) {
        if !line.is_empty() && !line.starts_with('#') {
            (line.split_once(": ").and_then(|(key, value)| parse_line(key, value)))
                .ok_or_else(|| format!("cannot parse line {number}: {line}"))?;
        }
    }
    Ok(())
}

/// Parses the fields of a link, or `bug NAME` for the demonstration of that bug.
pub(crate) fn parse_recipe(text: &str) -> Option<Recipe> {
    match text.strip_prefix("bug ") {
        Some(name) => Some(Demo::of(bugs::named(name)?).recipe),
        None => Recipe::from_link(&format!("v1.{text}")).ok(),
    }
}

/// Runs a script to its end.
///
/// # Errors
/// Names the instruction that failed.
pub fn execute(script: &[Instruction], run: &mut Run) -> Result<(), String> {
    script.iter().try_for_each(|Instruction { text, operation }| {
        operation.execute(run).map_err(|error| format!("`{text}`: {error}"))
    })
}

impl Operation {
    fn parse(text: &'static str) -> Option<Self> {
        let (keyword, argument) = split_keyword(text);
        let messages = |action| Some(Self::Messages(action, MessageFilter::parse(argument)?));
        match keyword {
            "wait" => Some(Self::Wait(Duration::from_millis(argument.parse::<u32>().ok()?.into()))),
            "until" => Condition::parse(argument).map(Self::Until),
            "drop" => messages(MessageAction::Drop),
            "hold" => messages(MessageAction::Hold),
            "release" => messages(MessageAction::Release),
            "deliver" => messages(MessageAction::Deliver),
            "duplicate" => messages(MessageAction::Duplicate),
            _ => recipe::parse_command(text).map(Self::Command),
        }
    }

    fn execute(&self, run: &mut Run) -> Result<(), &'static str> {
        match self {
            Self::Command(command) => apply(run, command.clone()),
            Self::Wait(duration) => {
                let until = run.sim().now() + *duration;
                let is_over = run.advance(until, UNTIL_STEPS_MAX, None);
                if is_over || run.sim().now() >= until { Ok(()) } else { Err("it is too long") }
            }
            Self::Until(condition) => run_until(run, condition),
            Self::Messages(action, filter) => {
                let ids = filter.find(run.sim());
                if ids.is_empty() {
                    return Err("no such message is in flight");
                }
                ids.into_iter()
                    .try_for_each(|id| apply(run, Command::Message { id, action: *action }))
            }
        }
    }
}

fn apply(run: &mut Run, command: Command) -> Result<(), &'static str> {
    if run.has_future() {
        return Err("the recipe's own commands have not all run yet");
    }
    if run.sim().has_failed() {
        return Err("a failed check has ended the run");
    }
    run.issue(command);
    Ok(())
}

fn run_until(run: &mut Run, condition: &Condition) -> Result<(), &'static str> {
    let baseline = Baseline::of(run);
    while !condition.holds(run, baseline) {
        if run.steps() >= baseline.steps + UNTIL_STEPS_MAX || !run.step() {
            return Err("the condition never holds");
        }
    }
    Ok(())
}
