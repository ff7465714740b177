//! The `raft-cli` command. Results go to standard output and everything else to standard error. The
//! exit code identifies the kind of failure.
//!
//! A program passes its arguments to [`main`]:
//!
//! ```
//! let arguments = vec!["raft-cli".into(), "--version".into()];
//! let code = raft_kv_cli::main(arguments, raft_kv_cli::Embedded::default());
//! assert_eq!(code, std::process::ExitCode::SUCCESS);
//! ```
//!
//! [`load`] is the load generator of `raft-cli bench`.

#![warn(missing_docs)]

mod alarm;
mod apply;
mod args;
mod auth;
mod backup;
mod bench;
mod bundle;
mod certs;
mod child;
mod confirmation;
mod connect;
mod demo;
mod difference;
mod doctor;
mod document;
mod edit;
mod error;
mod events;
mod exec;
mod export;
mod folders;
mod furthest;
mod history;
mod import;
mod init;
mod keys;
mod lease;
pub mod load;
mod lock;
mod manual;
mod member;
mod mirror;
mod names;
mod outage;
mod output;
mod output_file;
mod past;
mod purge;
mod question;
mod recover;
mod register;
mod render;
mod restore;
mod restore_args;
mod settings;
pub mod shared;
mod status;
mod survey;
mod top;
mod txn;
mod ui;
mod undo;
mod upgrade;
mod usage;
mod values;
mod watch;

use args::{Cli, Command, ConditionArgs, Parsed};
use clap::CommandFactory as _;
pub use demo::suspend_settings;
use error::CliError;
use output::Output;
use raft_kv_client::{Bytes, Client, ConnectOptions, Scan};
pub use raft_kv_net::page::Page;
use raft_kv_net::tls::Connector;
use raft_kv_protocol::api::{Condition, KeyRange, Put, Write};
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::Consistency;
use shared::{EXIT_OTHER, EXIT_USAGE, write_manual};
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::process::ExitCode;
use survey::Survey;
use values::{bytes, read_value};

/// What this repository's tests and fuzz targets need. It may change in any release.
#[doc(hidden)]
pub mod testing {
    pub use crate::args::{Parsed, parse};
}

/// The files that the program carries. It passes them in, so that they do not rebuild this library.
#[derive(Debug, Default)]
pub struct Embedded {
    /// What `raft-cli ui` serves.
    pub page: Page,
    /// What `raft-cli manual` prints.
    pub manual: Vec<raft_kv_admin::manual::Page>,
}

/// Runs `raft-cli` with a command line that starts with the program name.
pub fn main(command_line: Vec<OsString>, embedded: Embedded) -> ExitCode {
    if command_line.first().is_some_and(|name| name == child::GUARD_NAME) {
        return child::guard(&command_line);
    }
    if command_line.first().is_some_and(|name| name == render::WORKER_NAME) {
        return render::worker();
    }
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
        Err(message) => {
            return Output { json, raw: false }.error("invalid", &message, EXIT_USAGE);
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
    let result = runtime.block_on(run(cli, embedded, &output));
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
        Err(CliError::Exit(code)) => ExitCode::from(code),
        Err(CliError::Other { code, message, exit_code }) => {
            output.error(code, &message, exit_code)
        }
    }
}

async fn run(mut cli: Cli, embedded: Embedded, output: &Output) -> Result<(), CliError> {
    // These contact no node, and the files that the environment names may not exist yet.
    let is_offline = matches!(
        cli.command,
        Command::Certs(_)
            | Command::Completions { .. }
            | Command::Man { .. }
            | Command::Manual { .. }
            | Command::ImportEtcd(_)
            | Command::Backup(backup::BackupArgs { erase: true, .. })
    );
    if is_offline {
        return dispatch(cli, ConnectOptions::default(), embedded, output).await;
    }
    cli.cluster = cli.connect.complete(cli.cluster)?;
    let (login, is_node) = (cli.connect.login()?, cli.connect.is_node());
    let mut options = cli.connect.options(&cli.cluster.clone().unwrap_or_default())?;
    let is_service =
        matches!(cli.command, Command::Render(_) | Command::Exec(_) | Command::Register(_));
    if is_service && options.tls.is_some() {
        let paths = cli.connect.paths();
        options.tls = Some(Connector::following(move || paths.read_for_client())?);
    }
    match dispatch(cli, ConnectOptions { login, ..options }, embedded, output).await {
        Err(CliError::Request(error)) if is_node && lease::is_denied(&error) => {
            let advice = format!("give the --certs-dir of a user or, {}", settings::USE_NODE);
            Err(CliError::reworded(&error, format!("permission denied; {advice}")))
        }
        result => result,
    }
}

