//! The summaries of incidents, and the list of events.

use crate::cluster::model::events::ClusterEvent;
use crate::cluster::model::format::{self, Clock};
use crate::cluster::model::incidents::{Incident, Kind};
use crate::cluster::model::outages::{Downtime, Stop};
use crate::cluster::model::replay::Past;
use crate::render::vnode::VNode;
use raft_kv_admin::health::Health;
use raft_kv_protocol::time::Instant;

/// The maximum number of rows in a list.
const ROWS_MAX: usize = 200;

/// The most downtimes that an outage lists. A node in a crash loop has many.
const DOWNTIMES_MAX: usize = 9;

/// The summary of the latest incident. `now` is `None` in a recording.
pub fn latest_incident(
    past: &Past,
    health: &Health,
    clock: Clock,
    now: Option<Instant>,
) -> Vec<VNode> {
    let heading = |title: &str, note: String| {
        let note = VNode::of("span", "muted").text(note);
        VNode::of("div", "row").child(VNode::new("h2").text(title)).child(note)
    };
    let Some(incident) = past.incidents.last() else {
        let text = past.events.first().map_or("No history is available.".to_owned(), |first| {
            format!("None since {}, when the history begins.", clock.date_time(first.at))
        });
        return vec![heading("Last failover", String::new()), VNode::new("p").text(text)];
    };
    let mut when = clock.date_time(incident.at);
    if let Some(now) = now {
        when += &format!(" · {} ago", format::duration(now - incident.at));
    }
    let is_first = incident.kind == Kind::Election;
    let failing = health.fails_writes().then(|| "Writes are failing".to_owned());
    let writes =
        failing.or(pause(incident)).or(is_first.then(|| "No failover since then".to_owned()));
    let replay = VNode::button(format!("replay:{}", past.incidents.len() - 1)).class("primary");
    vec![
        heading(&format!("Last {}", incident.kind.name()), when),
        VNode::of("p", "incident-title").text(&incident.title),
        VNode::new("ul").children(downtimes(incident, clock).map(|it| VNode::new("li").text(it))),
        VNode::new("p").text(&incident.reason),
        VNode::of("div", "row")
            .child(VNode::new("b").text(writes.unwrap_or_default()))
            .child(replay.text("Replay")),
    ]
}

/// The incidents, newest first. Each starts a replay.
pub fn incidents(incidents: &[Incident], clock: Clock) -> Vec<VNode> {
    let rows = incidents.iter().enumerate().rev().take(ROWS_MAX).map(|(index, incident)| {
        let pause = pause(incident).map(|text| format!(" {text}.")).unwrap_or_default();
        let button = VNode::button(format!("replay:{index}"))
            .child(VNode::of("span", "muted").text(clock.date_time(incident.at)))
            .child(VNode::new("b").text(&incident.title))
            .children(downtimes(incident, clock).map(|it| VNode::new("span").text(it)))
            .child(VNode::new("span").text(format!("{}{pause}", incident.reason)));
        VNode::new("li").key(index as u64).child(button)
    });
    rows.collect()
}

/// The events around a replay's `position`, or else the newest, oldest first.
pub fn events(events: &[ClusterEvent], position: Option<usize>, clock: Clock) -> Vec<VNode> {
    let end = position.map_or(usize::MAX, |position| position + ROWS_MAX / 2).min(events.len());
    let rows = (end.saturating_sub(ROWS_MAX)..end).map(|index| {
        let event = &events[index];
        let time = format!("{}.{:03}", clock.day_and_second(event.at), event.at.0 / 1_000 % 1_000);
        let mut text = event.text();
        if event.count > 1 {
            let count = format::integer(event.count);
            text += &format!(" · {count} times until {}", clock.second(event.last_at));
        }
        let button = VNode::button(format!("event:{index}"))
            .flag("aria-current", position == Some(index + 1))
            // One tab stop is enough, because the arrow keys step through the events.
            .set("tabindex", if position.unwrap_or(end).max(1) == index + 1 { "0" } else { "-1" })
            .child(VNode::of("span", "muted").text(time))
            .child(VNode::new("span").text(text));
        VNode::new("li").key(index as u64).child(button)
    });
    rows.collect()
}

/// A sentence for each node that was down, the latest last.
fn downtimes(incident: &Incident, clock: Clock) -> impl Iterator<Item = String> {
    let latest = &incident.downtimes[incident.downtimes.len().saturating_sub(DOWNTIMES_MAX)..];
    latest.iter().map(move |&Downtime { node, stop, from, until }| {
        let state = match stop {
            Stop::Crash | Stop::Shutdown => "down",
            Stop::LostContact => "out of reach",
            Stop::Stall => "hung",
        };
        let start = clock.second(from);
        match until {
            Some(until) => format!(
                "Node {node} was {state} for {}, from {start} to {}.",
                format::duration(until - from),
                clock.second(until)
            ),
            None => format!("Node {node} has been {state} since {}.", clock.day_and_second(from)),
        }
    })
}

fn pause(incident: &Incident) -> Option<String> {
    incident.pause.map(|pause| format!("Writes paused for {}", format::duration(pause)))
}
