//! Keeps a node's supervisor content while the node rewrites its data directory.
//!
//! A restore, a conversion from etcd and `--force-new-cluster` can take minutes, and no replica
//! runs meanwhile. systemd's watchdog or a liveness probe would kill the node, and each restart
//! would begin the work again. A thread of its own therefore answers them, and logs the progress.

use super::control::Control;
use super::systemd;
use crate::api::standby::{Activity, serve};
use crate::net::listener::Listener;
use crate::settings::Tls;
use raft_kv_backup::Progress;
use raft_kv_disk::error::NodeError;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{self, Runtime};
use tokio::time::sleep;
use tracing::info;

/// How often the progress is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Stands in for a starting node, from the first long piece of work until it is dropped. Before
/// that work, the ports stay closed.
pub(super) struct Standby<'a> {
    listener: &'a mut Listener,
    tls: &'a Tls,
    control: &'a Control,
    runtime: Option<Runtime>,
}

impl<'a> Standby<'a> {
    pub(super) fn new(listener: &'a mut Listener, tls: &'a Tls, control: &'a Control) -> Self {
        Self { listener, tls, control, runtime: None }
    }

    /// Begins to report that the node is doing `what`, such as "restoring a backup". The caller may
    /// then block, and reports its steps to the result.
    ///
    /// # Errors
    /// A port cannot be listened on, or no thread can be started.
    pub(super) fn begin(&mut self, what: &'static str) -> Result<Arc<Progress>, NodeError> {
        self.end();
        let mut builder = runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).thread_name("standby").enable_all().build();
        let runtime = self.runtime.insert(runtime.map_err(NodeError::cannot_start)?);
        let _context = runtime.enter();
        let activity = Activity { what, progress: Arc::new(Progress::new(false)) };
        serve(self.listener, self.tls, &activity)?;
        info!("{what}");
        runtime.spawn(log_progress(activity.clone()));
        if self.control.hooks.notifies_systemd && systemd::is_enabled() {
            runtime.spawn(systemd::report_activity(activity.clone()));
        }
        Ok(activity.progress)
    }

    fn end(&mut self) {
        // A plain drop would block, which is not allowed in the driver's runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Drop for Standby<'_> {
    fn drop(&mut self) {
        self.end();
    }
}

async fn log_progress(activity: Activity) {
    loop {
        sleep(LOG_INTERVAL).await;
        info!("{activity}");
    }
}
