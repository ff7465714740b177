//! The cluster version, which makes rolling upgrades safe and reversible.
//!
//! Each [`Write`] belongs to a version of the command set. The log holds the version that every
//! member can apply, and no node accepts a newer command. Members report the highest version they
//! support when they connect. The first leader of a new cluster chooses the highest that they have
//! in common. After that, only [`Request::Finalize`] raises it, so until then every node can go
//! back to its old build. It never goes down.

use crate::state::State;
use raft_kv_consensus::Change;
use raft_kv_protocol::api::{CLUSTER_VERSION_MAX, Settings, Write};
use raft_kv_protocol::error::{ConfChangeError, Error};
use raft_kv_protocol::id::{EntryId, NodeId};
use raft_kv_protocol::request::Request;
use std::collections::BTreeMap;

/// Beyond this many reports, those of nodes that are not members are forgotten.
const REPORTS_MAX: usize = 64;

/// The highest cluster versions that this node and its peers support.
#[derive(Clone, Debug)]
pub(crate) struct Versions {
    own: u32,
    reported: BTreeMap<NodeId, u32>,
    /// This node's last proposal to finalize an upgrade, with its version.
    proposed: (EntryId, u32),
}

impl Default for Versions {
    fn default() -> Self {
        Self { own: CLUSTER_VERSION_MAX, reported: BTreeMap::new(), proposed: Default::default() }
    }
}

impl Versions {
    /// Records the highest cluster version that `node` supports.
    pub(crate) fn record(&mut self, state: &State, node: NodeId, version: u32) {
        if node == state.config.id {
            self.own = version;
        }
        if self.reported.len() >= REPORTS_MAX {
            let members = &state.raft.configuration().members;
            self.reported.retain(|node, _| members.contains_key(node) || *node == state.config.id);
        }
        self.reported.insert(node, version);
    }

    pub(crate) fn is_outdated(&self, state: &State) -> bool {
        state.cluster_version() > self.own
    }

    /// The cluster version that a leader should have in its log. A new cluster does not wait for
    /// the members that have yet to start.
    pub(crate) fn next_cluster_version(&self, state: &State) -> u32 {
        if state.cluster_version() > 0 {
            return state.cluster_version();
        }
        let members = state.raft.configuration().members.keys();
        members.filter_map(|id| self.reported.get(id)).copied().min().unwrap_or(0)
    }

    /// The command that raises the cluster version to `version`, if all members support that.
    pub(crate) fn upgrade(&self, state: &State, version: u32) -> Result<Write, Error> {
        self.check_members(state, version).map_err(|reason| Error::Refused { reason })?;
        Ok(Write::Configure(Settings { cluster_version: version, ..state.store.settings() }))
    }

    pub(crate) fn on_proposed(&mut self, state: &State, id: EntryId, version: u32) {
        self.proposed = (id, version.max(self.required_version(state)));
    }

    /// Checks that all members, including learners, support `required`. A member must be up, since
    /// one that is down may be returning to its old build.
    fn check_members(&self, state: &State, required: u32) -> Result<(), ConfChangeError> {
        state.raft.configuration().members.keys().try_for_each(|&node| {
            match self.reported.get(&node).filter(|_| state.raft.inspect().is_up(node)) {
                None => Err(ConfChangeError::Silent(node)),
                Some(&supported) if supported < required => {
                    Err(ConfChangeError::NotUpgraded { node, supported, required })
                }
                Some(_) => Ok(()),
            }
        })
    }

    /// The version that a new member must support: the cluster's, or one that may yet be committed.
    fn required_version(&self, state: &State) -> u32 {
        let (id, proposed) = self.proposed;
        state.cluster_version().max(if state.applied < id { proposed } else { 0 })
    }

    /// Rejects the admission of a node that is known to be too old.
    pub(crate) fn check(&self, state: &State, request: &Request) -> Result<(), Error> {
        match request {
            Request::Change {
                change: Change::Add { member, .. } | Change::Replace { by: member, .. },
                ..
            } => match (self.reported.get(&member.id), self.required_version(state)) {
                (Some(&supported), required) if supported < required => Err(Error::Refused {
                    reason: ConfChangeError::TooOld { node: member.id, supported, required },
                }),
                // A new leader may have yet to apply an upgrade (seed 83006910).
                (Some(&supported), _)
                    if supported < self.own && state.is_leader() && !state.is_current_leader() =>
                {
                    Err(Error::Overloaded { retry_after_ms: 100 })
                }
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

/// Checks a write of version `needed` in a cluster at `current`. Every build has version 1.
pub(crate) fn check_write(needed: u32, current: u32) -> Result<(), Error> {
    if needed <= current.max(1) {
        return Ok(());
    }
    let reason = format!(
        "this write needs cluster version {needed}, but the cluster is at version {current}; \
         upgrade all members, and run raft-cli upgrade finalize"
    );
    Err(Error::Invalid { reason })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::tests::{encode, restored};
    use raft_kv_protocol::id::{Index, Term};

    fn configure(cluster_version: u32) -> Vec<u8> {
        encode(Write::Configure(Settings { cluster_version, ..Settings::default() }))
    }

    #[test]
    fn outdated_node_stops_before_the_first_unknown_command() {
        let mut replica = restored(vec![configure(CLUSTER_VERSION_MAX + 1), vec![0, 99]], 2);
        assert!(matches!(replica.effects().stop, Some(crate::Stop::Outdated { .. })));
        assert_eq!(replica.state.applied, EntryId { term: Term(1), index: Index(1) });
    }

    #[test]
    fn settings_that_were_proposed_before_an_upgrade_was_applied_do_not_undo_it() {
        assert_eq!(restored(vec![configure(2), configure(1)], 2).cluster_version(), 2);
    }

    #[test]
    fn write_above_the_cluster_version_is_rejected() {
        for (needed, current, is_accepted) in
            [(1, 0, true), (2, 0, false), (2, 2, true), (3, 2, false)]
        {
            assert_eq!(check_write(needed, current).is_ok(), is_accepted, "{needed} in {current}");
        }
    }
}
