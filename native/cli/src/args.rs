//! Command-line definition and help texts of `raft-cli`.

mod etcdctl;

use super::connect::{ConnectArgs, Endpoints};
use super::purge;
use super::recover;
use super::shared::usage_message;
use super::values::{lease_id, node_id, revision, seconds, ttl};
use super::{
    alarm, apply, auth, backup, bench, bundle, certs, doctor, edit, events, exec, export, history,
    import, init, lease, lock, manual, member, register, render, restore, top, txn, ui, undo,
    upgrade, usage, watch,
};
use clap::error::ErrorKind;
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use clap_complete::Shell;
use raft_kv_protocol::id::{LeaseId, NodeId, Revision};
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  raft-cli set name Alice
  raft-cli get name
  raft-cli list user/ --limit 10
  raft-cli watch user/ --prefix
  raft-cli apply app/ settings.yaml
  raft-cli lock backup -- ./backup.sh
  raft-cli --cluster db1:8001,db2:8001,db3:8001 --certs-dir certs status
  raft-cli member add db4:8001 --dry-run";

const EXIT_CODES: &str = "\
Exit codes:
  0  done
  1  anything else, such as a rejected membership change
  2  usage: unknown flag, bad value
  3  key, lease, user or role not found, or nothing matches an undo or a revert
  4  condition failed, the store differs from a file, a lock is taken, or keys were left alone
  5  no leader, no quorum or no node reachable: nothing was done
  6  outcome unknown: the request may or may not take effect
  7  denied: no log-in, a wrong password or a missing permission
  8  over a limit, overloaded, or the disk is full
  9  wrong cluster, node identity or version

