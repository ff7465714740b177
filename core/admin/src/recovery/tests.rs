//! The simulator carries out the plans. These tests are about what is offered, and what is said.

use super::*;
use raft_kv_protocol::announcement::{Intent, LastWrite, Succession};
use raft_kv_protocol::id::{ClusterId, EntryId, Incarnation, NodeId, Revision};
use raft_kv_protocol::raft::{Configuration, Goal, Hold, Member};
use raft_kv_protocol::recovery::{Order, Report};
use raft_kv_protocol::time::UnixTime;

/// Node `id` of a cluster without a leader, whose first `voters` of five members vote. Its log ends
/// at `last`, with that revision of that second.
fn node(id: u64, voters: u64, last: u64) -> Node {
    let member =
        |id| Member { id: NodeId(id), address: format!("db{id}"), incarnation: Incarnation(id) };
    let mut configuration = Configuration::initial(&Vec::from_iter((1..=5).map(member)));
    configuration.cluster_incarnation = Incarnation(10);
    configuration.voters.retain(|voter| voter.0 <= voters);
    configuration.learners = (voters + 1..=5).map(|id| (NodeId(id), Goal::Stay)).collect();
    let report = Report {
        cluster: ClusterId(1 << 32),
        cluster_incarnation: Incarnation(10),
        node: NodeId(id),
        incarnation: Incarnation(id),
        address: format!("db{id}"),
        last: EntryId::new(1, last),
        last_write: LastWrite { revision: Revision(last), time: UnixTime(last * 1_000_000) },
        configuration,
        ..Report::default()
    };
    Node { asked_at: report.address.clone(), is_listed: true, report }
}

fn with(mut node: Node, change: impl FnOnce(&mut Report)) -> Node {
    change(&mut node.report);
    node
}

fn held(node: Node, hold: Hold) -> Node {
    with(node, |report| report.hold = Some(hold))
}

fn led(node: Node) -> Node {
    with(node, |report| report.has_leader = true)
}

/// Node 4 as the only member of a working replacement.
fn replacement() -> Node {
    with(led(node(4, 5, 50)), |report| {
        report.cluster = report.cluster.restored(7);
        report.configuration = Configuration::initial(&[Member::new(NodeId(4), "db4")]);
        report.configuration.cluster_incarnation = Incarnation(20);
        report.succession = Some(Succession {
            intent: Intent::Replacement,
            source: Incarnation(10),
            source_cluster: ClusterId(1 << 32),
            source_addresses: Vec::new(),
        });
    })
}

fn situation(nodes: impl IntoIterator<Item = Node>) -> Situation {
    Situation::new(Vec::from_iter(nodes), |time| format!("second {}", time.0 / 1_000_000))
}

#[test]
fn each_emergency_opens_its_own_ways() {
    use Way::{Empty, Resume, Survivors, Vote};
    let replaced = |id| held(node(id, 3, 9), Hold::Replaced);
    for (nodes, expected) in [
        (vec![led(node(1, 3, 9)), node(2, 3, 9)], vec![]),
        (vec![node(1, 3, 9), node(2, 3, 9)], vec![]),
        (vec![node(1, 3, 9), node(4, 3, 9)], vec![Survivors]),
        (vec![node(1, 3, 9), held(node(2, 3, 9), Hold::Unconfirmed)], vec![Vote, Survivors]),
        (vec![held(node(2, 3, 9), Hold::Unconfirmed)], vec![Survivors]),
        (vec![held(node(2, 3, 9), Hold::Diverged)], vec![]),
        (vec![led(node(1, 3, 9)), held(node(2, 3, 9), Hold::LostWrites)], vec![Empty]),
        (vec![replacement(), replaced(1)], vec![Empty]),
        (vec![replacement(), replaced(1), replaced(2)], vec![Empty, Empty, Resume]),
        (vec![replaced(1), replaced(2)], vec![Resume, Survivors]),
    ] {
        let situation = situation(nodes);
        let ways = Vec::from_iter(situation.ways(1).into_iter().map(|plan| plan.way));
        assert_eq!(ways, expected, "{:#?}", situation.findings());
    }
}

#[test]
fn survivors_take_the_newest_log_and_leave_other_histories_alone() {
    let witness = held(node(2, 3, 99), Hold::LostWrites);
    let plan =
        situation([node(1, 3, 7), witness, node(4, 3, 9), node(5, 3, 8)]).survivors(1).unwrap();
    let orders = plan.orders.iter().map(|(node, order)| {
        (node.report.node.0, matches!(order, Order::Survive { members, .. } if members.len() == 3))
    });
    assert_eq!(Vec::from_iter(orders), [(1, false), (5, false), (4, true)]);
    assert_eq!(plan.loss, "Loses any write after revision 9 of second 9.");
}

#[test]
fn rehearsal_prints_the_lag_of_the_listed_nodes_and_gives_no_order() {
    let leader = Node { is_listed: false, ..led(node(1, 3, 12)) };
    let situation = situation([leader, led(node(4, 3, 9)), led(node(5, 3, 10))]);
    assert_eq!(situation.survivors(1).unwrap_err(), "node 1 at db1 has a leader");
    let plan = situation.rehearsal().unwrap();
    assert!(plan.effect.contains("node 5 at db5") && plan.orders.is_empty(), "{plan:?}");
    assert!(plan.loss.starts_with("The lag is 2 revisions and 2.000 s"), "{}", plan.loss);
}

#[test]
fn id_names_the_held_node_and_an_emptied_stranger_joins_as_a_learner() {
    let situation = situation([replacement(), held(node(1, 3, 9), Hold::Replaced)]);
    let plan = situation.empty(situation.node("1").unwrap()).unwrap();
    assert_eq!(plan.addition.map(|(member, _)| member), Some(Member::new(NodeId(1), "db1")));
    assert!(situation.empty(situation.node("db4").unwrap()).is_err());
    assert!(situation.node("2").is_err());
}

#[test]
fn two_clusters_that_both_work_cannot_be_emptied_into_each_other() {
    let other = with(replacement(), |report| {
        (report.cluster, report.node) = (report.cluster.restored(8), NodeId(5));
        report.address = "db5".to_owned();
        report.configuration = Configuration::initial(&[Member::new(NodeId(5), "db5")]);
        report.configuration.cluster_incarnation = Incarnation(30);
    });
    let situation = situation([replacement(), Node { asked_at: "db5".to_owned(), ..other }]);
    let names = ["4", "db4", "5"].map(str::to_owned);
    assert_eq!(situation.empty_all(&names[..2]).map(|plans| plans.len()), Ok(1));
    assert!(situation.empty_all(&names).unwrap_err().contains("different clusters"));
}
