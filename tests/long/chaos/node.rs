//! What chaos knows about one node besides its process: its volume and its command line.

use crate::command::run;
use crate::hosts::Host;
use crate::machine::{Machine, clock_offset_prefix};
use crate::random::Random;
use crate::volume::{DATA_BYTES, LOG_BYTES, Volume};
use raft_kv_launcher::{Process, binary, join_flags, member_flags};
use raft_kv_log::wal::SEGMENT_HEADER_BYTES;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a process may take to exit after SIGTERM.
pub(crate) const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Bytes at the end of a log segment that are never corrupted. Corruption there cannot be told from
/// a torn write, so detecting it is not guaranteed (docs/design/formats.md).
const LOG_END_BYTES: u64 = 256 << 10;

/// The clock drift bound passed to `--lease-reads`. Clocks on one machine do not actually drift.
const LEASE_DRIFT_PERCENT: &str = "10";

/// Maximum offset of a node's monotonic clock, in seconds: about 3 years.
const CLOCK_SECONDS_MAX: u64 = 100_000_000;

pub(crate) struct Node {
    pub(crate) id: usize,
    volume: Volume,
    /// The volume of `--wal-dir`, which a third of the nodes have.
    log_volume: Option<Volume>,
    /// An injected fault allows the node to exit.
    pub(crate) may_exit: bool,
    /// The command line, without the bootstrap or join flags.
    command: Vec<OsString>,
    /// Generates the clock offset for each start. `None` if all nodes share the machine's clock.
    clocks: Option<Random>,
    /// The exit status of the last process, if it exited without being killed.
    pub(crate) exit: Option<ExitStatus>,
    /// The flags for starting as an initial member, and for joining an existing cluster.
    bootstrap_flags: Vec<OsString>,
    join_flags: Vec<OsString>,
    /// The node is not an initial member, or has been removed since, so it must join.
    pub(crate) must_join: bool,
}

impl Node {
    /// Creates a node with an empty volume in `dir`. The first `initial_size` addresses are those
    /// of the cluster's initial members.
    pub(crate) fn create(
        dir: &Path,
        id: usize,
        addresses: &[String],
        initial_size: usize,
        machine: &Machine,
        has_leases: bool,
        random: &mut Random,
    ) -> Result<Self, String> {
        let volume = Volume::create(dir, &format!("node-{id}"), machine.volumes, DATA_BYTES)?;
        let create_log = || Volume::create(dir, &format!("log-{id}"), machine.volumes, LOG_BYTES);
        let log_volume = random.chance(33).then(create_log).transpose()?;
        // With so little memory, a node saves after a few MiB of log. With so small a cache, it
        // then reads nearly every saved value from its file.
        let limited = ["sh", "-c", "ulimit -d 393216 && exec \"$0\" \"$@\""];
        let mut command = Vec::from(limited.map(OsString::from));
        command.extend([binary("raft-kv").into(), "--cache-size=64KiB".into()]);
        if let Some(log_volume) = &log_volume {
            command.extend(["--wal-dir".into(), data_dir_on(log_volume).into()]);
        }
        if has_leases {
            command.extend(["--lease-reads".into(), LEASE_DRIFT_PERCENT.into()]);
        }
        let own = addresses[id - 1].clone();
        let others: Vec<String> = addresses.iter().filter(|at| **at != own).cloned().collect();
        let data = data_dir_on(&volume);
        Ok(Self {
            id,
            volume,
            log_volume,
            may_exit: false,
            command,
            clocks: machine.has_clocks.then(|| random.fork()),
            exit: None,
            bootstrap_flags: member_flags(id as u64, &addresses[..initial_size].join(","), &data),
            join_flags: join_flags(id as u64, &others.join(","), &own, &data),
            must_join: id > initial_size,
        })
    }

    /// Makes the node run on `host` from its next start.
    pub(crate) fn move_to(&mut self, host: &Host, has_tls: bool) {
        self.command.splice(..0, host.prefix().into_iter().map(OsString::from));
        self.command.extend((!has_tls).then(|| "--insecure".into()));
    }

    /// Makes the node use the certificates in `dir` from its next start.
    pub(crate) fn use_tls(&mut self, dir: PathBuf) {
        self.command.extend(["--certs-dir".into(), dir.into()]);
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        data_dir_on(&self.volume)
    }

    /// The node's one or two volumes.
    pub(crate) fn volumes(&self) -> Vec<Volume> {
        Vec::from_iter([&self.volume].into_iter().chain(&self.log_volume).cloned())
    }

    /// Deletes the log, if it has a volume of its own. The node must not be running.
    pub(crate) fn wipe_log(&self) {
        self.log_volume.iter().for_each(|volume| _ = fs::remove_dir_all(data_dir_on(volume)));
    }

