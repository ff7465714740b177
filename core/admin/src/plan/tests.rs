use super::*;
use raft_kv_protocol::api::{
    Caller, Command, Condition, Delete, KeyRange, Op, Outcome, Put, Read, Write,
};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Index;
use raft_kv_protocol::request::Response;
use raft_kv_protocol::time::ClusterTime;
use raft_kv_store::{Store, WorkBudget};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::time::Duration;

const LIMITS: TxnLimits = TxnLimits { operations_max: 4, bytes_max: 40 };

fn apply(store: &mut Store, user: &str, write: Write) -> Result<Outcome, Error> {
    let caller = Caller::User { name: user.into(), password_revision: None };
    store.apply(Index(1), ClusterTime(0), &Command::of(caller, None, write)).1
}

/// Makes one revision for each word: `KEY=VALUE`, `KEY=VALUE@LEASE`, or a prefix to delete.
fn run(store: &mut Store, user: &str, script: &str) {
    for word in script.split(' ') {
        let lease = word.split_once('@').map(|(_, id)| LeaseId(id.parse().unwrap()));
        lease.inspect(|_| drop(apply(store, user, Write::Grant { id: lease, ttl: 60 })));
        let txn = match word.split_once('=') {
            Some((key, it)) => Condition::Any.put(Put { lease, ..Put::new(key.into(), it.into()) }),
            None => {
                Op::Delete(Delete { keys: KeyRange::Prefix(word.into()), previous: false }).into()
            }
        };
        apply(store, user, Write::Txn(txn)).unwrap();
    }
}

/// The first word has revision 2.
fn store_of(script: &str) -> Store {
    let mut store = Store::default();
    run(&mut store, "ann", script);
    store
}

fn contents(store: &Store) -> String {
    let items = store.items().map(|it| [&it.key[..], b"=", &it.value.unwrap()].concat());
    String::from_utf8(Vec::from_iter(items).join(&b' ')).unwrap()
}

/// Serves a request, with pages of three keys.
fn serve(store: &mut Store, request: Request) -> Response {
    let limits =
        Limits { list_keys_max: 3, txn_ops_max: 4, request_bytes_max: 40, ..Limits::default() };
    request.validate(&limits).unwrap();
    match request {
        Request::Read { mut read, .. } => {
            if let Read::Range(range) = &mut read {
                range.limit = Some(3);
            }
            WorkBudget::unlimited(|budget| store.read(&read, &limits, budget))
        }
        Request::Write { write, .. } => match apply(store, "root", write)? {
            Outcome::Txn(outcome) => Err(outcome.omitted()),
            outcome => panic!("unexpected {outcome:?}"),
        },
        _ => panic!("unexpected {request:?}"),
    }
}

fn all(goal: Goal) -> Selection {
    Selection::new(goal, KeyRange::Prefix(Bytes::new()))
}

fn undo(first: u64, last: u64) -> Selection {
    all(Goal::Undo { first: Revision(first), last: Some(Revision(last)) })
}

fn plan_within(store: &mut Store, selection: Selection, bytes_max: usize) -> Vec<Step> {
    let (mut planner, mut steps) = (Planner::new(selection, LIMITS, bytes_max), Vec::new());
    while let Some(read) = planner.next_read() {
        let part = planner.on_response(serve(store, read.into())).unwrap();
        assert!(part.len() == 1 || part.iter().map(Step::size).sum::<usize>() <= bytes_max);
        steps.extend(part);
    }
    steps
}

fn plan(store: &mut Store, selection: Selection) -> Vec<Step> {
    plan_within(store, selection, usize::MAX)
}

fn new_writer() -> Writer {
    Writer::new(LIMITS, Checkpoint::default(), Journal::default())
}

fn poll(writer: &mut Writer, steps: &[Step]) -> Instruction {
    writer.poll(|index| steps.get(index as usize).cloned())
}

