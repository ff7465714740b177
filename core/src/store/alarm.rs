//! Alarms that an administrator raises to stop writes, as in etcd.
//!
//! They are replicated, and last until they are disarmed. A full store and a diverged node need no
//! alarm to protect the data, so the cluster never raises one by itself.

pub use crate::error::AlarmKind;

use crate::id::NodeId;
use crate::store::Store;
use crate::store::command::Write;
use crate::store::failure::Failure;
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

impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} for node {}", self.kind, self.node)
    }
}

impl Store {
    /// The raised alarms, by kind and then by node.
    pub fn alarms(&self) -> impl Iterator<Item = Alarm> {
        self.alarms.iter().copied()
    }

    /// Fails if an alarm stops `write`.
    pub(crate) fn check_alarms(&self, write: &Write) -> Result<(), Failure> {
        let stops = |kind: &AlarmKind| match write {
            Write::Txn(_)
            | Write::Compact { .. }
            | Write::Purge
            | Write::Revoke { .. }
            | Write::RevokeOwned(_) => *kind == AlarmKind::Corrupt || write.can_put(),
            Write::Grant { .. } => true,
            _ => false,
        };
        // The first alarm is of the strictest kind.
        let kind = self.alarms.first().map(|alarm| alarm.kind).filter(stops);
        kind.map_or(Ok(()), |kind| Err(Failure::Alarm(kind)))
    }

    pub(super) fn raise(&mut self, alarm: Alarm) -> Result<(), Failure> {
        if self.alarms().filter(|it| it.kind == alarm.kind && *it != alarm).count() >= ALARMS_MAX {
            return Err(Failure::Alarm(alarm.kind));
        }
        self.alarms.insert(alarm);
        Ok(())
    }
}
