//! Downloads a backup, and the log that follows it.

use crate::client::Client;
use crate::connection::Connection;
use crate::error::{ClientError, describe, unreachable};
use futures_util::SinkExt;
use raft_kv_net::websocket::{self, Encoding, next_frame_unless_silent};
use raft_kv_protocol::api::{BackupRecord, Lineage, LogPage, Point, Read, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Index;
use raft_kv_protocol::wire::Frame;
use std::time::Duration;
use tokio::time::Instant;

/// The least time to wait for more bytes. A node visits all its keys before it sends the first.
const CHUNK_TIMEOUT_MIN: Duration = Duration::from_secs(60);

/// A backup that a node is sending. Dropping it cancels the backup.
#[derive(Debug)]
pub struct Download {
    connection: Connection,
    address: String,
    timeout: Duration,
}

/// A piece of a backup file.
#[derive(Clone, Debug)]
pub struct BackupChunk {
    /// The state in the backup.
    pub point: Point,
    /// The cluster that it comes from.
    pub lineage: Lineage,
    /// The bytes.
    pub data: Bytes,
    /// How many bytes follow. 0 in the last chunk.
    pub remaining_bytes: u64,
}

impl Client {
    /// Requests a backup that includes every write acknowledged before this call. It gets a
    /// connection of its own, so that it delays no other call.
    ///
    /// # Errors
    /// If no node with a quorum can be reached.
    pub async fn backup(&self) -> Result<Download, ClientError> {
        // A linearizable read leaves the client at a node that has a quorum.
        self.revision().await?;
        let (visit, deadline) = (self.endpoints.visit(), Instant::now() + self.timeout);
        let (address, connection) = self.endpoints.connect(visit, deadline, self.timeout).await?;
        Download::start(connection, address, &Frame::Backup, self.timeout).await
    }

    /// Reads a page of the committed log `after` an index, or none of its entries without one. It
    /// needs the role `root`.
    ///
    /// # Errors
    /// As for [`Client::request`].
    pub async fn log(&self, after: Option<Index>) -> Result<LogPage, ClientError> {
        self.call(Read::Log { after }).await
    }

    /// Tells the cluster that a backup is stored. It needs the role `root`.
    ///
    /// # Errors
    /// As for [`Client::request`].
    pub async fn record_backup(&self, record: BackupRecord) -> Result<(), ClientError> {
        self.request(Write::RecordBackup(record).into()).await.map(drop)
    }
}

impl Download {
    /// Sends the `request` for a backup to the node at `address`.
    pub(crate) async fn start(
        mut connection: Connection,
        address: String,
        request: &Frame,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let sent = connection.socket.send(websocket::encode(request, Encoding::Binary)).await;
        sent.map_err(|error| unreachable(&address, error.to_string()))?;
        Ok(Self { connection, address, timeout: timeout.max(CHUNK_TIMEOUT_MIN) })
    }

    /// Receives the next chunk. Must not be called after the last one.
    ///
    /// # Errors
    /// The node refuses the backup, or the connection fails. A download cannot be resumed.
    pub async fn next(&mut self) -> Result<BackupChunk, ClientError> {
        let reason = match next_frame_unless_silent(&mut self.connection.socket, self.timeout).await
        {
            Ok(Frame::BackupChunk { point, lineage, remaining_bytes, data }) => {
                return Ok(BackupChunk { point, lineage, data, remaining_bytes });
            }
            Ok(Frame::Goodbye(error)) => return Err(error.into()),
            Ok(_) => "unexpected response type".to_owned(),
            Err(error) => describe(error),
        };
        Err(unreachable(&self.address, reason))
    }
}
