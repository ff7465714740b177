//! A pending request explains why it is waiting.

use crate::view::fixture::*;
use raft_kv_sim::Packet;
use raft_kv_testbed::sweep;
use raft_web::simulation::run::Run;
use raft_web::view::scene::{Request, Scene};
use std::time::Duration;

fn request(run: &Run) -> Request {
    scene(run).current_request().unwrap().clone()
}

fn has_succeeded(scene: &Scene) -> bool {
    scene.requests[0].succeeded == Some(true)
}

#[test]
fn healthy_write_reports_each_stage_and_never_stalls() {
    let mut run = three("ask-2 set-x-1");
    let mut stages = Vec::new();
    until(&mut run, |scene| {
        assert!(!scene.requests[0].stalled, "{:?}", scene.requests);
        stages.push(scene.requests[0].status.clone());
        has_succeeded(scene)
    });
    assert_contains(&stages.pop().unwrap(), "OK, revision 2");
    stages.retain(|stage| stage != "Processing" && stage != "Applying on node 2");
    stages.dedup();
    let expected = [
        "Sending to node 2",
        "Forwarding to node 1",
        "Stored on 0 of 3 nodes; needs 2",
        "Stored on 1 of 3 nodes; needs 2",
        "Leader needs more acks",
        "Response on its way",
    ];
    assert_eq!(stages, expected);
    assert_eq!((&*request(&run).label, request(&run).reason), ("x = 1", None));
}

#[test]
fn write_forwarded_into_a_partition_is_explained_and_completes_after_heal() {
    let mut run = open("seed=42.nodes=5", 6_000_000);
    press(&mut run, None, "Partition");
    play(&mut run, "set-x-1 0.7");
    assert_eq!(request(&run).status, "Node 1 cannot reach node 4");
    assert_eq!(
        request(&run).reason.unwrap(),
        "Lost: the write that node 1 forwarded to leader 4. Node 1 cannot reach node 4. \
         The client times out in 8 s, and retries. (700 ms so far)"
    );
    assert_contains(&headline(&run), "The request is waiting: node 1 cannot reach node 4.");
    press(&mut run, None, "Heal");
    play(&mut run, "1.5");
    assert!(has_succeeded(&scene(&run)), "{:?}", request(&run));
}

#[test]
fn requests_complete_soon_after_heal_whenever_it_is_pressed() {
    let mut waits = Vec::new();
    for seed in (0..120).step_by(sweep::size(7, 1)) {
        let mut run = playground(seed, 5);
        until(&mut run, has_converged);
        press(&mut run, None, "Partition");
        let operation = if seed % 3 == 0 { "get-x" } else { "set-x-1" };
        play(&mut run, &format!("{operation} {}", seed as f64 / 25.0));
        press(&mut run, None, "Heal");
        let healed_at = run.sim().now();
        waits.push((until(&mut run, has_succeeded).now - healed_at, seed));
    }
    waits.sort();
    // The slowest cases need an election first. None waits for the client's timeout of 8 s.
    assert!(waits[waits.len() / 2].0 < Duration::from_secs(3), "{waits:?}");
    assert!(waits[waits.len() - 1].0 < Duration::from_secs(7), "{waits:?}");
}

