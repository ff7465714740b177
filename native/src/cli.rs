//! The `raft-cli` command. Results go to standard output and everything else to standard error. The
//! exit code identifies the kind of failure.

pub mod args;
mod bench;
mod error;
mod events;
mod member;
mod output;
mod status;
mod values;

use crate::client::Client;
use crate::error::{EXIT_USAGE, StartupError};
use args::{Cli, Command, ConditionArgs, Parsed};
use clap::CommandFactory as _;
use error::CliError;
use output::Output;
use raft_core::bytes::Bytes;
use raft_core::config::Limits;
use raft_core::id::Revision;
use raft_core::request::{Consistency, Reply, Request};
use raft_core::store::command::{Condition, Read, Write};
use std::ffi::OsString;
use std::io::{self, Read as _, Write as _};
use std::os::unix::ffi::OsStringExt as _;
use std::process::ExitCode;

/// Keys requested per page by `list`. A node may return fewer.
const PAGE_SIZE: u32 = 1_000;

/// Runs `raft-cli` with the process's arguments.
pub fn main() -> ExitCode {
    let command_line: Vec<OsString> = std::env::args_os().collect();
    // Usage errors must honour --json even though parsing failed.
    let json = command_line.iter().any(|argument| argument == "--json");
    let cli = match args::parse(command_line) {
        Ok(Parsed::Command(cli)) => *cli,
        Ok(Parsed::Print(text)) if json && text.use_stderr() => {
            let message = "missing command; see raft-cli --help";
            return Output { json, raw: false }.error("invalid", message, EXIT_USAGE);
        }
        Ok(Parsed::Print(text)) => {
            // Ignore a closed pipe, as in `raft-cli --help | head`.
            let _ = text.print();
            return ExitCode::from(if text.use_stderr() { EXIT_USAGE } else { 0 });
        }
        Err(StartupError { exit, message: sentence }) => {
            return Output { json, raw: false }.error("invalid", &sentence, exit);
        }
    };
    let output = Output { json: cli.json, raw: cli.raw };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            let message = format!(
                "cannot start the async runtime ({error}); check the process's resource limits"
            );
            return output.error("io", &message, 1);
        }
    };
    let result = runtime.block_on(run(cli, &output));
    // Do not wait for a hung DNS lookup, which could outlast the timeout.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        // The reader closed the pipe, as in `raft-cli list | head`.
        Err(CliError::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(CliError::Output(error)) => output.error(
            "io",
            &format!("cannot write to standard output ({error}); check the file or pipe"),
            1,
        ),
        Err(CliError::Request(failure)) => output.failure(&failure),
        Err(CliError::Other { code, message, exit_code }) => {
            output.error(code, &message, exit_code)
        }
    }
}

async fn run(cli: Cli, output: &Output) -> Result<(), CliError> {
    let mut client = Client::new(cli.cluster.0.clone(), cli.timeout);
    match cli.command {
        Command::Set { key, value, stdin, condition } => {
            let value = if stdin { read_stdin()? } else { bytes(value.unwrap_or_default()) };
            let condition = condition.into_condition()?;
            write(&mut client, Write::Set { key: bytes(key), value, condition }, output).await
        }
        Command::Get { key, local } => {
            match client.request(read(Read::Get { key: bytes(key) }, local)).await? {
                Reply::Item(item) => Ok(output.item(&item, client.served_by())?),
                reply => Err(CliError::unexpected_reply(&reply)),
            }
        }
        Command::Delete { key } => {
            let condition = Condition::Any;
            write(&mut client, Write::Delete { key: bytes(key), condition }, output).await
        }
        Command::List { prefix, limit, keys_only, local } => {
            let limit = limit.unwrap_or(u64::MAX);
            list(&mut client, bytes(prefix), limit, keys_only, local, output).await
        }
        Command::Status => status::run(&cli.cluster.0, cli.timeout, output).await,
        Command::Member(command) => {
            member::run(command, &cli.cluster.0, &mut client, cli.timeout, output).await
        }
        Command::Transfer { id } => member::transfer(id, &mut client, output).await,
        Command::Events { all } => events::run(&cli.cluster.0, all, output).await,
        Command::Bench(load) => bench::run(load, &cli.cluster.0, cli.timeout, output).await,
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "raft-cli", &mut script);
            Ok(output::print(|out| out.write_all(&script))?)
        }
    }
}

async fn write(client: &mut Client, write: Write, output: &Output) -> Result<(), CliError> {
    let is_delete = matches!(write, Write::Delete { .. });
    match client.request(Request::Write { session: None, write, count_replicas: true }).await? {
        Reply::Written { revision, existed, replicas, .. } => {
            Ok(output.written(revision, existed, replicas, is_delete)?)
        }
        reply => Err(CliError::unexpected_reply(&reply)),
    }
}

async fn list(
    client: &mut Client,
    prefix: Bytes,
    limit: u64,
    keys_only: bool,
    local: bool,
    output: &Output,
) -> Result<(), CliError> {
    let (mut after, mut remaining) = (None, limit);
    loop {
        let limit = remaining.min(PAGE_SIZE.into()) as u32;
        let page = Read::List { prefix: prefix.clone(), after, limit, keys_only };
        match client.request(read(page, local)).await? {
            Reply::Page { items, next } => {
                output.page(&items)?;
                remaining = remaining.saturating_sub(items.len() as u64);
                after = next;
            }
            reply => return Err(CliError::unexpected_reply(&reply)),
        }
        if after.is_none() || remaining == 0 {
            return Ok(());
        }
    }
}

fn read(read: Read, local: bool) -> Request {
    let consistency = if local { Consistency::Local } else { Consistency::Linearizable };
    Request::Read { read, consistency }
}

/// Reads a value from standard input. Stops one byte past the size limit, which is enough for the
/// node to reject an oversized value.
fn read_stdin() -> Result<Bytes, CliError> {
    let (limit, mut bytes) = (Limits::default().request_bytes_max as u64 + 1, Vec::new());
    match io::stdin().take(limit).read_to_end(&mut bytes) {
        Ok(_) => Ok(bytes.into()),
        Err(error) => {
            let message = format!("cannot read standard input ({error}); check the file or pipe");
            Err(CliError::Other { code: "io", message, exit_code: 1 })
        }
    }
}

impl ConditionArgs {
    fn into_condition(self) -> Result<Condition, CliError> {
        Ok(match (self.if_value, self.if_revision) {
            _ if self.if_absent => Condition::Absent,
            (Some(value), _) => Condition::Value(bytes(value)),
            (None, Some(revision)) => Condition::Revision(Revision(revision)),
            (None, None) => Condition::Any,
        })
    }
}

/// Converts an argument to bytes. Keys and values need not be UTF-8.
fn bytes(argument: OsString) -> Bytes {
    argument.into_vec().into()
}
