//! Runs the test programs of the workspace side by side.
//!
//! Cargo runs one program after another. The process tests mostly wait for timers and disks, so the
//! cores would be idle for minutes.

use crate::run::{self, Result, cargo};
use crate::shared_build;
use serde_json::Value;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::thread;
use std::time::Instant;

/// How many process tests run at once for each core.
const PROCESS_TESTS_PER_CORE: usize = 3;

/// A test program, and the name under which it is reported.
struct Job {
    name: String,
    command: Command,
}

/// Builds and runs all tests that `cargo test --workspace` runs. Prints one line for each program,
/// and the whole output of those that fail.
pub(crate) fn run() -> Result {
    let messages = shared_build::messages(shared_build::everything())?;
    shared_build::check_that_it_is_shared()?;
    let mut jobs = Vec::from_iter(messages.iter().filter_map(Job::from_message));
    let doctests = shared_build::with_clippy(cargo(["test", "--workspace", "--doc"]));
    jobs.push(Job { name: "doctests".into(), command: doctests });
    // The process tests take longest, so they start first.
    jobs.sort_by_key(|job| job.name != "node/node");
    let cores = thread::available_parallelism().map_or(1, usize::from);
    jobs[0].command.arg(format!("--test-threads={}", PROCESS_TESTS_PER_CORE * cores));
    println!("Running {} test programs. The process tests take a few minutes.", jobs.len());

    let (queue, failed) = (Mutex::new(jobs.into_iter()), Mutex::new(Vec::new()));
    let next = || queue.lock().expect("no worker panics").next();
    let work = || {
        while let Some(mut job) = next() {
            if !job.passes()? {
                failed.lock().expect("no worker panics").push(job.name);
            }
        }
        Ok(())
    };
    // Two programs at a time are enough, because each uses all cores.
    run::both(work, work)?;
    let failed = failed.into_inner().expect("no worker panics");
    if failed.is_empty() {
        Ok(())
    } else {
        Err(format!("tests have failed in {}; see their output above", failed.join(", ")))
    }
}

impl Job {
    /// Returns the test program that a JSON message of cargo announces, if any.
    fn from_message(message: &Value) -> Option<Self> {
        if message["profile"]["test"] != true {
            return None;
        }
        let package = Path::new(message["manifest_path"].as_str()?).parent()?;
        let mut command = Command::new(message["executable"].as_str()?);
        command.current_dir(package);
        let target = message["target"]["name"].as_str()?;
        Some(Self { name: format!("{}/{target}", package.file_name()?.display()), command })
    }

    /// Runs the program, and prints its result.
    fn passes(&mut self) -> Result<bool> {
        let start = Instant::now();
        let output = self.command.output().map_err(|error| run::spawn_error(&self.name, &error))?;
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        let has_passed = output.status.success();
        let shown = text.lines().filter(|line| !has_passed || line.starts_with("SKIPPED"));
        let details = String::from_iter(shown.map(|line| format!("\n    {line}")));
        let count =
            text.lines().filter(|it| it.starts_with("test ") && it.ends_with(" ok")).count();
        let (verdict, seconds) =
            (if has_passed { "ok" } else { "FAILED" }, start.elapsed().as_secs());
        println!("{verdict:<6} {seconds:>4} s {count:>5} passed  {}{details}", self.name);
        Ok(has_passed)
    }
}
