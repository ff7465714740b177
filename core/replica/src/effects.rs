//! What a replica asks of its driver.

use crate::health::availability::Availability;
use crate::jobs::Job;
use crate::message::Envelope;
use crate::recall::Recall;
use crate::requests::plain_response::Written;
use crate::requests::read_view::ReadView;
use crate::storage::StorageTask;
use crate::storage::fetches::Fetch;
use raft_kv_consensus::{Compacted, Event, SnapshotMeta};
use raft_kv_log::wal::{DiskWrite, LogRetention, Snapshot};
use raft_kv_protocol::api::WatchResponse;
use raft_kv_protocol::error::Limit;
use raft_kv_protocol::id::{Index, NodeId, Ticket};
use raft_kv_protocol::request::Response;
use raft_kv_store::Store;
use raft_kv_store::values::CorruptFile;

/// Work for the driver. The fields can be handled in any order, unless their descriptions say
/// otherwise; see the [driver contract](crate).
#[derive(Clone, Debug, Default, PartialEq)]
#[must_use]
pub struct Effects {
    /// A write to make durable, in order, and then report with
    /// [`Input::Persisted`](crate::Input::Persisted).
    pub write: Option<DiskWrite>,
    /// A leader's snapshot that is now on disk. The driver reads it, after it has freed what was
    /// [dropped](Effects::dropped), and steps
    /// [`Input::SnapshotLoaded`](crate::Input::SnapshotLoaded).
    pub load: Option<Box<SnapshotMeta>>,
    /// Messages to send. They may be lost, reordered and, unless
    /// [`Config::no_duplicates`](crate::Config::no_duplicates) is set, duplicated.
    pub send: Vec<Envelope>,
    /// Responses to client requests.
    pub reply: Vec<(Ticket, Response)>,
    /// Further responses, which the driver builds on any thread, or with
    /// [`Effects::with_all_replies`].
    pub written: Vec<(Ticket, Written)>,
    /// The state for the reads behind each [barrier](crate::Input::Barrier) that has passed. The
    /// driver answers them at once, on any thread, and then [releases](ReadView::release) it.
    pub views: Vec<(Ticket, ReadView)>,
    /// Responses on watch streams. Those of one stream must be delivered in order.
    pub watch: Vec<(Ticket, WatchResponse)>,
    /// Long computations. The driver runs each, on any thread and in any order, and reports its
    /// result with [`Input::JobDone`](crate::Input::JobDone).
    pub jobs: Vec<Job>,
    /// The [tickets](Job::ticket) of earlier jobs whose results nobody needs any more. The driver
    /// should [cancel](Job::run_until) those.
    pub cancelled: Vec<Ticket>,
    /// Work on the checkpoints and the segments. The driver executes it before `write`.
    pub storage: Vec<StorageTask>,
    /// Work on the disk for followers and archivers that lag behind.
    pub fetches: Vec<Fetch>,
    /// What to store for [`Config::recall`](crate::Config::recall). Nothing waits for that, and a
    /// crash may lose it.
    pub recall: Option<Box<Recall>>,
    /// Events for logs, traces and visualization.
    pub events: Vec<Event>,
    /// Large values to free. That can be slow, so a driver with threads does it in the background.
    pub dropped: Vec<Dropped>,
    /// The answers to [`Input::Backup`](crate::Input::Backup), with `None` while the state is being
    /// loaded. The driver must report each backup's progress, and that it has
    /// [dropped](crate::storage::StorageInput::CloneReleased) the clone.
    pub backups: Vec<(Ticket, Option<Box<Snapshot>>)>,
    /// How to keep the log from now on, if that has changed.
    pub upkeep: Option<LogUpkeep>,
    /// What the node can do for its clients from now on, if that has changed.
    pub availability: Option<Availability>,
    /// Whether the driver should step [`Input::Login`](crate::Input::Login) with a new key.
    pub needs_token_key: bool,
    /// Why the node cannot go on. It is repeated for as long as that holds, except in
    /// [urgent](crate::Replica::urgent_effects) effects.
    pub stop: Option<Stop>,
}

impl Effects {
    /// Builds the responses of `written`, and moves them to the start of `reply`.
    pub fn with_all_replies(mut self) -> Self {
        let written = std::mem::take(&mut self.written).into_iter();
        self.reply.splice(..0, written.map(|(ticket, written)| (ticket, written.into_response())));
        self
    }
}

/// What the driver must know to keep the log on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogUpkeep {
    /// The highest index that is committed, and durable at this node.
    pub commit: Index,
    /// Which retired segments to keep for members and archivers.
    pub retention: LogRetention,
    /// Whether any write waits for a checkpoint, a transfer or a backup. The driver should then let
    /// those use the disk without regard for the log's fsyncs.
    pub has_waiting_writes: bool,
}

/// A reason for the driver to stop the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The cluster version is higher than this node supports, so it applies no more entries. The
    /// driver executes no further effects.
    Outdated {
        /// The cluster version.
        required: u32,
    },
    /// The leader refuses this node as too small. The driver executes no further effects.
    TooSmall {
        /// The limit that the node cannot meet.
        limit: Limit,
        /// How many bytes that needs.
        needed_bytes: u64,
    },
    /// A corrupt value keeps this node from applying entries. No member has a copy, and a quorum
    /// does not need this node, so the driver should start it again without data.
    Resync(CorruptFile),
    /// The same at a sole member. The driver must keep the data for a rescue.
    LostValue(CorruptFile),
    /// The node is held, because its history contradicts that of this leader. It has no write that
    /// the leader lacks, so the driver [reports](crate::lifecycle::Event::Stop) this, and the
    /// node starts again without data.
    Outvoted(NodeId),
}

/// A large value that the node no longer needs.
#[derive(Clone, Debug, PartialEq)]
pub enum Dropped {
    /// Entries removed by log compaction.
    Entries(Compacted),
    /// The state of a released snapshot, or a state replaced by the leader's snapshot.
    Store(Box<Store>),
}
