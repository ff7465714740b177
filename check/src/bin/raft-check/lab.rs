//! Compiles a lab with the simulator in `go/`, and runs it. Each run is a process of its own.

use crate::gaps::{Gap, PARTS};
use crate::options::Options;
use crate::outcome::{self, Outcome, Symptom};
use crate::plan::Plan;
use crate::work_dir::WorkDir;
use serde_json::{Value, json};
use std::process::Command;
use std::{fs, io};

/// The first version with `testing/synctest`.
const GO_VERSION_MIN: [u32; 2] = [1, 25];

macro_rules! sources {
    ($($path:literal),*) => { [$(($path, include_str!(concat!("../../../go/", $path)))),*] };
}

const SOURCES: &[(&str, &str)] = &sources![
    "prepare/main.go",
    "prepare/module.go",
    "prepare/rewrite.go",
    "huntsim/answer.go",
    "huntsim/faults.go",
    "huntsim/fields.go",
    "huntsim/guess.go",
    "huntsim/guess_messages.go",
    "huntsim/guess_state.go",
    "huntsim/initialization.go",
    "huntsim/layout.go",
    "huntsim/library.go",
    "huntsim/messages.go",
    "huntsim/names.go",
    "huntsim/network.go",
    "huntsim/node.go",
    "huntsim/once.go",
    "huntsim/patience.go",
    "huntsim/places.go",
    "huntsim/probe.go",
    "huntsim/record.go",
    "huntsim/report.go",
    "huntsim/run.go",
    "huntsim/service.go",
    "huntsim/state.go",
    "huntsim/sync.go",
    "huntsim/task.go",
    "huntsim/timeout.go",
    "huntsim/timers.go"
];

/// A run without faults that breaks this many rules has more likely been misread.
const DOUBTFUL_RULES: usize = 3;

/// A compiled lab.
pub(crate) struct Lab<'a> {
    options: &'a Options,
    work: WorkDir,
    /// What the probe has found out about the lab. Each run gets it back.
    findings: Value,
    pub gaps: Vec<Gap>,
}

fn unpack_sources() -> io::Result<WorkDir> {
    let work = WorkDir::create()?;
    for (name, text) in SOURCES {
        let file = work.path().join(name);
        fs::create_dir_all(file.parent().unwrap_or(work.path()))?;
        fs::write(file, text)?;
    }
    Ok(work)
}

impl<'a> Lab<'a> {
    pub(crate) fn compile(options: &'a Options) -> Result<Self, String> {
        let dir = &options.dir;
        let dir = fs::canonicalize(dir)
            .map_err(|error| format!("cannot open {}: {error}", dir.display()))?;
        let dir = dir.parent().filter(|_| dir.is_file()).unwrap_or(&dir);
        let work = unpack_sources().map_err(|error| {
            format!("cannot write to {}: {error}", std::env::temp_dir().display())
        })?;
        check_go(&work)?;
        let prepare = work.path().join("prepare/prepare");
        let mut build = work.command("go");
        build.args(["build", "-race=false", "-ldflags=-s -w", "-o"]).arg(&prepare);
        build.args(["main.go", "module.go", "rewrite.go"]);
        succeed(build.current_dir(work.path().join("prepare")))?;
        succeed(work.command(prepare).arg(dir).arg(work.path()))?;
        Ok(Self { options, work, findings: json!({}), gaps: Vec::new() })
    }

    /// Finds out how far the lab has got, and what can be read from it.
    pub(crate) fn probe(&mut self) -> Result<(), String> {
        let (names, allowed) = (&self.options.names, &self.options.allowed);
        let output = self.execute(&json!({ "Probe": true, "Names": names, "Allowed": allowed }))?;
        let line = output.lines().rev().find_map(|line| line.strip_prefix("hunt probe: "));
        let Some(findings) = line.and_then(|line| line.parse().ok()) else {
            let text = "The lab has crashed before the hunt could read it. Correct that first.";
            self.gaps.push(Gap { part: PARTS[1].to_owned(), text: text.to_owned() });
            return Ok(());
        };
        self.findings = findings;
        self.gaps = Gap::list(&self.findings["Gaps"]);
        if self.options.seed == Some(0) { Ok(()) } else { self.try_layout() }
    }

    /// The probe has tested each guess by itself. This tests them together, without faults.
    fn try_layout(&mut self) -> Result<(), String> {
        let trial = self.run(Plan::default())?;
        let violations = trial.report().map_or(&[][..], |report| &report.violations);
        if violations.len() < DOUBTFUL_RULES {
            self.gaps.extend(trial.gap);
            return Ok(());
        }
        let rules = Vec::from_iter(violations.iter().map(|it| it.rule.id())).join(", ");
        for part in PARTS {
            if self.run_without(Plan::default(), Some(part))?.symptom().is_none() {
                let text = format!(
                    "As the hunt reads the lab, a run without faults breaks {rules}, although its \
                     services see nothing wrong. Add --seed 0 to see that run, and correct what \
                     is misread with --name."
                );
                self.gaps.push(Gap { part: part.to_owned(), text });
                break;
            }
        }
        Ok(())
    }

