//! The flags and subcommands of `raft-kv`.

mod archive;
mod config_file;
mod demo;
mod etcd;
mod init;
mod offline;
mod ports;
mod report;
mod restore;
mod restore_source;
mod restore_target;
mod retention;
mod sources;
mod spelling;
mod tls;

pub use demo::DemoArgs;
pub use etcd::AutoCertificate;

use crate::error::ExitError;
use clap::error::ErrorKind;
use clap::{ArgGroup, CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use raft_kv_admin::typed;
use raft_kv_cli::shared::{usage_message, write_manual};
use raft_kv_net::address::{Address, Addresses};
use raft_kv_protocol::api::CLUSTER_VERSION_MAX;
use raft_kv_protocol::config::{TXN_OPS_DEFAULT, Timing};
use raft_kv_server::{BootstrapMode, HostPattern, NodeOptions};
use retention::Bound;
use sources::Settings;
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::time::Duration;
use tracing::Level;

/// The address of a node that is started without `--cluster` or `--join`.
const DEFAULT_ADDRESS: &str = "localhost:8001";

const EXAMPLES: &str = "\
Examples:
  Three nodes and their web page, to try it out:
    raft-kv demo
  A one-node cluster on localhost:8001:
    raft-kv
  Three nodes on one machine, each in its own terminal:
    raft-kv --id 1 --cluster localhost:8001,localhost:8002,localhost:8003
    raft-kv --id 2 --cluster localhost:8001,localhost:8002,localhost:8003
    raft-kv --id 3 --cluster localhost:8001,localhost:8002,localhost:8003
  Then:
    raft-cli set name Alice
    Open http://localhost:8001/ for the cluster's console and lessons on Raft
  On several machines, create certificates once and copy them. Then, with each node's --id:
    raft-cli certs init certs db1 db2 db3
    raft-kv --id 1 --cluster db1:8001,db2:8001,db3:8001 --bind 0.0.0.0:8001 \\
      --certs-dir certs --data-dir /var/lib/raft-kv/data
  Start a fourth node, then add it to the cluster:
    raft-kv --id 4 --join localhost:8001 --listen localhost:8004
    raft-cli member add localhost:8004

A new cluster starts once every initial member has answered that it is empty, or after
raft-kv init. Restart a node with the same flags. If its data directory is lost or corrupt,
the node rejoins empty and catches up from the leader before it votes again.

Every flag is also an environment variable and a key of the --config file: --data-dir is
RAFT_KV_DATA_DIR and data-dir. A flag overrides a variable, which overrides the file.

Diagnostics go to standard error. RUST_LOG sets their level (default: info).

Exit codes:
  0  stopped by SIGINT or SIGTERM; a leader transfers leadership first (SIGHUP only
     reloads the certificates)
  1  other errors: port in use, disk failure, directory locked, unwritable or unrecoverable
  2  usage: unknown flag, bad value, id outside the list
  9  data directory of another node, cluster or version, node id already in use, a
     cluster that was replaced, or writes that the majority has lost";

/// One node of a raft-kv cluster: a replicated key-value store.
#[derive(Clone, Debug, Parser)]
#[command(name = "raft-kv", version, after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
#[command(group = ArgGroup::new("mode").args(["cluster", "join"]).requires("id"))]
struct Args {
    #[command(subcommand)]
    command: Option<Command>,

    /// A TOML file whose keys are the names of these flags. A relative path in it starts at the
    /// file's directory
    #[arg(long, value_name = "FILE", global = true)]
    config: Option<PathBuf>,

    /// This node's id: its 1-based position in --cluster, or any unused id with --listen
    #[arg(long, value_name = "N", requires = "mode")]
    id: Option<u64>,

    /// The initial members, the same list on every node; the N-th address is node N's
    /// [default: a one-node cluster on localhost:8001]
    #[arg(long, value_name = "HOST:PORT,...")]
    #[arg(conflicts_with = "join")]
    cluster: Option<Addresses>,

    /// Instead of --cluster: some nodes of a running cluster. This node then waits to be added
    #[arg(long, value_name = "HOST:PORT,...", requires = "listen")]
    join: Option<Addresses>,

    /// The address at which other nodes reach this one, if --cluster does not list it. Alone: the
    /// address of a one-node cluster
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<Address>,

    /// Never create a new cluster: with an empty data directory, wait to be resynced by the
    /// existing one. Use it in production, and create the cluster once with `raft-kv init`
    #[arg(long)]
    no_bootstrap: bool,

    /// The URL to which `raft-cli backup --follow` archives this cluster. The node never contacts
    /// it, but reports a missing backup, and advises a restore if it is empty. Implies
    /// --no-bootstrap
    #[arg(long, value_name = "URL")]
    archive: Option<String>,

    /// The directory for the log and snapshots. A new node needs it unless all its addresses are on
    /// loopback [default: ./raft-data/node-N]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,

    /// Keep the log in a folder of this directory, on a disk of its own with at least 512 MiB
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,

    /// Let the leader serve reads under a read lease, without contacting a quorum. Safe only if no
    /// node's clock drifts from real time by more than PERCENT (1 to 50, including time spent
    /// suspended). Takes effect once the followers have the flag too. Without this flag, reads do
    /// not rely on clocks
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(1..=50))]
    lease_reads: Option<u32>,

    /// A follower that hears no leader for between MS and twice MS milliseconds starts an election
    /// (50 to 60000). Use about 10 times the round-trip time between nodes. Slow disks need no
    /// change [default: 300]
    #[arg(long, value_name = "MS", value_parser = retention::millis(50..=60_000))]
    election_timeout: Option<u64>,

    /// Milliseconds between a leader's heartbeats, at least 5 and at most a third of the election
    /// timeout of every node [default: 50]
    #[arg(long, value_name = "MS", value_parser = retention::millis(5..=20_000))]
    heartbeat_interval: Option<u64>,

    /// How much history to keep for watches and reads at earlier revisions: a duration (30s, 10m,
    /// 2h, 7d), a size (256MiB, 1GB), or one of each. `off` keeps it until a client compacts it.
    /// The leader's value applies [default: 1h,256MiB, but at least 10 minutes]
    #[arg(long, value_name = "DURATION|SIZE", value_delimiter = ',')]
    history_retention: Vec<Bound>,

    /// For how long raft-cli history, diff and revert can read a change after it was made, even if
    /// it is compacted. It is kept in files, up to --undo-size. 0 or `off`
    /// removes them [default: 24h]
    #[arg(long, value_name = "DURATION", value_parser = retention::parse_undo)]
    undo_retention: Option<Duration>,

    /// The most disk space for those changes, such as 10GiB. They also leave a fifth of the file
    /// system free [default: --quota if that is set, or else no limit]
    #[arg(long, value_name = "SIZE", value_parser = retention::parse_size)]
    undo_size: Option<u64>,

    /// The memory for caching values, such as 1GiB. Other values are read from the disk when they
    /// are needed [default: a tenth of the memory]
    #[arg(long, value_name = "SIZE", value_parser = typed::size)]
    cache_size: Option<u64>,

    /// The size of the keys and values, such as 2GiB, at which writes that add to them are
    /// rejected. Each key and lease counts for 32 bytes more, and history does not count. The
    /// smallest value among the voters applies [default: only what the nodes can hold: four fifths
    /// of the available disk space, and as many keys as fit into about 40 % of the memory]
    #[arg(long, value_name = "SIZE", value_parser = retention::parse_size)]
    quota: Option<u64>,

    /// The number of client connections beyond which idle ones are closed, and new ones are served
    /// only briefly [default: as many as the limits on open files and memory allow]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    max_connections: Option<u32>,

    /// The size of the keys and values in one request of this node's clients, up to 64MiB. The node
    /// needs about 90 times as much memory [default: 1536KiB]
    #[arg(long, value_name = "SIZE", value_parser = retention::parse_size)]
    max_request_bytes: Option<u64>,

    /// The number of comparisons, or of operations in one branch, in a transaction of this node's
    /// clients, up to 16384 [default: 128 in etcd's API, and otherwise what the memory affords]
    #[arg(long, value_name = "N")]
    max_txn_ops: Option<usize>,

    /// How often an idle watch of the etcd API with progress_notify is told the revision, from
    /// 100ms to 24h [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = typed::duration)]
    watch_progress_interval: Option<Duration>,

    /// The version that the etcd API reports, for clients that insist on a certain one. It does not
    /// change how the node behaves
    #[arg(long, value_name = "X.Y.Z", default_value = NodeOptions::ETCD_VERSION)]
    etcd_version: String,

    /// A further name under which clients and browsers reach this node, such as that of a service
    /// or a proxy: NAME on any port, NAME:PORT or *.DOMAIN. May be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    allow_host: Vec<HostPattern>,

    /// With `json`, every line of output is a JSON object with a timestamp, on standard error
    #[arg(long, value_name = "FORMAT", value_enum, default_value = "text")]
    log_format: LogFormat,

    /// Log requests that take at least MS milliseconds, at most one per second and without their
    /// keys or values. 0 turns this off
    #[arg(long, value_name = "MS", default_value_t = NodeOptions::SLOW_REQUEST_MS)]
    #[arg(value_parser = retention::millis(0..=u32::MAX.into()))]
    slow_request: u64,

    /// Seconds between comparisons of the nodes' states; a node that differs from the majority
    /// stops serving. A large store is checked less often, to use about 1% of a core. 0 turns the
    /// checks off. The leader's value applies
    #[arg(long, value_name = "SECS", value_parser = |text: &str| typed::duration_in("s", text))]
    #[arg(default_value = NodeOptions::STATE_CHECK_SECONDS.to_string())]
    state_check_interval: Duration,

    /// The cost of bcrypt for new passwords, from 4 to 14 [default: 10, or that of the passwords of
    /// a cluster that came from etcd]
    #[arg(long, value_name = "N")]
    bcrypt_cost: Option<u32>,

    /// For tests of upgrades: act as a build that supports cluster versions up to this one
    #[arg(long, hide = true, default_value_t = CLUSTER_VERSION_MAX)]
    test_cluster_version: u32,

    /// For tests of a full store: act as a node whose memory and disk hold this much
    #[arg(long, hide = true, value_name = "SIZE", value_parser = retention::parse_size)]
    test_capacity: Option<u64>,

    /// For the nodes of `raft-kv demo`: stop when the demo releases its lock on this file
    #[arg(long, hide = true, value_name = "FILE")]
    demo_lock: Option<PathBuf>,

    /// For the nodes of `raft-kv demo`: serve the page from this directory, once that exists
    #[arg(long, hide = true, value_name = "DIR", requires = "demo_lock")]
    demo_page: Option<PathBuf>,

    #[command(flatten)]
    ports: ports::PortArgs,

    #[command(flatten)]
    tls: tls::TlsArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum Command {
    /// Run three nodes on localhost until Ctrl-C, and print the address of their web page
    #[command(after_help = demo::EXAMPLES)]
    Demo(DemoArgs),
    #[command(flatten)]
    Task(TaskCommand),
}

