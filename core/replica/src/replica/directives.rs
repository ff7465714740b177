//! Turns the conditions that a driver must act on into effects, so that it need not poll for them.

use crate::Replica;
use crate::effects::{LogUpkeep, Stop};
use crate::health::availability::Availability;
use std::mem::replace;

/// What the driver was last told.
#[derive(Clone, Debug, Default)]
pub(super) struct Directives {
    upkeep: Option<LogUpkeep>,
    availability: Option<Availability>,
}

impl Replica {
    /// Adds what has changed to the effects.
    pub(super) fn direct_driver(&mut self) {
        let upkeep = Some(LogUpkeep {
            commit: self.state.raft.inspect().durable_commit(),
            retention: self.storage.log_retention(&self.state),
            has_waiting_writes: self.holds_writes() || self.speed_check.awaits_checkpoint(),
        });
        if replace(&mut self.directives.upkeep, upkeep) != upkeep {
            self.effects.upkeep = upkeep;
        }
        let availability = Some(self.tracker.current());
        if replace(&mut self.directives.availability, availability) != availability {
            self.effects.availability = availability;
        }
        self.effects.needs_token_key = self.authentication.needs_key();
        self.effects.stop = self.reason_to_stop();
    }

    fn reason_to_stop(&self) -> Option<Stop> {
        if self.versions.is_outdated(&self.state) {
            return Some(Stop::Outdated { required: self.state.cluster_version() });
        }
        if let Some((limit, needed_bytes)) = self.quotas.refused() {
            return Some(Stop::TooSmall { limit, needed_bytes });
        }
        if let Some(leader) = self.witness.as_ref().and_then(|witness| witness.outvoted_by()) {
            return Some(Stop::Outvoted(leader));
        }
        let corruption = self.storage.repairs.must_resync()?;
        let is_sole_member = self.state.raft.configuration().members.len() == 1;
        Some(if is_sole_member { Stop::LostValue(corruption) } else { Stop::Resync(corruption) })
    }
}