    /// The names that the student has given, and the unusual ones that the probe has chosen, each
    /// as VARIABLE=NAME.
    pub(crate) fn names(&self) -> Vec<String> {
        let mut names = Vec::new();
        for (variable, given) in &self.options.names {
            let used = given.iter().filter(|name| *name != "none");
            names.extend(used.map(|name| format!("{variable}={name}")));
        }
        let guesses = self.findings["Guesses"].as_array().into_iter().flatten();
        names.extend(guesses.filter_map(Value::as_str).map(str::to_owned));
        names
    }

    /// The parts of Raft, and whether the lab has each.
    pub(crate) fn parts(&self) -> [(&'static str, bool); 4] {
        let has = |key: &str| self.findings[key] == true;
        [
            ("elections", true),
            ("log replication", has("HasLog")),
            ("persistence", has("HasPersistence")),
            ("snapshots", has("HasSnapshots")),
        ]
    }

    /// Makes a run, and checks it. If the checker refuses the trace, the lab has been misread, so
    /// the run is repeated with less of it.
    pub(crate) fn run(&self, plan: Plan) -> Result<Outcome, String> {
        let mut outcome = self.run_without(plan, None)?;
        for part in PARTS {
            if outcome.symptom() != Some(Symptom::Unreadable) {
                break;
            }
            let cause = outcome.suite.map_or_else(|error| error.message, |suite| suite.text());
            let text = format!(
                "What the hunt reads from the lab makes no sense in some runs ({cause}). Correct \
                 what is misread with --name."
            );
            outcome = self.run_without(outcome.plan, Some(part))?;
            outcome.gap = Some(Gap { part: part.to_owned(), text });
        }
        Ok(outcome)
    }

    fn run_without(&self, plan: Plan, part: Option<&str>) -> Result<Outcome, String> {
        let mut layout = self.findings.clone();
        let parts = self.gaps.iter().map(|gap| &*gap.part).chain(part);
        layout["Gaps"] = parts.map(|part| json!({ "Part": part })).collect();
        let trace = self.execute(&json!({
            "Lab": layout,
            "Allowed": self.options.allowed,
            "Seed": plan.seed,
            "Variant": plan.variant,
            "Steps": plan.steps,
            "StopMs": plan.stop_ms,
        }))?;
        Ok(Outcome::check(plan, trace, &self.options.allowed))
    }

    /// The program limits its own time. It runs in the temporary directory, in case the lab writes
    /// files of its own.
    fn execute(&self, settings: &Value) -> Result<String, String> {
        let mut command = self.work.command(self.work.path().join("lab"));
        command.envs([
            ("RAFT_HUNT", &*settings.to_string()),
            // A lab may have the kit, whose trace would mix with the simulator's.
            ("RAFT_TRACE", "0"),
            ("GOMAXPROCS", "1"),
            ("GOTRACEBACK", "single"),
            // An old go.mod selects the opposite, which the simulated clock does not support.
            ("GODEBUG", "asynctimerchan=0,randseednop=0"),
        ]);
        let output = command.output().map_err(|error| format!("cannot run the lab: {error}"))?;
        let mut text = String::from_utf8_lossy(&output.stdout).into_owned();
        let refusal = Vec::from_iter(text.lines().filter_map(|it| it.strip_prefix("hunt error: ")));
        if !refusal.is_empty() {
            return Err(refusal.join("\n"));
        }
        if !output.status.success() {
            text.truncate(text.rfind('\n').map_or(0, |end| end + 1));
            let errors = String::from_utf8_lossy(&output.stderr);
            text += "hunt advice: Go's runtime has ended the run. Look for a function that calls \
                     itself without end, or for an exit in a package of yours.\n";
            text += &outcome::crash_line(&errors, &output.status.to_string());
        }
        Ok(text)
    }
}

fn check_go(work: &WorkDir) -> Result<(), String> {
    let [major, minor] = GO_VERSION_MIN;
    let advice = format!("install Go {major}.{minor} or later from https://go.dev/dl/");
    let output = work.command("go").args(["env", "GOVERSION"]).output();
    let output = output.map_err(|error| format!("cannot run `go`: {error}; {advice}"))?;
    let version = String::from_utf8_lossy(&output.stdout);
    let numbers = version.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse().ok());
    if Vec::<u32>::from_iter(numbers.take(2)).as_slice() < GO_VERSION_MIN.as_slice() {
        let version = version.trim();
        return Err(format!("Go is too old ({version}); {advice}. Your go.mod can stay as it is"));
    }
    Ok(())
}

/// Runs a step of the build. If it fails, its own words are the error.
fn succeed(command: &mut Command) -> Result<(), String> {
    // Without cgo, no C compiler is needed.
    let output = command.env("CGO_ENABLED", "0").output();
    let output = output
        .map_err(|error| format!("cannot run {}: {error}", command.get_program().display()))?;
    if output.status.success() {
        return Ok(());
    }
    Err(String::from_utf8_lossy(&output.stderr).trim_end().to_owned())
}