#[test]
fn stalled_request_names_the_fault() {
    for (script, status, reason) in [
        ("crashall set-x-2", "Node was down; retry in", "tried a node that was down"),
        ("ask-1 pause-1 set-x-2 1", "Node 1 is paused", "times out in 7 s"),
        ("ask-1 pause-4 set-x-2 1", "Node 4 is paused", "received the request"),
        ("ask-1 crash-4 set-x-2 1", "Node 4 is down", "node 1 forwarded to leader 4"),
        ("ask-1 split-1 5 set-x-2 0.24", "Node 1 knows no leader", "this attempt has failed"),
        ("ask-1 split-1 set-x-2 0.5 healall", "No reply; retry within 8 s", "Lost: the write"),
        ("ask-1 cut-4-1 set-x-2 1.3", "Node 4 cannot reach node 1", "response from node 4"),
        ("ask-4 split-4-5 set-x-2 1", "Stored on 2 of 5 nodes; needs 3", "Needs 3 to commit"),
        ("ask-4 deafenleader set-x-2 1", "Leader needs more acks", "cannot reach a majority"),
        ("ask-4 full-1 full-2 full-3 set-x-2 0.3", "Stored on", "disks are full"),
        ("ask-4 split-4-5 get-x 1", "Leader 4 has no majority", "confirms its leadership"),
        ("ask-5 split-4-5 get-x 1", "Leader 4 has no majority", "ReadIndex"),
        ("ask-1 split-4-5 get-x 1", "Node 1 cannot reach node 4", "ReadIndex"),
        ("ask-4 pause-4 set-x-2 set-x-3 1", "Node 4 is paused", "received the request"),
    ] {
        let request = request(&five(script));
        assert!(request.stalled && request.status.starts_with(status), "{script}: {request:?}");
        assert_contains(&request.reason.unwrap(), reason);
    }
}

#[test]
fn error_is_shown_until_the_retry() {
    for (script, status) in [
        ("full-1 full-2 full-4 set-x-2", "Disk full; retry in"),
        ("ask-1 split-1 5 set-x-2", "No leader found; retry in"),
        ("ask-4 split-4 set-x-2", "Outcome unknown; retry in"),
    ] {
        until(&mut five(script), |scene| scene.requests[0].status.starts_with(status));
    }
}

#[test]
fn dropped_response_is_reported_and_retried_on_schedule() {
    let mut run = five("ask-4 set-x-2");
    until(&mut run, |scene| scene.requests[0].status == "Response on its way");
    let response =
        run.sim().flights().find(|flight| matches!(flight.packet, Packet::Response { .. }));
    let id = response.unwrap().id;
    play(&mut run, &format!("hold-{id}"));
    assert_eq!(request(&run).status, "Message is held");
    play(&mut run, &format!("drop-{id} 1"));
    assert_eq!(scene(&run).events[0].text, "never receives the response: written as entry 3");
    assert_eq!(request(&run).status, "No reply; retry within 7 s");
    play(&mut run, "6");
    assert!(request(&run).lost);
    play(&mut run, "1");
    assert_contains(&request(&run).reason.unwrap(), "Sent 2 times");
}

#[test]
fn replica_count_includes_crashed_voters_but_not_learners() {
    let mut run = five("slowdisk-2-9000000 slowdisk-3-9000000 slowdisk-5-9000000 ask-4 set-x-2 2");
    for script in ["", "crash-1"] {
        play(&mut run, script);
        assert_contains(&request(&run).status, "Stored on 2 of 5");
        assert_contains(&headline(&run), "Stored on 2 of 5 nodes. Needs 3 to commit.");
    }
    let run = three("restart-4 learn-4 2 crash-2 crash-3 ask-1 set-x-1 1");
    assert_eq!(scene(&run).nodes[3].durable.0, 3);
    assert_contains(&request(&run).status, "Stored on 1 of 3");
}

#[test]
fn client_tries_the_preferred_node_first() {
    let mut run = three("");
    press(&mut run, node(3), "Send requests here");
    play(&mut run, "set-x-1");
    assert_eq!(request(&run).status, "Sending to node 3");
    press(&mut run, node(3), "Send requests here");
    assert_eq!(scene(&run).preferred_node, None);
}

#[test]
fn paused_leader_costs_the_client_at_most_one_timeout() {
    for seed in 0..sweep::size(20, 200) {
        let mut run =
            open(&format!("seed={seed}.nodes=3.do=9000000-pauseleader~9000000-set-x-1"), 0);
        while run.sim().history().iter().all(|write| write.result.is_none()) {
            assert!(run.step() && run.steps() < 20_000, "seed {seed}");
        }
        let mut events = run.record().events().iter();
        let elected_at = events.rfind(|event| event.text.starts_with("becomes leader")).unwrap().at;
        // One timeout, one backoff, and the write itself.
        assert!((run.sim().now() - elected_at).as_secs() <= 12, "seed {seed}");
    }
}

