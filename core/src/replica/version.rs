//! The cluster version, which makes rolling upgrades safe.
//!
//! Each [`Write`] belongs to a version of the command set. The log holds the version that every
//! member can apply, and no node accepts a newer command. Members report the highest version they
//! support when they connect, and the leader raises the cluster version once all of them support a
//! higher one. It never goes down.

use crate::error::{ConfChangeError, Error};
use crate::id::NodeId;
use crate::raft::membership::Change;
use crate::replica::Replica;
use crate::request::Request;
use crate::store::command::CLUSTER_VERSION_MAX;
use std::collections::BTreeMap;

/// Beyond this many reports, those of nodes that are not members are forgotten.
const REPORTS_MAX: usize = 64;

/// The highest cluster versions that this node and its peers support.
#[derive(Clone, Debug)]
pub(super) struct Versions {
    own: u32,
    reported: BTreeMap<NodeId, u32>,
    /// The highest version that this node has proposed. It may yet be committed.
    proposed: u32,
}

impl Default for Versions {
    fn default() -> Self {
        Self { own: CLUSTER_VERSION_MAX, reported: BTreeMap::new(), proposed: 0 }
    }
}

impl Replica {
    /// Records the highest cluster version that `node` supports. The driver calls this whenever a
    /// peer connects, and once for this node itself. A driver that never does keeps the cluster at
    /// its current version.
    pub fn set_supported_version(&mut self, node: NodeId, version: u32) {
        if node == self.config.id {
            self.versions.own = version;
        }
        if self.versions.reported.len() >= REPORTS_MAX {
            let members = &self.raft.configuration().members;
            self.versions
                .reported
                .retain(|node, _| members.contains_key(node) || *node == self.config.id);
        }
        self.versions.reported.insert(node, version);
    }

    /// The cluster version as of the last applied entry.
    pub fn cluster_version(&self) -> u32 {
        self.store.settings().cluster_version
    }

    /// Whether the cluster version is higher than this node supports. It then applies no more
    /// entries, and the driver must stop it.
    pub fn is_outdated(&self) -> bool {
        self.cluster_version() > self.versions.own
    }

    /// The cluster version that a leader should have in its log: the highest that all members,
    /// including learners, are known to support.
    pub(super) fn next_cluster_version(&mut self) -> u32 {
        let Versions { own, reported, proposed } = &mut self.versions;
        let members = self.raft.configuration().members.keys();
        let common = members.map(|id| reported.get(id).copied().unwrap_or(0)).fold(*own, u32::min);
        *proposed = common.max(*proposed);
        common.max(self.store.settings().cluster_version)
    }

    /// Rejects a write that some member may be unable to apply, and the admission of a node that is
    /// known to be too old.
    pub(super) fn check_version(&self, request: &Request) -> Result<(), Error> {
        let current = self.cluster_version();
        match request {
            Request::Write { write, .. } if write.version() > current => Err(Error::Invalid {
                reason: format!(
                    "this write needs cluster version {}, but the cluster is at version \
                     {current}; upgrade all members first",
                    write.version()
                ),
            }),
            Request::Change {
                change: Change::Add { member, .. } | Change::Replace { by: member, .. },
                ..
            } => {
                match (self.versions.reported.get(&member.id), current.max(self.versions.proposed))
                {
                    (Some(&supported), required) if supported < required => Err(Error::Refused {
                        reason: ConfChangeError::TooOld { node: member.id, supported, required },
                    }),
                    _ => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Extensions, Limits, Member, Timing};
    use crate::id::{EntryId, Incarnation, Index, Term, Ticket};
    use crate::raft::HardState;
    use crate::raft::disk::Durable;
    use crate::raft::message::{Entry, Payload};
    use crate::replica::Input;
    use crate::store::auth::Caller;
    use crate::store::command::{Command, Settings, Write};
    use crate::time::{ClusterTime, Instant};

    /// A node that has applied as many of the committed `commands` as it can.
    fn replica(commands: Vec<Vec<u8>>) -> Replica {
        let (id, incarnation) = (NodeId(1), Incarnation(1));
        let config = Config {
            id,
            incarnation,
            initial_members: vec![Member { id, address: "a:1".to_owned(), incarnation }],
            no_duplicates: true,
            seed: 1,
            extensions: Extensions::default(),
            timing: Timing::default(),
            limits: Limits::default(),
        };
        let entry = |command: Vec<u8>| Entry {
            term: Term(1),
            time: ClusterTime(0),
            payload: Payload::Command(command.into()),
        };
        let durable = Durable {
            hard_state: HardState { term: Term(1), ..HardState::default() },
            commit: Index(commands.len() as u64),
            entries: commands.into_iter().map(entry).collect(),
            ..Durable::default()
        };
        let mut replica = Replica::restore(config, durable, Instant(0));
        let _ = replica.effects();
        replica
    }

    fn configure(cluster_version: u32) -> Vec<u8> {
        let write = Write::Configure(Settings { cluster_version, ..Settings::default() });
        Command::new(None, write).encode().to_vec()
    }

    #[test]
    fn outdated_node_stops_before_the_first_unknown_command() {
        let replica = replica(vec![configure(CLUSTER_VERSION_MAX + 1), vec![0, 99]]);
        assert!(replica.is_outdated());
        assert_eq!(replica.applied, EntryId { term: Term(1), index: Index(1) });
    }

    #[test]
    fn write_above_the_cluster_version_is_rejected() {
        let write = Write::Grant { id: None, ttl: 5 };
        let mut replica = replica(vec![configure(write.version() - 1)]);
        let request = Request::Write { session: None, write, count_replicas: false };
        replica.step(
            Instant(0),
            Input::Client {
                ticket: Ticket(1),
                flow: Default::default(),
                caller: Caller::Anonymous,
                request,
            },
        );
        let error = replica.effects().reply.remove(0).1.unwrap_err();
        assert!(error.to_string().contains("needs cluster version 1"), "{error}");
    }
}
