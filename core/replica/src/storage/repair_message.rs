//! The messages with which a node asks another for the values that it has lost.

use raft_kv_protocol::bounded;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Index;
use raft_kv_store::Store;
use raft_kv_store::references::ValueName;
use raft_kv_store::values::{CorruptFile, ValueReader};
use serde::{Deserialize, Deserializer, Serialize};

/// The most values in one request.
pub(super) const BATCH_LEN_MAX: usize = 256;

/// A request for the values that a node has lost, or the answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairMessage(pub(crate) Message);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Message {
    Request(Request),
    Copies {
        /// That of the request.
        number: u64,
        /// One element for each of its first names. A node that cannot help now sends none.
        #[serde(deserialize_with = "deserialize_batch")]
        values: Vec<Option<Bytes>>,
        /// Whether the sender is a leader that is ahead of the node, and has a quorum without it.
        may_resync: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    /// Tells the answer from those to earlier requests.
    pub(super) number: u64,
    /// The last entry that the sender has applied.
    pub(super) applied: Index,
    #[serde(deserialize_with = "deserialize_batch")]
    pub(super) names: Vec<ValueName>,
}

fn deserialize_batch<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    bounded::list(deserializer, BATCH_LEN_MAX)
}

impl Request {
    /// The answer of a node that cannot help now.
    pub(crate) fn refusal(&self) -> RepairMessage {
        RepairMessage(Message::Copies {
            number: self.number,
            values: Vec::new(),
            may_resync: false,
        })
    }

    /// Reads the requested values from `store`, until they have `bytes_max`. Blocks. Also returns a
    /// file of this node's own that turns out to be corrupt.
    pub(crate) fn answer(
        &self,
        store: &Store,
        bytes_max: usize,
        may_resync: bool,
    ) -> (RepairMessage, Option<CorruptFile>) {
        let mut values = Vec::new();
        let mut bytes = 0;
        let mut corruption = None;
        let mut reader = ValueReader::default();
        for name in &self.names {
            let read = store.value_named(name).map(|value| store.values().read(value, &mut reader));
            let value = read.transpose().unwrap_or_else(|file| {
                corruption = Some(file);
                None
            });
            bytes += value.as_ref().map_or(0, |value| value.len());
            values.push(value);
            if bytes >= bytes_max {
                break;
            }
        }
        // A node that has lost values itself cannot vouch for the quorum.
        let may_resync = may_resync && corruption.is_none();
        (RepairMessage(Message::Copies { number: self.number, values, may_resync }), corruption)
    }
}
