//! Probes which faults this machine supports. The run first moves into its own Linux namespaces, so
//! that its addresses, mounts and processes disappear with it, and then tests each capability.

use crate::command::run;
use crate::hosts::Host;
use crate::volume::{DATA_BYTES, Kind, Volume};
use raft_kv_launcher::skipped;
use std::fmt::Write as _;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{env, fs};

/// Environment variable that marks the process inside the namespaces.
const ISOLATED: &str = "RAFT_CHAOS_ISOLATED";

/// How long strace must stay attached for the probe to succeed.
const TRACER_PROBE_TIME: Duration = Duration::from_millis(300);

/// The fault-injection capabilities of this machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Machine {
    /// Each node can have a host of its own, on a network with faults.
    pub(crate) has_links: bool,
    /// Each node can have its own clock offset.
    pub(crate) has_clocks: bool,
    /// The most capable kind of volume available.
    pub(crate) volumes: Kind,
    /// strace can delay and fail the system calls of a running node.
    pub(crate) can_trace: bool,
}

/// Re-executes this program in new network, mount and PID namespaces. Returns only if the process
/// is already inside them, or if they are not available.
pub(crate) fn isolate() {
    if env::var_os(ISOLATED).is_some() {
        return;
    }
    let flags = ["--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"];
    for identity in [&[][..], &["--user", "--map-root-user"]] {
        let unshare = || {
            let mut command = Command::new("unshare");
            command.args(identity).args(flags);
            command
        };
        if succeeds(unshare().arg("true"))
            && let Ok(this) = env::current_exe()
        {
            let error =
                unshare().arg(this).args(env::args_os().skip(1)).env(ISOLATED, "yes").exec();
            eprintln!("cannot run in namespaces ({error})");
        }
    }
}

impl Machine {
    /// Tests each capability in `dir`. Also returns a report with one line per capability.
    pub(crate) fn probe(dir: &Path) -> (Self, String) {
        let mut lines = String::new();
        let mut report = |what: &str, result: &Result<(), String>| {
            let _ = match result {
                Ok(()) => writeln!(lines, "  yes  {what}"),
                Err(why) => writeln!(lines, "  no   {what}: {why}"),
            };
            result.is_ok()
        };
        report("kill -9, SIGSTOP and SIGCONT", &Ok(()));
        let isolated = isolate_names(dir);
        let network = isolated.clone().and_then(|()| Host::create(1).map(drop));
        let has_links = report("a host for each node, with loss, delay and resets", &network);
        let clocks = isolated.clone().and_then(|()| try_clock());
        let has_clocks = report("a different clock offset for every node start", &clocks);
        let image = isolated.clone().and_then(|()| try_power_cut(dir));
        let has_images = report("power cuts (ext4 on a loop image)", &image);
        let tmpfs = isolated.and_then(|()| try_full_disk(dir));
        let has_tmpfs = report("full disks", &tmpfs);
        let can_trace = report("failing and slow fsyncs (strace)", &try_tracer());
        let volumes = match (has_images, has_tmpfs) {
            (true, _) => Kind::Image,
            (false, true) => Kind::Memory,
            (false, false) => Kind::Directory,
        };
        if !(has_links && has_clocks && has_images && has_tmpfs && can_trace) {
            let missing = lines.lines().filter_map(|line| line.strip_prefix("  no   "));
            skipped(&format!("some faults ({})", Vec::from_iter(missing).join("; ")));
        }
        let _ = writeln!(
            lines,
            "  no   jumps of the wall clock: it is shared by the whole machine, and nodes do not \
             use it"
        );
        (Self { has_links, has_clocks, volumes, can_trace }, lines)
    }
}

/// Enables loopback, and tests that `/etc/hosts` can be replaced.
fn isolate_names(dir: &Path) -> Result<(), String> {
    if env::var_os(ISOLATED).is_none() {
        return Err("needs root, or user namespaces, and unshare(1)".to_owned());
    }
    run(Command::new("ip").args(["link", "set", "lo", "up"]))?;
    let hosts = dir.join("hosts");
    fs::write(&hosts, "127.0.0.1 localhost\n").map_err(|error| error.to_string())?;
    run(Command::new("mount").arg("--bind").arg(&hosts).arg("/etc/hosts"))?;
    run(Command::new("umount").arg("/etc/hosts"))
}

