//! The transport: JSON in datagrams on Unix sockets. Raft tolerates lost messages, and so do
//! clients that retry, so nothing here ever waits for a receiver.

use raft_kv_consensus::{Envelope, NodeId};
use serde::{Deserialize, Serialize};
use std::io::Result;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The client's place on the network. No member can have this ID.
pub(crate) const CLIENT: NodeId = NodeId(0);

#[derive(Serialize, Deserialize)]
pub(crate) enum Packet {
    Raft(Envelope),
    /// A request with its number, which is the same in all attempts.
    Request(u64, Request),
    Reply(u64, Reply),
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum Request {
    Add(u64),
    Read,
    Remove(NodeId),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Reply {
    pub(crate) from: NodeId,
    pub(crate) total: u64,
    /// How many snapshots that process has received from a leader.
    pub(crate) snapshots_received: u64,
}

pub(crate) struct Network {
    dir: PathBuf,
    receiver: UnixDatagram,
    sender: UnixDatagram,
}

pub(crate) fn address(id: NodeId) -> String {
    format!("{id}.socket")
}

impl Network {
    pub(crate) fn bind(dir: &Path, id: NodeId) -> Result<Self> {
        let (path, sender) = (dir.join(address(id)), UnixDatagram::unbound()?);
        sender.set_nonblocking(true)?;
        // A killed process leaves its socket behind.
        let _ = std::fs::remove_file(&path);
        Ok(Self { dir: dir.to_owned(), receiver: UnixDatagram::bind(path)?, sender })
    }

    pub(crate) fn send(&self, to: NodeId, packet: &Packet) {
        let bytes = serde_json::to_vec(packet).expect("a packet can be encoded");
        let _ = self.sender.send_to(&bytes, self.dir.join(address(to)));
    }

    /// Waits up to `timeout` for a packet.
    pub(crate) fn receive(&self, timeout: Duration) -> Option<Packet> {
        let mut buffer = [0; 4096];
        self.receiver.set_read_timeout(Some(timeout.max(Duration::from_micros(1)))).ok()?;
        let length = self.receiver.recv(&mut buffer).ok()?;
        serde_json::from_slice(&buffer[..length]).ok()
    }
}
