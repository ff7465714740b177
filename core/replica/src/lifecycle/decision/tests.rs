use super::*;
use crate::lifecycle::directory::Record;
use Decision::{Create, Join, Resume, Stop, Wait};
use raft_kv_protocol::id::Incarnation;

/// The cluster that the flags lead to, two restores at its addresses, and one at others.
const NEW: ClusterId = ClusterId(1 << 32);
const RESTORED: ClusterId = ClusterId(1 << 32 | 1);
const RIVAL: ClusterId = ClusterId(1 << 32 | 2);
const ELSEWHERE: ClusterId = ClusterId(2 << 32);

/// The incarnations of the original cluster and of any other.
const SOURCE: Incarnation = Incarnation(10);
const OTHER: Incarnation = Incarnation(20);

const STALE: Answer = Answer::Refused(Error::OlderCopy { node: NodeId(1) });

fn address(node: u64) -> String {
    format!("db{node}:1")
}

/// Those of node 1 of `size` initial members.
fn flags(size: u64) -> Flags {
    let initial_members = (1..=size).map(address).collect();
    Flags {
        node: NodeId(1),
        address: address(1),
        initial_members,
        new_cluster: NEW,
        ..Flags::default()
    }
}

fn blank() -> Directory {
    Directory { cluster: NEW, ..Directory::default() }
}

fn held(hold: Hold) -> Record {
    Record { holds: vec![hold].into(), ..Record::default() }
}

fn with_data(answers: &[Answer]) -> Decision {
    decide(&flags(3), &blank(), &Standing { has_data: true, ..Standing::default() }, answers)
}

fn empty(node: u64) -> Announcement {
    Announcement { cluster: NEW, node: NodeId(node), address: address(node), ..Default::default() }
}

/// A member of a formed cluster without a leader.
fn idle(node: u64, cluster: ClusterId) -> Announcement {
    let incarnation = if cluster == NEW { SOURCE } else { OTHER };
    Announcement { cluster, incarnation, has_data: true, ..empty(node) }
}

fn working(node: u64, cluster: ClusterId) -> Announcement {
    Announcement { has_leader: true, ..idle(node, cluster) }
}

/// The response to a call.
fn said(other: Announcement) -> Answer {
    Answer::Announced { called: Some(other.address.clone()), announcement: other.into() }
}

fn mismatch(have: ClusterId) -> Error {
    Error::ClusterMismatch { have, want: NEW }
}

fn awaits(nodes: &[u64]) -> Decision {
    Wait(Awaited::Members(nodes.iter().map(|node| (NodeId(*node), address(*node))).collect()))
}

#[track_caller]
fn check<const N: usize>(
    flags: &Flags,
    directory: &Directory,
    cases: [(Vec<Answer>, Decision); N],
) {
    for (mut answers, expected) in cases {
        assert_eq!(
            decide(flags, directory, &Standing::default(), &answers),
            expected,
            "{answers:#?}"
        );
        answers.reverse();
        assert_eq!(
            decide(flags, directory, &Standing::default(), &answers),
            expected,
            "{answers:#?}"
        );
    }
}

#[test]
fn empty_node_creates_a_cluster_only_if_all_initial_members_answer_that_they_are_empty() {
    let with_third = |third| vec![said(empty(2)), third];
    let no_directory = || Answer::NoDirectory(address(3));
    let quarantined = || said(Announcement { has_quarantined_data: true, ..empty(3) });
    let cases = [
        (vec![], awaits(&[2, 3])),
        (vec![said(empty(2))], awaits(&[3])),
        (with_third(said(empty(3))), Create),
        (with_third(no_directory()), Create),
        (with_third(quarantined()), awaits(&[3])),
        (vec![said(empty(2)), no_directory(), quarantined()], awaits(&[3])),
        // A caller only claims its address.
        (
            with_third(Answer::Announced { called: None, announcement: empty(3).into() }),
            awaits(&[3]),
        ),
        (with_third(said(Announcement { node: NodeId(2), ..empty(3) })), awaits(&[3])),
        (with_third(said(Announcement { cluster: RESTORED, ..empty(3) })), awaits(&[3])),
        (with_third(said(working(3, ELSEWHERE))), awaits(&[3])),
        (with_third(Answer::Refused(mismatch(ELSEWHERE))), awaits(&[3])),
    ];
    check(&flags(3), &blank(), cases);
}

#[test]
fn empty_node_joins_the_cluster_of_its_addresses_that_has_data_even_after_init() {
    for bootstrap in [Bootstrap::Unanimous, Bootstrap::Forbidden, Bootstrap::Permitted] {
        let cases = [
            (vec![said(empty(2)), said(idle(3, NEW))], Join(NEW)),
            (vec![said(empty(2)), said(empty(3)), said(idle(4, NEW))], Join(NEW)),
            (vec![said(empty(2)), said(empty(3)), Answer::DialedBy(RESTORED)], Join(RESTORED)),
            (vec![said(idle(2, NEW)), said(idle(3, RESTORED))], Join(RESTORED)),
            (vec![said(idle(2, RIVAL)), said(working(3, RESTORED))], Join(RESTORED)),
            (vec![said(working(2, NEW)), said(idle(3, RESTORED))], Join(NEW)),
            (vec![said(working(2, ELSEWHERE)), said(idle(3, RESTORED))], Join(RESTORED)),
            // It stays with the cluster of its directory instead of choosing.
            (vec![said(working(2, RIVAL)), said(working(3, RESTORED))], Join(NEW)),
            (vec![Answer::Refused(mismatch(RESTORED))], Join(RESTORED)),
        ];
        check(&Flags { bootstrap, ..flags(3) }, &blank(), cases);
    }
}

