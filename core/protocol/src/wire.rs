//! The wire protocol between nodes, clients and the web page.
//!
//! A [`Frame`] has two encodings. A binary WebSocket message is a version byte followed by
//! postcard; a text message is JSON. `docs/design/formats.md` specifies both.
//!
//! A client sends [`Frame::Hello`], and the node responds with [`Frame::Welcome`] or
//! [`Frame::Goodbye`]. The client then sends [`Frame::Request`]s, which may be pipelined, and
//! receives [`Frame::Response`]s in any order. After [`Frame::Observe`], it also receives periodic
//! [`Frame::StatusReport`]s. Peers begin alike, and then exchange packets, which only a node
//! can decode.

mod downgrade;

use crate::announcement::{Announcement, Intent};
use crate::api::{Bump, Lineage, Name, Point, Secret, WatchRequest, WatchResponse};
use crate::bytes::Bytes;
use crate::config::{REQUEST_BYTES_CEILING, REQUEST_BYTES_DEFAULT};
use crate::error::Error;
use crate::id::{ClusterId, Incarnation, Index, NodeId, Process, StartId, Term};
use crate::recovery::{Report, Step};
use crate::request::{Reply, Request, Response, Status, UndoStatus};
use crate::telemetry::bundle::Diagnostics;
use crate::telemetry::node_history::{Cursor, NodeHistory};
use crate::telemetry::{ClientUsage, Load, StatusReport};
use crate::{binary, text};
use raft_kv_consensus::Member;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The highest protocol version that this build speaks.
///
/// All later versions must keep the encoding of [`Hello`], [`Welcome`] and
/// [`Error::VersionMismatch`], and send those frames as [`HANDSHAKE_VERSION`], so that any two
/// builds can [`negotiate`].
pub const VERSION: u8 = 10;

/// The lowest protocol version that this build speaks. Release 0.5 has version 9, and its manual
/// shows a hello with this one.
pub const VERSION_MIN: u8 = 8;

/// The first byte of the frames that no later version has added, and of all packets. It does not
/// rise with [`VERSION_MIN`], or the builds on both sides of an upgrade could not read each other.
pub const BASE_VERSION: u8 = 7;

/// The lowest protocol version with [`Frame::Recover`] and [`Frame::GetOldCopies`].
pub const RECOVERY_VERSION: u8 = 10;

/// The first byte of a hello, a welcome and a goodbye, and the oldest version with this handshake.
pub const HANDSHAKE_VERSION: u8 = 4;

/// Whether a binary message of any version is a hello, a welcome or a goodbye.
pub fn is_handshake(message: &[u8]) -> bool {
    matches!(message, [_] | [_, 0..=2, ..])
}

/// Whether a binary message is a [`Frame::Request`], a [`Frame::Watch`] or a [`Frame::Restore`].
pub fn may_be_large(message: &[u8]) -> bool {
    matches!(message, [_, 4 | 8 | 26, ..])
}

/// The protocol version for a connection whose other side speaks up to `theirs`, or `None` if that
/// is too old. The accepting node applies this to the hello and the dialling side to the welcome,
/// so they agree on the highest version in both ranges.
pub fn negotiate(theirs: u8) -> Option<u8> {
    (theirs >= VERSION_MIN).then_some(theirs.min(VERSION))
}

/// The maximum size of a client's frame in bytes, at a node that admits requests of
/// `request_bytes_max`. That is doubled to allow for JSON escaping, and the rest is overhead.
pub fn client_frame_bytes_max(request_bytes_max: usize) -> usize {
    2 * request_bytes_max.clamp(REQUEST_BYTES_DEFAULT, REQUEST_BYTES_CEILING) + (1 << 20)
}

/// The size of the largest binary frame between a client and any node, in bytes. It fits a window
/// of changes that ends with the largest item and its previous version.
pub const CLIENT_FRAME_BYTES_CEILING: usize = 2 * REQUEST_BYTES_CEILING + (1 << 20);

