//! A connection's end of a watch stream.

use super::{Format, Inbound, Inbox};
use crate::budget::{Account, Charge};
use raft_kv_protocol::api::{Caller, WatchEvent, WatchId, WatchRequest, WatchResponse};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Ticket;
use raft_kv_store::fair::Purpose;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::{Semaphore, mpsc};

/// A stream acknowledges responses in steps of this many bytes. It must be below the replica's
/// `watch_window_bytes`.
const ACKNOWLEDGE_BYTES: usize = 128 << 10;

/// How many requests of a stream may wait for the driver.
const QUEUED_MAX: usize = 16;

/// The memory of a watch apart from its keys, with one response that has no changes, in bytes.
const WATCH_BYTES: usize = 1_536;

/// A watch takes at least this fraction of the budget, because one change may visit all of them.
const WATCHES_MAX: usize = 400_000;

/// A response, with its charge if it has changes.
pub(crate) type Watched = (WatchResponse, Option<Charge>);

/// The driver's end of a watch stream.
#[derive(Debug)]
pub struct WatchSink {
    /// Takes each response with its [`WatchStream::revision_bytes`].
    pub(crate) responses: mpsc::UnboundedSender<(Watched, usize)>,
    pub(crate) account: Account,
    pub(crate) format: Format,
}

/// One [watch stream](raft_kv_store::watch) of the replica. Dropping it ends its watches.
///
/// The replica sends changes only as fast as they are received here. Every request has a response
/// too, so the owner must not keep sending requests while it receives nothing.
#[derive(Debug)]
pub(crate) struct WatchStream {
    inbox: Inbox,
    stream: Ticket,
    /// Who creates the next watches.
    pub(crate) caller: Caller,
    account: Account,
    queued: Arc<Semaphore>,
    responses: mpsc::UnboundedReceiver<(Watched, usize)>,
    /// If the latest response is the first piece of a revision, the length of all its pieces as
    /// etcd's events. Otherwise 0.
    pub(crate) revision_bytes: usize,
    /// The size of the responses that have been received but not yet acknowledged.
    consumed_bytes: usize,
    /// The charges of the watches that the replica has yet to create or reject, in order.
    requested: VecDeque<Charge>,
    watches: BTreeMap<WatchId, Charge>,
}

impl WatchStream {
    pub(crate) fn open(inbox: &Inbox, caller: Caller, account: Account, format: Format) -> Self {
        static NEXT_STREAM: AtomicU64 = AtomicU64::new(0);
        let stream = Ticket(NEXT_STREAM.fetch_add(1, Relaxed));
        let (sender, responses) = mpsc::unbounded_channel();
        let sink = WatchSink { responses: sender, account: account.clone(), format };
        inbox.send_for_client(Inbound::OpenWatchStream(stream, sink));
        Self {
            inbox: inbox.clone(),
            stream,
            caller,
            account,
            queued: Arc::new(Semaphore::new(QUEUED_MAX)),
            responses,
            revision_bytes: 0,
            consumed_bytes: 0,
            requested: VecDeque::new(),
            watches: BTreeMap::new(),
        }
    }

    /// Sends a `Create`, `Cancel` or `Progress` request.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if the client has no room for a new watch. No response follows.
    pub(crate) async fn send(&mut self, request: WatchRequest) -> Result<(), Error> {
        let mut charge = None;
        if let WatchRequest::Create { watch, .. } = &request {
            let bytes = WATCH_BYTES.max(self.account.budget().capacity() / WATCHES_MAX);
            charge = Some(self.account.charge(Purpose::Watch, bytes + 3 * watch.keys.size())?);
        }
        let permit = self.queued.clone().acquire_owned().await.ok();
        self.requested.extend(charge);
        self.inbox.send_for_client(Inbound::Watch(
            self.stream,
            self.caller.clone(),
            request,
            permit,
        ));
        Ok(())
    }

    fn send_control(&self, request: WatchRequest) {
        self.inbox.send_for_client(Inbound::Watch(self.stream, self.caller.clone(), request, None));
    }

    /// The number of responses that wait to be received.
    pub(crate) fn backlog(&self) -> usize {
        self.responses.len()
    }

    /// Receives the next response, or `None` if the node is shutting down. Cancel safe.
    pub(crate) async fn receive(&mut self) -> Option<Watched> {
        if self.consumed_bytes >= ACKNOWLEDGE_BYTES {
            self.send_control(WatchRequest::Acknowledge { bytes: self.consumed_bytes });
            self.consumed_bytes = 0;
        }
        let ((response, charge), revision_bytes) = self.responses.recv().await?;
        self.revision_bytes = revision_bytes;
        self.consumed_bytes += response.size();
        let count = &self.account.consumer().watches;
        match response.event {
            WatchEvent::Created { id } => {
                self.watches.extend(self.requested.pop_front().map(|charge| (id, charge)));
                count.fetch_add(1, Relaxed);
            }
            WatchEvent::Rejected { .. } => drop(self.requested.pop_front()),
            WatchEvent::Compacted { id, .. }
            | WatchEvent::Canceled { id }
            | WatchEvent::Ended { id, .. } => {
                count.fetch_sub(u64::from(self.watches.remove(&id).is_some()), Relaxed);
            }
            WatchEvent::Changes { .. } | WatchEvent::Progress { .. } => {}
        }
        Some((response, charge))
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.account.consumer().watches.fetch_sub(self.watches.len() as u64, Relaxed);
        self.send_control(WatchRequest::Close);
    }
}