With --json, results are one object per line on standard output, and an error is one object on
standard error with `code` and `message`. Bytes that are not UTF-8 are printed in hexadecimal, as
in {\"base16\": \"00ff\"}.";

const SET_EXAMPLES: &str = "\
Examples:
  raft-cli set name Alice
  raft-cli set lock me --if-absent
  raft-cli set counter 2 --if-value 1
  raft-cli set name Bob --if-revision 17
  raft-cli set session/7 Alice --ttl 30
  raft-cli set picture --stdin < picture.png
  raft-cli set offset -- --5         # a value that begins with dashes";

const GET_EXAMPLES: &str = "\
Examples:
  raft-cli get name
  raft-cli get name --revision 17
  raft-cli --raw get picture > picture.png
  raft-cli --json get name           # value and revisions
  raft-cli --cluster db1:8001 get name --local";

const DELETE_EXAMPLES: &str = "\
Examples:
  raft-cli delete name
  raft-cli delete user/ --prefix     # all keys that start with user/, in one revision
  raft-cli delete --all --dry-run    # count every key, and delete none";

const COMPACT_EXAMPLES: &str = "\
Examples:
  raft-cli compact                   # keep only the current version of each key
  raft-cli compact 1700
The cluster also compacts by itself; see --history-retention in raft-kv --help.";

const LIST_EXAMPLES: &str = "\
Examples:
  raft-cli list                      # every key and its value, separated by a tab
  raft-cli list user/ --limit 10
  raft-cli list app/ --folders       # one level, as ls shows it
  raft-cli list --keys-only | wc -l
  raft-cli --cluster db1:8001 list --local   # works without a quorum
Tabs, line breaks, backslashes and bytes that are not UTF-8 print as \\t, \\n, \\r, \\\\ and \\xFF.
The whole list shows the store at one revision.";

const STATUS_EXAMPLES: &str = "\
Examples:
  raft-cli status
  raft-cli status --verbose
  raft-cli --json status
Exits with 0 if any node responds, even without a quorum. Scripts can check the JSON field
`problem`, which is null if there is a leader and every node is reachable and healthy.";

const TRANSFER_EXAMPLES: &str = "\
Examples:
  raft-cli transfer                  # to the voter with the longest log
  raft-cli transfer 2
Writes are rejected during the transfer. They are retried automatically, except that clients of the
raw WebSocket API must retry by themselves.";

const COMPLETIONS_EXAMPLES: &str = "\
Examples:
  raft-cli completions bash > ~/.local/share/bash-completion/completions/raft-cli
  raft-cli completions zsh > ~/.zfunc/_raft-cli";

/// The commands as `--help` lists them. clap has only one heading for all.
const GROUPS: [(&str, &str); 10] = [
    ("Keys", "set get delete list txn watch"),
    ("Configuration", "apply export edit"),
    ("Hosts", "render exec register"),
    ("Coordination", "lease lock elect"),
    ("History", "history diff undo revert compact purge"),
    ("Monitoring", "status doctor ui top usage events alarm bundle"),
    ("Backups", "backup restore import-etcd"),
    ("Cluster", "init member transfer upgrade recover"),
    ("Security", "certs user role auth"),
    ("Other commands", "manual bench completions"),
];

/// Help heading for the options that every command accepts.
const GLOBAL: &str = "Global options";

/// Command-line client for a raft-kv cluster.
#[derive(Debug, Parser)]
#[command(name = "raft-cli", version, propagate_version = true)]
#[command(after_help = EXAMPLES, after_long_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct Cli {
    /// Addresses or URLs of some or all nodes; the first reachable one is used [default: from the
    /// settings file, or else localhost:8001,localhost:8002,localhost:8003]
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "HOST:PORT,...")]
    #[arg(env = "RAFT_CLUSTER", hide_env_values = true)]
    pub(super) cluster: Option<Endpoints>,

    /// Request timeout, including retries; `status` waits at most 2 seconds per node
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "SECS")]
    #[arg(default_value = "5", value_parser = seconds, allow_negative_numbers = true)]
    pub(super) timeout: Duration,

    /// Print results and errors as JSON
    #[arg(long, global = true, help_heading = GLOBAL)]
    pub(super) json: bool,

    /// For `get`: print only the value's bytes, without a newline
    #[arg(long, global = true, help_heading = GLOBAL, conflicts_with = "json")]
    pub(super) raw: bool,

    #[command(flatten)]
    pub(super) connect: ConnectArgs,

    #[command(subcommand)]
    pub(super) command: Command,
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Set the value of a key
    #[command(after_help = SET_EXAMPLES, alias = "put")]
    Set {
        /// The key
        key: OsString,
        /// The new value
        #[arg(allow_negative_numbers = true, required_unless_present = "stdin")]
        value: Option<OsString>,
        /// Read the value from standard input
        #[arg(long, conflicts_with = "value")]
        stdin: bool,
        /// Delete the key after this many seconds (at least 2), by attaching it to a new lease
        #[arg(long, value_name = "SECS", value_parser = ttl, conflicts_with = "lease")]
        ttl: Option<u64>,
        /// Attach the key to this lease, so that it is deleted when the lease ends
        #[arg(long, value_name = "ID", value_parser = lease_id)]
        lease: Option<LeaseId>,
        #[command(flatten)]
        condition: ConditionArgs,
    },
    /// Print the value of a key
    #[command(after_help = GET_EXAMPLES)]
    Get {
        /// The key
        key: OsString,
        /// Print all keys that start with KEY, as `list` does
        #[arg(long)]
        prefix: bool,
        /// With --prefix: print at most this many keys
        #[arg(long, requires = "prefix", value_name = "N")]
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        limit: Option<u64>,
        /// With --prefix: omit the values
        #[arg(long, requires = "prefix")]
        keys_only: bool,
        /// Read the store as it was at this revision
        #[arg(long, alias = "rev", value_name = "R", value_parser = revision)]
        revision: Option<Revision>,
        /// Read the contacted node's local state, which may be stale; works without a quorum
        #[arg(long)]
        local: bool,
    },
    /// Delete a key; succeeds even if the key does not exist
    #[command(after_help = DELETE_EXAMPLES, alias = "del")]
    Delete {
        /// The key
        #[arg(required_unless_present = "all")]
        key: Option<OsString>,
        /// Delete all keys that start with KEY, which must not be empty
        #[arg(long)]
        prefix: bool,
        /// Delete every key in the store
        #[arg(long, conflicts_with_all = ["key", "prefix"])]
        all: bool,
        /// Only count the keys that would be deleted
        #[arg(long)]
        dry_run: bool,
    },
    /// List keys and their values in key order
    #[command(after_help = LIST_EXAMPLES)]
    List {
        /// List only keys with this prefix
        #[arg(default_value = "", hide_default_value = true)]
        prefix: OsString,
        /// Has no effect; `get`, `delete` and `watch` need it for a prefix
        #[arg(long = "prefix", hide = true)]
        _is_prefix: bool,
        /// Show all keys with another slash after PREFIX as one line for each folder
        #[arg(long)]
        folders: bool,
        /// Print at most this many keys
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        limit: Option<u64>,
        /// Omit the values
        #[arg(long)]
        keys_only: bool,
        /// Read the store as it was at this revision
        #[arg(long, alias = "rev", value_name = "R", value_parser = revision)]
        revision: Option<Revision>,
        /// Read the contacted node's local state, which may be stale; works without a quorum
        #[arg(long)]
        local: bool,
    },
    /// Make the keys under a prefix equal to a file of settings, after a preview
    #[command(after_help = apply::EXAMPLES)]
    Apply(apply::ApplyArgs),
    /// Write the keys under a prefix as JSON, YAML, TOML, .env, JSON Lines or a directory
    #[command(after_help = export::EXAMPLES)]
    Export(export::ExportArgs),
    /// Change a value in your editor
    #[command(after_help = edit::EXAMPLES)]
    Edit {
        /// The key
        key: OsString,
    },
    /// Keep files equal to the keys under a prefix, and reload their service
    #[command(after_help = render::EXAMPLES)]
    Render(render::RenderArgs),
    /// Run a command with the keys under a prefix as its environment
    #[command(after_help = exec::EXAMPLES)]
    Exec(exec::ExecArgs),
    /// Keep a service listed while it is healthy
    #[command(after_help = register::EXAMPLES)]
    Register(register::RegisterArgs),
    /// Print the changes to keys with their times and users, oldest first
    #[command(after_help = history::HISTORY_EXAMPLES)]
    History(history::HistoryArgs),
    /// Show how keys differ from an earlier state
    #[command(after_help = history::DIFF_EXAMPLES)]
    Diff(history::DiffArgs),
    /// Take back a change and keep later ones, after a preview
    #[command(after_help = undo::UNDO_EXAMPLES)]
    Undo(undo::UndoArgs),
    /// Put an earlier state of keys back, after a preview
    #[command(after_help = undo::REVERT_EXAMPLES)]
    Revert(undo::RevertArgs),
    /// Show the keys, bytes and recent writes of each prefix
    #[command(after_help = usage::EXAMPLES)]
    Usage(usage::UsageArgs),
    /// Execute a transaction, given as JSON on standard input
    #[command(after_help = txn::EXAMPLES)]
    Txn {
        /// Permit a delete whose range covers every key
        #[arg(long)]
        allow_delete_all: bool,
    },
    /// Print the changes to keys as they happen, or run a command for each
    #[command(after_help = watch::EXAMPLES)]
    Watch(watch::WatchArgs),
    /// Manage leases, which delete their keys unless they are kept alive
    #[command(subcommand, after_help = lease::EXAMPLES)]
    Lease(lease::Command),
    /// Run a command while holding a lock
    #[command(after_help = lock::LOCK_EXAMPLES)]
    Lock(lock::LockArgs),
    /// Campaign in an election, or observe its leader
    #[command(after_help = lock::ELECT_EXAMPLES)]
    Elect(lock::ElectArgs),
    /// Discard the history before a revision
    #[command(after_help = COMPACT_EXAMPLES, alias = "compaction")]
    Compact {
        /// The oldest revision that stays readable [default: the current revision]
        #[arg(value_parser = revision)]
        revision: Option<Revision>,
    },
    /// Erase a key's old values, or all history, from the nodes' files
    #[command(after_help = purge::EXAMPLES)]
    Purge(purge::PurgeArgs),
    /// Save a consistent backup of the cluster, or every change as it happens
    #[command(after_help = backup::EXAMPLES)]
    Backup(backup::BackupArgs),
    /// Save a snapshot of a running etcd, and check that raft-kv can restore it
    #[command(after_help = import::EXAMPLES)]
    ImportEtcd(import::ImportArgs),
    /// Show the status of every node
    #[command(after_help = STATUS_EXAMPLES)]
    Status {
        /// Also show each node's address, version, term, lag and size
        #[arg(long, short)]
        verbose: bool,
    },
    /// Check the cluster's health and setup, and say what to do about each problem
    #[command(after_help = doctor::EXAMPLES)]
    Doctor,
    /// Serve the web page on this machine, connected with your certificate and user
    #[command(after_help = ui::EXAMPLES)]
    Ui(ui::UiArgs),
    /// List or end the alarms for lost writes and those raised through the etcd API
    #[command(subcommand, after_help = alarm::EXAMPLES)]
    Alarm(alarm::Command),
    /// Show the clients and the prefixes that cause the load
    #[command(after_help = top::EXAMPLES)]
    Top(top::TopArgs),
    /// Save every node's status, metrics and recent events, without keys or values
    #[command(after_help = bundle::EXAMPLES)]
    Bundle {
        /// The JSON file to write
        file: PathBuf,
    },
    /// Create a new cluster from empty nodes that wait for one
    #[command(after_help = init::EXAMPLES)]
    Init {
        /// Create an empty cluster although the nodes have --archive, or corrupt-* files
        #[arg(long)]
        empty: bool,
    },
    /// Restore a backup or an archive into all nodes of a cluster that has lost its data
    #[command(after_help = restore::EXAMPLES)]
    Restore(restore::RestoreArgs),
    /// Say what has happened in an emergency, and list or take the ways on
    #[command(after_help = recover::EXAMPLES)]
    Recover(recover::RecoverArgs),
    /// Show or finalize a rolling upgrade
    #[command(subcommand, after_help = upgrade::EXAMPLES)]
    Upgrade(upgrade::Command),
    /// List or change the cluster's members
    #[command(subcommand, after_help = member::EXAMPLES)]
    Member(member::Command),
    /// Manage users
    #[command(subcommand, after_help = auth::USER_EXAMPLES)]
    User(auth::UserCommand),
    /// Manage roles and their permissions on keys
    #[command(subcommand, after_help = auth::ROLE_EXAMPLES)]
    Role(auth::RoleCommand),
    /// Turn authentication on or off
    #[command(subcommand, after_help = auth::AUTH_EXAMPLES)]
    Auth(auth::AuthCommand),
    /// Transfer leadership to another node
    #[command(after_help = TRANSFER_EXAMPLES)]
    Transfer {
        /// The new leader [default: the voter with the longest log]
        #[arg(value_parser = node_id)]
        id: Option<NodeId>,
    },
    /// Stream the nodes' Raft events, such as elections, with their reasons
    #[command(after_help = events::EXAMPLES)]
    Events {
        /// Include commits
        #[arg(long)]
        all: bool,
    },
    /// Create a CA and certificates for TLS
    #[command(subcommand, after_help = certs::EXAMPLES)]
    Certs(certs::Command),
    /// Print the manual, or one of its pages or sections
    #[command(after_help = manual::EXAMPLES)]
    Manual {
        /// A page, or the anchor of a section [default: list the pages]
        topic: Option<String>,
    },
    /// Measure throughput and latency
    #[command(after_help = bench::EXAMPLES)]
    Bench(bench::Bench),
    /// Print a shell completion script
    #[command(after_help = COMPLETIONS_EXAMPLES)]
    Completions {
        /// The shell
        shell: Shell,
    },
    /// Write the manual pages, for packagers
    #[command(hide = true)]
    Man {
        /// An existing directory
        dir: PathBuf,
    },
}

