//! Runs `raft-cli backup --follow` beside a cluster, and audits the archive that it writes.

use crate::certificates;
use crate::cluster::{FaultyCluster, HEAL_TIMEOUT};
use crate::coverage::Coverage;
use raft_kv_backup::Progress;
use raft_kv_launcher::{Process, binary, cli_command};
use raft_kv_protocol::api::Item;
use raft_kv_protocol::id::Revision;
use serde_json::Value;
use std::fs::{self};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// Short enough that full backups meet faults too.
const FULL_INTERVAL: &str = "20s";

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) struct Archiver {
    command: Command,
    process: Option<Process>,
    /// Holds the archive and the file that is exported from it.
    dir: PathBuf,
    url: String,
    /// The file that collects its standard output and standard error.
    output: PathBuf,
    kills: usize,
}

impl Archiver {
    /// Starts to archive `cluster`, whose episode has the absolute directory `episode`.
    pub(crate) fn start(episode: &Path, cluster: &FaultyCluster) -> Result<Self, String> {
        let (dir, output) = (episode.join("backups"), episode.join("archiver.txt"));
        let url = format!("file://{}", dir.join("archive").display());
        let mut command = cli_command();
        command.args(["backup", "--follow", &url, "--full-interval", FULL_INTERVAL]);
        command.args(["--cluster", &cluster.addresses.join(",")]).process_group(0);
        if cluster.options.tls.is_some() {
            command.arg("--certs-dir").arg(certificates::directory(episode, 0));
        }
        let mut archiver = Self { command, process: None, dir, url, output, kills: 0 };
        archiver.restart()?;
        Ok(archiver)
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub(crate) fn kill(&mut self) {
        self.kills += usize::from(self.process.take().is_some());
    }

    /// Starts the archiver if it has been killed.
    pub(crate) fn restart(&mut self) -> Result<(), String> {
        if self.process.is_none() {
            self.process = Some(Process::spawn_logged(&mut self.command, &self.output)?);
        }
        Ok(())
    }

    /// Fails if the archiver has exited by itself, which no fault of the cluster may cause.
    pub(crate) fn check_running(&mut self) -> Result<(), String> {
        match self.process.as_mut().and_then(Process::exit_status) {
            Some(status) => Err(format!("the archiver exited ({status}); see archiver.txt")),
            None => Ok(()),
        }
    }

    /// Waits until the archive has the cluster's last `revision`, and kills the archiver. The
    /// archive must then be intact and restore to `items`.
    pub(crate) async fn audit(
        &mut self,
        revision: Revision,
        items: &[Item],
        coverage: &mut Coverage,
    ) -> Result<(), String> {
        self.restart()?;
        self.await_revision(revision).await?;
        self.process = None;
        let report = offline(&["inspect", &self.url, "--verify"]).await?;
        let Some([timeline]) = report["timelines"].as_array().map(Vec::as_slice) else {
            return Err(format!("the archive of one cluster has several timelines: {report}"));
        };
        let file = self.dir.join("latest.backup").display().to_string();
        offline(&["export", "--from", &self.url, &file]).await?;
        let decoded = raft_kv_backup::file::read(file.as_ref(), false, &Progress::new(false));
        let store = decoded.map_err(|error| error.to_string())?.0.snapshot.store;
        if store.revision() != revision || !store.items().eq(items.iter().cloned()) {
            return Err(format!("the archive's latest state differs from the cluster's ({file})"));
        }
        let count = |name: &str| timeline[name].as_u64().unwrap_or(0) as usize;
        coverage.require("archives verified and restored", 1);
        coverage.require("archiver kills", self.kills);
        coverage.require("archived segments", count("segments"));
        coverage.require("full backups", count("full_backups"));
        coverage.note("archived hashes compared", count("hashes_compared"));
        coverage.note("gaps in archives", count("gaps"));
        Ok(())
    }

    /// Deletes the archive.
    pub(crate) fn remove(self) {
        let _ = fs::remove_dir_all(self.dir);
    }

    async fn await_revision(&mut self, revision: Revision) -> Result<(), String> {
        let deadline = Instant::now() + HEAL_TIMEOUT;
        let has_revision = |report: &Value| {
            let periods = report["timelines"][0]["periods"].as_array();
            periods
                .into_iter()
                .flatten()
                .any(|it| it["end"]["revision"].as_u64() >= Some(revision.0))
        };
        loop {
            self.check_running()?;
            // This fails until the first full backup is complete.
            let report = offline(&["inspect", &self.url]).await;
            if report.as_ref().is_ok_and(has_revision) {
                return Ok(());
            }
            if Instant::now() > deadline {
                let report = report.map_or_else(|error| error, |report| report.to_string());
                return Err(format!("revision {revision} is not archived in time: {report}"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Runs a subcommand of `raft-kv`, and returns its report. The links need this thread meanwhile.
async fn offline(arguments: &[&str]) -> Result<Value, String> {
    let mut command = Command::new(binary("raft-kv"));
    command.args(arguments).arg("--json");
    let failed = |reason: String| format!("`raft-kv {}` failed: {reason}", arguments.join(" "));
    let output = spawn_blocking(move || command.output()).await.expect("no panic");
    let output = output.map_err(|error| failed(error.to_string()))?;
    if !output.status.success() {
        return Err(failed(
            String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into(),
        ));
    }
    serde_json::from_slice(&output.stdout).map_err(|error| failed(error.to_string()))
}
