//! Parses lesson files. web/lessons/README.md describes the format.

use super::lesson::{Choice, Lesson, Panel, Step, Task};
use crate::simulation::script::condition::{Condition, parse_nodes};
use crate::simulation::script::messages::MessageFilter;
use crate::simulation::script::{self, parse_recipe};
use raft_kv_protocol::id::NodeId;

/// Parses the file of the lesson `name`.
///
/// # Errors
/// Names the first malformed line, or the part that is missing.
pub fn parse(name: &'static str, source: &'static str) -> Result<Lesson, String> {
    let mut lesson = Lesson { name, ..Lesson::default() };
    script::parse_lines(source, &mut |key, value| parse_line(&mut lesson, key, value))?;
    if lesson.steps.first().is_none_or(|step| step.recipe.is_none()) {
        return Err("the first step needs a `recipe` line".to_owned());
    }
    Ok(lesson)
}

fn parse_line(lesson: &mut Lesson, key: &str, value: &'static str) -> Option<()> {
    let steps = &mut lesson.steps;
    match (key, value) {
        ("title", title) => lesson.title = title,
        ("summary", summary) => lesson.summary = summary,
        ("hide", "client") => lesson.hides_client = true,
        ("hide", "protocol") => lesson.hides_protocol = true,
        ("step", text) => {
            let panels = steps.last().map(|step| step.panels.clone()).unwrap_or_default();
            let parent = steps.len().saturating_sub(1);
            steps.push(Step { text, parent, panels, ..Step::default() });
        }
        ("from", label) => {
            let (step, earlier) = steps.split_last_mut()?;
            step.parent = earlier.iter().rposition(|step| step.label == Some(label))?;
        }
        (key, value) => parse_step_line(steps.last_mut()?, key, value)?,
    }
    Some(())
}

fn parse_step_line(step: &mut Step, key: &str, value: &'static str) -> Option<()> {
    match key {
        "recipe" => step.recipe = Some(parse_recipe(value)?),
        "label" => step.label = Some(value),
        "panels" if value == "none" => step.panels.clear(),
        "panels" => step.panels = value.split(' ').map(Panel::parse).collect::<Option<_>>()?,
        "spotlight" => step.spotlight = parse_nodes(value)?,
        "message" => step.message = Some(MessageFilter::parse(value)?),
        "setup" => step.setup.extend(script::parse(value)?),
        "do" => step.script.extend(script::parse(value)?),
        "seconds" => step.seconds = Some(value.parse().ok().filter(|seconds| *seconds > 0)?),
        "task" => {
            step.task = Some(match value.strip_prefix("node ") {
                Some(id) => Task::Node(NodeId(id.parse().ok()?)),
                None => Task::Button(value),
            });
        }
        "then" => step.outcome = Some(value),
        "right" | "wrong" => {
            let (label, explanation) = value.split_once(" | ")?;
            step.choices.push(Choice { label, is_correct: key == "right", explanation });
        }
        "expect" => step.expectations.push(Condition::parse(value)?),
        _ => return None,
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_malformed_line() {
        for line in [
            "hello",
            "recipe: seed=x",
            "panels: moon",
            "do: wait 1, jump",
            "do: drop ack from me",
            "expect: leader and term",
            "right: No explanation",
            "from: (z)",
        ] {
            let error = parse("test", format!("step: A\n\n{line}").leak()).unwrap_err();
            assert_eq!(error, format!("cannot parse line 3: {line}"));
        }
        assert!(parse("test", "step: A").unwrap_err().contains("recipe"));
    }

    #[test]
    fn steps_inherit_panels_and_can_continue_a_labelled_step() {
        let source = "step: A\nrecipe: seed=1\nlabel: (a)\npanels: logs\n\
                      step: B\nstep: C\nfrom: (a)\npanels: none\nstep: D";
        let steps = parse("test", source).unwrap().steps;
        let shape: Vec<_> = steps.iter().map(|step| (step.parent, step.panels.len())).collect();
        assert_eq!(shape[1..], [(0, 1), (0, 0), (2, 0)]);
    }
}
