//! [`Node`]: the handle with which a program starts and stops a node.

use crate::node;
use crate::node::control::{Control, Hooks};
use crate::options::NodeOptions;
use raft_kv_client::Client;
use raft_kv_disk::error::NodeError;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

/// The stack of the driver's thread, as large as a main thread's usually is.
const STACK_BYTES: usize = 8 << 20;

/// A running node. It has threads and runtimes of its own, so a busy application does not delay its
/// heartbeats.
///
/// Dropping the handle begins a [shutdown](Self::shutdown), but does not wait for it.
#[derive(Debug)]
#[must_use = "dropping the handle stops the node"]
pub struct Node {
    address: String,
    control: Arc<Control>,
    thread: Option<JoinHandle<()>>,
}

impl Node {
    /// Starts a node, and returns once it accepts connections. It does not wait for a leader, so
    /// the members of a cluster can be started one after another.
    ///
    /// # Errors
    /// The options are invalid, the port or the data directory is unusable, or the cluster rejects
    /// the node.
    pub async fn start(options: NodeOptions) -> Result<Self, NodeError> {
        let node = Self::spawn(options, Hooks::default())?;
        tokio::select! {
            () = node.control.listening.wait() => Ok(node),
            error = node.failed() => node.shutdown().await.and(Err(error)),
        }
    }

    /// Starts a node with `hooks`, and returns at once. [`Node::failed`] reports a failed start.
    ///
    /// # Errors
    /// The options are invalid, or no thread can be started.
    pub fn spawn(options: NodeOptions, hooks: Hooks) -> Result<Self, NodeError> {
        options.validate()?;
        let control = Arc::new(Control { hooks, ..Control::default() });
        let (address, shared) = (options.client_address().to_owned(), control.clone());
        let run = move || {
            if let Some(Err(error)) = shared.fatal.catch_panic(|| node::run(&options, &shared)) {
                shared.fatal.set(error);
            }
            let _ = shared.stopped.set(());
        };
        let thread = thread::Builder::new().name("driver".to_owned()).stack_size(STACK_BYTES);
        let thread = thread.spawn(run).map_err(NodeError::cannot_start)?;
        Ok(Self { address, control, thread: Some(thread) })
    }

    /// The `host:port` at which the node serves all its APIs.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Creates a client that connects to this node, and gives each call `timeout`. It has no
    /// privileges: with TLS or authentication, it needs [options](Client::with_options).
    pub fn client(&self, timeout: Duration) -> Client {
        Client::new(vec![self.address.clone()], timeout)
    }

    /// Makes a node with TLS reload its certificates now. Otherwise it notices a change within 2 s.
    pub fn reload_certificates(&self) {
        self.control.reload.notify_one();
    }

    /// Resolves if an error stops the node, such as a failed fsync or a panic. The node then
    /// acknowledges nothing more. Await [`Node::shutdown`] before starting it again. Cancel safe.
    pub async fn failed(&self) -> NodeError {
        self.control.fatal.wait().await
    }

    /// Stops the node. A leader transfers its leadership, and requests in flight get up to
    /// [`NodeOptions::drain_timeout`].
    ///
    /// When this returns, the port and the data directory are free, and the node's threads have
    /// ended. Only work that cannot be cancelled and writes no log or snapshot, such as a DNS
    /// lookup or the loading of a snapshot, may finish later. A process can also exit without
    /// waiting, because everything acknowledged is durable.
    ///
    /// # Errors
    /// The node has [failed](Self::failed), before or during the shutdown.
    pub async fn shutdown(mut self) -> Result<(), NodeError> {
        let _ = self.control.stop.set(());
        self.control.stopped.wait().await;
        // The thread has nothing left to do, so this hardly blocks.
        let _ = self.thread.take().map(JoinHandle::join);
        self.control.fatal.check()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.control.stop.set(());
    }
}
