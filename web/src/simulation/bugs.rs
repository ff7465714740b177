//! The what-if bugs: classic Raft bugs that a user can inject into the simulated nodes, one at a
//! time. They are compiled into the page, but never into a real node.

use raft_kv_consensus::internal::injected::Bug;

/// A bug that a user can turn on.
#[derive(Debug, PartialEq, Eq)]
pub struct InjectedBug {
    /// The identifier in links and actions.
    pub name: &'static str,
    /// The core's switch for the bug.
    pub bug: Bug,
    /// The faulty behavior, as a sentence without a period.
    pub title: &'static str,
    /// Why that behavior is wrong, with the section of the paper or the thesis.
    pub rule: &'static str,
    pub(super) scenario: Scenario,
}

/// A run in which the bug harms the client, and correct code does not.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Scenario {
    pub(super) summary: &'static str,
    /// The recipe's fields, as in a link.
    pub(super) cluster: &'static str,
    /// The time at which playback starts.
    pub(super) start_ms: u64,
    /// The playback speed, in percent of real time.
    pub(super) speed_percent: u8,
    /// The commands as in a link, with times in microseconds, but separated by spaces.
    pub(super) commands: &'static str,
}

/// Returns the bug with this name.
pub fn named(name: &str) -> Option<&'static InjectedBug> {
    ALL.iter().find(|bug| bug.name == name)
}