/// The requests that `writer` wants in flight at once.
fn poll_all(writer: &mut Writer, steps: &[Step]) -> Vec<(BatchId, Request)> {
    let mut requests = Vec::new();
    while let Instruction::Send(id, request) = poll(writer, steps) {
        requests.push((id, request));
    }
    requests
}

/// Names the keys that are not as the writer with this `journal` has left them, and counts the
/// requests that it takes to find them.
fn reread(store: &mut Store, steps: &[Step], journal: &Journal) -> (String, u32) {
    let mut rereader = Rereader::new(LIMITS, journal.clone());
    let mut keys = Vec::new();
    let mut requests = 0;
    while let Some(request) = rereader.next_request(|index| steps.get(index as usize).cloned()) {
        let difference = rereader.on_response(serve(store, request)).unwrap();
        keys.extend(
            difference.map(|difference| raft_kv_protocol::text::display(&difference.step.key)),
        );
        requests += 1;
    }
    (keys.join(" "), requests)
}

/// Writes `steps`, and names all keys that were skipped.
fn write(store: &mut Store, steps: &[Step]) -> String {
    let mut writer = new_writer();
    let mut all = steps.to_vec();
    while let Instruction::Send(id, request) = poll(&mut writer, steps) {
        all.extend(writer.on_response(id, serve(store, request)).unwrap());
    }
    all.sort_by_key(|step| step.key.clone());
    let name =
        |it: &Step| Some(format!("{}:{:?}", raft_kv_protocol::text::display(&it.key), it.skip?));
    Vec::from_iter(all.iter().filter_map(name)).join(" ")
}

/// Returns the skipped keys, and the contents afterwards.
fn execute(store: &mut Store, selection: Selection) -> [String; 2] {
    let steps = plan(store, selection);
    [write(store, &steps), contents(store)]
}

fn write_randomly(store: &mut Store, rng: &mut Pcg32, count: u32) {
    for _ in 0..count {
        let value = ["", "=", "=v", "=a-longer-value"][rng.next_u32() as usize % 4];
        run(store, "ann", &format!("k{}{value}", rng.next_u32() % 14));
    }
}

#[test]
fn undo_keeps_later_changes_unless_it_is_told_to_overwrite() {
    let store = &mut store_of("k1=a k2=a k3=a k k2=repaired k3=a k4=new");
    assert_eq!(execute(store, undo(5, 5)), ["k2:Conflict", "k1=a k2=repaired k3=a k4=new"]);
    let forced = Selection { overwrites: true, ..undo(5, 5) };
    assert_eq!(execute(store, forced), ["", "k1=a k2=a k3=a k4=new"]);
}

#[test]
fn changes_are_undone_one_by_one_and_so_is_an_undo() {
    let store = &mut store_of("k=a k=b k=c");
    assert_eq!(execute(store, undo(3, 3)), ["k:Conflict", "k=c"]);
    for (revision, expected) in [(4, "k=b"), (3, "k=a"), (2, ""), (7, "k=a")] {
        assert_eq!(execute(store, undo(revision, revision)), ["", expected]);
    }
}

#[test]
fn a_change_of_another_user_between_the_selected_ones_is_a_conflict() {
    let store = &mut store_of("a=0 b=0 c=0 a=1 b=1");
    run(store, "bob", "a=bob c=bob d=bob");
    run(store, "ann", "a=2 c=2");
    let filter = Filter { user: Some("ann".into()), ..Filter::default() };
    let result = execute(store, Selection { filter, ..undo(5, 11) });
    assert_eq!(result, ["a:Conflict", "a=2 b=0 c=bob d=bob"]);
}

