//! Checks the responses to changes of the members, the leader and the cluster version, and that
//! every member supports that version.

use crate::checker::access::is_denial;
use crate::checker::responses::Pending;
use crate::checker::{Check, Checker, Property, View, ensure};
use crate::sometimes::{Point, Sometimes};
use raft_kv_consensus::Change;
use raft_kv_protocol::error::{ConfChangeError, Error};
use raft_kv_protocol::id::{EntryId, Index, NodeId};
use raft_kv_protocol::request::{Reply, Request, Response};
use std::collections::BTreeMap;

/// What the operator has done about an upgrade.
#[derive(Clone, Debug, Default)]
pub(super) struct Upgrade {
    /// The highest cluster version that each node's build supports.
    builds: BTreeMap<NodeId, u32>,
    /// The highest version that any request has asked to finalize.
    pub(super) requested: u32,
}

impl Checker {
    /// The committed cluster version.
    pub(crate) fn cluster_version(&self) -> u32 {
        self.reference.model.state(self.committed()).cluster_version
    }

    /// Records that a node runs a build that supports the cluster versions up to `version`.
    pub(crate) fn on_build(&mut self, node: NodeId, version: u32) {
        self.upgrade.builds.insert(node, version);
    }

    /// Checks the cluster version after the entry `id`, which has just been committed.
    pub(super) fn check_cluster_version(&self, id: EntryId, sometimes: &mut Sometimes) -> Check {
        let before = self.reference.model.state(id.index.prev()).cluster_version;
        let version = self.cluster_version();
        if before == 0 || before == version {
            return Ok(());
        }
        sometimes.hit(Point::UpgradeFinalized);
        ensure(version <= self.upgrade.requested, Property::Model, || {
            format!("entry {id} raises the cluster version, although nobody asked for that")
        })?;
        self.configuration(id).members.keys().try_for_each(|node| self.check_build(*node, version))
    }

    fn check_build(&self, node: NodeId, version: u32) -> Check {
        let is_supported = self.upgrade.builds.get(&node).is_none_or(|build| *build >= version);
        ensure(is_supported, Property::Membership, || {
            format!("member {node} does not support the cluster version {version}")
        })
    }

    /// Checks the response to a request that only a leader executes, for an administrator.
    pub(super) fn check_administration(
        &self,
        view: &View<'_>,
        pending: &Pending,
        response: &Response,
        sometimes: &mut Sometimes,
    ) -> Check {
        let Pending { node, caller, request, .. } = pending;
        let facts = || format!("node {node} answers {request:?} of {caller} with {response:?}");
        let is_true = match (request, response) {
            (Request::Read { .. } | Request::Write { .. }, _) => return Ok(()),
            (Request::Status | Request::LogExcerpt { .. }, _) => return Ok(()),
            (Request::Finalize { version }, Ok(_)) => *version <= self.cluster_version(),
            (_, Ok(Reply::Changed(changed))) if let Some(index) = changed.index => {
                let version =
                    self.reference.model.state(index.min(self.committed())).cluster_version;
                changed
                    .after
                    .members
                    .keys()
                    .try_for_each(|node| self.check_build(*node, version))?;
                self.committed_term(index).is_some_and(|term| {
                    self.configuration(EntryId { term, index }).after_joint() == changed.after
                })
            }
            (
                Request::Change { change: Change::Remove(removed), .. },
                Err(Error::OutcomeUnknown),
            ) => {
                let commit = EntryId { term: pending.term, index: view.commit };
                let is_committed = self.committed_term(commit.index) == Some(commit.term)
                    && !self.configuration(commit).after_joint().members.contains_key(removed);
                return ensure(!is_committed, Property::Membership, || {
                    format!("{}, although it has committed that", facts())
                });
            }
            (_, Err(Error::Refused { reason })) => {
                use ConfChangeError::{NotUpgraded, TooOld};
                sometimes.hit_if(matches!(reason, NotUpgraded { .. }), Point::FinalizeRefused);
                sometimes.hit_if(matches!(reason, TooOld { .. }), Point::OldBuildRefused);
                true
            }
            _ => true,
        };
        ensure(is_true, Property::Membership, || {
            format!("{}, but that is not committed", facts())
        })?;
        let verdict = match response {
            Ok(_) => Ok(()),
            Err(error) if is_denial(error) => Err(error.clone()),
            Err(_) => return Ok(()),
        };
        sometimes.hit_if(verdict.is_err(), Point::AdministrationDenied);
        // A leader must respect what it has applied, and what earlier leaders have committed.
        let inherited = self.committed.iter().rposition(|it| it.in_term < pending.term);
        let first = inherited.map_or(0, |position| position as u64 + 1).max(pending.applied.0);
        let is_right = (first..=first.max(view.applied.0)).any(|at| {
            let rules = &self.reference.model.state(Index(at)).rules;
            rules.may_administer(caller).map_err(Error::from) == verdict
        });
        ensure(is_right, Property::Access, || {
            format!("{}, against the permissions from entry {first} on", facts())
        })
    }
}
