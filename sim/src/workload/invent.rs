//! What the clients of a test run ask for: operations drawn from the seed.

use super::{Workload, key};
use crate::linearizability::Call;
use raft_core::bytes::Bytes;
use raft_core::kv::command::Condition;

impl Workload {
    /// What a client likes to do next.
    pub(super) fn invent(&mut self, client: usize) -> Option<(Bytes, Call)> {
        if client == 0 || self.ending {
            return None;
        }
        let random = &mut self.random;
        let key = key(random.between(1, self.options.keys));
        if random.chance(self.options.read_ppm) {
            return Some((key, Call::Get));
        }
        let value = |number: u64, bytes: u64| {
            let mut value = format!("{number}").into_bytes();
            value.resize(value.len().max(bytes as usize), b'.');
            Bytes::from(value)
        };
        // Values are unlike each other, so that a read says which write it saw.
        let number = self.history.len() as u64;
        let condition = if !random.chance(self.options.condition_ppm) {
            Condition::Any
        } else {
            let seen = self.clients[client].seen.as_ref().filter(|seen| seen.key == key);
            match (random.below(3), seen) {
                (0, _) | (_, None) => Condition::Absent,
                (1, Some(seen)) => Condition::Revision(seen.modified),
                (_, Some(seen)) => Condition::Value(seen.value.clone().unwrap_or_default()),
            }
        };
        if random.chance(self.options.delete_ppm) {
            return Some((key, Call::Delete { condition }));
        }
        let bytes = random.between(0, self.options.value_bytes_max);
        Some((key, Call::Set { value: value(number, bytes), condition }))
    }
}
