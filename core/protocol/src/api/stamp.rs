//! The time and the author of a revision.

use crate::api::auth::Name;
use crate::time::UnixTime;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The time and the author of a revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Stamp {
    /// When the leader proposed it, unless that is [unknown](UnixTime::is_unknown). 0 if it comes
    /// from etcd.
    pub time: UnixTime,
    /// `None` for a client with neither a log-in nor a certificate, or if the author is unknown.
    pub author: Option<Arc<Author>>,
}

/// What has caused a revision. Variant order is part of the snapshot format: only append.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Author {
    /// A user or, while authentication is off, the name in a client's certificate.
    User(Name),
    /// The expiry of a lease.
    LeaseExpiry,
}

impl Author {
    /// The name, if the author is a user.
    pub fn name(&self) -> Option<&Name> {
        if let Self::User(name) = self { Some(name) } else { None }
    }
}

impl Stamp {
    /// The approximate encoded size in bytes.
    pub fn size(&self) -> usize {
        12 + if let Some(Author::User(name)) = self.author.as_deref() { name.len() } else { 0 }
    }
}