/// One message on a connection. Variant order is part of the wire format: only append.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Frame {
    /// Opens the handshake.
    Hello(Hello),
    /// Accepts the handshake.
    Welcome(Welcome),
    /// Gives the reason for closing the connection.
    Goodbye(Error),
    /// The place of the packets between peers in the numbering of the frames.
    Peer(PeersOnly),
    /// A client request.
    Request {
        /// Chosen by the client. Must be unique among the connection's requests in flight.
        id: u64,
        /// The request.
        request: Request,
    },
    /// The response to a client request.
    Response {
        /// The request's ID.
        id: u64,
        /// The response.
        response: Response,
    },
    /// Subscribes the client to status reports.
    Observe,
    /// A status report for an observer.
    StatusReport(Box<StatusReport>),
    /// A client's message on the connection's watch stream. The node does the flow control, so a
    /// client sends neither `Acknowledge` nor `Close`.
    Watch(WatchRequest),
    /// The node's message on the connection's watch stream.
    Watched(WatchResponse),
    /// Identifies the client for all its later frames. The response is [`Frame::LoggedIn`].
    LogIn(Credentials),
    /// A token that is valid at every node, or why the log-in failed. After a failure the client is
    /// nobody, whatever its certificate or an earlier log-in proved.
    LoggedIn(Result<Secret, Error>),
    /// Asks the node for its recent events and load.
    GetHistory {
        /// The cursor of an earlier response, to get only what has changed since.
        #[serde(default)]
        since: Option<Cursor>,
    },
    /// The response to [`Frame::GetHistory`].
    History(Box<NodeHistory>),
    /// Asks the node for its settings and measurements.
    GetDiagnostics,
    /// The response to [`Frame::GetDiagnostics`].
    Diagnostics(Box<Diagnostics>),
    /// Asks for a backup. The node responds with [`Frame::BackupChunk`]s, or with a goodbye.
    Backup,
    /// The next piece of a backup file.
    BackupChunk {
        /// The state in the backup.
        point: Point,
        /// The cluster that it comes from.
        lineage: Lineage,
        /// How many bytes follow. 0 in the last chunk.
        remaining_bytes: u64,
        /// The bytes.
        #[serde(with = "text")]
        data: Bytes,
    },
    /// Asks the node what its clients use. It needs the role `root`. [`Frame::GetLoad`] tells more.
    GetClients,
    /// The response to [`Frame::GetClients`]: the heaviest clients, without the consoles.
    Clients(Result<Vec<ClientUsage>, Error>),
    /// Asks the node for its metrics.
    GetMetrics,
    /// The response to [`Frame::GetMetrics`], in the format of `/metrics`.
    Metrics(String),
    /// Asks the node to connect the client to a member, which may be the node itself. The client
    /// must have no request or watch open, and must send nothing until [`Frame::Relayed`] arrives.
    Relay {
        /// The member.
        to: NodeId,
    },
    /// The member's half of a handshake, or why the node cannot reach it. From here on the
    /// connection is the member's, with the same user, and only for the frames that
    /// [can be relayed](Frame::can_be_relayed).
    Relayed(Result<Welcome, String>),
    /// Permits an empty initial member to bootstrap a cluster once, as `raft-kv init` does. Any
    /// other node ignores it. It needs the client certificate of `root`.
    PermitBootstrap,
    /// The response to [`Frame::PermitBootstrap`], with the reason if another initial member is
    /// silent or has data. The node may restart before it can send this.
    BootstrapPermitted(Result<(), String>),
    /// A step of `raft-cli restore`, at an empty node that waits for a cluster. It needs the client
    /// certificate of `root`.
    Restore(RestoreStep),
    /// The response to [`Frame::Restore`], with the reason if the node declines. After a commit,
    /// the node may restart before it can send this.
    RestoreAccepted(Result<(), RestoreRefusal>),
    /// Does as [`Frame::PermitBootstrap`], which a node that knows an archive refuses.
    PermitEmptyBootstrap,
    /// Opens a connection between peers in place of a hello. The response is the other side's
    /// announcement, and ends the connection.
    Announce(Box<Announcement>),
    /// Says that the connection belongs to an operator's console, such as the page. The node then
    /// reports its load apart from that of the same user's other connections. It needs no log-in,
    /// and has no response.
    Console,
    /// Asks the node which clients and prefixes cause its load. It needs the role `root`.
    GetLoad,
    /// The response to [`Frame::GetLoad`].
    Load(Result<Load, Error>),
    /// A step of `raft-cli recover`.
    Recover(Box<Step>),
    /// The response to [`Frame::Recover`], with the reason if the node declines. A backup comes in
    /// [`Frame::BackupChunk`]s instead.
    Recovery(Result<Box<Report>, String>),
    /// Asks which old copies of its data the node has kept. It needs the role `root`.
    GetOldCopies,
    /// Their paths.
    OldCopies(Result<Vec<String>, Error>),
}