    /// The command for the node's next start.
    pub(crate) fn next_command(&mut self) -> Command {
        let clock =
            self.clocks.as_mut().map(|random| clock_offset_prefix(random.below(CLOCK_SECONDS_MAX)));
        let argv =
            clock.iter().flatten().map(OsStr::new).chain(self.command.iter().map(OsStr::new));
        let argv: Vec<&OsStr> = argv.collect();
        let mut command = Command::new(argv[0]);
        let flags = if self.must_join { &self.join_flags[..] } else { &self.bootstrap_flags[..] };
        command.args(&argv[1..]).args(flags);
        // A separate process group keeps Ctrl-C from the node. This program stops the nodes itself.
        command.process_group(0);
        command
    }

    /// Backs up the data directory. The node must not be running.
    pub(crate) fn back_up(&self) -> Result<(), String> {
        self.volumes().iter().try_for_each(|volume| {
            let copy = self.backup_of(volume);
            let _ = fs::remove_dir_all(&copy);
            run(Command::new("cp").arg("-r").arg(data_dir_on(volume)).arg(copy))
        })
    }

    /// Puts the backup in place of the data directory, which must have been wiped.
    pub(crate) fn restore_backup(&self) -> Result<(), String> {
        self.volumes().iter().try_for_each(|volume| {
            run(Command::new("mv").arg(self.backup_of(volume)).arg(data_dir_on(volume)))
        })
    }

    /// Where the backup of `volume` is. Only the data directory's has room for it.
    fn backup_of(&self, volume: &Volume) -> PathBuf {
        let name = volume.path().file_name().expect("a volume has a name");
        self.volume.path().join(name).with_added_extension("copy")
    }

    /// Flips bits in the node's files, sparing the ends of log segments. The node must not be
    /// running.
    ///
    /// Either the identity file or the segments' headers stay intact. If nothing names the owner of
    /// a directory, the node leaves it to an operator (docs/guarantees.md).
    pub(crate) fn corrupt(&self, random: &mut Random) -> Result<(), String> {
        let member = self.data_dir().join("member");
        let listed = fs::read_dir(&member).map_err(|error| error.to_string())?;
        let listed = listed.chain(fs::read_dir(member.join("wal-dir")).into_iter().flatten());
        let mut files: Vec<PathBuf> = listed.flatten().map(|entry| entry.path()).collect();
        files.sort();
        let has_log = files.iter().any(|path| kind_of(path) == "segment");
        let spares_identity = !has_log || random.chance(50);
        let mut targets = Vec::new();
        for path in files {
            let failed = |error: io::Error| format!("{}: {error}", path.display());
            let range = match kind_of(&path) {
                "segment" => {
                    let end = written_bytes(&path).map_err(failed)?.saturating_sub(LOG_END_BYTES);

                    if spares_identity { 0..end.max(1) } else { SEGMENT_HEADER_BYTES..end }
                }
                "identity" if spares_identity => continue,
                "snapshot" | "values" | "journal" | "identity" => {
                    0..written_bytes(&path).map_err(failed)?
                }
                _ => continue,
            };
            if !range.is_empty() {
                targets.push((path, range));
            }
        }
        for _ in 0..=random.below(8) {
            let drawn = targets.get(random.below(targets.len() as u64) as usize);
            let Some((path, range)) = drawn else { break };
            flip(path, range, random).map_err(|error| format!("{}: {error}", path.display()))?;
        }
        Ok(())
    }
}

/// The root of a new file system is not empty (`lost+found`), so the data is in a folder.
fn data_dir_on(volume: &Volume) -> PathBuf {
    volume.path().join("data")
}

/// Returns the first word of a file's name, such as `segment`.
fn kind_of(path: &Path) -> &str {
    let name = path.file_name().and_then(OsStr::to_str).unwrap_or_default();
    name.split('-').next().unwrap_or_default()
}

/// Returns the length of a file without its trailing zeros.
fn written_bytes(path: &Path) -> io::Result<u64> {
    Ok(fs::read(path)?.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1))
}

/// Flips one bit within a range of a file's bytes.
fn flip(path: &Path, range: &Range<u64>, random: &mut Random) -> io::Result<()> {
    let offset = range.start + random.below(range.end - range.start);
    let file = File::options().read(true).write(true).open(path)?;
    let mut byte = [0];
    file.read_at(&mut byte, offset)?;
    file.write_all_at(&[byte[0] ^ (1 << random.below(8))], offset)?;
    file.sync_all()
}

/// Waits for a process to exit. Kills it and returns `None` on timeout.
pub(crate) async fn wait_for_exit(mut process: Process) -> Option<ExitStatus> {
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while Instant::now() < deadline {
        if let Some(status) = process.exit_status() {
            return Some(status);
        }
        sleep(POLL_INTERVAL).await;
    }
    None
}
