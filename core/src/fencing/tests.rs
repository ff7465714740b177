use super::*;
use crate::archive::Lineage;
use crate::raft::{Goal, Member};
use crate::time::UnixTime;

/// A node of the tests. Machine `n` has the address `dbn:1`.
#[derive(Clone)]
struct Node {
    fence: Fence,
    configuration: Configuration,
    has_data: bool,
    has_leader: bool,
}

fn address(machine: u64) -> String {
    format!("db{machine}:1")
}

fn addresses(machines: &[u64]) -> Vec<String> {
    machines.iter().copied().map(address).collect()
}

fn configuration(machines: &[u64], incarnation: u64) -> Configuration {
    let members = machines.iter().map(|machine| Member::new(NodeId(*machine), address(*machine)));
    Configuration {
        cluster_incarnation: Incarnation(incarnation),
        ..Configuration::initial(&Vec::from_iter(members))
    }
}

impl Node {
    /// The node on `machine` of a working cluster that began empty on `machines`.
    fn bootstrapped(machine: u64, machines: &[u64], incarnation: u64) -> Self {
        let local = Local {
            cluster: ClusterId::of(&addresses(machines)),
            node: NodeId(machine),
            address: address(machine),
            is_bootstrapped: true,
        };
        Self {
            fence: Fence::new(local, None),
            configuration: configuration(machines, incarnation),
            has_data: true,
            has_leader: true,
        }
    }

    /// The first node of a working cluster on `machines`, restored from this node's data. `time` is
    /// also its seed and its incarnation.
    fn restored(&self, machines: &[u64], time: u32) -> Self {
        let cluster = self.configuration.cluster_incarnation;
        let earlier = self.fence.succession.as_ref();
        let first_cluster = earlier.map_or(cluster, |earlier| earlier.source.first_cluster);
        let source = Lineage { cluster, first_cluster };
        let now = UnixTime(time.into());
        let mut succession = Succession::new(now, addresses(machines), source, &self.configuration);
        succession.add_predecessor(self.fence.local.cluster);
        let mut node = Self::bootstrapped(machines[0], machines, time.into());
        node.fence.local.cluster = node.fence.local.cluster.restored(time);
        node.fence.local.is_bootstrapped = false;
        node.fence.succession = Some(succession);
        node
    }

    fn split(&mut self) -> (&mut Fence, Standing<'_>) {
        let Self { fence, configuration, has_data, has_leader } = self;
        let standing = Standing {
            configuration,
            is_committed: true,
            has_data: *has_data,
            has_leader: *has_leader,
        };
        (fence, standing)
    }

    fn hear(&mut self, other: &Self) -> Verdict {
        self.hear_at(other, None)
    }

    fn hear_at(&mut self, other: &Self, dialed: Option<&str>) -> Verdict {
        let mut other = other.clone();
        let (fence, standing) = other.split();
        let announcement = fence.announcement(standing);
        let (fence, standing) = self.split();
        fence.receive(standing, &announcement, dialed)
    }

    fn round(&mut self) -> Vec<String> {
        let (fence, standing) = self.split();
        Vec::from_iter(fence.begin_round(standing))
    }

    fn foreign_nodes(&mut self) -> Vec<String> {
        let (fence, standing) = self.split();
        fence.foreign_nodes(standing).into_iter().map(|node| node.address).collect()
    }
}

fn old() -> Node {
    Node::bootstrapped(2, &[1, 2, 3], 1)
}

#[test]
fn old_member_stops_and_the_new_cluster_does_not() {
    let mut new = old().restored(&[1], 10);
    assert_eq!(old().hear(&new), Verdict::Stop);
    assert_eq!(new.hear(&old()), Verdict::Continue);
    assert_eq!(new.round(), addresses(&[2, 3]));
}

#[test]
fn restored_node_without_a_quorum_stops_nobody() {
    let lone = Node { has_leader: false, ..old().restored(&[1, 2, 3], 10) };
    assert_eq!(old().hear(&lone), Verdict::Continue);
}