/// Has no value, so that no [`Frame::Peer`] can be built or decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeersOnly {}

/// A step of a restore over the network. The client takes each step at all nodes before it begins
/// the next, as in a two-phase commit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreStep {
    /// Asks whether the node would follow this plan. It changes nothing.
    Check(Box<RestorePlan>),
    /// The next piece of a backup file.
    Upload {
        /// Its position in the file, in bytes. 0 begins a new file.
        offset: u64,
        /// Its content.
        data: Bytes,
    },
    /// Repeats the check, and has the node keep the order.
    Prepare(Box<RestoreOrder>),
    /// Makes the node execute the order that it keeps for this cluster. A member of that cluster
    /// that dials the node has the same effect, since it shows that the client has decided.
    Commit(ClusterId),
}

/// The cluster that a restore creates. It is the same for all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePlan {
    /// Its ID.
    pub cluster: ClusterId,
    /// Its members, with unknown incarnations.
    pub members: Vec<Member>,
    /// How to raise the revision.
    pub bump: Bump,
    /// Whether the new cluster replaces the source.
    pub intent: Intent,
    /// The cluster that the backup was made from, or 0 if that is not known.
    pub source: ClusterId,
    /// The addresses of that cluster's members at the time.
    pub source_members: Vec<String>,
    /// The addresses of the initial members that the operator has given up.
    pub abandoned: Vec<String>,
    /// The free disk space that each node needs for the uploaded file and for the result, in bytes.
    pub needed_bytes: u64,
}

/// How to restore an uploaded file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOrder {
    /// The SHA-256 at the end of the file.
    pub checksum: Bytes,
    /// The cluster to create from it.
    pub plan: RestorePlan,
}

/// Why a node declines a step of a restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestoreRefusal {
    /// The obstacle may pass by itself. The text is a clause that describes it.
    NotYet(String),
    /// These nodes, given by ID and address, have data that the restore would discard.
    HasData(Vec<(NodeId, String)>),
    /// The plan cannot work. The text says why, and what to do.
    Impossible(String),
}

/// What a client logs in with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Credentials {
    /// A user's password.
    Password {
        /// The user's name.
        user: Name,
        /// The password.
        password: Secret,
    },
    /// The token of an earlier log-in.
    Token(Secret),
    /// Logs in as `root`. The node's data directory must have a file whose name is `recover-` and
    /// this secret's SHA-256 in hexadecimal.
    DataDirectory(Secret),
}

/// The dialling side's half of the handshake. Between peers, both sides send one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub struct Hello {
    /// The highest protocol version that the sender speaks.
    pub version: u8,
    /// The expected cluster. A client may omit it.
    pub cluster: Option<ClusterId>,
    /// The sending node's identity, or `None` for a client.
    pub peer: Option<PeerId>,
}

/// Introduces the process of a node to a peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerId {
    /// The sending node.
    pub node: NodeId,
    /// The node that it expects to reach.
    pub to: NodeId,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// Which start of that incarnation the sender is.
    pub start: StartId,
    /// The `host:port` that the sender advertises.
    pub address: String,
    /// Whether the sender accepts peers only with TLS. It is shown in lists of the members.
    pub requires_tls: bool,
    /// The highest cluster version whose commands the sender can apply.
    pub cluster_version_max: u32,
    /// The sender's capacity in bytes, or `None` in a probe.
    #[serde(default)]
    pub capacity_bytes: Option<u64>,
}

impl PeerId {
    /// The sending process.
    pub fn process(&self) -> Process {
        Process { incarnation: self.incarnation, start: self.start }
    }

    /// Whether the sender is about to start, and only asks whether it would be accepted.
    pub fn is_probe(&self) -> bool {
        self.capacity_bytes.is_none()
    }
}

/// The accepting node's half of the handshake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The protocol version of the connection; see [`negotiate`].
    pub version: u8,
    /// The node's cluster.
    pub cluster: ClusterId,
    /// The node's ID.
    pub node: NodeId,
    /// Its incarnation, or [`Incarnation::UNKNOWN`] if a hold has stopped it. A client must not
    /// take the cluster of such a node for its own, because that may have been replaced.
    pub incarnation: Incarnation,
    /// Its term.
    pub term: Term,
    /// The current leader, if known.
    pub leader: Option<NodeId>,
    /// The highest index it knows to be committed. A new session uses this as its `opened`.
    pub commit_index: Index,
}

