//! Raises [alarms](Alarm), and rejects the writes that they stop.

use crate::store::Store;
use crate::store::failure::Failure;
use raft_kv_protocol::api::{ALARMS_MAX, Alarm, Write};
use raft_kv_protocol::error::AlarmKind;

impl Store {
    /// The raised alarms, by kind and then by node.
    pub fn alarms(&self) -> impl Iterator<Item = Alarm> {
        self.alarms.iter().copied()
    }

    /// Fails if an alarm stops `write`.
    pub fn check_alarms(&self, write: &Write) -> Result<(), Failure> {
        let stops = |kind: &AlarmKind| match write {
            Write::Txn(_)
            | Write::Compact { .. }
            | Write::Purge
            | Write::PurgeKeys(_)
            | Write::Revoke { .. }
            | Write::RevokeOwned(_) => *kind == AlarmKind::Corrupt || write.can_put(),
            Write::Grant { .. } => true,
            _ => false,
        };
        // The first alarm is of the strictest kind.
        let kind = self
            .alarms
            .first()
            .filter(|alarm| alarm.stops_writes())
            .map(|alarm| alarm.kind)
            .filter(stops);
        kind.map_or(Ok(()), |kind| Err(Failure::Alarm(kind)))
    }

    pub(super) fn raise(&mut self, alarm: Alarm) -> Result<(), Failure> {
        if self.alarms().filter(|raised| raised.kind == alarm.kind && *raised != alarm).count()
            >= ALARMS_MAX
        {
            return Err(Failure::Alarm(alarm.kind));
        }
        self.alarms.insert(alarm);
        Ok(())
    }
}
