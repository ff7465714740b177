//! Shares a few slots for jobs between tenants.
//!
//! A job cannot be interrupted, and one that reads files can take long. Fair turns alone would let
//! one tenant fill every slot, so the last one is kept for a tenant that has none.

use crate::fair::Flow;

/// The running jobs, each with a key and the flow that pays for it.
#[derive(Clone, Debug)]
pub struct Slots<K>(Vec<(K, Flow)>);

impl<K> Default for Slots<K> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<K: Copy + Eq> Slots<K> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `key` has a slot.
    pub fn contains(&self, key: K) -> bool {
        self.0.iter().any(|(running, _)| *running == key)
    }

    /// Whether `tenant` may start a job, if at most `jobs_max` may run.
    pub fn has_room(&self, tenant: u64, jobs_max: usize) -> bool {
        match jobs_max.saturating_sub(self.0.len()) {
            0 => false,
            1 => self.0.iter().all(|(_, flow)| flow.tenant != tenant),
            _ => true,
        }
    }

    /// Gives a slot to `key`, which belongs to `flow`.
    pub fn take(&mut self, key: K, flow: Flow) {
        self.0.push((key, flow));
    }

    /// Frees the slot of the job with this `key`, and returns its flow.
    pub fn release(&mut self, key: K) -> Option<Flow> {
        let position = self.0.iter().position(|(running, _)| *running == key)?;
        Some(self.0.swap_remove(position).1)
    }
}