#[test]
fn leased_keys_are_written_only_on_request_and_locks_never() {
    let store = &mut store_of("ka=@1 kb=@2 kc=@3 kfree/1=@1 k held/1=@1");
    apply(store, "ann", Write::Revoke { id: LeaseId(2) }).unwrap();
    let [skipped, _] = execute(store, undo(6, 7));
    assert_eq!(skipped, "held/1:Lock ka:Leased kb:Leased kc:Leased kfree/1:Lock");
    let steps = plan(store, Selection { includes_leased: true, overwrites: true, ..undo(6, 7) });
    assert_eq!(steps.iter().filter(|step| step.skip.is_none()).count(), 2);
    apply(store, "ann", Write::Revoke { id: LeaseId(3) }).unwrap();
    assert_eq!(write(store, &steps), "held/1:Lock kb:LeaseEnded kc:LeaseEnded kfree/1:Lock");
    assert_eq!(store.get(b"ka").unwrap().lease, Some(LeaseId(1)));
}

#[test]
fn busy_and_large_keys_keep_no_other_from_being_written() {
    let store = &mut store_of(&format!("k0={} k1=a k2=a k3=a k k3=b", "v".repeat(37)));
    let steps = plan(store, all(Goal::Revert(Revision(5))));
    run(store, "bob", "k1=busy k3=b");
    assert_eq!(write(store, &steps), "k0:TooLarge k1:Changed k3:Changed");
    assert_eq!(contents(store), "k1=busy k2=a k3=b");
}

#[test]
fn every_goal_leads_back_and_names_its_revisions_although_responses_and_the_history_are_lost() {
    for seed in 0..300 {
        let (rng, store) = (&mut Pcg32::seed_from_u64(seed), &mut Store::default());
        write_randomly(store, rng, 20);
        let (at, expected) = (store.revision(), contents(store));
        write_randomly(store, rng, 30);
        let undo = Goal::Undo { first: at.next(), last: None };
        let goal = [undo, Goal::Revert(at), Goal::RevertToState(at)][seed as usize % 3];
        let steps = plan_within(store, all(goal), rng.next_u32() as usize % 8_000);
        apply(store, "ann", Write::Compact { revision: store.revision() }).unwrap();
        let before = store.revision();
        let mut writer = new_writer();
        let mut stored = Journal::default();
        let mut in_flight = poll_all(&mut writer, &steps);
        while !in_flight.is_empty() {
            let (id, request) = in_flight.swap_remove(rng.next_u32() as usize % in_flight.len());
            let response = serve(store, request);
            match rng.next_u32() % 5 {
                0 => {
                    writer = Writer::new(LIMITS, writer.checkpoint(), stored.clone());
                    in_flight.clear();
                }
                1 => drop(writer.on_response(id, Err(Error::OutcomeUnknown)).unwrap_err()),
                _ => assert_eq!(writer.on_response(id, response), Ok(Vec::new()), "seed {seed}"),
            }
            stored.merge(&writer.take_new_entries().unwrap_or_default());
            in_flight.extend(poll_all(&mut writer, &steps));
        }
        assert_eq!(contents(store), expected, "seed {seed}");
        let made = (!steps.is_empty()).then(|| (before.next(), store.revision()));
        assert_eq!(stored.revisions(), made.as_slice(), "seed {seed}");
    }
}

#[test]
fn preview_starts_with_what_is_destroyed_and_keys_return_in_the_order_of_their_creation() {
    let store = &mut Store::default();
    (100..200).rev().for_each(|key| run(store, "ann", &format!("k{key}=a")));
    run(store, "ann", "k k100=b new=b");
    let mut preview = Preview::new(LIMITS);
    plan(store, all(Goal::Revert(Revision(101)))).iter().for_each(|step| preview.add(step));
    let groups = Vec::from_iter(preview.groups().map(|(_, _, it)| (&it[0].key[..], it.len())));
    assert_eq!(groups, [(&b"new"[..], 1), (b"k100", 1), (b"k199", 10)]);
    let summary = "1 to delete, 1 to change, 99 to create. This takes 26 transactions";
    assert!(preview.to_string().starts_with(summary), "{preview}");
}

