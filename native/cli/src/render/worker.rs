//! Runs a template in a process of its own. MiniJinja cannot be interrupted, and a stack overflow
//! or a failed allocation ends the whole process in which it happens.

use super::template::{Failure, Template};
use crate::child::{KillOnDrop, Reaper, helper};
use crate::error::CliError;
use crate::mirror::Keys;
use raft_kv_client::Bytes;
use rustix::process::{Resource, Rlimit, Signal, setrlimit};
use serde::{Deserialize, Serialize};
use std::io::{self, Read as _, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitCode, Stdio};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::pipe;

/// The name under which `raft-cli` runs as a worker.
pub(crate) const WORKER_NAME: &str = "raft-template";

/// The limit is on CPU time, so that a busy host fails no template.
const CPU_SECONDS_MAX: u64 = 10;

/// The memory that a worker may have, in addition to this multiple of its input.
const MEMORY_BYTES_MAX: u64 = 1 << 30;
const MEMORY_PER_INPUT_BYTE: u64 = 16;

#[derive(Deserialize, Serialize)]
struct Job {
    template: Template,
    /// The keys and their prefix. Without them, only the syntax is checked.
    input: Option<(Keys, Bytes)>,
}

/// Checks the syntax of `template`.
pub(super) async fn check(template: &Template, reaper: &Reaper) -> Result<(), CliError> {
    run(&Job { template: template.clone(), input: None }, reaper).await.map(drop)
}

/// Renders `template`. Dropping the future kills the process.
pub(super) async fn render(
    template: &Template,
    keys: &Keys,
    prefix: &Bytes,
    reaper: &Reaper,
) -> Result<String, CliError> {
    let input = Some((keys.clone(), prefix.clone()));
    run(&Job { template: template.clone(), input }, reaper).await
}

async fn run(job: &Job, reaper: &Reaper) -> Result<String, CliError> {
    let result = exchange(job, reaper).await.map_err(|error| {
        CliError::io(format!(
            "cannot run the process {WORKER_NAME} ({error}); check the limits on processes and \
             open files, and that /proc is mounted"
        ))
    })?;
    Ok(result?)
}

async fn exchange(job: &Job, reaper: &Reaper) -> io::Result<Result<String, Failure>> {
    let mut command = helper(WORKER_NAME)?;
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut process = KillOnDrop(reaper.spawn(&mut command)?);
    let stdin = process.0.stdin.take().expect("it is piped");
    let stdout = process.0.stdout.take().expect("it is piped");
    let input = postcard::to_vec(job).expect("a job can be encoded");
    // If the worker dies early, its status says why.
    let _ = pipe::Sender::from_owned_fd(stdin.into())?.write_all(&input).await;
    let mut output = Vec::new();
    pipe::Receiver::from_owned_fd(stdout.into())?.read_to_end(&mut output).await?;
    let status = process.0.wait().await;
    if status.success() {
        return postcard::from_bytes(&output).map_err(|error| io::Error::other(error.to_string()));
    }
    let problem = match status.signal().and_then(Signal::from_named_raw) {
        Some(Signal::XCPU) => format!("has not finished in {CPU_SECONDS_MAX} seconds"),
        Some(Signal::ABORT | Signal::SEGV) => "nests too deeply, or takes too much memory".into(),
        _ => format!("could not be rendered ({status})"),
    };
    let name = &job.template.name;
    Ok(Err(Failure::Other(format!("{name} {problem}; correct the keys or the template"))))
}

/// Runs the worker: reads a job from standard input, and writes its result to standard output.
pub(crate) fn worker() -> ExitCode {
    let mut input = Vec::new();
    if io::stdin().read_to_end(&mut input).is_err() {
        return ExitCode::FAILURE;
    }
    let memory = MEMORY_BYTES_MAX + MEMORY_PER_INPUT_BYTE * input.len() as u64;
    for (resource, soft, hard) in [
        // The soft limit sends SIGXCPU, which tells it from any other SIGKILL.
        (Resource::Cpu, CPU_SECONDS_MAX, CPU_SECONDS_MAX + 1),
        (Resource::Data, memory, memory),
        // A core dump would have the values.
        (Resource::Core, 0, 0),
    ] {
        // This fails if the limit is already lower.
        let _ = setrlimit(resource, Rlimit { current: Some(soft), maximum: Some(hard) });
    }
    let Ok(Job { template, input }) = postcard::from_bytes(&input) else {
        return ExitCode::FAILURE;
    };
    let result = match input {
        Some((keys, prefix)) => template.render(&keys, &prefix),
        None => template.check().map(|()| String::new()),
    };
    let output = postcard::to_vec(&result).expect("a result can be encoded");
    let mut stdout = io::stdout();
    match stdout.write_all(&output).and_then(|()| stdout.flush()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}
