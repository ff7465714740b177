//! Why a node starts again within its process.

use crate::lifecycle::directory::Record;
use crate::lifecycle::evidence::Answer;
use raft_kv_consensus::Member;
use raft_kv_protocol::id::ClusterId;
use raft_kv_protocol::recovery::Contact;
use raft_kv_protocol::wire::RestoreOrder;

/// Why a node stops its replica and makes a new [`Start`](super::Start), to which the driver passes
/// this. The last three rewrite the data directory in between.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Restart {
    /// These answers have changed what an empty node does. It does not ask again, because its peers
    /// may be restarting at the same moment.
    Decided(Vec<Answer>),
    /// An operator has stated an intent, which the peers must have a chance to contradict.
    Stated,
    /// An operator has stated that this empty initial member has never run before.
    Vote,
    /// The data directory is corrupt for this reason.
    Corrupt(String),
    /// A peer has seen a later start of the data directory, and accepts only a higher count.
    OlderCopy {
        /// Whether the node must be unconfirmed.
        is_doubted: bool,
    },
    /// An entry in the log compares a corrupt value. The node leaves the whole log to the replica,
    /// which can get a copy from another member.
    Repair,
    /// A leader's snapshot does not fit on the disk. A start frees the part that has arrived.
    NoSpace,
    /// The driver restores the backup that a client has uploaded.
    Restore(Box<RestoreOrder>),
    /// The driver sets the data aside, and leaves an empty directory of the contact's cluster with
    /// [`Record::emptied`](super::Record::emptied).
    Empty(Contact),
    /// The driver sets the data aside, and restores what [`survive`](super::survive) makes of it.
    Survive {
        /// The new cluster's ID.
        cluster: ClusterId,
        /// Its members.
        members: Vec<Member>,
        /// The record that the new directory starts with.
        record: Box<Record>,
    },
}