#[test]
fn queued_write_has_a_row_and_its_time_counts_from_the_click() {
    let mut run = five("ask-4 pause-4 set-x-2 set-x-3 1");
    let queued = scene(&run).requests.remove(0);
    assert_eq!((&*queued.label, &*queued.status), ("x = 3", "Queued"));
    assert_contains(&queued.reason.unwrap(), "(1.0 s so far)");
    let clicked_at = run.sim().now().0 - 1_000_000;
    play(&mut run, "resume-4");
    let scene = until(&mut run, has_succeeded);
    let took_ms = (scene.now.0 - clicked_at) / 1_000;
    let expected = format!("({}.{} s)", took_ms / 1_000, took_ms % 1_000 / 100);
    assert_contains(&scene.requests[0].status, &expected);
}

/// Sends a request, such as `get-x`, with the button of the side that has this name.
fn send_from(run: &mut Run, side: &str, request: &str) {
    let clients = scene(run).side_clients.clients;
    let place = clients.iter().find(|client| client.name == side).expect(side).place;
    play(run, &format!("once-{place}-{request}"));
}

fn advises(scene: &Scene, text: &str) -> bool {
    scene.side_clients.advice.as_ref().is_some_and(|advice| advice.contains(text))
}

#[test]
fn following_the_advice_shows_the_entry_of_the_minority_replaced() {
    for seed in 0..sweep::size(14, 200) {
        let mut run = varied_playground(seed, 3 + seed % 3);
        until(&mut run, has_converged);
        press(&mut run, None, "Partition");
        assert!(advises(&scene(&run), "Write on both sides"), "seed {seed}");
        play(&mut run, "1");
        send_from(&mut run, "Minority", "set-x-1");
        send_from(&mut run, "Majority", "set-x-2");
        until(&mut run, |scene| advises(scene, "Now heal"));
        press(&mut run, None, "Heal");
        let scene = until(&mut run, |scene| scene.requests[1].status.ends_with("was replaced"));
        assert_eq!(scene.current_request(), Some(&scene.requests[1]), "seed {seed}");
        play(&mut run, "10 get-x");
        let scene = until(&mut run, has_succeeded);
        assert_contains(&scene.requests[0].status, "Returned 2");
    }
}

#[test]
fn only_the_majority_serves_a_read() {
    let mut run = five("split-4-5");
    send_from(&mut run, "Minority", "get-x");
    send_from(&mut run, "Majority", "get-x");
    assert_eq!(scene(&run).requests[0].status, "Node 1’s side has no leader");
    play(&mut run, "12");
    let requests = scene(&run).requests;
    assert_contains(&requests[0].status, "Returned 1");
    assert_eq!(requests[1].succeeded, Some(false), "{requests:?}");
}

#[test]
fn user_who_is_too_late_for_the_minority_can_rewind() {
    let mut run = five("split-4-5 10");
    let sides = scene(&run).side_clients;
    assert_contains(&sides.advice.unwrap(), "Node 4 has stepped down");
    run.seek(sides.rewind_to.unwrap());
    assert!(advises(&scene(&run), "Write on both sides"));
}

#[test]
fn user_whose_minority_has_no_leader_is_told_to_try_again() {
    assert!(advises(&scene(&five("split-1-2 1")), "partition again once a node leads"));
}

#[test]
fn many_unconfirmed_writes_pass_the_checks() {
    let mut run = five("split-4-5");
    (0..30).for_each(|value| send_from(&mut run, "Minority", &format!("set-x-a{value}")));
    play(&mut run, "10 healall 5 set-x-2 get-x 5");
    assert_contains(&request(&run).status, "Returned 2");
    assert_eq!(run.sim().violation(), None);
}
