//! What messages say.

use super::*;

/// Asserts that messages come to say all of this, in this order.
pub(crate) fn messages_say(mut run: Run, sentences: &[&str]) {
    for sentence in sentences {
        let is_said = |_| {
            run.step();
            let says = |flight: &Flight| fact(&run, Selection::Message(flight.id), "says").value;
            run.sim().flights().any(|flight| says(flight) == *sentence)
        };
        assert!((0..200).any(is_said), "no message says “{sentence}”");
    }
}

#[test]
fn messages_tell_an_election_and_a_write_in_words() {
    let session = Session::from_link("v1.seed=42.nodes=5.do=5283600-set-x-1");
    let sentences = [
        "Would you vote for me in term 1? My log is empty.",
        "Yes, I would vote for you in term 1.",
        "Will you vote for me in term 1? My log is empty.",
        "Yes, I vote for you in term 1.",
        "Store no-op first.",
        "set x=1 (write 1 of its session)",
        "Store x=1 after entry 1 of term 1. Up to entry 1 all is committed.",
        "Up to entry 2 your log is on my disk.",
        "I lead. Your log should have entry 2 of term 1. Up to entry 2 all is committed.",
    ];
    messages_say(Run::new(session.expect("a good link")), &sentences);
}

#[test]
fn messages_say_why_a_vote_or_an_entry_is_refused() {
    let run = after(&[("crash-1", 0), ("set-x-2", 3), ("crash-4", 0), ("restart-1", 0)]);
    let sentences = [
        "Will you vote for me in term 2? My log ends with entry 3 of term 1.",
        "No, I voted for node 3 in this term (§5.2).",
        "I lack your entry 3. Try after entry 2 of term 1.",
        "Store x=2, no-op after entry 2 of term 1. Up to entry 3 all is committed.",
    ];
    messages_say(run, &sentences);
}

#[test]
fn message_shortens_a_long_value() {
    let long = format!("set-x-{}", "7".repeat(100));
    let says = format!("Store x={}... (100 bytes) after entry 2 of term 1.", "7".repeat(24));
    messages_say(after(&[(&long, 0)]), &[&format!("{says} Up to entry 2 all is committed.")]);
}

#[test]
fn answers_to_the_client_say_what_went_wrong() {
    messages_say(after(&[("get-y", 0)]), &["There is no such key."]);
    messages_say(after(&[("create-x-2", 0)]), &["Its condition fails: nothing is done."]);
    let cut_off = |asks| after(&[("ask-4~isolateleader", 0), (asks, 0)]);
    messages_say(cut_off("set-x-2"), &["It may be written or not: ask again."]);
    messages_say(cut_off("get-x"), &["I do not lead: nothing is done."]);
}

#[test]
fn answer_that_is_dropped_is_not_told_as_heard() {
    let mut run = after(&[("set-x-2", 0)]);
    let is_answer = |flight: &&Flight| matches!(flight.packet, Packet::Response { .. });
    let id = (0..200).find_map(|_| {
        run.step();
        run.sim().flights().find(is_answer).map(|flight| flight.id)
    });
    let drop = format!("drop-{}", id.expect("it is answered"));
    session::read_commands(&drop).expect("a command").into_iter().for_each(|it| run.act(it));
    run.seek_time(run.sim().now() + Duration::from_secs(1));
    let story = build::scene(&run, &VIEW).story;
    let told = story.iter().find(|told| told.by == "client").expect("of the answer");
    assert_eq!(told.says, "answer lost on its way: written as entry 3");
}

#[test]
fn answers_to_the_client_name_the_entry() {
    messages_say(after(&[("set-y-2", 0)]), &["It is written, as entry 3."]);
    messages_say(after(&[("get-x", 0)]), &["x is 1, since revision 2."]);
}

#[test]
fn vote_that_is_refused_for_the_log_names_the_voters_last_entry() {
    let run = after(&[("crash-1", 0), ("set-x-2", 3), ("crash-4", 0), ("restart-1~fire-1", 0)]);
    messages_say(run, &["No, yours is behind my log, which ends with entry 3 of term 1."]);
}
