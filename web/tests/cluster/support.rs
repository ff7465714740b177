//! Sources of statuses and histories.

use raft_kv_admin::health::Health;
use raft_kv_consensus::Event;
use raft_kv_protocol::id::{Index, NodeId, Term};
use raft_kv_protocol::request::Status;
use raft_kv_protocol::telemetry::node_history::{Latency, NodeEvent, NodeHistory, Record, Sample};
use raft_kv_protocol::time::{Instant, UnixTime};
use raft_web::cluster::model::node_history::NodeHistories;
use raft_web::cluster::model::replay::Past;
use raft_web::cluster::recording::Recording;
use raft_web::simulation::recipe::Recipe;
use raft_web::simulation::run::Run;
use raft_web::simulation::trace;

/// Runs three nodes for `seconds`. Node 1 leads term 1, and `commands` follow in link syntax.
pub(crate) fn run(commands: &str, seconds: u64) -> Run {
    let link = format!("v1.seed=2.nodes=3.do=0-fire-1~{commands}");
    let mut run = Run::new(Recipe::from_link(link.trim_end_matches('~')).unwrap());
    run.seek_time(Instant(seconds * 1_000_000));
    run
}

pub(crate) fn trace_of(run: &Run) -> String {
    trace::write(run.recipe(), run.steps()).0
}

pub(crate) fn record(run: &Run) -> Recording {
    Recording::parse(&trace_of(run)).unwrap()
}

pub(crate) fn health_of(recording: &Recording) -> Health {
    Health::of(&recording.observer.state().unwrap(), UnixTime(NOW.0)).unwrap()
}

/// The past of a cluster of three voters.
pub(crate) fn past_of(history: &NodeHistories) -> Past {
    Past::new(history, &[1, 2, 3].map(NodeId))
}

/// The statuses of the running nodes.
pub(crate) fn statuses(run: &Run) -> Vec<Status> {
    run.sim().nodes().filter_map(|node| Some(node.replica()?.status())).collect()
}

/// The time at which the histories below are requested.
pub(crate) const NOW: Instant = Instant(60_000_000);

/// A history with events at the given milliseconds, on a clock that is `ahead_ms` ahead.
pub(crate) fn node_history(ahead_ms: u64, events: &[(u64, NodeEvent)]) -> NodeHistory {
    let records = (1..).zip(events).map(|(id, (at_ms, event))| {
        let at = UnixTime((at_ms + ahead_ms) * 1_000);
        Record { id, at, last_at: at, count: 1, event: event.clone() }
    });
    let now = UnixTime(NOW.0 + ahead_ms * 1_000);
    NodeHistory { now, events: records.collect(), ..NodeHistory::default() }
}

pub(crate) fn follows(leader: u64, term: u64) -> NodeEvent {
    NodeEvent::Raft(Event::LeaderKnown { leader: NodeId(leader), term: Term(term), behind: 0 })
}

/// The events of nodes 2 and 3 when leader 1 is killed at 10 s, and node 2 succeeds it.
pub(crate) fn failover_events() -> [Vec<(u64, NodeEvent)>; 2] {
    use NodeEvent::{CommitsResumed, LeaderLost, PeerLost, Raft};
    let (old, term) = (NodeId(1), Term(2));
    let grant =
        |pre_vote| Raft(Event::VoteGranted { candidate: NodeId(2), election_term: term, pre_vote });
    let winner = vec![
        (1_000, follows(1, 1)),
        (10_050, PeerLost { node: old }),
        (10_200, LeaderLost { leader: old, term: Term(1), silent_ms: 200 }),
        (10_200, Raft(Event::PreVoteStarted { election_term: term })),
        (10_202, Raft(Event::ElectionStarted { term })),
        (10_206, Raft(Event::BecameLeader { term })),
        (10_212, CommitsResumed { term, paused_ms: 212 }),
    ];
    let voter = vec![
        (1_000, follows(1, 1)),
        (10_201, grant(true)),
        (10_204, grant(false)),
        (10_207, follows(2, 2)),
        (10_260, CommitsResumed { term, paused_ms: 260 }),
    ];
    [winner, voter]
}

pub(crate) fn sample(second: u64, writes: u64, commit_index: u64) -> Sample {
    Sample {
        at: UnixTime(second * 1_000_000),
        duration_ms: 1_000,
        writes,
        fsync: Some(Latency { count: 1, p50_us: writes, p99_us: 2 * writes }),
        commit_index: Index(commit_index),
        limit: Some((raft_kv_protocol::error::Limit::Quota, 1 << 20)),
        ..Sample::default()
    }
}
