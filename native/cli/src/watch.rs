//! `raft-cli watch`: prints the changes to keys, or runs a command for each.

use super::child::{self, cannot_run, exit_code};
use super::error::CliError;
use super::output::{Output, event_name};
use super::values::{bytes, revision};
use clap::Args;
use raft_kv_client::Client;
use raft_kv_protocol::api::{Item, KeyRange, Watch};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::Consistency;
use std::ffi::{OsStr, OsString};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::process::{Command, Stdio};
use tokio::task::spawn_blocking;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli watch name
  raft-cli watch user/ --prefix --from-revision 17
  raft-cli watch user/ --prefix -- sh -c 'logger -- \"$RAFT_EVENT $RAFT_KEY\"'
A watch sees only changes. To keep a file equal to a key, use `render` instead:
  raft-cli render config --value app.conf -- systemctl reload app
Each line has a revision, PUT or DELETE, the key and the value, separated by tabs and escaped as in
`list`. Runs until Ctrl-C, and resumes at another node without losing or repeating a change. Exits
with 1 if the changes that it needs have been compacted.
COMMAND runs once per change, in order, and its failure does not end the watch. It gets the value on
standard input, and RAFT_EVENT (put or delete), RAFT_REVISION, RAFT_KEY and RAFT_VALUE in its
environment. A key or value is left out of the environment if it has a NUL byte or exceeds 64 KiB.";

/// The longest value of an environment variable. Linux refuses to start a process at 128 KiB.
const VARIABLE_BYTES_MAX: usize = 64 << 10;

#[derive(Args, Debug)]
pub(super) struct WatchArgs {
    /// The key
    key: OsString,
    /// Watch all keys that start with KEY
    #[arg(long)]
    prefix: bool,
    /// Start with the changes of this revision [default: the next revision]
    #[arg(long, alias = "rev", value_name = "R", value_parser = revision)]
    from_revision: Option<Revision>,
    /// Run this command for each change, instead of printing it
    #[arg(last = true)]
    command: Vec<OsString>,
}

pub(super) async fn run(args: WatchArgs, client: &Client, output: &Output) -> Result<(), CliError> {
    let key = bytes(args.key);
    let keys = if args.prefix { KeyRange::Prefix(key) } else { KeyRange::Key(key) };
    // Always read the revision: a watch alone would wait forever for an unreachable cluster.
    let next = client.revision().await?.next();
    if let KeyRange::Key(key) = &keys {
        super::keys::suggest_prefix(client, key, Consistency::Local, output).await;
    }
    let from_revision = args.from_revision.or(Some(next));
    let mut watcher = client.watch(Watch { from_revision, ..Watch::new(keys) }).await?;
    loop {
        for change in watcher.next().await? {
            match child::command(&args.command) {
                Some(command) => notify(command, change.item, output).await?,
                None => output.change(&change.item)?,
            }
        }
    }
}

/// Runs `command` for one change, and waits for it.
async fn notify(mut command: Command, item: Item, output: &Output) -> Result<(), CliError> {
    let (revision, program) = (item.mod_revision, command.get_program().to_owned());
    command.env("RAFT_EVENT", event_name(&item)).env("RAFT_REVISION", revision.to_string());
    for (name, value) in [("RAFT_KEY", Some(&item.key)), ("RAFT_VALUE", item.value.as_ref())] {
        let fits = |value: &&Bytes| value.len() <= VARIABLE_BYTES_MAX && !value.contains(&0);
        match value.filter(fits) {
            Some(value) => command.env(name, OsStr::from_bytes(value)),
            None => command.env_remove(name),
        };
    }
    let status = spawn_blocking(move || {
        let mut process = command.stdin(Stdio::piped()).spawn()?;
        if let Some(mut stdin) = process.stdin.take() {
            // The command need not read its input.
            let _ = stdin.write_all(&item.value.unwrap_or_default());
        }
        process.wait()
    });
    let status = status.await.unwrap_or_else(|error| Err(io::Error::other(error)));
    match exit_code(status.map_err(|error| cannot_run(&program, &error))?) {
        0 => {}
        code => output.info(&format!("The command exited with {code} at revision {revision}")),
    }
    Ok(())
}
