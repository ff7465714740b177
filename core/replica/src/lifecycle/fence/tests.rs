use super::*;
use crate::lifecycle::decision::{Decision, decide};
use crate::lifecycle::directory::Bootstrap;
use crate::lifecycle::evidence::weigh;
use raft_kv_consensus::{Configuration, Hold, Member};

/// A node of the tests. Machine `n` has the address `dbn:1`.
#[derive(Clone)]
struct Node {
    fence: Fence,
    configuration: Configuration,
    has_data: bool,
}

fn address(machine: u64) -> String {
    format!("db{machine}:1")
}

fn addresses(machines: &[u64]) -> Vec<String> {
    machines.iter().copied().map(address).collect()
}

impl Node {
    /// The node on `machine` of a working cluster that began empty on `machines`.
    fn new(machine: u64, machines: &[u64], incarnation: u64) -> Self {
        let initial_members = addresses(machines);
        let cluster = ClusterId::of(&initial_members);
        let flags = Flags {
            node: NodeId(machine),
            address: address(machine),
            initial_members,
            new_cluster: cluster,
            ..Flags::default()
        };
        let members = machines.iter().map(|it| Member::new(NodeId(*it), address(*it)));
        let configuration = Configuration {
            cluster_incarnation: Incarnation(incarnation),
            ..Configuration::initial(&Vec::from_iter(members))
        };
        let fence = Fence::new(flags, Directory { cluster, ..Directory::default() }, true);
        Self { fence, configuration, has_data: true }
    }

    /// The empty initial member on `machine` of the machines 1 to 3.
    fn empty(machine: u64) -> Self {
        let configuration = Configuration::default();
        Self { configuration, has_data: false, ..Self::new(machine, &[1, 2, 3], 0) }
    }

    /// The node on the first of `machines` of a working cluster, restored from this node's data.
    fn restored(&self, intent: Intent, machines: &[u64], incarnation: u64) -> Self {
        let mut node = Self::new(machines[0], machines, incarnation);
        let directory = &mut node.fence.directory;
        directory.cluster = directory.cluster.restored(7);
        directory.succession = Some(Succession {
            intent,
            source: self.configuration.cluster_incarnation,
            source_cluster: self.fence.directory.cluster,
            source_addresses: self.fence.flags.initial_members.clone(),
        });
        node
    }

    fn standing(&self) -> Standing {
        let has_formed = self.configuration.cluster_incarnation != Incarnation::UNKNOWN;
        let (configuration, has_data) = (self.configuration.clone(), self.has_data);
        Standing {
            configuration,
            has_formed,
            has_data,
            has_leader: has_formed,
            ..Default::default()
        }
    }

    fn hear(&mut self, other: &Self, called: Option<&str>) {
        self.fence.receive(&self.standing(), other.fence.announcement(&other.standing()), called);
    }

    fn call(&mut self, other: &mut Self) {
        other.hear(self, None);
        self.hear(other, Some(&other.fence.flags.address));
    }

    fn decision(&self) -> Decision {
        decide(&self.fence.flags, &self.fence.directory, &self.standing(), &self.fence.answers())
    }

    fn hold(&self) -> Option<Hold> {
        let mut directory = self.fence.directory.clone();
        weigh(&self.fence.flags, &mut directory, &self.standing(), &self.fence.answers());
        directory.record.hold_by_other()
    }

    fn round(&mut self) -> Vec<String> {
        self.fence.begin_round(&self.standing()).into_iter().map(|(address, _)| address).collect()
    }

    fn relations(&self) -> Vec<Relation> {
        let nodes = self.fence.foreign_nodes(&self.standing());
        nodes.into_iter().map(|node| node.relation).collect()
    }
}

fn old() -> Node {
    Node::new(2, &[1, 2, 3], 1)
}

#[test]
fn intent_follows_from_the_addresses_only_if_none_or_a_majority_is_shared() {
    for (machines, source, expected) in [
        (&[7, 8][..], &[1, 2, 3][..], Some(Intent::Copy)),
        (&[1], &[], Some(Intent::Copy)),
        (&[1], &[1, 2, 3], None),
        (&[1, 2], &[1, 2, 3, 4], None),
        (&[1, 2, 7], &[1, 2, 3], Some(Intent::Replacement)),
        (&[1, 7, 8], &[1], Some(Intent::Replacement)),
    ] {
        let intent = Intent::implied_by(&addresses(machines), &addresses(source));
        assert_eq!(intent, expected, "{machines:?} from {source:?}");
    }
}

#[test]
fn replacement_keeps_calling_the_old_members_and_fences_them() {
    let (mut old, mut new) = (old(), old().restored(Intent::Replacement, &[1, 3], 10));
    for _ in 0..2 * CALL_ROUNDS {
        assert_eq!((new.round(), new.fence.pause()), (addresses(&[2]), Some(ROUND_INTERVAL)));
    }
    new.call(&mut old);
    assert_eq!(old.hold(), Some(Hold::Replaced));
    assert_eq!((new.hold(), new.relations()), (None, vec![Relation::Source]));
}

#[test]
fn replacement_calls_the_members_that_its_source_has_gained_since_the_backup() {
    let mut new = Node::new(2, &[2], 1).restored(Intent::Replacement, &[7], 10);
    new.call(&mut old());
    assert_eq!(new.round(), addresses(&[1, 2, 3]));
}