#[test]
fn patterns_match_whole_keys() {
    let patterns = vec!["app/*/x*x".into(), "apt".into()];
    let filter = Filter { patterns, excluded: vec!["**old*".into()], ..Filter::default() };
    let keys = ["app/a/b/xx", "apt", "app/a/x", "app/xx", "apt/a", "app/old/xx", "app/a/xxy"];
    let accepted = keys.into_iter().filter(|key| filter.accepts_key(key.as_bytes()));
    assert_eq!((&Vec::from_iter(accepted)[..], filter.prefix()), (&keys[..2], "ap".into()));
}

#[test]
fn an_undo_beside_a_writer_is_undone_by_its_own_revisions_and_remembers_its_skips() {
    let store = &mut store_of("k1=a k2=a k3=a k4=a k5=a k");
    let steps = plan(store, undo(7, 7));
    let mut writer = new_writer();
    // Bob's write of the old value is his own, although the plan would have made the same.
    run(store, "bob", "k1=b k2=a");
    while let Instruction::Send(id, request) = poll(&mut writer, &steps) {
        run(store, "bob", &format!("good{}=b", writer.journal().transactions()));
        writer.on_response(id, serve(store, request)).unwrap();
    }
    assert_eq!(writer.journal().mark(0, steps[0].clone()).skip, Some(Skip::Changed));
    let filter = Filter { revisions: writer.journal().revisions().to_vec(), ..Filter::default() };
    let selection = Selection { filter, ..undo(8, store.revision().0) };
    assert_eq!(execute(store, selection), ["", "good0=b good1=b k1=b k2=a"]);
}

#[test]
fn a_transaction_that_has_overtaken_another_is_not_repeated_after_an_interruption() {
    let store = &mut store_of("k1= k2= k3= k4= k5= k6= k");
    let steps = plan(store, undo(8, 8));
    let mut writer = new_writer();
    let (id, second) = poll_all(&mut writer, &steps).pop().unwrap();
    writer.on_response(id, serve(store, second)).unwrap();
    run(store, "bob", "k5=b k6");

    let mut writer = Writer::new(LIMITS, writer.checkpoint(), writer.journal().clone());
    while let Instruction::Send(id, request) = poll(&mut writer, &steps) {
        assert!(writer.on_response(id, serve(store, request)).unwrap().is_empty());
    }
    assert_eq!(contents(store), "k1= k2= k3= k4= k5=b");
}

#[test]
fn a_layer_waits_for_the_earlier_steps_and_pauses_again_after_an_interruption() {
    let store = &mut store_of("k1= k2= k3= k4= k5= k6= k7= k");
    let mut steps = plan(store, undo(9, 9));
    // The layer begins even if its first step is skipped.
    steps[5].pause_ms = Some(7);
    steps[5].skip = Some(Skip::Changed);
    let mut writer = new_writer();
    let first_layer = poll_all(&mut writer, &steps);
    assert_eq!(first_layer.len(), 2);
    for (id, request) in first_layer {
        assert!(matches!(poll(&mut writer, &steps), Instruction::Receive));
        writer.on_response(id, serve(store, request)).unwrap();
    }
    assert_eq!(contents(store), "k1= k2= k3= k4= k5=");
    for _ in 0..2 {
        writer = Writer::new(LIMITS, writer.checkpoint(), Journal::default());
        let Instruction::Pause(pause) = poll(&mut writer, &steps) else { panic!("no pause") };
        assert_eq!(pause, Duration::from_millis(7));
    }
    assert_eq!(poll_all(&mut writer, &steps).len(), 1);
}

#[test]
fn puts_wait_for_the_deletes_that_make_room() {
    let store = &mut store_of("k1= k n1= n2= n3= n4=");
    let steps = plan(store, undo(3, 7));
    assert_eq!(poll_all(&mut new_writer(), &steps).len(), 1);
}

