//! Answers a client's read with a reply.

use crate::store::Store;
use crate::store::budget::{ReadError, WorkBudget};
use raft_kv_protocol::api::{AuthInfo, AuthQuery, Caller, KeyRange, Read};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::Reply;
use std::time::Duration;

impl Store {
    /// Serves a read from the current state.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`], [`Error::Compacted`], [`Error::FutureRevision`], [`Error::Auth`]
    /// for an unknown user or role, [`Error::TooLarge`] for a list of too many leases,
    /// [`ReadError::OverBudget`], or one that names a corrupt file.
    pub fn read(
        &self,
        read: &Read,
        limits: &Limits,
        budget: &mut WorkBudget,
    ) -> Result<Reply, ReadError> {
        self.read_when_idle(Duration::ZERO, read, limits, budget)
    }

    /// Like [`Store::read`], with the permissions of `caller`, on a node that has applied no
    /// command for the time `idle`. The leases then have that much less left.
    ///
    /// # Errors
    ///
    /// Also [`Error::Auth`] if `caller` may not see the result.
    pub fn read_as(
        &self,
        caller: &Caller,
        idle: Duration,
        read: &Read,
        limits: &Limits,
        budget: &mut WorkBudget,
    ) -> Result<Reply, ReadError> {
        self.authorize_read(caller, read).map_err(Error::from)?;
        let is_limited = |keys: &KeyRange| !self.auth().reaches_undo_history(caller, keys);
        Ok(match read {
            Read::History { key, before } if is_limited(&KeyRange::Key(key.clone())) => {
                Reply::History(self.uncompacted_history(key, *before, limits, budget)?)
            }
            Read::Changes(query) if is_limited(&query.keys) => {
                Reply::Changes(Box::new(self.uncompacted_changes(query, limits, budget)?))
            }
            Read::Auth(AuthQuery::OwnPermissions)
                if let Some(permissions) = self.auth().permissions_of(caller) =>
            {
                Reply::Auth(AuthInfo::Permissions(permissions))
            }
            _ => self.read_when_idle(idle, read, limits, budget)?,
        })
    }

    fn read_when_idle(
        &self,
        idle: Duration,
        read: &Read,
        limits: &Limits,
        budget: &mut WorkBudget,
    ) -> Result<Reply, ReadError> {
        Ok(match read {
            Read::Range(range) => Reply::Range(self.read_range(range, budget)?),
            Read::Txn(txn) => Reply::Txn(self.read_txn(txn, budget)?),
            Read::History { key, before } => {
                Reply::History(self.history(key, *before, limits, budget)?)
            }
            Read::Lease { id, keys } => Reply::Lease(self.lease_info(*id, *keys, idle, budget)?),
            Read::Leases => Reply::Leases(self.lease_list(limits, budget)?),
            Read::LeasePage { owner, after } => {
                Reply::LeasePage(self.lease_page(owner, *after, idle, limits, budget)?)
            }
            Read::LeaseUsage => Reply::LeaseUsage(self.lease_usage(limits, budget)?),
            Read::Hash { revision } => {
                Reply::Hash(self.checksum(revision.unwrap_or(self.revision()), budget)?)
            }
            Read::Auth(query) => Reply::Auth(self.auth().query(query).map_err(Error::from)?),
            Read::Changes(query) => Reply::Changes(Box::new(self.changes(query, limits, budget)?)),
            Read::Usage { prefix, since } => {
                Reply::Usage(Box::new(self.usage(prefix, *since, limits, budget)?))
            }
            Read::Log { .. } => {
                let reason = "a store has no log; send the read to a node".to_owned();
                return Err(Error::Invalid { reason }.into());
            }
        })
    }
}