/// All bugs, in the order of the what-if list.
pub const ALL: &[InjectedBug] = &[
    InjectedBug {
        name: "half",
        bug: Bug::HalfIsMajority,
        title: "Half of the nodes count as a majority",
        rule: "Any two majorities share a node. Two halves do not (§5.2).",
        scenario: Scenario {
            summary: "Four nodes are partitioned into two halves, and each half has a leader.",
            cluster: "seed=1.nodes=4",
            start_ms: 3_000,
            speed_percent: 40,
            commands: "0-fire-1 0-ask-1 1500000-set-x-1 4000000-split-3-4 6000000-fire-3 \
                       7800000-ask-3 7800000-ask-1 7800000-set-x-2 9200000-ask-3 9200000-get-x",
        },
    },
    InjectedBug {
        name: "forgets-vote",
        bug: Bug::ForgetsVote,
        title: "A node forgets its vote when it restarts",
        rule: "A node must not vote twice in one term, even after a crash (§5.2).",
        scenario: Scenario {
            summary: "Node 2 votes for node 1, restarts, and votes for node 3 in the same term.",
            cluster: "seed=1.nodes=3",
            start_ms: 0,
            speed_percent: 40,
            commands: "1000000-fire-1 1000000-fire-3 1350000-hold-10 1350000-cut-1-3 \
                       1350000-cut-3-1 1680000-crash-2 2300000-restart-2 2300000-release-10 \
                       2660000-split-3 2660000-ask-1 2660000-set-x-1 3600000-crash-1 \
                       3600000-crash-2 4100000-restart-2 4100000-healall 4100000-ask-3 \
                       4100000-get-x",
        },
    },
    InjectedBug {
        name: "votes-early",
        bug: Bug::VotesBeforeDurable,
        title: "A node votes before the vote is on disk",
        rule: "A crash would erase the vote, and the node could vote again (thesis §3.8).",
        scenario: Scenario {
            summary: "Node 2 votes for node 1, crashes before its fsync ends, then votes for node \
                      3.",
            cluster: "seed=1.nodes=3",
            start_ms: 0,
            speed_percent: 40,
            commands: "0-slowdisk-2-5000000 1000000-fire-1 1000000-fire-3 1310000-hold-10 \
                       1310000-cut-1-3 1310000-cut-3-1 1570000-crash-2 1570000-mend-2 \
                       2200000-restart-2 2200000-release-10 2490000-split-3 2490000-ask-1 \
                       2490000-set-x-1 3400000-crash-1 3400000-crash-2 3900000-restart-2 \
                       3900000-healall 3900000-ask-3 3900000-get-x",
        },
    },
    InjectedBug {
        name: "acknowledges-early",
        bug: Bug::AcknowledgesBeforeDurable,
        title: "A follower acknowledges entries before they are on disk",
        rule: "A committed entry must survive a power failure (thesis §3.8).",
        scenario: Scenario {
            summary: "Both followers have slow disks. The power fails just after a write.",
            cluster: "seed=3.nodes=3",
            start_ms: 3_000,
            speed_percent: 40,
            commands: "0-fire-1 0-ask-1 1500000-set-x-1 4000000-slowdisk-2-5000000 \
                       4000000-slowdisk-3-5000000 4000000-set-x-2 5300000-crashall 6300000-mend-2 \
                       6300000-mend-3 6300000-restart-2 6300000-restart-3 6800000-fire-2 \
                       8400000-ask-2 8400000-get-x",
        },
    },
    InjectedBug {
        name: "leader-does-not-wait",
        bug: Bug::LeaderDoesNotWait,
        title: "The leader counts its own copy before it is on disk",
        rule: "Only durable copies count towards a majority (thesis §10.2.1).",
        scenario: Scenario {
            summary: "The leader has a slow disk and node 3 is down. The power fails after a \
                      write.",
            cluster: "seed=1.nodes=3",
            start_ms: 3_000,
            speed_percent: 40,
            commands: "0-fire-1 0-ask-1 1500000-set-x-1 4000000-crash-3 4000000-slowdisk-1-5000000 \
                       4500000-set-x-2 5800000-crashall 6800000-mend-1 6800000-restart-1 \
                       6800000-restart-3 7300000-fire-3 9000000-ask-3 9000000-get-x",
        },
    },
    InjectedBug {
        name: "counts-old-terms",
        bug: Bug::CommitsOldTermsByCounting,
        title: "The leader commits entries from earlier terms by counting replicas",
        rule: "Such an entry can still be overwritten (§5.4.2, Figure 8).",
        scenario: Scenario {
            summary: "Nodes 1 and 5 take turns to lead and crash, as in Figure 8 of the paper.",
            cluster: "seed=2437.nodes=5.batch=1",
            start_ms: 4_000,
            speed_percent: 80,
            commands: "0-fire-2 2000000-transfer-1 5000000-ask-1 5000000-set-x-1 5140909-drop-120 \
                       5140909-drop-119 5140909-drop-118 5470909-crash-1 5470909-drop-126 \
                       7470909-fire-5 8349694-drop-148 8349694-drop-147 8589694-crash-5 \
                       8589694-drop-150 8589694-restart-1 8589694-fire-1 9089694-fire-1 \
                       10360365-drop-180 10730236-drop-193 10730236-drop-194 10864963-drop-192 \
                       11076038-retry 11187623-drop-206 11347780-drop-209 11442874-drop-211 \
                       11450000-crash-1 11500000-restart-5 11500000-fire-5 13500000-fire-5 \
                       15500000-ask-5 16000000-get-x",
        },
    },
    InjectedBug {
        name: "reads-early",
        bug: Bug::ReadsBeforeOwnCommit,
        title: "A new leader serves reads before it has committed an entry",
        rule: "Until then, its commit index may be out of date (§8).",
        scenario: Scenario {
            summary: "The leader acknowledges a write and crashes. The client reads from its \
                      successor.",
            cluster: "seed=1.nodes=3",
            start_ms: 3_000,
            speed_percent: 40,
            commands: "0-fire-1 0-ask-1 1500000-set-x-1 4000000-set-x-2 4720000-crash-1 \
                       6800000-fire-2 7900000-slowdisk-3-3000000 7900000-ask-2 7900000-get-x",
        },
    },
    InjectedBug {
        name: "reads-locally",
        bug: Bug::ReadsLocally,
        title: "The leader serves reads without contacting a majority",
        rule: "A partitioned leader may have been replaced without knowing it (§8).",
        scenario: Scenario {
            summary: "Leader 1 is partitioned. The client writes to its successor, then reads from \
                      node 1.",
            cluster: "seed=19.nodes=3",
            start_ms: 3_000,
            speed_percent: 40,
            commands: "0-fire-1 0-ask-1 1500000-set-x-1 4000000-split-1 6000000-fire-2 \
                       6700000-ask-2 6700000-set-x-2 7700000-ask-1 7700000-get-x",
        },
    },
    InjectedBug {
        name: "applies-twice",
        bug: Bug::AppliesTwice,
        title: "A retried write is applied again",
        rule: "A write must take effect once, however often it is sent (thesis §6.3).",
        scenario: Scenario {
            summary: "The client takes a lock. The response is lost, so the client retries.",
            cluster: "seed=1.nodes=3",
            start_ms: 2_000,
            speed_percent: 40,
            commands: "0-fire-1 0-ask-1 3000000-create-lock-A 3600000-drop-42 5200000-retry",
        },
    },
    InjectedBug {
        name: "two-changes",
        bug: Bug::ConcurrentChanges,
        title: "A membership change starts before the previous one is committed",
        rule: "Majorities overlap only if voters change one at a time (thesis §4.1).",
        scenario: Scenario {
            summary: "Leader 1 is in a minority, and removes two voters to make it a majority.",
            cluster: "seed=1.nodes=5",
            start_ms: 3_000,
            speed_percent: 40,
            commands: "0-fire-1 0-ask-1 1500000-set-x-1 4000000-split-1-2 4000000-remove-5 \
                       4500000-remove-4 6000000-fire-3 7800000-ask-3 7800000-ask-1 7800000-set-x-2 \
                       9100000-ask-3 9100000-get-x",
        },
    },
    InjectedBug {
        name: "votes-at-once",
        bug: Bug::PromotesAtOnce,
        title: "A new node becomes a voter before it has caught up",
        rule: "It enlarges the quorum, but cannot help to commit yet (thesis §4.2.1).",
        scenario: Scenario {
            summary: "Node 4 joins with a very slow disk, and then node 3 crashes.",
            cluster: "seed=1.nodes=3",
            start_ms: 3_000,
            speed_percent: 63,
            commands: "0-fire-1 0-ask-1 1500000-set-x-1 4000000-restart-4 \
                       4000000-slowdisk-4-60000000 4000000-add-4 7000000-crash-3 7500000-set-x-2",
        },
    },
    InjectedBug {
        name: "one-step",
        bug: Bug::OneStepExchange,
        title: "A voter is replaced without joint consensus",
        rule: "The old and the new voters could form separate majorities (§6).",
        scenario: Scenario {
            summary: "Node 4 replaces node 3, but a partition hides the change from nodes 2 and 3.",
            cluster: "seed=1.nodes=3",
            start_ms: 3_000,
            speed_percent: 50,
            commands: "0-fire-1 0-ask-1 1500000-set-x-1 4000000-restart-4 4000000-replace-3-4 \
                       5280000-split-1-4 7300000-fire-2 9200000-ask-2 9200000-ask-1 \
                       9200000-set-x-2 10500000-ask-2 10500000-get-x",
        },
    },
];
