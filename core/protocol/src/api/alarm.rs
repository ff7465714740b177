//! Alarms, which an administrator raises to stop writes, as in etcd.
//!
//! They are replicated, and last until they are disarmed. A full store and a diverged node need no
//! alarm to protect the data, so the cluster itself raises only [`AlarmKind::LostWrites`].

use crate::error::AlarmKind;
use crate::id::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The most alarms of one kind. Every status lists them all.
pub const ALARMS_MAX: usize = 32;

/// An alarm. It applies to the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Alarm {
    /// Which writes it stops.
    pub kind: AlarmKind,
    /// The node that it is about, which need not be a member.
    pub node: NodeId,
}

impl Alarm {
    /// Whether it stops any writes.
    pub fn stops_writes(&self) -> bool {
        self.kind != AlarmKind::LostWrites
    }
}

impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} for node {}", self.kind, self.node)
    }
}
