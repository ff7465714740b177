//! Compiles a lab with the simulator in `go/`, and runs it. Each run is a process of its own.

use crate::options::Options;
use crate::outcome::{self, Outcome};
use crate::plan::Plan;
use serde_json::{Value, json};
use std::fs::{self, DirBuilder};
use std::io;
use std::path::{self, Path, PathBuf};
use std::process::{self, Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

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

/// A private temporary directory, which is removed at the end.
struct WorkDir(PathBuf);

impl WorkDir {
    fn create() -> io::Result<Self> {
        let nanoseconds = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let name = format!("raft-hunt-{}-{}", process::id(), nanoseconds.subsec_nanos());
        let dir = path::absolute(std::env::temp_dir().join(name))?;
        let mut builder = DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        builder.create(&dir)?;
        let work = Self(dir);
        for (name, text) in SOURCES {
            let file = work.0.join(name);
            fs::create_dir_all(file.parent().unwrap_or(&work.0))?;
            fs::write(file, text)?;
        }
        Ok(work)
    }
}

impl Drop for WorkDir {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.0);
    }
}

impl<'a> Lab<'a> {
    pub(crate) fn compile(options: &'a Options) -> Result<Self, String> {
        let dir = &options.dir;
        let dir = fs::canonicalize(dir)
            .map_err(|error| format!("cannot open {}: {error}", dir.display()))?;
        let dir = dir.parent().filter(|_| dir.is_file()).unwrap_or(&dir);
        let work = WorkDir::create().map_err(|error| {
            format!("cannot write to {}: {error}", std::env::temp_dir().display())
        })?;
        check_go(&work.0)?;
        let prepare = work.0.join("prepare/prepare");
        let mut build = Command::new("go");
        build.args(["build", "-ldflags=-s -w", "-o"]).arg(&prepare).args(["main.go", "rewrite.go"]);
        succeed(build.current_dir(work.0.join("prepare")))?;
        succeed(Command::new(prepare).arg(dir).arg(&work.0))?;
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
        let mut command = Command::new(self.work.0.join("lab"));
        command.current_dir(&self.work.0).stdin(Stdio::null()).envs([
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

fn check_go(dir: &Path) -> Result<(), String> {
    let [major, minor] = GO_VERSION_MIN;
    let advice = format!("install Go {major}.{minor} or later from https://go.dev/dl/");
    let output = Command::new("go").args(["env", "GOVERSION"]).current_dir(dir).output();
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
