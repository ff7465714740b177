//! What a backup holds: the state of a cluster at one log entry.

use raft_kv_consensus::Member;
use raft_kv_log::wal::Snapshot;
use raft_kv_protocol::id::{ClusterId, Index, Revision};
use serde::Serialize;
use std::fmt;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The content of a backup file.
#[derive(Clone, Debug, PartialEq)]
pub struct Backup {
    /// How the backup was made.
    pub source: Source,
    /// When it was made, in seconds since 1970, or 0 if that is not known.
    pub created_at: i64,
    /// The cluster that it was made from, or 0 if that is not known.
    pub cluster: ClusterId,
    /// The last entry that was known to be committed. Only an export includes later ones.
    pub committed_index: Index,
    /// The store's revision at that entry.
    pub committed_revision: Revision,
    /// The state.
    pub snapshot: Snapshot,
    /// What an operator must know about its conversion from etcd's format. No file stores this.
    pub warnings: Vec<String>,
    /// Those of the warnings that say that a user or a role is left out, or that root is locked
    /// out.
    pub losses: Vec<String>,
    /// Whether it was made by a running node that had no quorum. Only etcd's format can say so.
    pub may_be_stale: bool,
}

/// How a backup was made. The numbers are part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// By a node that had a quorum.
    Cluster = 0,
    /// From the data directory of a stopped node.
    DataDirectory = 1,
    /// From a snapshot in etcd's format.
    Etcd = 2,
}

impl Backup {
    /// A backup, made now, of a state that is entirely committed. It lacks the key for tokens.
    pub fn new(source: Source, cluster: ClusterId, mut snapshot: Snapshot) -> Self {
        snapshot.store.withhold_token_key();
        Self {
            source,
            created_at: OffsetDateTime::now_utc().unix_timestamp(),
            cluster,
            committed_index: snapshot.meta.last.index,
            committed_revision: snapshot.store.revision(),
            snapshot,
            warnings: Vec::new(),
            losses: Vec::new(),
            may_be_stale: false,
        }
    }

    /// Describes the backup.
    pub fn summary(&self) -> Summary {
        let Snapshot { meta, store } = &self.snapshot;
        let created_at = OffsetDateTime::from_unix_timestamp(self.created_at).ok();
        let created_at = created_at.filter(|_| self.created_at != 0);
        let uncommitted = (self.committed_index < meta.last.index).then(|| Uncommitted {
            first_index: self.committed_index.next(),
            last_index: meta.last.index,
            committed_revision: self.committed_revision,
            revision: store.revision(),
        });
        let address = |member: &Member| member.address.escape_debug().to_string();
        let auth = store.auth().to_tables();
        Summary {
            source: self.source,
            created_at: created_at.and_then(|time| time.format(&Rfc3339).ok()),
            cluster: self.cluster,
            members: meta.configuration.members.values().map(address).collect(),
            last_term: meta.last.term.0,
            last_index: meta.last.index,
            revision: store.revision(),
            compact_revision: store.compact_revision(),
            keys: store.len(),
            leases: store.lease_count(),
            store_bytes: store.footprint().data_bytes() as u64,
            users: auth.users.len(),
            roles: auth.roles.len(),
            is_auth_enabled: store.auth().is_enabled(),
            uncommitted,
            may_be_stale: self.may_be_stale,
            warnings: self.warnings.clone(),
        }
    }
}

/// What a backup holds, without keys or values.
#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    /// How the backup was made.
    pub source: Source,
    /// When it was made, as in RFC 3339.
    pub created_at: Option<String>,
    /// The cluster that it was made from.
    pub cluster: ClusterId,
    /// The addresses of that cluster's members. Empty for an import.
    pub members: Vec<String>,
    /// The term of the last included entry.
    pub last_term: u64,
    /// The index of the last included entry.
    pub last_index: Index,
    /// The store's revision.
    pub revision: Revision,
    /// The lowest readable revision, or 0 if the store has never been compacted.
    pub compact_revision: Revision,
    /// The number of keys.
    pub keys: usize,
    /// The number of leases.
    pub leases: usize,
    /// The approximate memory of the keys and their history, in bytes.
    pub store_bytes: u64,
    /// The number of users.
    pub users: usize,
    /// The number of roles.
    pub roles: usize,
    /// Whether authentication is on.
    pub is_auth_enabled: bool,
    /// The included entries that were not known to be committed, if any.
    pub uncommitted: Option<Uncommitted>,
    /// See [`Backup::may_be_stale`].
    pub may_be_stale: bool,
    /// See [`Backup::warnings`].
    pub warnings: Vec<String>,
}

/// The end of a stopped node's log, beyond the commit index that it had recorded.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Uncommitted {
    /// The first of these entries.
    pub first_index: Index,
    /// The last of these entries.
    pub last_index: Index,
    /// The revision before them.
    pub committed_revision: Revision,
    /// The revision after them.
    pub revision: Revision,
}

impl fmt::Display for Uncommitted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first_index, last_index, committed_revision, revision } = self;
        write!(f, "entries {first_index} to {last_index}")?;
        if committed_revision < revision {
            write!(f, " (revisions {} to {revision})", committed_revision.next())
        } else {
            write!(f, " (no key changed)")
        }
    }
}
