//! How many bytes a change takes in the message of a watch stream.

use raft_kv_protocol::api::{Item, KeyChange};

/// Describes an encoding of changes, as far as their length depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    /// A change counts for its [size](KeyChange::size).
    Plain,
    /// Each number, string, item and change is a field as in protobuf: a tag of one byte, a varint,
    /// and any content. Zeros and empty values are left out.
    Tagged {
        /// What each change takes in addition.
        change_bytes: usize,
    },
}

/// A delete has a field that says so.
const DELETE_BYTES: usize = 2;

impl Framing {
    /// The length of `change`. A cold value is empty in it. `cold_bytes` has the length of the new
    /// value and of the previous one if they are cold, and otherwise 0.
    pub fn length(self, change: &KeyChange, cold_bytes: [usize; 2]) -> usize {
        let Self::Tagged { change_bytes } = self else {
            return change.size() + cold_bytes[0] + cold_bytes[1];
        };
        let items = [&change.item].into_iter().chain(&change.previous).zip(cold_bytes);
        let item_bytes: usize = items.map(|(item, cold)| field(item_length(item, cold))).sum();
        let kind_bytes = if change.item.value.is_some() { 0 } else { DELETE_BYTES };
        field(kind_bytes + item_bytes) + change_bytes
    }
}

fn item_length(item: &Item, cold_bytes: usize) -> usize {
    let lease = item.lease.unwrap_or_default();
    let numbers = [item.create_revision.0, item.mod_revision.0, item.version, lease.0];
    let number_bytes: usize = numbers.into_iter().filter(|number| *number > 0).map(tagged).sum();
    let value_bytes = item.value.as_ref().map_or(0, |value| value.len()) + cold_bytes;
    number_bytes + field(item.key.len()) + if value_bytes > 0 { field(value_bytes) } else { 0 }
}

fn field(content_bytes: usize) -> usize {
    tagged(content_bytes as u64) + content_bytes
}

/// The length of a tag and of `number` as a varint.
fn tagged(number: u64) -> usize {
    2 + (number | 1).ilog2() as usize / 7
}
