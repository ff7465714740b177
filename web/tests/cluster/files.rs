//! Bundles and traces are untrusted: each is either rejected with a message, or shown.

use crate::cluster::support::{
    NOW, failover_events, health_of, node_history, past_of, run, sample, statuses, trace_of,
};
use raft_kv_admin::health::Health;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::telemetry::bundle::{
    BUNDLE_FORMAT, Bundle, ClockOffset, Diagnostics, NodeReport, NodeSettings,
};
use raft_kv_protocol::telemetry::node_history::NodeHistory;
use raft_kv_protocol::time::{Instant, UnixTime};
use raft_web::cluster::fork::Fork;
use raft_web::cluster::model::format::Clock;
use raft_web::cluster::model::load;
use raft_web::cluster::model::replay::Replay;
use raft_web::cluster::model::window::Window;
use raft_web::cluster::panels::charts::Charts;
use raft_web::cluster::panels::{lists, node, nodes, timeline};
use raft_web::cluster::recording::Recording;
use raft_web::cluster::scene;
use raft_web::render::stage;
use raft_web::view::options::ViewOptions;
use std::rc::Rc;
use std::time::Duration;

/// A bundle from two survivors, whose clocks are 5 s ahead.
fn bundle() -> String {
    let settings = NodeSettings { has_tls: true, ..NodeSettings::default() };
    let survivors = statuses(&run("6000000-crash-1", 20)).into_iter().zip(failover_events());
    let nodes = survivors.map(|(status, events)| NodeReport {
        node: status.node,
        status: Some(status),
        diagnostics: Some(Diagnostics { settings: settings.clone(), ..Diagnostics::default() }),
        clock: Some(ClockOffset { ahead_us: 5_000_000, error_us: 0 }),
        history: Some(NodeHistory {
            seconds: vec![sample(20, 5, 10), sample(21, 5, 20)],
            ..node_history(5_000, &events)
        }),
        ..NodeReport::default()
    });
    let (created_at, version, nodes) = (UnixTime(NOW.0), "1".to_owned(), nodes.collect());
    serde_json::to_string(&Bundle { format: BUNDLE_FORMAT, created_at, version, nodes }).unwrap()
}

#[test]
fn bundle_shows_health_and_history_by_its_own_clock() {
    let recording = Recording::parse(&bundle()).unwrap();
    assert_eq!(health_of(&recording).title, "Degraded: cannot lose another node");
    assert_eq!(past_of(&recording.history).incidents[0].at, Instant(10_206_000));
}

#[test]
fn invalid_files_are_rejected_with_the_cause() {
    let trace = trace_of(&run("", 1));
    let line = trace.lines().next().unwrap();
    for (text, cause) in [
        ("\n \n".to_owned(), "no status reports"),
        ("[".repeat(100_000), "Line 1:"),
        (format!("{line}\n\n{{}}\n{line}"), "Line 3:"),
        (bundle()[..500].to_owned(), "bundle cannot be read"),
        (bundle().replace("bundle\":2", "bundle\":3"), "format 3"),
    ] {
        let message = Recording::parse(&text).unwrap_err();
        assert!(message.contains(cause), "{message}");
    }
}

#[test]
fn trace_may_contain_errors_be_appended_to_and_end_abruptly() {
    let trace = trace_of(&run("", 6));
    let whole = Recording::parse(&trace).unwrap();
    let error = r#"{"code":"unreachable","message":"connection refused"}"#;
    let joined = Recording::parse(&format!("{trace}{error}\n{trace}{}", &trace[..99])).unwrap();
    assert!(joined.is_truncated && !whole.is_truncated);
    assert_eq!(joined.end.0, 2 * whole.end.0 + 3_000_000);
}

#[test]
fn trace_tells_silent_nodes_from_a_paused_recorder() {
    let silent_nodes = |times_ms: &[u64]| {
        let lines: String = times_ms.iter().map(|ms| format!("{{\"at\":{ms}000}}\n")).collect();
        let recording = Recording::parse(&(trace_of(&run("", 6)) + &lines)).unwrap();
        let events = past_of(&recording.history).events;
        events.iter().filter(|event| event.text().ends_with("stops reporting")).count()
    };
    assert_eq!(silent_nodes(&[6_500, 7_000, 7_500, 8_000, 8_500]), 3);
    assert_eq!(silent_nodes(&[60_000]), 0);
}

#[test]
fn extreme_numbers_never_panic() {
    let trace = trace_of(&run("", 3));
    let election = trace.lines().skip_while(|line| !line.contains("became_leader"));
    let mut shown = 0;
    for text in [bundle(), election.take(3).collect::<Vec<_>>().join("\n")] {
        for (index, _) in text.match_indices([':', ',', '[']) {
            let (before, after) = text.split_at(index + 1);
            let rest = after.trim_start_matches(|c: char| c.is_ascii_digit());
            if rest.len() == after.len() {
                continue;
            }
            for number in [0, i128::from(i64::MIN), i64::MAX.into(), u64::MAX.into()] {
                if let Ok(recording) = Recording::parse(&format!("{before}{number}{rest}")) {
                    draw_everything(&recording);
                    shown += 1;
                }
            }
        }
    }
    assert!(shown > 500, "only {shown} files were accepted");
}

fn draw_everything(Recording { observer, history, end, .. }: &Recording) {
    let (past, clock) = (Rc::new(past_of(history)), Clock::Elapsed);
    let state = observer.state().unwrap();
    Health::of(&state, UnixTime(end.0));
    Fork::of(&state);
    nodes::rows(&state, history, *end, None);
    node::draw(Some(&state), NodeId(2));
    stage::svg_string(&scene::present(Some(&state), &[], &ViewOptions::DEFAULT));
    let window = Window::ending_at(*end, Duration::from_secs(300));
    let scope = load::Scope { nodes: &[1, 2, 3].map(NodeId), lanes: &past.lanes, only: None };
    let (series, incidents) = (&load::series(history, window, &scope), &past.incidents);
    let (latest, pointer) = (series.last(), Some(0.25));
    Charts { window, clock, series, latest, incidents, node: None, cursor: None, pointer }.draw();
    lists::latest_incident(&past, &Health::unknown("", ""), clock, Some(*end));
    lists::events(&past.events, None, clock);
    for incident in incidents {
        let mut replay = Replay::before(past.clone(), incident);
        for _ in &past.events {
            timeline::draw(&replay, clock, 800.0);
            stage::svg_string(&scene::past(&replay, &ViewOptions::DEFAULT));
            replay.step_forward();
        }
    }
}
