//! Keeps a node's reports readable for the clients and peers of an older release.

use crate::raft::{Event, NotReady};
use crate::request::{Reply, Status};
use crate::telemetry::node_history::NodeEvent;
use crate::wire::Frame;

impl Frame {
    /// Removes from a node's frame what the protocol `version` of its connection cannot express.
    /// The other side would fail to decode the whole frame.
    pub fn downgrade(&mut self, version: u8) {
        if version < 9
            && let Some(status) = self.status_mut()
        {
            status.undo = None;
        }
        if version >= 8 {
            return;
        }
        match self {
            Self::Response { response: Ok(Reply::Status(status)), .. } => downgrade_status(status),
            Self::StatusReport(report) => {
                downgrade_status(&mut report.status);
                report.events.retain(is_in_version_7);
            }
            Self::History(history) => history.events.retain(|record| match &record.event {
                NodeEvent::Raft(event) => is_in_version_7(event),
                _ => true,
            }),
            Self::Diagnostics(diagnostics) => diagnostics.foreign_nodes.clear(),
            _ => {}
        }
    }
}

fn downgrade_status(status: &mut Status) {
    status.alarms.retain(|alarm| alarm.stops_writes());
    // An unconfirmed node also reports that it has no leader.
    status.not_ready.retain(|reason| *reason != NotReady::Unconfirmed);
    for reason in &mut status.not_ready {
        if *reason == NotReady::LostWrites {
            *reason = NotReady::Diverged;
        }
    }
}

fn is_in_version_7(event: &Event) -> bool {
    !matches!(event, Event::Confirmed | Event::HoldsLostWrites { .. })
}
