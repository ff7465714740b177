//! The live logs: when the nodes are asked, and what is shown of a node that does not respond.

use crate::cluster::support::{run, statuses};
use raft_kv_admin::health::Observer;
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::request::{LogExcerpt, Reply, Request};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::Input;
use raft_kv_store::fair::Flow;
use raft_web::cluster::model::logs::LogSampler;
use raft_web::cluster::panels::logs;
use raft_web::simulation::run::Run;
use raft_web::view::options::ViewOptions;
use raft_web::view::scene::logs::Cell;

/// A page that watches a simulated cluster.
struct Viewer {
    run: Run,
    sampler: LogSampler,
    now_ms: f64,
}

impl Viewer {
    fn new(commands: &str) -> Self {
        Self { run: run(commands, 0), sampler: LogSampler::default(), now_ms: 0.0 }
    }

    fn observer(&self) -> Observer {
        let mut observer = Observer::of_statuses();
        statuses(&self.run).into_iter().for_each(|status| observer.add(status));
        observer
    }

    /// Polls at this second of the run, a quarter of a second later by the page's clock. Returns
    /// the number of requests.
    fn tick(&mut self, second: u64) -> usize {
        self.run.seek_time(Instant(second * 1_000_000));
        self.now_ms += 250.0;
        let (observer, mut sent) = (self.observer(), Vec::new());
        self.sampler.poll(&observer.state().unwrap(), self.now_ms, &mut |node, request| {
            sent.push((node, request));
            true
        });
        for (node, request) in &sent {
            self.sampler.add(*node, Some(self.answer(*node, request.clone())));
        }
        sent.len()
    }

    fn answer(&self, id: NodeId, request: Request) -> LogExcerpt {
        let node = self.run.sim().nodes().find(|node| node.id() == id).unwrap();
        let mut replica = node.replica().unwrap().clone();
        let (ticket, flow, caller) = (Ticket(0), Flow::default(), Caller::Anonymous);
        replica.step(Instant(0), Input::Client { ticket, flow, caller, request: request.into() });
        let response = replica.effects().reply.pop();
        let Some((_, Ok(Reply::LogExcerpt(excerpt)))) = response else { panic!("{response:?}") };
        *excerpt
    }

    /// The cells of node 3. An entry that is not known to be committed is in brackets.
    fn third_row(&self) -> String {
        let (observer, options) = (self.observer(), ViewOptions::DEFAULT);
        let scene = logs::scene(observer.state().as_ref(), &self.sampler, &options);
        let cells = scene.logs.rows[2].cells.iter().map(|cell| match cell {
            Cell::Entry { label, committed: true, .. } => label.clone(),
            Cell::Entry { label, .. } => format!("[{label}]"),
            Cell::Behind(last) => format!("←{last}"),
            Cell::Compacted(_) => "⋯".to_owned(),
            Cell::Unknown => "?".to_owned(),
            Cell::Empty => String::new(),
        });
        cells.collect::<Vec<_>>().join(" ").trim_end().to_owned()
    }
}

#[test]
fn nodes_are_asked_only_after_a_change() {
    let mut viewer = Viewer::new("6000000-set-x-1");
    assert_eq!([4, 5, 9, 10].map(|second| viewer.tick(second)), [3, 0, 3, 0]);
    assert_eq!(viewer.third_row(), "no-op set x");
    assert_eq!(logs::remark(&viewer.sampler), "");
}

#[test]
fn dead_node_keeps_what_it_was_seen_or_is_known_to_store_and_then_catches_up() {
    let commands =
        "5000000-set-x-1~8000000-crash-3~8000000-ask-1~9000000-set-y-1~12000000-restart-3";
    let (mut early, mut late) = (Viewer::new(commands), Viewer::new(commands));
    early.tick(4);
    early.tick(11);
    assert_eq!(early.third_row(), "no-op set x");
    late.tick(11);
    assert_eq!(late.third_row(), "no-op set x ? ? ? ? ? ?");
    late.tick(16);
    assert_eq!(late.third_row(), "no-op set x set y");
}

#[test]
fn busy_cluster_is_sampled_once_per_second() {
    let writes = (0..40).map(|n| format!("~{}-set-x-{n}", 5_000_000 + n * 1_000_000));
    let mut viewer =
        Viewer::new(&format!("3000000-ask-1~4500000-crash-3{}", String::from_iter(writes)));
    assert_eq!([4, 25, 30, 35, 40, 50].map(|second| viewer.tick(second)), [3, 2, 0, 0, 0, 2]);
    assert_eq!(logs::remark(&viewer.sampler), "A sample of 20 entries/s");
    assert_eq!(viewer.third_row(), "←1");
}

#[test]
fn upkeep_of_a_lease_is_folded_also_if_the_page_opens_late() {
    let commands = "5000000-set-x-1~6000000-lock-A";
    let mut early = Viewer::new(commands);
    let mut late = Viewer::new(commands);
    for second in 4..=20 {
        early.tick(second);
    }
    for _ in 0..20 {
        late.tick(20);
    }
    let row = early.third_row();
    let count = row.trim_end_matches(']').rsplit_once("leases ×").map(|(_, count)| count);
    let folded = count.and_then(|count| count.parse::<u64>().ok());
    assert!(row.contains("set x") && folded > Some(LogExcerpt::ENTRIES_MAX), "{row}");
    assert_eq!(late.third_row(), row);
    assert_eq!(late.tick(20), 0);
}
