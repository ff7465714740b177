//! Finds the versions that refer to [large values](crate::values), to verify and repair those.

use crate::collections::key::Key;
use crate::store::Store;
use crate::store::budget::WorkBudget;
use crate::store::version::{Position, Version};
use crate::values::{CorruptFile, Handle, Value, ValueReader};
use raft_kv_protocol::order::Order as _;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// Names a value in the same way on all nodes: by a version that has it. Its number cannot do that,
/// because it is local to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueName {
    pub key: Key,
    pub position: Position,
}

/// A large value of this node, with its name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedValue {
    pub name: ValueName,
    pub handle: Handle,
}

impl Store {
    /// Reads every large value that a version refers to, unless it is in memory. Blocks.
    ///
    /// # Errors
    ///
    /// One of them is in a corrupt file.
    pub fn verify_values(&self) -> Result<(), CorruptFile> {
        self.values.verify(self.mvcc.references())
    }

    /// Checks the counts of the value files against a walk over all keys, right after the store has
    /// [written](Store::write_files) its files or was loaded. Returns the length of the values in
    /// them that the counts show to be unneeded.
    ///
    /// # Errors
    ///
    /// The number of a file whose count is wrong.
    #[doc(hidden)]
    pub fn audit_value_files(&self) -> Result<u64, u64> {
        self.values.audit(self.mvcc.current_references())
    }

    /// Names the live values that `is_selected` holds for, in the order of their numbers.
    fn name_values(&self, is_selected: impl Fn(Handle) -> bool) -> Vec<NamedValue> {
        let mut found: Vec<(Handle, Version<'_>)> = Vec::new();
        for version in self.mvcc.versions() {
            let handle = version.handle().filter(|handle| is_selected(*handle));
            found.extend(handle.map(|handle| (handle, version)));
        }
        // Of the versions that share a value, the other nodes keep the newest the longest.
        found.order_by(|(handle, version)| (handle.id, Reverse(version.position)));
        found.dedup_by_key(|(handle, _)| handle.id);
        let name = |(handle, version): (Handle, Version<'_>)| {
            let name = ValueName { key: version.key.to_key(), position: version.position };
            NamedValue { name, handle }
        };
        found.into_iter().map(name).collect()
    }

    /// The value with this name, if the store still has its version.
    ///
    /// A version that awaits the garbage collection does not count. Its file may be gone already,
    /// and reading it would look like corruption (seed 1093).
    pub fn value_named(&self, ValueName { key, position }: &ValueName) -> Option<&Value> {
        let floor = self.mvcc.floor();
        let version = if position.revision >= floor
            && let Some(change) = self.mvcc.history().get(*position)
        {
            change.new
        } else {
            let newest = self.mvcc.newest(key.as_bytes())?;
            let unlimited = &mut WorkBudget::new(usize::MAX);
            let at = position.next().max(Position::after(floor));
            self.mvcc.version_at(newest, at, unlimited).ok()??
        };
        let is_named = version.position == *position && *version.key == *key.as_bytes();
        version.data.value.as_ref().filter(|_| is_named)
    }
}

/// Reads every live value that belongs in `file`, and returns those that are lost. Blocks.
pub fn lost_values(store: &Store, file: u64) -> Vec<NamedValue> {
    let mut reader = ValueReader::default();
    let mut named = store.name_values(|handle| store.values.files().is_in(handle, file));
    named.retain(|value| store.values.is_lost(value.handle, &mut reader));
    named
}
