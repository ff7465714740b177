//! The client: what it asks, whom, and what the nodes keep of it.

use super::*;

#[test]
fn request_is_followed_from_the_asking_to_the_answer() {
    let mut run = led(3);
    press_write(&mut run);
    let mut stages: Vec<String> = Vec::new();
    while see(&run, None).requests.first().is_none_or(|request| request.done.is_none()) {
        if let Some(request) = see(&run, None).requests.first() {
            let stage: String =
                request.answer.chars().filter(|letter| !letter.is_ascii_digit()).collect();
            if stages.last() != Some(&stage) {
                stages.push(stage);
            }
        }
        run.step();
    }
    assert_eq!(
        stages,
        [
            "waits for node ",
            "entry  is on  of  disks",
            "entry  is committed, the client has not heard"
        ]
    );
}

#[test]
fn client_asks_the_node_first_that_was_picked_for_it() {
    let mut run = led(3);
    let id = follower(&run);
    press(&mut run, Selection::Node(id), "Ask it first");
    press_write(&mut run);
    assert_eq!(see(&run, None).requests[0].answer, format!("waits for node {id}"));
    press(&mut run, Selection::Node(id), "Ask it first");
    assert_eq!(see(&run, None).asks_first, None);
}

#[test]
fn inside_of_a_node_has_its_store_and_the_newest_write_of_each_client() {
    let mut run = led(3);
    press_write(&mut run);
    let scene =
        until(&mut run, |scene| scene.requests.iter().any(|request| request.done.is_some()));
    let picked = Some(Selection::Node(scene.leader().expect("led").id));
    let inside =
        build::inspector::inside(&run, &ViewOptions { picked, ..VIEW }).expect("it is there");
    let fact = |name| inside.facts.iter().find(|fact| fact.name == name).expect(name).value.clone();
    assert_eq!(fact("store"), "x = 1");
    assert_eq!(fact("session"), "client 1: write 1 was decided by entry 2");
}

#[test]
fn frozen_leader_does_not_keep_the_client_waiting_for_long() {
    let mut waits = Vec::new();
    for seed in 0..200 {
        let link = format!("v1.seed={seed}.nodes=3.do=9000000-pauseleader~9000000-set-x-1");
        let mut run = Run::new(Session::from_link(&link).expect("a link"));
        while run.sim().history().iter().all(|write| write.result.is_none()) {
            assert!(run.step() && run.steps() < 20_000, "{link}");
        }
        let mut told = run.record().events().iter();
        let elected = told.rfind(|told| told.says.starts_with("leads")).expect("a leader").at;
        waits.push(((run.sim().now() - elected).as_secs(), seed));
    }
    // Its patience once, a pause, and the write's own time.
    waits.retain(|(seconds, _)| *seconds > 12);
    assert_eq!(waits, [], "seconds after the election, and seeds");
}

fn press_write(run: &mut Run) {
    let commands = read_commands("set-x-1").expect("a write");
    commands.into_iter().for_each(|command| run.act(command));
}