#[derive(Args, Debug)]
#[group(multiple = false)]
pub(super) struct ConditionArgs {
    /// Write only if the key does not exist
    #[arg(long)]
    pub(super) if_absent: bool,
    /// Write only if the key has this value
    #[arg(long, value_name = "V", allow_hyphen_values = true)]
    pub(super) if_value: Option<OsString>,
    /// Write only if the key was last modified at this revision
    #[arg(long, value_name = "R")]
    pub(super) if_revision: Option<u64>,
}

/// A successfully parsed command line.
#[derive(Debug)]
pub enum Parsed {
    /// A command to run.
    Command(Box<Cli>),
    /// Help or version text to print.
    Print(clap::Error),
}

/// Parses a command line that starts with the program name.
///
/// # Errors
/// A usage error, condensed from clap's output to one line.
pub fn parse(command_line: impl IntoIterator<Item = OsString>) -> Result<Parsed, String> {
    let command_line: Vec<OsString> = command_line.into_iter().collect();
    let matches = grouped().try_get_matches_from(&command_line);
    match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => Ok(Parsed::Command(Box::new(cli))),
        Err(error) => match error.kind() {
            ErrorKind::DisplayHelp
            | ErrorKind::DisplayVersion
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => Ok(Parsed::Print(error)),
            _ => match (etcdctl::rename(&error, command_line), etcdctl::explain(&error)) {
                (Some(renamed), _) => parse(renamed),
                (None, Some(message)) => Err(message),
                (None, None) => Err(usage_message(&error, "raft-cli")),
            },
        },
    }
}

/// The command line, with a help that lists the commands in [`GROUPS`].
fn grouped() -> clap::Command {
    let (command, mut list) = (Cli::command(), String::new());
    let (header, literal) =
        (*command.get_styles().get_header(), command.get_styles().get_literal());
    for (heading, names) in GROUPS {
        list += &format!("\n{header}{heading}:{header:#}\n");
        for name in names.split(' ') {
            let about = command.find_subcommand(name).and_then(clap::Command::get_about);
            let about = about.expect("each name is that of a command");
            list += &format!("  {literal}{name:<12}{literal:#} {about}\n");
        }
    }
    command.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n{list}\n{header}{GLOBAL}:{header:#}\n\
         {{options}}{{after-help}}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_lists_every_command_once() {
        grouped().debug_assert();
        for command in Cli::command().get_subcommands().filter(|it| !it.is_hide_set()) {
            let listed = GROUPS.iter().flat_map(|(_, names)| names.split(' '));
            assert_eq!(listed.filter(|it| *it == command.get_name()).count(), 1, "{command}");
        }
    }
}