/// Why a binary frame cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DecodeError {
    /// The message is empty.
    Empty,
    /// The frame has this unsupported protocol version.
    Version(u8),
    /// The body is truncated or invalid.
    Malformed,
    /// Extra bytes follow the frame.
    Trailing,
    /// The checksum of a packet does not match.
    Corrupt,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => write!(f, "an empty frame"),
            Self::Version(have) => {
                write!(f, "an unexpected frame of version {have} instead of {VERSION}")
            }
            Self::Malformed => write!(f, "a malformed frame"),
            Self::Trailing => write!(f, "a frame with trailing bytes"),
            Self::Corrupt => write!(f, "a packet that the network has corrupted"),
        }
    }
}

impl std::error::Error for DecodeError {}

impl Frame {
    /// The lowest protocol version that has this frame, and the first byte of its binary encoding.
    pub fn version(&self) -> u8 {
        match self {
            Self::Hello(_) | Self::Welcome(_) | Self::Goodbye(_) => HANDSHAKE_VERSION,
            Self::Announce(_) | Self::Restore(_) => 8,
            Self::Recover(_) | Self::Recovery(_) => RECOVERY_VERSION,
            Self::GetOldCopies | Self::OldCopies(_) => RECOVERY_VERSION,
            Self::Console | Self::GetLoad | Self::Load(_) => 9,
            Self::Diagnostics(diagnostics) if !diagnostics.foreign_nodes.is_empty() => 8,
            _ if self.undo_status().is_some() => 9,
            _ => BASE_VERSION,
        }
    }

    /// The part of the frame's status that follows the rest of its binary encoding, if any.
    fn undo_status(&self) -> Option<&UndoStatus> {
        match self {
            Self::Response { response: Ok(Reply::Status(status)), .. } => status.undo.as_ref(),
            Self::StatusReport(report) => report.status.undo.as_ref(),
            _ => None,
        }
    }

    fn status_mut(&mut self) -> Option<&mut Status> {
        match self {
            Self::Response { response: Ok(Reply::Status(status)), .. } => Some(status),
            Self::StatusReport(report) => Some(&mut report.status),
            _ => None,
        }
    }

    /// Whether a client may send this frame through a relay: those that only one particular node
    /// can answer.
    pub fn can_be_relayed(&self) -> bool {
        match self {
            Self::Request { request: Request::Status | Request::LogExcerpt { .. }, .. } => true,
            Self::Request { request, .. } => request.is_for_leader(),
            Self::Observe
            | Self::GetHistory { .. }
            | Self::GetDiagnostics
            | Self::GetClients
            | Self::Console
            | Self::GetLoad
            | Self::GetOldCopies
            | Self::GetMetrics => true,
            _ => false,
        }
    }

    /// Encodes the frame as a binary message.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = binary::encode_short(self.version(), self);
        if let Some(undo) = self.undo_status() {
            binary::append(undo, &mut bytes);
        }
        bytes
    }

    /// Decodes a binary message. Memory use is proportional to the length of `bytes`.
    ///
    /// # Errors
    ///
    /// If `bytes` are not exactly one frame of a version that this build speaks.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (version, body) = bytes.split_first().ok_or(DecodeError::Empty)?;
        let is_common = *version == HANDSHAKE_VERSION && is_handshake(bytes);
        if !is_common && !(BASE_VERSION..=VERSION).contains(version) {
            return Err(DecodeError::Version(*version));
        }
        let mut decoded = postcard::take_from_bytes::<Self>(body);
        if *version >= 9
            && let Ok((frame, rest)) = &mut decoded
            && let Some(status) = frame.status_mut()
        {
            let (undo, later) = binary::take(rest).ok_or(DecodeError::Malformed)?;
            (status.undo, *rest) = (Some(undo), later);
        }
        match decoded {
            Ok((frame, _)) if frame.version() != *version => Err(DecodeError::Malformed),
            Ok((frame, [])) => Ok(frame),
            Ok(_) => Err(DecodeError::Trailing),
            Err(_) => Err(DecodeError::Malformed),
        }
    }
}
