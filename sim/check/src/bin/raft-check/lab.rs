//! Compiles a lab with the simulator in `go/`, and runs it. Each run is a process of its own.

use crate::options::Options;
use crate::outcome::{self, Outcome};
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

const SOURCES: [(&str, &str); 14] = sources![
    "prepare/main.go",
    "prepare/rewrite.go",
    "huntsim/faults.go",
    "huntsim/library.go",
    "huntsim/messages.go",
    "huntsim/names.go",
    "huntsim/network.go",
    "huntsim/node.go",
    "huntsim/probe.go",
    "huntsim/report.go",
    "huntsim/run.go",
    "huntsim/state.go",
    "huntsim/sync.go",
    "huntsim/task.go"
];

/// A compiled lab.
pub(crate) struct Lab<'a> {
    options: &'a Options,
    work: WorkDir,
    /// What the probe has found out about the lab. Each run gets it back.
    findings: Value,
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
        build.args(["main.go", "rewrite.go"]);
        succeed(build.current_dir(work.path().join("prepare")))?;
        succeed(work.command(prepare).arg(dir).arg(work.path()))?;
        Ok(Self { options, work, findings: json!({}) })
    }

    /// Finds out how far the lab has got. If the probe crashes, that is left to the seeds.
    pub(crate) fn probe(&mut self) -> Result<(), String> {
        let output = self.execute(&json!({ "Probe": true, "Names": self.options.names }))?;
        let line = output.lines().rev().find_map(|line| line.strip_prefix("hunt probe: "));
        self.findings = line.and_then(|line| line.parse().ok()).unwrap_or_else(|| json!({}));
        // Any run asks for the names that these parts need.
        self.trace(&Plan { stop_ms: Some(1), ..Plan::default() }).map(drop)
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

    /// Returns the output of a run.
    pub(crate) fn trace(&self, plan: &Plan) -> Result<String, String> {
        self.execute(&json!({
            "Lab": self.findings,
            "Names": self.options.names,
            "Seed": plan.seed,
            "Variant": plan.variant,
            "Steps": plan.steps,
            "StopMs": plan.stop_ms,
        }))
    }

    /// Makes a run, and checks it.
    pub(crate) fn run(&self, plan: Plan) -> Result<Outcome, String> {
        let trace = self.trace(&plan)?;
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
