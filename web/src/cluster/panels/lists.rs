//! The summaries of elections, and the list of events.

use crate::cluster::model::elections::Election;
use crate::cluster::model::events::ClusterEvent;
use crate::cluster::model::format::{self, Clock};
use crate::cluster::model::replay::Past;
use crate::render::vnode::VNode;
use raft_core::time::Instant;

/// The maximum number of rows in a list.
const ROWS_MAX: usize = 200;

/// The summary of the latest election. `now` is `None` in a recording.
pub fn latest_election(past: &Past, clock: Clock, now: Option<Instant>) -> Vec<VNode> {
    let heading = |title: &str, note: String| {
        let note = VNode::of("span", "muted").text(note);
        VNode::of("div", "row").child(VNode::new("h2").text(title)).child(note)
    };
    let Some(election) = past.elections.last() else {
        let text = past.events.first().map_or("No history is available.".to_owned(), |first| {
            format!("None since {}, when the history begins.", clock.date_time(first.at))
        });
        return vec![heading("Last failover", String::new()), VNode::new("p").text(text)];
    };
    let mut when = clock.date_time(election.at);
    if let Some(now) = now {
        when += &format!(" · {} ago", format::duration(now - election.at));
    }
    let is_failover = election.old_leader.is_some();
    let pause = pause(election).or((!is_failover).then(|| "No failover since then".to_owned()));
    let replay = VNode::button(format!("replay:{}", past.elections.len() - 1)).class("primary");
    vec![
        heading(if is_failover { "Last failover" } else { "Last election" }, when),
        VNode::of("p", "election-title").text(election.title()),
        VNode::new("p").text(&election.reason),
        VNode::of("div", "row")
            .child(VNode::new("b").text(pause.unwrap_or_default()))
            .child(replay.text("Replay")),
    ]
}

/// The elections, newest first. Each starts a replay.
pub fn elections(elections: &[Election], clock: Clock) -> Vec<VNode> {
    let rows = elections.iter().enumerate().rev().take(ROWS_MAX).map(|(index, election)| {
        let pause = pause(election).map(|text| format!(" {text}.")).unwrap_or_default();
        let button = VNode::button(format!("replay:{index}"))
            .child(VNode::of("span", "muted").text(clock.date_time(election.at)))
            .child(VNode::new("b").text(election.title()))
            .child(VNode::new("span").text(format!("{}{pause}", election.reason)));
        VNode::new("li").key(index as u64).child(button)
    });
    rows.collect()
}

/// The events around a replay's `position`, or else the newest, oldest first.
pub fn events(events: &[ClusterEvent], position: Option<usize>, clock: Clock) -> Vec<VNode> {
    let end = position.map_or(usize::MAX, |position| position + ROWS_MAX / 2).min(events.len());
    let rows = (end.saturating_sub(ROWS_MAX)..end).map(|index| {
        let event = &events[index];
        let time = format!("{}.{:03}", clock.date_time(event.at), event.at.0 / 1_000 % 1_000);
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

fn pause(election: &Election) -> Option<String> {
    election.pause.map(|pause| format!("Writes paused for {}", format::duration(pause)))
}
