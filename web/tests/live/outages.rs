//! What the live view makes of the sightings of simulated nodes, held against what their client can
//! do.

use raft_core::time::Instant;
use raft_web::cluster::live::{Live, TICK};
use raft_web::cluster::trace;
use raft_web::simulation::run::Run;
use raft_web::simulation::session::Session;

/// What can be the matter with node N, in the letters of a link. To restart one that runs does
/// nothing.
const FAULTS: [&str; 5] = ["restart-N", "crash-N", "split-N", "slowdisk-N-60000000", "full-N"];

#[test]
fn outage_is_shown_if_and_only_if_a_write_does_not_get_through_and_no_fault_is_made_up() {
    let mut wrong = Vec::new();
    for number in 0..FAULTS.len().pow(3) {
        let faults = [1, 2, 3].map(|node| {
            let fault = FAULTS[number / FAULTS.len().pow(node - 1) % FAULTS.len()];
            format!("6000000-{}", fault.replace('N', &node.to_string()))
        });
        // The first write may get through before a fault tells.
        let link =
            format!("v1.seed=2.nodes=3.do={}~6000000-set-x-1~20000000-set-x-2", faults.join("~"));
        let mut run = Run::new(Session::from_link(&link).expect("a link"));
        run.seek_time(Instant(45_000_000));
        let is_written = run.sim().history().iter().filter(|it| it.result.is_some()).count() == 2;

        let (text, _) = trace::print(run.session(), run.steps());
        let mut live = Live::of_recording(trace::read(&text).expect("a trace"));
        // A trace ends with the last event. Only if no node runs does silence follow.
        let is_dead = !run.sim().nodes().any(raft_sim::Node::is_up);
        while is_dead && live.end() < run.sim().now() {
            live.pass(live.end() + TICK);
        }
        live.follow();
        let blames_network = live.sentence().contains("network") && !link.contains("split");
        let would_start = live.sentence().contains("start stopped")
            && !link.contains("crash")
            && !link.contains("split");
        if live.has_outage() == is_written || blames_network || would_start {
            wrong.push(format!("{link}: written: {is_written}. {}", live.sentence()));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
