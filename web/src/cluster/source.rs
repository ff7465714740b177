//! Where the Cluster tab gets its data: from running nodes, or from a file.

use super::feed::{self, Feed};
use super::model::format::{self, Clock, LocalDate};
use super::model::node_history::NodeHistories;
use super::recording::Recording;
use raft_kv_admin::health::{ClusterState, Health, Level};
use raft_kv_protocol::time::{Instant, UnixTime};
use std::cell::Cell;
use web_sys::js_sys::Date;

/// A cluster to show.
#[allow(clippy::large_enum_variant, reason = "the page has only one")]
pub(super) enum Source {
    /// A running cluster.
    Live(Feed),
    /// A bundle or a trace.
    File(Recording),
}

impl Source {
    /// The connections, if the cluster is live.
    pub(super) fn feed(&self) -> Option<&Feed> {
        match self {
            Self::Live(feed) => Some(feed),
            Self::File(_) => None,
        }
    }

    /// Whether the source is a trace, which has neither samples nor wall-clock times.
    pub(super) fn is_trace(&self) -> bool {
        matches!(self, Self::File(recording) if recording.is_trace)
    }

    /// The nodes' histories.
    pub(super) fn history(&self) -> &NodeHistories {
        let (Self::Live(Feed { history, .. }) | Self::File(Recording { history, .. })) = self;
        history
    }

    /// The cluster's latest state, if any node has reported.
    pub(super) fn state(&self) -> Option<ClusterState<'_>> {
        let (Self::Live(Feed { observer, .. }) | Self::File(Recording { observer, .. })) = self;
        observer.state()
    }

    /// The content of the banner.
    pub(super) fn health(&self) -> Health {
        let judged = self.state().and_then(|state| {
            let health = Health::of(&state, UnixTime(self.now().0))?;
            let is_final = state.is_settled && health.level != Level::Unknown;
            Some(if state.is_connecting && !is_final { feed::connecting() } else { health })
        });
        judged.unwrap_or_else(|| match self {
            Self::Live(feed) => feed.connection_health(),
            Self::File(_) => Health::unknown(
                "No node responded",
                "Either all nodes were down, or the recorder was cut off from them.",
            ),
        })
    }

    /// A name that tells this cluster from others, even from one with the same addresses.
    pub(super) fn name(&self) -> Option<String> {
        let state = self.state()?;
        let (host, _) = state.members.first()?.address.rsplit_once(':')?;
        let incarnation = state.reference.configuration.cluster_incarnation;
        Some(format!("{} #{:04x}", format::truncate(host), incarnation.0 % 0x1_0000))
    }

    /// The present, or the end of the recording.
    pub(super) fn now(&self) -> Instant {
        match self {
            Self::Live(_) => feed::wall_time(),
            Self::File(recording) => recording.end,
        }
    }

    /// How to display times.
    pub(super) fn clock(&self) -> Clock {
        if self.is_trace() { Clock::Elapsed } else { Clock::Wall(local_date) }
    }
}

thread_local! {
    /// Whether the user has chosen UTC over the browser's time zone.
    pub(super) static USES_UTC: Cell<bool> = const { Cell::new(false) };
}

/// The calendar at `at`, in the time zone that the user has chosen.
pub(super) fn local_date(at: Instant) -> LocalDate {
    let date = Date::new(&(at.0 as f64 / 1_000.0).into());
    if USES_UTC.get() {
        // ECMAScript specifies the format: "Thu, 01 Jan 1970 00:00:00 GMT".
        let text = String::from(date.to_utc_string());
        let day = [8..11, 5..7].map(|part| text.get(part).unwrap_or_default()).join(" ");
        return LocalDate { day, utc_offset_us: 0 };
    }
    // ECMAScript specifies the format: "Thu Jan 01 1970".
    let day = String::from(date.to_date_string()).get(4..10).unwrap_or_default().to_owned();
    LocalDate { day, utc_offset_us: (date.get_timezone_offset() * -60e6) as i64 }
}