/// Tests that synced data survives a power cut and that unsynced data does not.
fn try_power_cut(dir: &Path) -> Result<(), String> {
    let volume = Volume::create(dir, "probe", Kind::Image, DATA_BYTES)?;
    let (kept, lost) = (volume.path().join("kept"), volume.path().join("lost"));
    let synced = || {
        fs::write(&kept, "kept")?;
        fs::File::open(&kept)?.sync_all()?;
        fs::File::open(volume.path())?.sync_all()?;
        fs::write(&lost, "lost")
    };
    synced().map_err(|error| error.to_string())?;
    volume.cut_power()?;
    volume.power_up()?;
    let survived = fs::read(&kept).is_ok_and(|bytes| bytes == b"kept");
    let vanished = fs::read(&lost).is_ok_and(|bytes| bytes.is_empty()) || !lost.exists();
    volume.remove();
    match (survived, vanished) {
        (true, true) => Ok(()),
        (false, _) => Err("a synced file did not survive".to_owned()),
        (_, false) => Err("an unsynced file survived".to_owned()),
    }
}

fn try_clock() -> Result<(), String> {
    const SECONDS: u64 = 1_000_000_000;
    let argv = clock_offset_prefix(SECONDS);
    let uptime = Command::new(&argv[0]).args(&argv[1..]).args(["cat", "/proc/uptime"]).output();
    let uptime = String::from_utf8(uptime.map_err(|error| error.to_string())?.stdout);
    let seconds = uptime.ok().and_then(|text| text.split('.').next()?.parse::<u64>().ok());
    if seconds.is_some_and(|seconds| seconds >= SECONDS) {
        Ok(())
    } else {
        Err("needs time namespaces that take effect at exec".to_owned())
    }
}

/// Returns a command prefix that runs a program with its monotonic clocks advanced by `seconds`.
pub(crate) fn clock_offset_prefix(seconds: u64) -> [String; 6] {
    let seconds = seconds.to_string();
    ["unshare", "--time", "--boottime", &seconds, "--monotonic", &seconds].map(str::to_owned)
}

fn try_full_disk(dir: &Path) -> Result<(), String> {
    let volume = Volume::create(dir, "probe", Kind::Memory, DATA_BYTES)?;
    let full = volume.fill(0);
    let rejected = fs::write(volume.path().join("more"), [1; 8 << 10]).is_err();
    volume.remove();
    if full.map(|()| rejected)? { Ok(()) } else { Err("a full volume accepted a write".to_owned()) }
}

fn try_tracer() -> Result<(), String> {
    let sleeping = Command::new("sleep").arg("10").spawn();
    let mut sleeping = sleeping.map_err(|error| error.to_string())?;
    let tracer = tracer(sleeping.id(), "fdatasync:error=EIO").spawn();
    let works = tracer.map_err(|error| format!("strace: {error}")).and_then(|mut tracer| {
        std::thread::sleep(TRACER_PROBE_TIME);
        let ended = tracer.try_wait().ok().flatten();
        let _ = tracer.kill();
        let _ = tracer.wait();
        ended.map_or(Ok(()), |status| Err(format!("strace cannot attach ({status})")))
    });
    let _ = sleeping.kill();
    let _ = sleeping.wait();
    works
}

/// Returns the strace command that applies an `inject` expression to a running process.
pub(crate) fn tracer(pid: u32, inject: &str) -> Command {
    let calls = inject.split(':').next().unwrap_or_default();
    let mut command = Command::new("strace");
    command.args(["-f", "-qq", "-o", "/dev/null", "-e", &format!("trace={calls}")]);
    command.args(["-e", &format!("inject={inject}"), "-p", &pid.to_string()]);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command
}

fn succeeds(command: &mut Command) -> bool {
    run(command).is_ok()
}
