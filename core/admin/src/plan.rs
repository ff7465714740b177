//! Takes changes back, as new writes to a live store.
//!
//! A [`Planner`] turns a [`Selection`] into a *plan*: one [`Step`] for each key. A [`Preview`]
//! summarizes the steps, a [`Writer`] executes them, and a [`Rereader`] finds the keys that have
//! changed again afterwards. None of them holds all the steps, so a driver that keeps those in a
//! file can handle any number.
//!
//! A step has the value to put back, so the writer needs no history from before the preview. Its
//! write is conditional on the version that the planner saw, so it replaces nothing that the
//! preview has not shown, and it can be repeated after an interruption.
//!
//! This module knows nothing of the applications whose keys it writes. A driver that does may skip
//! steps, reorder them, and divide them into [layers](Step::pause_ms) before it writes them.

mod deletes;
mod filter;
mod journal;
mod planner;
mod preview;
mod rereader;
mod writer;

pub use deletes::Baseline;
pub use filter::{Filter, Namespace};
pub use journal::{Checkpoint, Journal};
pub use planner::{Goal, Planner, Selection};
pub use preview::Preview;
pub use rereader::{Difference, Rereader};
pub use writer::{BatchId, Instruction, Writer};

use raft_kv_protocol::api::{Item, KeyRange, Op, Range, Stamp, Txn, UNDO_VERSION};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Incarnation, LeaseId, Revision};
use raft_kv_protocol::request::{Request, Status, TxnLimits};
use raft_kv_protocol::time::UnixTime;
use serde::{Deserialize, Serialize};
use std::fmt;

/// A key whose value or lease is not what it should be again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The key.
    #[serde(with = "raft_kv_protocol::text")]
    pub key: Bytes,
    /// The item to put back, if the key existed.
    pub old: Option<Item>,
    /// The current item, if the key exists.
    pub new: Option<Item>,
    /// The revision and the stamp of the last change, if they are known.
    pub last_change: Option<(Revision, Stamp)>,
    /// Whether putting `old` back would also undo a change that was not selected.
    pub is_conflict: bool,
    /// Why the key is left alone, if it is.
    pub skip: Option<Skip>,
    /// Set if this step begins a *layer*. It is then written only after all earlier steps, and
    /// after a pause of this many milliseconds, in which watchers can catch up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_ms: Option<u32>,
}

/// What a plan does to a key, in the order of a preview: what destroys the most comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    /// The key is put back in spite of a conflict.
    Overwrite,
    /// The key did not exist, and is deleted.
    Delete,
    /// The key gets its old value and lease back.
    Change,
    /// The key is left alone.
    Skip(Skip),
    /// The key was deleted, and is created again.
    Create,
}

/// Why a key is left alone. It is displayed as a phrase about the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Skip {
    /// See [`Step::is_conflict`].
    Conflict,
    /// It has changed between the preview and its write.
    Changed,
    /// Its old value claims a network address or a port that another key has now.
    AddressTaken,
    /// It belongs to a key whose address is taken, and is useless without that.
    OwnerSkipped,
    /// Its old value and its condition together exceed the limit on a request.
    TooLarge,
    /// Its old value has been purged.
    Purged,
    /// It has or had a lease, so a running program probably owns it.
    Leased,
    /// Its lease has ended. Without the lease, the key would never expire.
    LeaseEnded,
    /// It belongs to a lock or an election. Deleting it would admit a second holder, and creating
    /// it would block all contenders.
    Lock,
}

/// The start of a saved plan. `docs/design/formats.md` specifies the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// Always [`Header::FORMAT`].
    #[serde(rename = "raft_kv_plan")]
    pub format: u32,
    /// The cluster incarnation. The conditions of the steps mean nothing in another cluster.
    pub cluster: Incarnation,
    /// What the plan is for, such as `Undo revision 17`.
    pub title: String,
    /// The number of steps.
    pub steps: u64,
    /// What the preview warns of.
    pub warnings: Vec<String>,
    /// How long to wait after the last write before the keys are read again, in milliseconds.
    pub reread_after_ms: u32,
    /// See [`Selection::includes_taken_addresses`].
    pub includes_taken_addresses: bool,
    /// What the preview has seen. A plan that release 0.4 has saved does not tell.
    #[serde(default)]
    pub baseline: Option<Baseline>,
    /// Whether the keys may not stay unless the programs that manage them are stopped first.
    #[serde(default)]
    pub needs_safe_procedure: bool,
    /// See [`Planner::origin`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<(Revision, UnixTime)>,
}

impl Header {
    /// The version of the file format.
    pub const FORMAT: u32 = 1;

    /// The header of a plan for `selection`, before it has any steps.
    pub fn new(cluster: Incarnation, selection: &Selection) -> Self {
        Self {
            format: Self::FORMAT,
            cluster,
            title: selection.goal.to_string(),
            steps: 0,
            warnings: Vec::new(),
            reread_after_ms: 0,
            includes_taken_addresses: selection.includes_taken_addresses,
            baseline: None,
            needs_safe_procedure: false,
            origin: None,
        }
    }