#[test]
fn copy_at_other_addresses_calls_nobody_and_stops_nobody() {
    let mut drill = old().restored(&[7], 10);
    assert!(drill.fence.is_idle() && drill.round().is_empty());
    let mut original = old();
    original.configuration.members.insert(NodeId(7), Member::new(NodeId(7), address(7)));
    original.configuration.learners.insert(NodeId(7), Goal::Vote);
    assert_eq!(original.hear(&drill), Verdict::Continue);
    assert_eq!(original.foreign_nodes(), addresses(&[7]));
}

#[test]
fn new_cluster_that_responds_at_the_address_of_a_member_competes_under_any_name() {
    let renamed = old().restored(&[7], 10);
    assert_eq!(old().hear_at(&renamed, Some(&address(7))), Verdict::Continue);
    assert_eq!(old().hear_at(&renamed, Some(&address(1))), Verdict::Stop);
}

#[test]
fn source_that_has_given_up_the_address_goes_on() {
    let drill = old().restored(&[3], 10);
    let mut original = Node { configuration: configuration(&[1, 2, 4], 1), ..old() };
    assert_eq!(original.hear(&drill), Verdict::Continue);
}

#[test]
fn unrelated_cluster_at_a_former_address_goes_on() {
    let mut unrelated = Node::bootstrapped(2, &[2, 8, 9], 5);
    assert_eq!(unrelated.hear(&old().restored(&[1], 10)), Verdict::Continue);
}

#[test]
fn wiped_member_stops_unless_the_new_cluster_expects_it() {
    let mut wiped = Node { has_data: false, ..Node::bootstrapped(2, &[1, 2, 3], 0) };
    assert_eq!(wiped.clone().hear(&old().restored(&[1], 10)), Verdict::Stop);
    assert_eq!(wiped.clone().hear(&old().restored(&[1, 2, 3], 10)), Verdict::Continue);
    // The survivor has joined later, so the wiped members do not list it.
    let grown = Node { configuration: configuration(&[1, 2, 4], 1), ..old() };
    assert_eq!(wiped.hear(&grown.restored(&[4], 10)), Verdict::Stop);
}

#[test]
fn later_of_two_restores_wins() {
    for machines in [&[1, 4, 5][..], &[2]] {
        let mut first = old().restored(&[1], 10);
        let mut second = old().restored(machines, 20);
        assert_eq!(second.hear(&first), Verdict::Continue);
        assert_eq!(first.hear(&second), Verdict::Stop);
    }
}

#[test]
fn source_is_older_whatever_the_clocks_say() {
    let mut first = old().restored(&[1, 2, 3], 20);
    let mut second = first.restored(&[2], 10);
    assert_eq!(second.hear(&first), Verdict::Continue);
    assert_eq!(first.hear(&second), Verdict::Stop);
}

#[test]
fn later_member_learns_the_succession_and_is_safe_until_then() {
    let first = old().restored(&[1, 2, 3], 10);
    let second = old().restored(&[1, 2, 3], 20);
    let mut joined = second.clone();
    joined.fence.succession = None;
    assert_eq!(joined.hear(&first), Verdict::Continue);
    let expected = second.fence.succession.clone().unwrap();
    assert_eq!(joined.hear(&second), Verdict::Remember(expected));
    assert_eq!(joined.hear(&second), Verdict::Continue);
    assert_eq!(old().hear(&joined), Verdict::Stop);
}

#[test]
fn empty_node_finds_the_survivors_and_forgets_those_that_have_gone() {
    let mut empty = Node { configuration: Configuration::default(), has_data: false, ..old() };
    let mut survivor = Node { configuration: configuration(&[1, 2, 3, 4], 1), ..old() };
    survivor.fence.local.address = address(4);
    empty.fence.on_linked(&address(4));
    assert_eq!(empty.round(), addresses(&[4]));
    empty.hear(&survivor);
    assert_eq!(empty.foreign_nodes(), addresses(&[4]));
    (0..CALL_ROUNDS).for_each(|_| drop(empty.round()));
    assert!(empty.foreign_nodes().is_empty() && empty.fence.is_idle());
}

#[test]
fn cluster_that_was_never_restored_calls_none_of_its_members() {
    let mut node = old();
    node.fence.on_linked(&address(1));
    assert!(node.round().is_empty() && node.fence.is_idle());
}