#[derive(Clone, Debug, Subcommand)]
enum TaskCommand {
    /// Permit an empty node to create a new cluster, this one time
    ///
    /// A node needs this if it has --no-bootstrap, or if an initial member is not running. Run it
    /// on a majority of the initial members, before the node starts or while it waits. The
    /// permission is stored in the data directory, so a node that loses its data also loses it.
    Init {
        /// The node's data directory
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
        /// Permit an empty cluster although the node has --archive
        #[arg(long)]
        empty: bool,
    },
    #[command(flatten)]
    Offline(Box<offline::Command>),
    /// Run a node with etcd's flags, variables and YAML file, as under the name `etcd`
    Etcd,
    /// Print a shell completion script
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

impl Args {
    /// Derives all timeouts from the timing flags.
    fn timing(&self) -> Timing {
        let default = Timing::default();
        let election =
            self.election_timeout.map_or(default.election_timeout_min, Duration::from_millis);
        let heartbeat =
            self.heartbeat_interval.map_or(default.heartbeat_interval, Duration::from_millis);
        Timing {
            read_lease_drift_percent: self.lease_reads,
            state_check_interval: Some(
                self.state_check_interval.min(Duration::from_secs(u32::MAX.into())),
            )
            .filter(|interval| !interval.is_zero()),
            ..Timing::new(election, heartbeat)
        }
    }
}

/// A parsed command line.
#[derive(Debug)]
pub enum Parsed {
    /// Run a node.
    Run {
        /// The node's settings.
        options: Box<NodeOptions>,
        /// What the process logs.
        logging: Logging,
        /// The certificates to create first.
        certificates: Vec<AutoCertificate>,
        /// If the node belongs to a demo, the file on which the demo holds a lock.
        demo_lock: Option<PathBuf>,
        /// If that demo's page is still being built, the directory in which it will appear.
        demo_page: Option<PathBuf>,
    },
    /// Run `raft-kv demo`.
    Demo(DemoArgs),
    /// Run another subcommand.
    Task(Task),
    /// Print the help text or the version.
    Print(clap::Error),
}

/// A subcommand, which runs without a node.
#[derive(Debug)]
pub struct Task(TaskCommand);

impl Task {
    /// Runs the subcommand, and prints its result on standard output.
    ///
    /// # Errors
    /// A file or directory is unusable.
    pub fn run(self) -> Result<(), ExitError> {
        match self.0 {
            TaskCommand::Init { data_dir, empty } => init::run(&data_dir, empty),
            TaskCommand::Etcd => {
                Err(ExitError::usage("etcd is not the first argument; put it first".to_owned()))
            }
            TaskCommand::Offline(command) => command.run(),
            TaskCommand::Completions { shell } => {
                let mut script = Vec::new();
                clap_complete::generate(shell, &mut Args::command(), "raft-kv", &mut script);
                // The reader may have closed the pipe.
                let _ = io::stdout().write_all(&script);
                Ok(())
            }
            TaskCommand::Man { dir } => {
                write_manual(Args::command(), &dir).map_err(ExitError::other)
            }
        }
    }
}

/// What a node logs, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Logging {
    /// The format.
    pub format: LogFormat,
    /// The most verbose level, unless `RUST_LOG` is set.
    pub level: Level,
    /// Warnings about the settings, to be logged at startup.
    pub notices: Vec<String>,
}