#[test]
fn other_clusters_that_meet_report_each_other_and_neither_stops() {
    use Intent::{Copy, Replacement};
    use Relation::{Other, RivalReplacement, Source};
    let replacement = old().restored(Replacement, &[1], 10);
    let rivals = [RivalReplacement; 2];
    for (mut a, mut b, expected) in [
        (old().restored(Copy, &[7, 2], 10), old(), [Source, Relation::Copy]),
        (old().restored(Copy, &[7], 10), old(), [Source, Relation::Copy]),
        (replacement.clone(), old().restored(Replacement, &[2], 20), rivals),
        (replacement.restored(Replacement, &[1], 30), old(), [Other; 2]),
        (replacement, Node::new(2, &[1, 2, 3], 5), [Other; 2]),
        (Node::new(1, &[1, 2, 3], 5), old(), [Other; 2]),
    ] {
        a.call(&mut b);
        assert_eq!([a.hold(), b.hold()], [None; 2], "{expected:?}");
        assert_eq!([a.relations(), b.relations()], expected.map(|relation| vec![relation]));
    }
}

#[test]
fn unrelated_cluster_at_a_former_address_is_neither_stopped_nor_reported() {
    let mut unrelated = Node::new(2, &[2, 8, 9], 5);
    let mut new = old().restored(Intent::Replacement, &[1], 10);
    new.call(&mut unrelated);
    assert_eq!(unrelated.hold(), None);
    assert_eq!([unrelated.relations(), new.relations()], [[]; 2]);
}

#[test]
fn two_clusters_with_one_id_keep_calling_each_other_and_fellows_do_not() {
    for (incarnation, is_called) in [(1, false), (5, true), (0, true)] {
        let (mut node, mut other) = (old(), Node::new(1, &[1, 2, 3], incarnation));
        node.fence.on_mismatch(&address(1));
        for _ in 0..2 * CALL_ROUNDS {
            if !node.round().is_empty() {
                node.call(&mut other);
            }
        }
        assert_eq!(node.fence.pause().is_some(), is_called, "incarnation {incarnation}");
    }
}

#[test]
fn original_or_copy_calls_nobody_except_for_a_while_after_a_mismatch() {
    let mut original = old();
    original.fence.on_linked(NodeId(1), &address(1));
    for mut node in [original, old().restored(Intent::Copy, &[7], 10)] {
        assert_eq!((node.round(), node.fence.pause()), (vec![], None));
        node.fence.on_mismatch(&address(9));
        (0..CALL_ROUNDS).for_each(|_| assert_eq!(node.round(), addresses(&[9])));
        assert_eq!((node.round(), node.fence.pause()), (vec![], None));
    }
}

#[test]
fn later_member_learns_the_succession_only_from_a_fellow() {
    let mut first = old().restored(Intent::Replacement, &[1, 4], 10);
    let mut later = old().restored(Intent::Replacement, &[1, 4], 10);
    (later.fence.flags.address, later.fence.directory.succession) = (address(4), None);
    first.fence.on_linked(NodeId(4), &address(4));
    assert_eq!(first.round(), addresses(&[2, 3, 4]));
    later.hear(&old().restored(Intent::Replacement, &[1, 4], 20), None);
    assert_eq!(later.fence.directory.succession, None);
    later.hear(&first, None);
    assert_eq!(later.fence.directory.succession, first.fence.directory.succession);
    assert_eq!(later.round(), addresses(&[2, 3]));
}

#[test]
fn empty_node_counts_only_current_answers_to_its_own_calls() {
    let [mut node, mut second, mut third] = [1, 2, 3].map(Node::empty);
    assert_eq!((node.round(), node.fence.pause()), (addresses(&[2, 3]), Some(BOOTSTRAP_INTERVAL)));
    node.call(&mut second);
    third.call(&mut node);
    assert!(matches!(node.decision(), Decision::Wait(_)));
    node.call(&mut third);
    third.call(&mut node);
    for _ in 0..HEARD_ROUNDS {
        assert_eq!(node.decision(), Decision::Create);
        node.round();
    }
    assert!(matches!(node.decision(), Decision::Wait(_)));
    node.fence.flags.bootstrap = Bootstrap::Forbidden;
    assert_eq!(node.fence.pause(), Some(ROUND_INTERVAL));
}

#[test]
fn empty_node_finds_the_survivors_and_forgets_those_that_have_gone() {
    let (mut empty, mut survivor) = (Node::empty(2), old());
    survivor.fence.flags.address = address(4);
    empty.fence.on_linked(NodeId(4), &address(4));
    assert_eq!(empty.round(), addresses(&[1, 3, 4]));
    empty.call(&mut survivor);
    assert_eq!(empty.decision(), Decision::Join(survivor.fence.directory.cluster));
    assert_eq!((empty.relations(), survivor.relations()), (vec![Relation::Other], vec![]));
    (0..CALL_ROUNDS).for_each(|_| drop(empty.round()));
    assert_eq!((empty.relations(), empty.fence.contacts().count()), (vec![], 0));
}

#[test]
fn tracked_addresses_are_bounded() {
    let mut node = old();
    for machine in 10..200 {
        node.fence.on_linked(NodeId(machine), &address(machine));
        node.fence.on_mismatch(&address(machine));
        node.hear(&Node::new(machine, &[machine], machine), None);
    }
    assert_eq!(node.fence.contacts().count(), 3 * ADDRESSES_MAX);
}