#[test]
fn rereading_finds_the_written_keys_that_differ_and_takes_one_request_in_an_idle_store() {
    let store = &mut store_of("k1=a k2=a k3=a k4=a k5=a k6=a k new=a");
    let steps = plan(store, undo(8, 9));
    run(store, "bob", "k1=skipped");
    let mut writer = new_writer();
    while let Instruction::Send(id, request) = poll(&mut writer, &steps) {
        writer.on_response(id, serve(store, request)).unwrap();
    }
    assert_eq!(reread(store, &steps, writer.journal()), (String::new(), 1));
    run(store, "bob", "k2=a k3=b k6 new=a");
    assert_eq!(reread(store, &steps, writer.journal()).0, "new k3 k6");
}

#[test]
fn a_selection_has_matched_even_if_its_changes_were_taken_back() {
    let store = &mut store_of("k=a k k=a");
    let has_matched = |store: &mut Store, selection| {
        let mut planner = Planner::new(selection, LIMITS, usize::MAX);
        while let Some(read) = planner.next_read() {
            assert_eq!(planner.on_response(serve(store, read.into())), Ok(Vec::new()));
        }
        planner.has_matched()
    };
    let other_keys = Filter { patterns: vec!["other".into()], ..Filter::default() };
    for selection in
        [undo(3, 3), all(Goal::Revert(Revision(2))), all(Goal::RevertToState(Revision(2)))]
    {
        assert!(has_matched(store, selection.clone()));
        assert!(!has_matched(store, Selection { filter: other_keys.clone(), ..selection }));
    }
}

/// Writes the undo of the delete of `ka` and `kb`, after `meanwhile` has followed its preview.
fn undo_delete_after(
    meanwhile: impl FnOnce(&mut Store),
    ignores_gaps: bool,
) -> (Store, Result<Vec<Step>, Error>) {
    let mut store = Store::default();
    store.keep_undo(Some(Duration::MAX));
    run(&mut store, "ann", "ka=1 kb=1 k");
    let steps = plan(&mut store, undo(4, 4));
    let baseline = Baseline { revision: store.revision(), ranges: undo(4, 4).ranges };
    meanwhile(&mut store);
    let mut writer = new_writer().since(Some(baseline), ignores_gaps);
    let mut skipped = Vec::new();
    while let Instruction::Send(id, request) = poll(&mut writer, &steps) {
        match writer.on_response(id, serve(&mut store, request)) {
            Ok(steps) => skipped.extend(steps),
            Err(error) => return (store, Err(error)),
        }
    }
    (store, Ok(skipped))
}

fn compact(store: &mut Store) {
    run(store, "bob", "other=1");
    apply(store, "root", Write::Compact { revision: store.revision() }).unwrap();
}

#[test]
fn key_that_was_created_and_deleted_since_the_preview_is_skipped_whatever_is_compacted() {
    for compacts in [false, true] {
        let meanwhile = |store: &mut Store| {
            run(store, "bob", "ka=2 ka");
            if compacts { compact(store) } else { run(store, "bob", "other=1") }
        };
        let (store, skipped) = undo_delete_after(meanwhile, false);
        let skipped = Vec::from_iter(skipped.unwrap().into_iter().map(|it| (it.key, it.skip)));
        assert_eq!(skipped, [("ka".into(), Some(Skip::Changed))]);
        assert_eq!(contents(&store), "kb=1 other=1");
    }
}

#[test]
fn no_key_is_created_without_the_history_since_the_preview_unless_the_operator_accepts_that() {
    let meanwhile = |store: &mut Store| {
        compact(store);
        store.give_up_undo(store.revision());
    };
    let (store, result) = undo_delete_after(meanwhile, false);
    assert!(matches!(result, Err(Error::Compacted { .. })) && contents(&store) == "other=1");
    assert_eq!(contents(&undo_delete_after(meanwhile, true).0), "ka=1 kb=1 other=1");
}