/// The format of a node's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// The transcript on standard output, and diagnostics on standard error
    Text,
    /// Both on standard error, as one JSON object per line
    Json,
    /// Like `Json`, with the names that the fields have in etcd's log.
    #[value(skip)]
    EtcdJson,
}

/// Parses a command line, and takes the flags that it lacks from the `RAFT_KV_*` variables of
/// `environment` and from the `--config` file. A program named `etcd` takes etcd's settings.
///
/// # Errors
/// A one-line usage error, which names the variable or the file that is at fault.
pub fn parse_with_environment(
    command_line: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Parsed, ExitError> {
    let command_line: Vec<OsString> = command_line.into_iter().collect();
    let environment: Vec<(OsString, OsString)> = environment.into_iter().collect();
    if let Some(arguments) = etcd::arguments(&command_line) {
        return etcd::parse(arguments, &environment);
    }
    let settings = Settings::collect(&Args::command(), &command_line, environment.clone())?;
    let mut parsed =
        parse(settings.apply(command_line)).map_err(|error| settings.attribute(error))?;
    if let Parsed::Run { logging, .. } = &mut parsed {
        etcd::refuse_variables(&environment)?;
        logging.notices.extend(settings.notices);
    }
    Ok(parsed)
}

/// Parses a command line that starts with the program name. Uses no other source of settings.
///
/// # Errors
/// A one-line usage error.
pub fn parse(command_line: impl IntoIterator<Item = OsString>) -> Result<Parsed, ExitError> {
    let args = match Args::try_parse_from(command_line) {
        Ok(args) => args,
        Err(error)
            if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) =>
        {
            return Ok(Parsed::Print(error));
        }
        Err(error) => {
            etcd::refuse_flag(&error)?;
            return Err(ExitError::usage(usage_message(&error, "raft-kv")));
        }
    };
    match args.command {
        Some(Command::Demo(demo)) => return Ok(Parsed::Demo(demo)),
        Some(Command::Task(task)) => return Ok(Parsed::Task(Task(task))),
        None => {}
    }
    let timing = args.timing();
    let history_retention = retention::combine(&args.history_retention).ok_or_else(|| {
        let advice = "give at most one duration and one size, or only off";
        ExitError::usage(format!("conflicting values for --history-retention; {advice}"))
    })?;
    let Args { id, cluster, join, listen, no_bootstrap, archive, data_dir, .. } = args;
    let id = id.unwrap_or(1);
    let has_default_data_dir = data_dir.is_none();
    let data_dir = data_dir.unwrap_or_else(|| NodeOptions::default_data_dir(id));
    let own = listen.as_ref().map_or(DEFAULT_ADDRESS, |address| &address.0);
    let default = match (cluster, join) {
        (Some(Addresses(cluster)), _) if listen.is_some() => {
            NodeOptions::new(id, own.to_owned(), BootstrapMode::Cluster(cluster), data_dir)
        }
        (Some(Addresses(cluster)), _) => NodeOptions::initial_member(id, &cluster, data_dir),
        (None, Some(join)) => NodeOptions::joining(id, own, &join.0, data_dir),
        (None, None) => NodeOptions::initial_member(id, &[own], data_dir),
    };
    let mut options = NodeOptions {
        ports: args.ports.ports(&default.address),
        no_bootstrap: no_bootstrap || archive.is_some(),
        archive,
        has_default_data_dir,
        timing,
        history_retention,
        undo_retention: args.undo_retention.unwrap_or(default.undo_retention),
        undo_bytes: args.undo_size,
        wal_dir: args.wal_dir,
        bcrypt_cost: args.bcrypt_cost,
        slow_request_ms: args.slow_request,
        quota_bytes: args.quota,
        cache_bytes: args.cache_size,
        capacity_bytes: args.test_capacity,
        connections_max: args.max_connections.map(|count| count as usize),
        request_bytes_max: args
            .max_request_bytes
            .map_or(default.request_bytes_max, |bytes| bytes.try_into().unwrap_or(usize::MAX)),
        txn_ops_max: args.max_txn_ops.unwrap_or(TXN_OPS_DEFAULT),
        native_txn_ops_max: args.max_txn_ops,
        watch_progress_interval: args
            .watch_progress_interval
            .unwrap_or(default.watch_progress_interval),
        etcd_version: args.etcd_version,
        allowed_hosts: args.allow_host,
        cluster_version_max: args.test_cluster_version,
        ..default
    };
    args.tls.apply(&mut options)?;
    options.profile = args.ports.profile(&options);
    options.validate()?;
    let logging = Logging { format: args.log_format, level: Level::INFO, notices: Vec::new() };
    Ok(Parsed::Run {
        options: Box::new(options),
        logging,
        certificates: Vec::new(),
        demo_lock: args.demo_lock,
        demo_page: args.demo_page,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_cli::shared::EXIT_USAGE;
    use raft_kv_protocol::config::Retention;
    use raft_kv_protocol::id::NodeId;

    const THREE: &str = "localhost:8001,localhost:8002,localhost:8003";
    const ONE: &str = "localhost:8001";

    fn parse_args(args: &[&str]) -> Result<Parsed, ExitError> {
        parse(std::iter::once("raft-kv").chain(args.iter().copied()).map(OsString::from))
    }

    fn options(args: &[&str]) -> NodeOptions {
        let Ok(Parsed::Run { options, .. }) = parse_args(args) else { panic!("{args:?}") };
        *options
    }

    #[test]
    fn default_data_directory_contains_the_node_id() {
        for (args, expected) in [
            (vec!["--id", "2", "--cluster", THREE], "raft-data/node-2"),
            (vec!["--id", "2", "--cluster", THREE, "--data-dir", "/x"], "/x"),
            (vec!["--id", "2", "--join", ONE, "--listen", "localhost:8002"], "raft-data/node-2"),
        ] {
            let options = options(&args);
            assert_eq!((options.id, options.data_dir), (NodeId(2), PathBuf::from(expected)));
            assert_eq!(options.address, "localhost:8002");
        }
    }

    #[test]
    fn no_flags_mean_a_one_node_cluster() {
        assert_eq!(options(&["--listen", "a:1"]), options(&["--id", "1", "--cluster", "a:1"]));
        assert_eq!(options(&[]), options(&["--id", "1", "--cluster", ONE]));
        let given = NodeOptions::initial_member(1, &[ONE], "raft-data/node-1");
        assert_eq!(options(&[]), NodeOptions { has_default_data_dir: true, ..given });
    }

    #[test]
    fn history_retention_replaces_both_default_bounds() {
        let flag = "--history-retention";
        for (args, seconds, bytes) in [
            (vec![], Some(3_600), Some(256 << 20)),
            (vec![flag, "10m"], Some(600), None),
            (vec![flag, "2GB"], None, Some(2_000_000_000)),
            (vec![flag, "1MiB,7d"], Some(604_800), Some(1 << 20)),
            (vec![flag, "30s", flag, "4kib"], Some(30), Some(4_096)),
            (vec![flag, "off"], None, None),
        ] {
            let age_min = args.is_empty().then_some(Duration::from_secs(600));
            let expected = Retention {
                age: seconds.map(Duration::from_secs),
                bytes,
                age_min,
                ..Retention::ALL
            };
            assert_eq!(options(&args).history_retention, expected, "{args:?}");
        }
    }

    #[test]
    fn read_leases_are_off_by_default() {
        assert_eq!(options(&["--id", "1", "--cluster", ONE]).timing.read_lease_drift_percent, None);
        let enabled = options(&["--id", "1", "--cluster", ONE, "--lease-reads", "5"]);
        assert_eq!(enabled.timing.read_lease_drift_percent, Some(5));
    }

    #[test]
    fn timeouts_follow_the_timing_flags() {
        let node = ["--id", "1", "--cluster", ONE];
        let state_check_interval = Some(Duration::from_secs(300));
        assert_eq!(options(&node).timing, Timing { state_check_interval, ..Timing::default() });
        let flags = ["--election-timeout", "3000", "--heartbeat-interval", "1000"];
        let timing = options(&[node, flags].concat()).timing;
        let Timing { heartbeat_interval, election_timeout_max, request_timeout, .. } = timing;
        let seconds = [heartbeat_interval, election_timeout_max, request_timeout];
        assert_eq!(seconds, [1, 6, 24].map(Duration::from_secs));
    }

    #[test]
    fn bad_command_lines_give_a_one_line_usage_error() {
        for args in [
            vec!["--quota", "0"],
            vec!["--quota", "1h"],
            vec!["--max-connections", "0"],
            vec!["--max-request-bytes", "65MiB"],
            vec!["--max-txn-ops", "16385"],
            vec!["--watch-progress-interval", "0s"],
            vec!["--etcd-version", "3.6"],
            vec!["--allow-host", "https://kv.example"],
            vec!["--history-retention", "5"],
            vec!["--history-retention", "5M"],
            vec!["--history-retention", "1h,2h"],
            vec!["--history-retention", "off,1h"],
            vec!["--history-retention", "99999999999999999d"],
            vec!["--join", ONE, "--listen", "localhost:8004"],
            vec!["--allow-anonymous"],
            vec!["--peer-listen", ONE],
            vec!["--peer-listen", ONE, "--bind", ONE],
            vec!["--peer-listen", ONE, "--bind", "localhost:1", "--peer-allowed-name", "a"],
            vec!["--crl-file", "revoked.crl"],
            vec!["--name", "a\nb"],
            vec!["--certs-dir", "certs", "--insecure"],
            vec!["--ca-file", "ca.crt"],
            vec!["--certs-dir", "certs", "--cert-file", "node.crt"],
            vec!["--cert-file", "node.crt", "--key-file", "node.key"],
            vec!["--id", "1"],
            vec!["--cluster", THREE],
            vec!["--id", "0", "--cluster", THREE],
            vec!["--id", "4", "--cluster", THREE],
            vec!["--id", "x", "--cluster", THREE],
            vec!["--id", "1", "--cluster", "localhost"],
            vec!["--id", "1", "--cluster", "a:1,a:1"],
            vec!["--id", "1", "--cluster", THREE, "--verbose"],
            vec!["--id", "4", "--join", ONE],
            vec!["--id", "4", "--listen", ONE],
            vec!["--id", "0", "--join", ONE, "--listen", "localhost:8004"],
            vec!["--id", "4", "--join", ONE, "--listen", "localhost"],
            vec!["--id", "2", "--cluster", THREE, "--listen", ONE],
            vec!["--id", "1", "--cluster", THREE, "--join", ONE],
            vec!["--id", "1", "--cluster", THREE, "--lease-reads", "0"],
            vec!["--id", "1", "--cluster", THREE, "--lease-reads", "51"],
            vec!["--id", "1", "--cluster", THREE, "--election-timeout", "149"],
            vec!["--id", "1", "--cluster", THREE, "--election-timeout", "60001"],
            vec!["--id", "1", "--cluster", THREE, "--heartbeat-interval", "0"],
            vec!["--id", "1", "--cluster", THREE, "--heartbeat-interval", "101"],
        ] {
            let error = parse_args(&args).unwrap_err();
            assert_eq!(error.exit, EXIT_USAGE, "{args:?}");
            assert!(!error.message.contains('\n'), "{error:?}");
            assert!(error.message.contains("; "), "{error:?}");
            assert!(!error.message.starts_with("error"), "{error:?}");
        }
    }

    #[test]
    fn flag_of_etcd_is_refused_with_the_command_that_takes_it() {
        let names_etcd = |flag| parse_args(&[flag]).unwrap_err().message.contains("raft-kv etcd");
        assert_eq!(
            ["--listen-peer-urls=x", "--data-dir", "--x"].map(names_etcd),
            [true, false, false]
        );
    }

    #[test]
    fn help_and_version_do_not_start_a_node() {
        let Ok(Parsed::Print(help)) = parse_args(&["--help"]) else { panic!() };
        assert!(help.to_string().contains("Examples:"));
        let Ok(Parsed::Print(version)) = parse_args(&["--version"]) else { panic!() };
        assert!(version.to_string().starts_with("raft-kv "));
    }
}
