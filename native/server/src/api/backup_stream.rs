//! Streams a backup of the running cluster, for the WebSocket protocol and the etcd API.
//!
//! The driver only clones the store, which takes constant time. A low-priority thread encodes the
//! clone, and stays at most a few chunks ahead of the client, or else writes the rest to a file.

use crate::api::Api;
use crate::inbox::{Inbound, Responder};
use axum::body::Bytes;
use futures_util::SinkExt;
use raft_kv_backup::{Chunk, Format};
use raft_kv_disk::background;
use raft_kv_disk::files::data::corruption_in;
use raft_kv_disk::transfer::backup::StateClone;
use raft_kv_net::websocket::{self, ConnectionError, Encoding, Socket, with_send_timeout};
use raft_kv_protocol::api::{Caller, KeyRange, Lineage, Point, Range, Read};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::{Consistency, Request};
use raft_kv_protocol::wire::Frame;
use raft_kv_replica::Availability;
use std::io;
use std::sync::Arc;
use std::thread::{Thread, park_timeout};
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::yield_now;
use tracing::{info, warn};

/// How many backups a node streams at once. Each may need a temporary file as large as itself,
/// so a store that takes more than half of its capacity allows only one.
const BACKUPS_MAX: usize = 2;

/// How many encoded chunks may wait for the client.
const CHUNKS_AHEAD: usize = 2;

/// How long the encoder waits for the client before it checks what its clone costs.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// A client gets the file in pieces of this size, as from etcd. A chunk can be as large as a value.
const PIECE_BYTES: usize = 32 << 10;

/// A backup is abandoned if its client accepts no piece for this long.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The response to a backup beyond [`BACKUPS_MAX`].
const BUSY: Error = Error::Overloaded { retry_after_ms: 5_000 };

/// Limits the number of concurrent backups.
#[derive(Debug)]
pub(crate) struct Backups(Arc<Semaphore>);

impl Default for Backups {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(BACKUPS_MAX)))
    }
}

/// A running backup. Dropping it stops the encoding and frees the clone of the store.
#[derive(Debug)]
pub(crate) struct BackupStream {
    /// The state in the backup.
    pub point: Point,
    lineage: Lineage,
    chunks: mpsc::Receiver<Result<Chunk, Error>>,
    /// The rest of the current chunk, and how many bytes follow it.
    rest: (Bytes, u64),
    encoder: Thread,
}

impl BackupStream {
    /// Starts a backup that includes every write acknowledged before this call. As in etcd, one in
    /// etcd's format is also made without a quorum, from the node's own state.
    ///
    /// # Errors
    /// That of a linearizable read, [`Error::Auth`] unless `caller` is an administrator, or
    /// [`Error::Overloaded`] if too many backups are running.
    pub(crate) async fn start(api: &Api, caller: &Caller, format: Format) -> Result<Self, Error> {
        let range = Range { count_only: true, ..Range::new(KeyRange::Key("\0".into())) };
        let (read, retried) = (Read::Range(range), |sender| Responder::Call(sender, None));
        let is_current = tokio::select! {
            result = api.inbox.submit(caller.clone(), read.clone().into(), retried) => {
                result.map(|_| true)?
            }
            () = api.view.becomes(Availability::Isolated), if format == Format::Etcd => false,
        };
        if !is_current {
            // This fails if the node's state is incomplete or has diverged.
            let local = Request::Read { read, consistency: Consistency::Local };
            api.inbox.submit(caller.clone(), local, Responder::Attempt).await?;
        }
        api.auth.users().require_root(caller)?;
        let (reply, clone) = oneshot::channel();
        api.inbox.send_for_client(Inbound::CloneState { reply, wants_tail: false });
        let clone = clone.await.map_err(|_| Error::Incomplete)?;
        clone.snapshot.store.auth().require_root(caller)?;
        if !is_current {
            warn!(
                revision = %clone.snapshot.store.revision(),
                "this node has no leader, so the backup may be stale; it lacks the writes that the \
                 node does not know to be committed"
            );
        }
        Self::of(api, caller, clone, format, is_current)
    }