    /// The baseline for a [`Writer`] at the node with this `status`, if its cluster can compare it.
    pub fn baseline_for(&self, status: &Status) -> Option<Baseline> {
        self.baseline.clone().filter(|_| status.store.cluster_version >= UNDO_VERSION)
    }

    /// Checks that a node belongs to the plan's cluster. A driver asks before each write, because
    /// a connection may have been made anew, and the condition of an absent key holds anywhere.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for another cluster, and [`Error::Unavailable`] for a node without one.
    pub fn check(&self, status: &Status) -> Result<(), Error> {
        let reason = "the plan is for another cluster, or from before a restore; check the \
                      address, or make a new plan";
        match status.configuration.cluster_incarnation {
            cluster if cluster == self.cluster => Ok(()),
            Incarnation::UNKNOWN => Err(Error::Unavailable),
            _ => Err(Error::Invalid { reason: reason.to_owned() }),
        }
    }
}

impl Step {
    /// What the plan does to the key.
    pub fn action(&self) -> Action {
        match (self.skip, &self.old, &self.new) {
            (Some(reason), ..) => Action::Skip(reason),
            _ if self.is_conflict => Action::Overwrite,
            (_, None, _) => Action::Delete,
            (_, _, None) => Action::Create,
            _ => Action::Change,
        }
    }

    /// What has happened to the key, as a participle.
    pub fn cause(&self) -> &'static str {
        match (&self.old, &self.new) {
            (None, _) => "created",
            (_, None) => "deleted",
            _ => "changed",
        }
    }

    /// The step for a file: without the values that it does not write, which may be secrets.
    pub fn stripped(mut self) -> Self {
        let unwritten = self.old.as_mut().filter(|_| self.skip.is_some());
        self.new.iter_mut().chain(unwritten).for_each(|item| item.value = None);
        self
    }

    /// The approximate memory in bytes.
    pub fn size(&self) -> usize {
        let items = self.old.iter().chain(&self.new);
        2 * size_of::<Self>() + self.key.len() + items.map(Item::size).sum::<usize>()
    }

    /// The lease that must still exist for the key to be written.
    fn needed_lease(&self) -> Option<LeaseId> {
        self.old.as_ref().filter(|_| self.skip.is_none())?.lease
    }

    /// What the condition and the write add to the size of a transaction.
    fn txn_bytes(&self) -> u64 {
        let value = self.old.as_ref().and_then(|item| item.value.as_ref());
        (2 * self.key.len() + value.map_or(0, |value| value.len())) as u64
    }
}

/// Whether two versions agree in all that a plan can put back.
fn is_same(one: &Option<Item>, other: &Option<Item>) -> bool {
    // Nothing tells whether two purged values were equal.
    let content = |item: &Item| (item.lease, item.is_purged().then_some(item.mod_revision));
    let [one, other] = [one, other].map(|it| it.as_ref().map(|item| (&item.value, content(item))));
    one == other
}

/// Reads the keys of `steps` without their values, in one transaction.
fn read_revisions<'a>(steps: impl Iterator<Item = &'a Step>) -> Request {
    let read = |step: &Step| {
        Op::Range(Range { keys_only: true, ..Range::new(KeyRange::Key(step.key.clone())) })
    };
    Txn { success: steps.map(read).collect(), ..Txn::default() }.into()
}

/// How full a transaction is.
#[derive(Clone, Copy, Debug, Default)]
struct Load {
    operations: u64,
    bytes: u64,
}

impl Load {
    /// Adds `step`. Returns `false` if it does not fit, and so starts the next transaction.
    fn add(&mut self, step: &Step, limits: TxnLimits) -> bool {
        let bytes = step.txn_bytes();
        let has_room =
            self.operations < limits.operations_max && self.bytes + bytes <= limits.bytes_max;
        let fits = self.operations == 0 || (has_room && step.pause_ms.is_none());
        let before = if fits { *self } else { Self::default() };
        *self = Self { operations: before.operations + 1, bytes: before.bytes + bytes };
        fits
    }
}

impl Action {
    /// The action in one word.
    pub fn name(self) -> &'static str {
        match self {
            Self::Overwrite => "overwrite",
            Self::Delete => "delete",
            Self::Change => "change",
            Self::Skip(Skip::Conflict) => "conflict",
            Self::Skip(_) => "skip",
            Self::Create => "create",
        }
    }
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Conflict => "it has a later change",
            Self::Changed => "it has changed since the preview",
            Self::AddressTaken => "its address or its port is in use",
            Self::OwnerSkipped => "its owner is skipped",
            Self::TooLarge => "its value is too large",
            Self::Purged => "its old value has been purged",
            Self::Leased => "it has or had a lease",
            Self::LeaseEnded => "its lease has ended",
            Self::Lock => "it belongs to a lock or an election",
        })
    }
}

#[cfg(test)]
mod tests;
