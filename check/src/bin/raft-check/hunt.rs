//! `raft-check hunt`: compiles a lab, searches, shrinks, and reports.

use crate::gaps::{self, Gap};
use crate::lab::Lab;
use crate::options::{HELP, Options};
use crate::outcome::{Outcome, Symptom, file_name};
use crate::plan::Plan;
use crate::search::{Search, cores};
use crate::shrink::shrink;
use jiff::fmt::friendly::SpanPrinter;
use raft_kv_check::cli::exit_code;
use raft_kv_check::{ParseError, Verdict};
use serde_json::{Value, json};
use std::ffi::OsString;
use std::fs;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;

/// The result of a hunt.
struct Hunt {
    parts: [(&'static str, bool); 4],
    gaps: Vec<Gap>,
    /// The given and the unusual names with which the lab is read.
    names: Vec<String>,
    seeds: u64,
    remarked_seeds: u64,
    /// The failing run, or else the first with a remark, or else the one that was asked for.
    run: Option<SavedRun>,
}

struct SavedRun {
    outcome: Outcome,
    file: PathBuf,
    /// How many things happened before the run was shrunk.
    original_steps: usize,
    /// Whether a second run of the seed has printed the same bytes.
    replays: bool,
}

pub(crate) fn run(arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let mut arguments = Vec::from_iter(arguments);
    let is_json = arguments.extract_if(.., |given| given == "--json").count() > 0;
    let (output, code) = if arguments.iter().any(|given| given == "--help" || given == "-h") {
        (HELP.to_owned(), 0)
    } else {
        let options = Options::parse(arguments);
        let options = options.map_err(|error| error + "; see `raft-check hunt --help`");
        match options.and_then(|options| hunt(&options)) {
            Ok(result) if is_json => (result.json().to_string(), exit_code(result.verdict())),
            Ok(result) => (result.text(), exit_code(result.verdict())),
            Err(message) if is_json => (ParseError { place: None, message }.json().to_string(), 2),
            Err(message) => {
                eprintln!("error: {message}");
                return ExitCode::from(2);
            }
        }
    };
    // The exit code also holds if standard output is closed.
    _ = writeln!(io::stdout(), "{output}");
    ExitCode::from(code)
}

fn hunt(options: &Options) -> Result<Hunt, String> {
    eprintln!("Compiling {} with the simulator...", options.dir.display());
    let mut lab = Lab::compile(options)?;
    lab.probe()?;
    let parts = lab.parts();
    let (search, chosen) = match options.seed {
        Some(seed) => {
            let outcome = lab.run(Plan { seed, ..Plan::default() })?;
            let has_remark = outcome.report().is_some_and(|report| !report.remarks.is_empty());
            let remarked_seeds = u64::from(has_remark && outcome.symptom().is_none());
            let gap = outcome.gap.clone();
            (Search { seeds: 1, remarked_seeds, gap, ..Search::default() }, Some(outcome))
        }
        None => {
            let duration = SpanPrinter::new().unsigned_duration_to_string(&options.duration);
            if !lab.gaps.is_empty() {
                eprintln!(
                    "Some rules are left out. The report says which, at once with `--seed 1`."
                );
            }
            let cores = if cores() == 1 { "1 core".into() } else { format!("{} cores", cores()) };
            eprintln!("Testing {} for {duration}, on {cores}.", list(&parts, true));
            let mut search = Search::run(&lab, options.duration)?;
            let chosen = search.failure.take().or(search.remarked.take());
            (search, chosen)
        }
    };
    let run = chosen.map(|outcome| save_smallest(&lab, outcome)).transpose()?;
    let gaps = lab.gaps.iter().cloned().chain(search.gap).collect();
    let Search { seeds, remarked_seeds, .. } = search;
    Ok(Hunt { parts, gaps, names: lab.names(), seeds, remarked_seeds, run })
}

fn save_smallest(lab: &Lab<'_>, mut outcome: Outcome) -> Result<SavedRun, String> {
    // Shrinking may be interrupted, and the seed may not fail again.
    let file = save(&outcome)?;
    if outcome.symptom() == Some(Symptom::Unreadable) {
        let cause = outcome.suite.map_or_else(|error| error.to_string(), |suite| suite.text());
        return Err(format!(
            "the checker cannot read even what GetState and applyCh have said ({cause}); look for \
             an impossible term or index in {}",
            file.display()
        ));
    }
    let original_steps = outcome.story().len();
    let replays = lab.run(outcome.plan.clone())?.trace == outcome.trace;
    // Each run of a lab that is stuck in real time takes as long as the simulator waits for it.
    let is_stuck = outcome.after("hunt stuck").next().is_some();
    if outcome.symptom().is_some() && !is_stuck {
        outcome = shrink(lab, outcome)?;
    }
    Ok(SavedRun { file: save(&outcome)?, outcome, original_steps, replays })
}

/// Writes the trace to the current directory, or else to the temporary one.
fn save(outcome: &Outcome) -> Result<PathBuf, String> {
    let name = PathBuf::from(file_name(outcome.plan.seed));
    let write = |file: PathBuf| fs::write(&file, &outcome.trace).map(|()| file);
    let written = write(name.clone()).or_else(|_| write(std::env::temp_dir().join(&name)));
    written.map_err(|error| format!("cannot save the trace as {}: {error}", name.display()))
}

/// "elections, log replication and snapshots".
fn list(parts: &[(&str, bool)], is_present: bool) -> String {
    let names = Vec::from_iter(parts.iter().filter(|it| it.1 == is_present).map(|it| it.0));
    match names.split_last() {
        Some((last, rest @ [_, ..])) => format!("{} and {last}", rest.join(", ")),
        _ => names.concat(),
    }
}

impl Hunt {
    fn verdict(&self) -> Verdict {
        match self.run.as_ref().and_then(|run| run.outcome.symptom()) {
            None => Verdict::Ok,
            Some(Symptom::Broken(_)) => Verdict::Broken,
            Some(_) => Verdict::Failed,
        }
    }

    fn text(&self) -> String {
        let mut paragraphs = Vec::new();
        if self.verdict() == Verdict::Ok {
            let mut opening = match &self.run {
                Some(run) if self.seeds == 1 => {
                    format!("OK: seed {} passes.", run.outcome.plan.seed)
                }
                _ => format!("OK: {} seeds pass.", self.seeds),
            };
            let missing = list(&self.parts, false);
            if !missing.is_empty() {
                opening += &format!(" Not tested, because the lab shows no sign of it: {missing}.");
            }
            if self.seeds > 1 && self.remarked_seeds > 0 {
                let count = self.remarked_seeds;
                opening += &format!(" The checker has a remark on {count} of them, such as this:");
            }
            paragraphs.push(opening);
        }
        paragraphs.extend(self.run.iter().flat_map(|run| run.paragraphs(&self.names)));
        paragraphs.push(gaps::text(&self.gaps));
        paragraphs.retain(|paragraph| !paragraph.is_empty());
        paragraphs.join("\n\n")
    }

    /// The checker's report on the saved run, with the field `hunt`.
    fn json(&self) -> Value {
        let run = self.run.as_ref();
        let suite = run.and_then(|run| run.outcome.suite.as_ref().ok());
        let mut report = suite.map_or_else(|| json!({}), |suite| suite.json());
        report["verdict"] = self.verdict().name().into();
        report["hunt"] = json!({
            "tested": Vec::from_iter(self.parts.iter().filter(|it| it.1).map(|it| it.0)),
            "leftOut": gaps::json(&self.gaps),
            "names": self.names,
            "seeds": self.seeds,
            "seed": run.map(|run| run.outcome.plan.seed),
            "failure": run.and_then(|run| run.outcome.failure()),
            "details": run.map(|run| Vec::from_iter(run.outcome.after("hunt detail: "))),
            "advice": run.and_then(|run| run.outcome.advice()),
            "steps": run.map(|run| Vec::from_iter(run.outcome.story().into_iter().map(str::trim))),
            "trace": run.map(|run| run.file.to_string_lossy()),
            "replays": run.map(|run| run.replays),
        });
        report
    }
}

impl SavedRun {
    fn paragraphs(&self, names: &[String]) -> Vec<String> {
        let Self { outcome, original_steps, .. } = self;
        let seed = outcome.plan.seed;
        let mut paragraphs = Vec::new();
        let has_failed = outcome.symptom().is_some();
        if has_failed {
            paragraphs.push(self.headline());
        }
        if let Ok(suite) = &outcome.suite {
            paragraphs.push(suite.runs[0].findings_text());
        }
        // A panic, a deadlock and a cluster that does not recover are seen without any name.
        let is_failure = matches!(outcome.symptom(), Some(Symptom::Failed(_)));
        if outcome.has_finding() && !is_failure && !names.is_empty() {
            paragraphs.push(format!(
                "The hunt has read the lab with the names {}. If one is wrong, give the right one \
                 with --name, or leave its variable out with --name VARIABLE=none.",
                names.join(", ")
            ));
        }
        let story = outcome.story();
        if has_failed && !story.is_empty() {
            let shrunk = match story.len() {
                steps if steps < *original_steps => format!(", shrunk from {original_steps} steps"),
                _ => String::new(),
            };
            let nodes = outcome.suite.as_ref().map(|suite| suite.runs[0].trace.nodes.len());
            let nodes = nodes.map(|count| format!(" of {count} nodes")).unwrap_or_default();
            paragraphs.push(format!("The run{nodes}{shrunk}:\n{}", story.join("\n")));
        }
        let replay = if self.replays {
            format!("The seed replays: add `--seed {seed}` to get the same run again.")
        } else {
            format!(
                "Seed {seed} does not replay exactly, so keep the trace. The lab depends on \
                 something that the seed does not decide, such as the order of a map."
            )
        };
        paragraphs.push(format!(
            "The trace is in {}. Open it in the playground's tab \"Your Raft\".\n{replay}",
            self.file.display()
        ));
        paragraphs
    }

    fn headline(&self) -> String {
        let (outcome, seed) = (&self.outcome, self.outcome.plan.seed);
        let details = outcome.after("hunt detail: ").map(|detail| format!("\n  {detail}"));
        let advice = outcome.advice().map(|advice| format!("\n{advice}"));
        let details = String::from_iter(details.chain(advice));
        let failure = outcome.failure().map(|it| format!("{it}.{details}"));
        match outcome.symptom() {
            Some(Symptom::Broken(rule)) => {
                let later = failure.map(|it| format!("\nThe run ends in a failure too: {it}"));
                let later = later.unwrap_or_default();
                format!("BROKEN: seed {seed} breaks the rule {}.{later}", rule.id())
            }
            _ => format!("FAILED: seed {seed}: {}", failure.unwrap_or_default()),
        }
    }
}