#[test]
fn only_init_creates_a_cluster_where_that_is_forbidden_or_data_is_known_to_have_existed() {
    let all_empty = || vec![said(empty(2)), said(empty(3))];
    for (bootstrap, directory) in [
        (Bootstrap::Forbidden, blank()),
        (Bootstrap::Forbidden, Directory { is_initial_member: true, ..blank() }),
        (Bootstrap::Unanimous, Directory { has_quarantined_data: true, ..blank() }),
    ] {
        check(&Flags { bootstrap, ..flags(3) }, &directory, [(all_empty(), Wait(Awaited::Init))]);
        let after_init = Flags { bootstrap: Bootstrap::Permitted, ..flags(3) };
        check(&after_init, &directory, [(vec![], Create)]);
    }
    check(&flags(3), &Directory { cluster: RESTORED, ..blank() }, [(all_empty(), Join(RESTORED))]);
}

#[test]
fn founder_goes_on_after_a_crash_unless_its_directory_is_doubted() {
    let initial = Directory { is_initial_member: true, ..blank() };
    check(&flags(3), &initial, [(vec![], Create), (vec![said(idle(2, NEW))], Create)]);
    let doubted = Directory { record: held(Hold::Unconfirmed), ..initial };
    check(&flags(3), &doubted, [(vec![], awaits(&[2, 3]))]);
}

#[test]
fn empty_node_joins_a_cluster_whose_present_members_are_its_list() {
    let listed = |members: Vec<String>| {
        let other = Announcement { members, ..working(2, ELSEWHERE) };
        vec![said(other), Answer::Refused(mismatch(ELSEWHERE))]
    };
    let refused = || Stop(Refusal::OtherCluster(mismatch(ELSEWHERE)));
    let (same, reordered) = (flags(3).initial_members, [2, 1, 3].map(address).to_vec());
    let cases = [(listed(same.clone()), Join(ELSEWHERE)), (listed(reordered), refused())];
    check(&flags(3), &blank(), cases);
    // With etcd's flags, another ID means another token.
    check(&Flags { runs_as_etcd: true, ..flags(3) }, &blank(), [(listed(same), refused())]);
    let joined = Directory { cluster: ELSEWHERE, ..blank() };
    check(&flags(3), &joined, [(vec![said(empty(2)), said(empty(3))], Join(ELSEWHERE))]);
}

#[test]
fn only_a_sole_initial_member_on_one_machine_expects_no_peer() {
    let local = |size| Flags { is_local: true, ..flags(size) };
    assert!(local(1).expects_no_peer());
    for other in [flags(1), local(0), local(3), Flags { node: NodeId(2), ..local(1) }] {
        assert!(!other.expects_no_peer(), "{other:?}");
    }
}

#[test]
fn sole_initial_member_creates_its_cluster_unless_another_expects_it() {
    let expected = || vec![Answer::DialedBy(ELSEWHERE)];
    let cases = [
        (vec![], Create),
        (expected(), Stop(Refusal::ExpectedElsewhere)),
        (vec![Answer::DialedBy(RESTORED)], Join(RESTORED)),
    ];
    check(&flags(1), &blank(), cases);
    check(&Flags { bootstrap: Bootstrap::Permitted, ..flags(1) }, &blank(), [(expected(), Create)]);
    let forbidden = Flags { bootstrap: Bootstrap::Forbidden, ..flags(1) };
    check(&forbidden, &blank(), [(expected(), Wait(Awaited::Init))]);
}

#[test]
fn node_that_is_no_initial_member_never_creates_a_cluster() {
    for flags in [flags(0), Flags { node: NodeId(4), ..flags(3) }] {
        let flags = Flags { bootstrap: Bootstrap::Permitted, ..flags };
        check(&flags, &blank(), [((1..=3).map(empty).map(said).collect(), Join(NEW))]);
    }
}

#[test]
fn empty_node_stops_in_an_assumed_directory_or_among_another_cluster_but_one_with_data_resumes() {
    let assumed = Flags { is_directory_assumed: true, ..flags(3) };
    check(&assumed, &blank(), [(vec![said(working(2, NEW))], Stop(Refusal::DirectoryAssumed))]);
    for error in [mismatch(ELSEWHERE), Error::VersionMismatch { have: 6, want: 8 }] {
        let answers = || vec![Answer::Refused(error.clone())];
        check(&flags(3), &blank(), [(answers(), Stop(Refusal::OtherCluster(error.clone())))]);
        assert_eq!(with_data(&answers()), Resume);
    }
}

#[test]
fn corrupt_node_joins_again_unless_nobody_could_resync_it_or_it_is_held() {
    let corrupt = |record| Directory { cluster: RESTORED, is_corrupt: true, record, ..blank() };
    for (size, record, expected) in [
        (3, Record::default(), Join(RESTORED)),
        (3, held(Hold::Unconfirmed), Join(RESTORED)),
        (3, held(Hold::LostWrites), Stop(Refusal::HeldAndCorrupt(Hold::LostWrites))),
        (1, Record::default(), Stop(Refusal::SoleMemberCorrupt)),
    ] {
        check(&flags(size), &corrupt(record), [(vec![], expected)]);
    }
}

#[test]
fn node_with_data_needs_no_answer_and_exits_only_for_a_final_refusal() {
    assert_eq!([with_data(&[]), with_data(&[STALE])], [Resume, Resume]);
    let reason = ConfChangeError::TooOld { node: NodeId(1), supported: 3, required: 4 };
    for error in [Error::NodeTaken { node: NodeId(1) }, Error::Refused { reason }] {
        let decision = with_data(&[STALE, Answer::Refused(error.clone())]);
        assert_eq!(decision, Stop(Refusal::Unwelcome(error)));
    }
}
