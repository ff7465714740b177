//! Plays every lesson and checks its claims. web/lessons/README.md shows how to trace one lesson.

mod player;

use raft_web::learn::clip::Clip;
use raft_web::learn::lesson::{Lesson, Step};
use raft_web::learn::{catalog, parser};
use raft_web::simulation::run::Run;
use raft_web::simulation::script::{condition, messages};
use std::{env, fs};

// The wasm build always has injected bugs, so the main test also runs in the browser.
#[cfg(target_arch = "wasm32")]
wasm_bindgen_test::wasm_bindgen_test_configure!(run_in_browser);

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/lessons");
const TEXT_WORDS_MAX: usize = 30;
const CHOICE_WORDS_MAX: usize = 8;
const PRINTED_EVENTS_MAX: usize = 40;

/// Without `--cfg injected_bugs`, this omits the lessons that inject a bug.
fn supported_lessons() -> impl Iterator<Item = &'static Lesson> {
    catalog::lessons().filter(|lesson| lesson.is_supported())
}

#[cfg_attr(target_arch = "wasm32", wasm_bindgen_test::wasm_bindgen_test)]
#[cfg_attr(not(target_arch = "wasm32"), test)]
fn every_lesson_plays_to_its_end_and_its_claims_hold() {
    let problems = match env::var("LESSON") {
        Ok(name) => {
            let source = fs::read_to_string(format!("{DIRECTORY}/{name}.lesson")).unwrap();
            check_lesson(&parser::parse(name.leak(), source.leak()).unwrap(), print_step)
        }
        Err(_) => supported_lessons().flat_map(|it| check_lesson(it, |_, _, _| {})).collect(),
    };
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn every_lesson_file_is_in_the_catalog_once() {
    for entry in fs::read_dir(DIRECTORY).unwrap() {
        if let Some(name) = entry.unwrap().file_name().to_str().unwrap().strip_suffix(".lesson") {
            assert_eq!(catalog::lessons().filter(|it| it.name == name).count(), 1, "{name}");
        }
    }
}

#[test]
fn core_course_explains_each_standard_term_once() {
    let steps = catalog::core_course().iter().flat_map(|lesson| &lesson.steps);
    let mut text = String::new();
    for step in steps {
        text.extend(step.outcome.into_iter().chain([step.text]));
        text.extend(step.choices.iter().filter(|it| it.is_correct).map(|it| it.explanation));
    }
    let terms = "replication, consensus, leader, candidate, term, election timeout, RequestVote, \
                 quorum, log, AppendEntries, committed, commit index, state machine, \
                 network partition, election restriction, consistency check, Election Safety";
    for term in terms.split(", ") {
        assert_eq!(text.matches(&format!("**{term}**")).count(), 1, "{term}");
    }
}

fn check_lesson(lesson: &Lesson, observe: fn(usize, &Step, &Clip)) -> Vec<String> {
    let name = lesson.name;
    assert!(!lesson.title.is_empty() && !lesson.summary.is_empty(), "{name}: no title or summary");
    let mut problems = Vec::new();
    for (index, step) in lesson.steps.iter().enumerate() {
        let clip = Clip::record(lesson, index);
        observe(index, step, &clip);
        let found = check_text(step).into_iter().chain(check_clip(step, &clip));
        problems.extend(found.map(|problem| format!("{name}/{}: {problem}", index + 1)));
        if clip.error.is_some() {
            break;
        }
    }
    problems
}

fn check_text(step: &Step) -> Vec<String> {
    let mut texts = vec![(step.text, TEXT_WORDS_MAX)];
    texts.extend(step.outcome.map(|text| (text, TEXT_WORDS_MAX)));
    for choice in &step.choices {
        texts.extend([(choice.label, CHOICE_WORDS_MAX), (choice.explanation, TEXT_WORDS_MAX)]);
    }
    let mut problems = Vec::new();
    for (text, limit) in texts {
        if text.split(' ').filter(|word| word.contains(char::is_alphanumeric)).count() > limit {
            problems.push(format!("more than {limit} words: {text}"));
        }
        if text.matches("**").count() % 2 == 1 {
            problems.push(format!("unclosed bold text: {text}"));
        }
    }
    if step.task.is_some() != step.outcome.is_some() {
        problems.push("`task` and `then` must be used together".to_owned());
    }
    if !step.choices.is_empty() && step.choices.iter().filter(|it| it.is_correct).count() != 1 {
        problems.push("a question needs exactly one right answer".to_owned());
    }
    problems
}

fn check_clip(step: &Step, clip: &Clip) -> Vec<String> {
    if let Some(error) = &clip.error {
        return vec![error.clone()];
    }
    let failed = step.expectations.iter().filter(|it| !it.holds(&clip.end, clip.baseline));
    let mut problems: Vec<_> = failed.map(|it| format!("expected {}", it.text)).collect();
    if let Some((at, violation)) = clip.end.record().violation()
        && *at > clip.baseline.steps
        && !step.expectations.iter().any(|it| it.text.contains("violated"))
    {
        problems.push(format!("unexpected violation of {:?}", violation.property));
    }
    if step.message.as_ref().is_some_and(|filter| filter.find(clip.end.sim()).is_empty()) {
        problems.push("no message matches the `message` line".to_owned());
    }
    let mut replay = clip.replay();
    while replay.steps() < clip.end.steps() && replay.step() {}
    if replay.sim().trace_hash() != clip.end.sim().trace_hash() {
        problems.push("the animation does not end where the script did".to_owned());
    }
    problems
}

fn print_step(index: usize, step: &Step, clip: &Clip) {
    let [start, end] = [&clip.start, &clip.end].map(|run| run.sim().now().0 / 1_000);
    println!("\n{}. [{start}..{end} ms] {}", index + 1, step.text);
    if step.recipe.is_none() && step.setup.is_empty() && step.script.is_empty() {
        return;
    }
    let events = clip.end.record().events().iter().filter(|it| it.step > clip.baseline.steps);
    for event in events.take(PRINTED_EVENTS_MAX) {
        let node = event.node.map_or("-".to_owned(), |node| node.to_string());
        println!("  {:6} {node} {} {}", event.at.0 / 1_000, event.text, event.reason);
    }
    print_cluster(&clip.end);
}

fn print_cluster(run: &Run) {
    for node in run.sim().nodes().filter(|node| node.has_started()) {
        let state = node.replica().map_or("down".to_owned(), |replica| {
            let raft = replica.raft();
            let (role, term, commit) = (raft.role_name(), raft.term(), raft.commit_index());
            format!("{role}, term {term}, stored {}, commit {commit}", raft.log().durable())
        });
        println!("  node {}: log {:?}, {state}", node.id(), condition::log_terms(run, node));
    }
    let flights = run.sim().flights().filter(|flight| !flight.lost);
    let flights: Vec<_> = flights
        .map(|it| format!("{} from {} to {}", messages::kind_name(&it.packet), it.from, it.to))
        .collect();
    println!("  in flight: {}", flights.join(", "));
}