async fn dispatch(
    cli: Cli,
    options: ConnectOptions,
    embedded: Embedded,
    output: &Output,
) -> Result<(), CliError> {
    let cluster = cli.cluster.clone().unwrap_or_default();
    let client = Client::new(cluster.addresses.clone(), cli.timeout).with_options(options.clone());
    let survey = || Survey::open(&cluster.addresses, &options, cli.timeout);
    match cli.command {
        Command::Set { key, value, stdin, ttl, lease, condition } => {
            let (key, condition) = (bytes(key), condition.into_condition());
            let value = match value {
                _ if stdin => read_value()?,
                value => bytes(value.unwrap_or_default()),
            };
            if ttl.is_none() && lease.is_none() {
                return keys::write(&client, Write::set(key, value, condition), output).await;
            }
            let put = Put { lease, ..Put::new(key, value) };
            keys::set_with_lease(&client, put, ttl, condition, output).await
        }
        Command::Get { key, prefix: false, revision, local, .. } => {
            keys::get(&client, bytes(key), revision, consistency(local), output).await
        }
        Command::Delete { key, prefix, all, dry_run } => {
            let key = bytes(key.unwrap_or_default());
            if prefix && key.is_empty() {
                let message = "an empty prefix matches every key; to delete them, use delete --all";
                return Err(CliError::usage(message));
            }
            let range = if prefix || all { KeyRange::Prefix(key) } else { KeyRange::Key(key) };
            keys::delete(&client, range, dry_run, output).await
        }
        Command::Get { key, prefix: true, limit, keys_only, revision, local } => {
            keys::list(&client, scan(&bytes(key), limit, keys_only, revision, local), output).await
        }
        Command::List { prefix, limit, keys_only, revision, local, folders, .. } => {
            let prefix = bytes(prefix);
            let scan = scan(&prefix, limit, keys_only, revision, local);
            if folders {
                return folders::run(prefix, scan, &client, output).await;
            }
            keys::list(&client, scan, output).await
        }
        Command::Apply(args) => apply::run(args, &client, output).await,
        Command::Export(args) => export::run(args, &client, output).await,
        Command::Edit { key } => edit::run(bytes(key), &client, output).await,
        Command::Render(args) => render::run(args, &client, output).await,
        Command::Exec(args) => exec::run(args, &client, output).await,
        Command::Register(args) => register::run(args, &client, output).await,
        Command::History(args) => history::history(args, &client, output).await,
        Command::Diff(args) => history::diff(args, &client, output).await,
        Command::Undo(args) => undo::undo(args, &client, output).await,
        Command::Revert(args) => undo::revert(args, &client, output).await,
        Command::Usage(args) => usage::run(args, &client, output).await,
        Command::Compact { revision } => keys::compact(&client, revision, output).await,
        Command::Purge(args) => purge::run(args, survey().await?, &client, output).await,
        Command::Backup(args) => {
            backup::run(
                args,
                &cluster.addresses,
                &client,
                &cli.connect.paths(),
                cli.timeout,
                output,
            )
            .await
        }
        Command::ImportEtcd(args) => {
            import::run(args, cli.connect.login()?, cli.timeout, output).await
        }
        Command::Txn { allow_delete_all } => txn::run(&client, allow_delete_all, output).await,
        Command::Watch(args) => watch::run(args, &client, output).await,
        Command::Lease(command) => lease::run(command, &client, output).await,
        Command::Lock(args) => lock::lock(args, &client, output).await,
        Command::Elect(args) => lock::elect(args, &client, output).await,
        Command::Status { verbose } => {
            status::run(survey().await?, cli.timeout, verbose, output).await
        }
        Command::Alarm(command) => alarm::run(command, &client, output).await,
        Command::Top(args) => top::run(&args, survey().await?, output).await,
        Command::Doctor => doctor::run(&cluster.addresses, &options, cli.timeout, output).await,
        Command::Bundle { file } => bundle::run(&file, survey().await?, cli.timeout, output).await,
        Command::Ui(args) => {
            survey().await?.require_response()?;
            ui::run(args, embedded.page, &client, output).await
        }
        Command::Init { empty } => {
            init::run(&cluster.addresses, &options, cli.timeout, empty, output).await
        }
        Command::Restore(args) => {
            restore::run(args, &cluster.addresses, &options, cli.timeout, output).await
        }
        Command::Recover(args) => {
            recover::run(args, &cluster.addresses, options.clone(), cli.timeout, output).await
        }
        Command::Upgrade(command) => upgrade::run(command, survey().await?, &client, output).await,
        Command::Member(command) => {
            member::run(command, &cluster.addresses, &client, cli.timeout, output).await
        }
        Command::Transfer { id } => member::transfer(id, &client, output).await,
        Command::Events { all } => events::run(&cluster.addresses, &options, all, output).await,
        Command::User(command) => auth::user(command, &client, output).await,
        Command::Role(command) => auth::role(command, &client, output).await,
        Command::Auth(command) => auth::auth(command, &client, output).await,
        Command::Certs(command) => {
            certs::run(command, cli.cluster.map(|it| it.addresses), &cli.connect.paths(), output)
        }
        Command::Bench(load) => {
            bench::run(load, &cluster.addresses, &options, cli.timeout, output).await
        }
        Command::Manual { topic } => manual::run(&embedded.manual, topic.as_deref(), output),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "raft-cli", &mut script);
            Ok(output::print(|out| out.write_all(&script))?)
        }
        Command::Man { dir } => write_manual(Cli::command(), &dir)
            .map_err(|message| CliError::Other { code: "io", message, exit_code: EXIT_OTHER }),
    }
}

fn scan(
    prefix: &Bytes,
    limit: Option<u64>,
    keys_only: bool,
    at: Option<Revision>,
    local: bool,
) -> Scan {
    let mut scan = Scan::new(KeyRange::Prefix(prefix.clone()));
    (scan.limit, scan.keys_only) = (limit.unwrap_or(u64::MAX), keys_only);
    (scan.revision, scan.consistency) = (at, consistency(local));
    scan
}

fn consistency(local: bool) -> Consistency {
    if local { Consistency::Local } else { Consistency::Linearizable }
}

impl ConditionArgs {
    fn into_condition(self) -> Condition {
        match (self.if_value, self.if_revision) {
            _ if self.if_absent => Condition::Absent,
            (Some(value), _) => Condition::Value(bytes(value)),
            (None, Some(revision)) => Condition::Revision(Revision(revision)),
            (None, None) => Condition::Any,
        }
    }
}
