use super::*;
use crate::api::{Caller, Command, Condition, Delete, KeyRange, Op, Outcome, Put, Read, Write};
use crate::config::Limits;
use crate::error::Error;
use crate::id::Index;
use crate::request::{Request, Response};
use crate::store::{Store, WorkBudget};
use crate::time::ClusterTime;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;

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

/// Writes `steps`, and names all keys that were skipped.
fn write(store: &mut Store, steps: &[Step]) -> String {
    let (mut writer, mut all) = (Writer::new(LIMITS, Checkpoint::default()), steps.to_vec());
    while let Some(request) = writer.next_request(|index| steps.get(index as usize).cloned()) {
        all.extend(writer.on_response(serve(store, request)).unwrap());
    }
    all.sort_by_key(|step| step.key.clone());
    let name = |it: &Step| Some(format!("{}:{:?}", crate::text::display(&it.key), it.skip?));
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
fn every_goal_leads_back_in_any_memory_although_responses_and_the_history_are_lost() {
    for seed in 0..300 {
        let (rng, store) = (&mut Pcg32::seed_from_u64(seed), &mut Store::default());
        write_randomly(store, rng, 20);
        let (at, expected) = (store.revision(), contents(store));
        write_randomly(store, rng, 30);
        let undo = Goal::Undo { first: at.next(), last: None };
        let goal = [undo, Goal::Revert(at), Goal::RevertToState(at)][seed as usize % 3];
        let steps = plan_within(store, all(goal), rng.next_u32() as usize % 8_000);
        apply(store, "ann", Write::Compact { revision: store.revision() }).unwrap();
        let mut writer = Writer::new(LIMITS, Checkpoint::default());
        while let Some(request) = writer.next_request(|index| steps.get(index as usize).cloned()) {
            let response = serve(store, request);
            match rng.next_u32() % 5 {
                0 => writer = Writer::new(LIMITS, writer.progress().finished),
                1 => drop(writer.on_response(Err(Error::OutcomeUnknown)).unwrap_err()),
                _ => assert_eq!(writer.on_response(response), Ok(Vec::new()), "seed {seed}"),
            }
        }
        assert_eq!(contents(store), expected, "seed {seed}");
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
fn a_namespace_spans_all_kinds_but_no_object_of_the_same_name() {
    let is_in = |key| namespace_of(format!("/registry/{key}").as_bytes()) == Some(b"shop");
    let inside = ["namespaces/shop", "pods/shop/a", "services/specs/shop/a", "a.io/things/shop/a"];
    let outside = ["pods/other/shop", "minions/shop", "a.io/shop/a", "a.io/things/shop"];
    assert_eq!((inside.map(is_in), outside.map(is_in)), ([true; 4], [false; 4]));
}

#[test]
fn an_undo_beside_a_writer_is_undone_by_its_own_revisions_and_remembers_its_skips() {
    let store = &mut store_of("k1=a k2=a k3=a k4=a k5=a k");
    let (steps, mut writer) = (plan(store, undo(7, 7)), Writer::new(LIMITS, Checkpoint::default()));
    run(store, "bob", "k1=b");
    while let Some(request) = writer.next_request(|index| steps.get(index as usize).cloned()) {
        run(store, "bob", &format!("good{}=b", writer.progress().transactions));
        writer.on_response(serve(store, request)).unwrap();
    }
    assert_eq!(Writer::new(LIMITS, writer.progress().finished).progress().skipped, 1);
    let filter = Filter { revisions: writer.revisions().to_vec(), ..Filter::default() };
    let selection = Selection { filter, ..undo(8, store.revision().0) };
    assert_eq!(execute(store, selection), ["", "good0=b good1=b k1=b"]);
}

#[test]
fn an_election_of_kubernetes_keeps_its_holder() {
    let store = &mut store_of("/registry/leases/a=A /registry/leases/a=B");
    assert_eq!(execute(store, all(Goal::Revert(Revision(2))))[0], "/registry/leases/a:Lock");
}