    /// Starts a backup of `clone`, for a `caller` that is known to be an administrator.
    ///
    /// # Errors
    /// [`Error::Overloaded`] if too many backups are running.
    pub(super) fn of(
        api: &Api,
        caller: &Caller,
        clone: StateClone,
        format: Format,
        is_current: bool,
    ) -> Result<Self, Error> {
        let snapshot = &clone.snapshot;
        let store = &snapshot.store;
        let is_large =
            store.memory_limit().is_some_and(|it| store.footprint().unused_bytes() < it / 2)
                || store.disk_limit().is_some_and(|it| store.footprint().total_bytes() > it / 2);
        let permits = if is_large { BACKUPS_MAX as u32 } else { 1 };
        let permit = api.backups.0.clone().try_acquire_many_owned(permits).map_err(|_| BUSY)?;
        let point @ Point { revision, .. } = snapshot.point();
        let lineage = snapshot.store.lineage(&snapshot.meta.configuration);
        info!(%revision, "sending a backup to {caller}");
        let cluster = api.settings.identity.cluster;
        let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD);
        let encode = move || {
            let send = |chunk| match sender.try_send(Ok(chunk)) {
                Ok(()) => Ok(None),
                Err(TrySendError::Full(chunk)) => {
                    park_timeout(WAIT_MAX);
                    Ok(chunk.ok())
                }
                Err(TrySendError::Closed(_)) => {
                    Err(io::Error::other("its client has left or stopped reading"))
                }
            };
            if let Err(error) = clone.stream(cluster, format, !is_current, send) {
                info!(%revision, "backup abandoned: {error}");
                let error = corruption_in(&error).map_or(Error::DiskFull, |_| Error::CorruptValue);
                let _ = sender.blocking_send(Err(error));
            }
            drop(permit);
        };
        let encoder = background::spawn("backup", encode).map_err(|_| BUSY)?.thread().clone();
        Ok(Self { point, lineage, chunks, rest: Default::default(), encoder })
    }

    /// The next piece of the file and how many bytes follow it, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<(Bytes, u64)>, Error> {
        if self.rest.0.is_empty() {
            let chunk = self.chunks.recv().await;
            self.encoder.unpark();
            let Some((data, remaining_bytes)) = chunk.transpose()? else { return Ok(None) };
            self.rest = (data.into(), remaining_bytes);
        }
        let (rest, remaining_bytes) = &mut self.rest;
        let piece = rest.split_to(rest.len().min(PIECE_BYTES));
        Ok(Some((piece, *remaining_bytes + rest.len() as u64)))
    }
}

/// Sends the backup that `start` begins, in [`Frame::BackupChunk`]s.
///
/// # Errors
/// The backup cannot start, the client stops reading, or the node shuts down.
pub(super) async fn send(
    api: &Api,
    caller: &Caller,
    socket: &mut Socket,
    encoding: Encoding,
    start: impl Future<Output = Result<BackupStream, Error>>,
) -> Result<(), ConnectionError> {
    let sending = async {
        let mut backup = start.await.map_err(ConnectionError::Protocol)?;
        while let Some((data, remaining_bytes)) =
            backup.next().await.map_err(ConnectionError::Protocol)?
        {
            let (point, lineage, data) =
                (backup.point, backup.lineage, Arc::<[u8]>::from(&*data).into());
            let frame = Frame::BackupChunk { point, lineage, remaining_bytes, data };
            let message = websocket::encode(&frame, encoding);
            with_send_timeout(STALL_TIMEOUT, socket.send(message)).await?;
            // WebSocket connections share the driver's thread.
            yield_now().await;
        }
        Ok(())
    };
    tokio::select! {
        sent = sending => sent,
        error = api.auth.ended(caller) => Err(ConnectionError::Protocol(error)),
        () = api.limits.shutting_down() => {
            Err(ConnectionError::Closed("node is shutting down".to_owned()))
        }
    }
}
