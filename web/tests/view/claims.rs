//! Checks every sentence of the headline, and the reasons of events, against random runs.
//!
//! A statement is compared with the nodes' own state and with the recorded events, never with the
//! scene that it was derived from. A prediction is compared with the run's future, in which the
//! user does nothing more. A sentence without a check fails the test.

use crate::view::fixture::*;
use crate::view::random::{RandomUser, location};
use raft_kv_consensus::{Event, Raft, RoleName, VoteRejection};
use raft_kv_protocol::id::{Index, NodeId, Term};
use raft_kv_replica::Replica;
use raft_kv_sim::{Endpoint, Node, Packet};
use raft_kv_testbed::sweep;
use raft_web::simulation::event::{EventKind, RunEvent};
use raft_web::simulation::run::Run;
use raft_web::view::input::Input;
use raft_web::view::query;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

/// A moment of a run, and what follows from it.
struct Moment<'a> {
    run: &'a Run,
    future: OnceCell<Run>,
}

impl Moment<'_> {
    fn node(&self, id: u64) -> &Node {
        self.run.sim().nodes().nth(id as usize - 1).unwrap()
    }

    fn raft(&self, id: u64) -> &Raft {
        self.node(id).replica().expect("the node is up").raft()
    }

    fn rafts(&self) -> impl Iterator<Item = &Raft> {
        self.run.sim().nodes().filter_map(Node::replica).map(Replica::raft)
    }

    fn leader(&self) -> &Raft {
        query::latest_leader(self.run.sim()).expect("there is a leader").raft()
    }

    fn voters(&self) -> Vec<u64> {
        match query::configuration(self.run) {
            Some(members) => members.all_voters().map(|id| id.0).collect(),
            None => (1..=self.run.sim().options().nodes).collect(),
        }
    }

    fn count_voters(&self, predicate: impl Fn(&Node) -> bool) -> u64 {
        self.voters().into_iter().filter(|id| predicate(self.node(*id))).count() as u64
    }

    fn is_cut(&self, from: u64, to: u64) -> bool {
        self.run.sim().is_cut(NodeId(from), NodeId(to))
    }

    fn is_majority(&self, count: u64) -> bool {
        count == self.voters().len() as u64 / 2 + 1
    }

    /// Whether node `id` has recorded such an event so far. With 0, any node.
    fn did(&self, id: u64, matches: impl Fn(&Event) -> bool) -> bool {
        self.run.record().events().iter().any(|event| is_event(event, id, &matches))
    }

    /// The events of the next several timeouts, if the user does nothing.
    fn future(&self) -> impl Iterator<Item = &RunEvent> {
        let future = self.future.get_or_init(|| {
            let mut run = self.run.fork();
            let has_slow_clock = run.sim().nodes().any(|node| node.clock_rate_ppm() < 1_000_000);
            play(&mut run, if has_slow_clock { "100" } else { "40" });
            run
        });
        future.record().events().iter().map(|it| &**it).filter(|it| it.step > self.run.steps())
    }

    fn will(&self, id: u64, matches: impl Fn(&Event) -> bool) -> bool {
        self.future().any(|event| is_event(event, id, &matches))
    }

    /// Whether leader `id` commits no entry beyond those that it has now.
    fn commits_nothing_new(&self, id: u64) -> bool {
        let (last, term) = (self.raft(id).log().last_index(), self.raft(id).term());
        !self.will(
            id,
            |it| matches!(it, Event::Committed { to } if to.term == term && to.index > last),
        )
    }

    /// Whether the future depends on more than the present faults: on chance, or on a request to
    /// change the leader or the members that has yet to take effect.
    fn is_unpredictable(&self) -> bool {
        let is_change = |event: &Event| {
            matches!(event, Event::TransferStarted { .. } | Event::ConfigurationAdopted { .. })
        };
        let scene = scene(self.run);
        let is_lossy =
            scene.links.iter().any(|it| it.forward.loss_percent + it.backward.loss_percent > 0);
        is_lossy || scene.network.loss_percent > 0 || self.will(0, is_change)
    }
}

fn is_event(event: &RunEvent, id: u64, matches: &impl Fn(&Event) -> bool) -> bool {
    (id == 0 || event.node == Some(NodeId(id))) && event.raft_event().is_some_and(matches)
}

fn is_running(node: &Node) -> bool {
    node.is_up() && !node.is_paused()
}

fn is_campaign(event: &Event) -> bool {
    matches!(event, Event::PreVoteStarted { .. } | Event::ElectionStarted { .. })
}

fn is_win(event: &Event) -> bool {
    matches!(event, Event::BecameLeader { .. })
}

/// Splits a sentence into its numbers, and its text with `#` in their place. Drops parentheses.
fn parse(sentence: &str) -> (String, Vec<u64>) {
    let text = match sentence.split_once(" (") {
        Some((before, rest)) => before.to_owned() + rest.split_once(')').unwrap().1,
        None => sentence.to_owned(),
    };
    let words = text.trim_end_matches('.').split(' ');
    let numbers = words.clone().filter_map(|word| word.trim_end_matches(',').parse().ok());
    let hide = |word: &str| match word.trim_end_matches(',').parse::<u64>() {
        Ok(number) => word.replace(&number.to_string(), "#"),
        Err(_) => word.to_owned(),
    };
    (words.map(hide).collect::<Vec<_>>().join(" "), numbers.collect())
}

/// The numbers in the headline's first sentence, to which the later ones may refer.
fn leading_numbers(run: &Run) -> Vec<u64> {
    parse(headline(run).split(". ").next().unwrap()).1
}

/// Whether a statement about the present or the past is true. `subject` is the first number of the
/// headline. Returns `None` for other sentences.
#[expect(clippy::too_many_lines, reason = "one arm for each sentence")]
fn statement(at: &Moment<'_>, pattern: &str, n: &[u64], subject: u64) -> Option<bool> {
    let sim = at.run.sim();
    let total = at.voters().len() as u64;
    let is_leader = |id| at.node(id).is_leader();
    let copies = || {
        let leader = at.leader();
        query::replica_count(at.run, leader, leader.log().last_index()) as u64
    };
    Some(match pattern {
        "There is no leader" | "There is no leader yet" => !query::has_leader(at.run),
        "Node # is the leader of term #" | "Node # won term # and appends a no-op" => {
            is_leader(n[0])
                && at.did(n[0], |it| *it == Event::BecameLeader { term: at.raft(n[0]).term() })
                && at.raft(n[0]).term().0 == n[1]
        }
        "Nodes # and # both act as leader" => is_leader(n[0]) && is_leader(n[1]),
        "Node # timed out" | "Node # timed out and tries again" => at.did(n[0], is_campaign),
        "It first checks whether it could win" => {
            at.raft(subject).role_name() == RoleName::PreCandidate
        }
        "The election had no winner" => {
            let event = at.run.record().events().last().unwrap();
            has_true_reason(at, event)
        }
        "Node # is a candidate in term #" => {
            at.raft(n[0]).role_name() == RoleName::Candidate && at.raft(n[0]).term().0 == n[1]
        }
        "# candidates compete in term #" => {
            let candidates = at.rafts().filter(|it| it.role_name() == RoleName::Candidate);
            candidates.filter(|it| it.term().0 == n[1]).count() as u64 == n[0]
        }
        "It has # of the # votes it needs" | "It has # of the votes it needs" => {
            let (candidate, election_term) = (NodeId(subject), at.raft(subject).term());
            let vote = Event::VoteGranted { candidate, election_term, pre_vote: false };
            n[0] <= 1 + (1..=9).filter(|voter| at.did(*voter, |it| *it == vote)).count() as u64
        }
        "Its own vote is enough, once it is on disk" => {
            at.raft(subject).configuration().voters.len() == 1
        }
        "Node # is already in term #" => {
            at.raft(n[0]).term().0 == n[1] && n[1] > at.leader().term().0
        }
        "Node # gets no heartbeats from leader #" => is_leader(n[1]) && at.is_cut(n[1], n[0]),
        "Node # does not follow it" => {
            let is_member = at.leader().configuration().members.contains_key(&NodeId(n[0]));
            at.raft(n[0]).leader() != Some(NodeId(subject)) || !is_member
        }
        "Nodes that do get them reject its PreVote requests"
        | "Nodes that do get them reject its vote requests" => at.did(0, |event| {
            matches!(event, Event::VoteRejected { candidate, reason, .. }
                if candidate.0 == subject && matches!(reason, VoteRejection::LeaderAlive { .. }))
        }),
        "Its PreVote requests reach no voter" | "Its vote requests reach no voter" => {
            let is_reached = |it: &Node| is_running(it) && !at.is_cut(subject, it.id().0);
            at.count_voters(|node| node.id().0 != subject && is_reached(node)) == 0
        }
        "Leader # gets no replies"
        | "Leader # gets replies from only # follower"
        | "Leader # gets replies from only # followers" => {
            let replies = at.count_voters(|node| {
                let id = node.id();
                let is_admitted =
                    !at.leader().configuration().is_unadmitted(id, node.incarnation());
                let is_connected = !at.is_cut(n[0], id.0) && !at.is_cut(id.0, n[0]);
                id.0 != n[0] && is_running(node) && is_admitted && is_connected
            });
            is_leader(n[0]) && replies == n.get(1).copied().unwrap_or_default()
        }
        "Only # of # nodes is up"
        | "Only # of # nodes are up"
        | "Only # of # voters is up"
        | "Only # of # voters are up" => n == [at.count_voters(Node::is_up), total],
        "All nodes are down" | "All voters are down" => at.count_voters(Node::is_up) == 0,
        "All nodes are paused or down" | "All voters are paused or down" => {
            at.count_voters(is_running) == 0
        }
        "Only # of # nodes can reply" | "Only # of # voters can reply" => {
            n == [at.count_voters(is_running), total]
        }
        "Only # of # nodes can vote after the wipe"
        | "Only # of # voters can vote after the wipe"
        | "Only # of # voters can vote" => n[0] < at.count_voters(is_running) && n[1] == total,
        "Only # of # nodes can store new writes" => {
            let can_store =
                |it: &Node| !it.disk_is_full() && it.slow_sync() != Some(query::HUNG_SYNC);
            at.count_voters(|it| it.is_up() && !can_store(it)) > 0 && n[1] == total
        }
        "New writes need # to commit" | "A commit needs #" | "Needs # to commit" => {
            at.is_majority(n[0])
        }
        "Stored on # of # nodes" => n == [copies(), total],
        "Waiting for acks" => 2 * copies() > total,
        "Leader # replicates entry #" => {
            at.raft(n[0]).log().last_index().0 == n[1] && at.raft(n[0]).commit_index().0 < n[1]
        }
        "Leader # is the only voter" => at.voters() == [n[0]],
        "As the only member, it is its own majority" => at.voters() == [subject],
        "Entry # is committed" => sim.committed_term(Index(n[0])).is_some(),
        "The followers learn that from leader #" => is_leader(n[0]),
        "Entry # on node # conflicts with the leader's" => {
            at.raft(n[1]).log().term_at(Index(n[0])) != at.leader().log().term_at(Index(n[0]))
        }
        "Node # is # entries behind" => {
            at.raft(n[0]).log().last_index().0 + n[1] == at.leader().commit_index().0
        }
        "Leader # is paused" => is_leader(n[0]) && at.node(n[0]).is_paused(),
        "Node # has a full disk" => at.node(n[0]).disk_is_full(),
        "Node # has a hung disk" | "Leader # has a hung disk" => {
            at.node(n[0]).slow_sync() == Some(query::HUNG_SYNC)
        }
        "The others commit writes without it" => {
            at.raft(subject).log().durable() < at.leader().commit_index()
        }
        "Leader # has a slow clock" => at.node(n[0]).clock_rate_ppm() < 1_000_000,
        "Node # has a fast clock, and may time out between heartbeats" => {
            at.node(n[0]).clock_rate_ppm() > 1_000_000
        }
        "Node # lost its data" => {
            at.leader().configuration().is_unadmitted(NodeId(n[0]), at.node(n[0]).incarnation())
        }
        "Node # is a learner" => at.leader().configuration().learners.contains_key(&NodeId(n[0])),
        "Node # is transferring leadership to node #" => {
            at.raft(n[0]).inspect().transfer_target() == Some(NodeId(n[1]))
        }
        "Leader # has a read to serve" => at.raft(n[0]).inspect().is_confirming_reads(),
        "The cluster is in joint consensus"
        | "Too few of the old voters are running"
        | "Too few of the new voters are running" => query::configuration(at.run)?.is_joint(),
        "The network loses # % of all messages"
        | "With # % message loss, an election may take many tries" => {
            u64::from(sim.network_degradation().1) == n[0] * 10_000
        }
        "The link from # to # loses # % of messages" => {
            u64::from(sim.link_degradation(NodeId(n[0]), NodeId(n[1])).1) == n[2] * 10_000
        }
        "Its heartbeats may come too late for these timeouts"
        | "Messages are slow for these timeouts, so elections may keep failing" => {
            !sim.network_degradation().0.is_zero()
        }
        "Earlier messages are still in flight"
        | "Its last entries are still in flight"
        | "The last leader's entries are in flight"
        | "The leader sends TimeoutNow"
        | "Leader # sends its snapshot" => sim.flights().any(|flight| {
            matches!((&flight.packet, flight.to), (Packet::Peer(_), Endpoint::Node(_)))
        }),
        _ => return None,
    })
}

/// Whether a prediction comes true. Returns `None` for other sentences.
fn prediction(at: &Moment<'_>, pattern: &str, n: &[u64], subject: u64) -> Option<bool> {
    let steps_down = |id| at.will(id, |event| matches!(event, Event::BecameFollower { .. }));
    let campaigns_first = |id| {
        let is_voter = |event: &&RunEvent| event.node.is_some_and(|it| at.voters().contains(&it.0));
        let first = at.future().filter(is_voter).find(|event| is_event(event, 0, &is_campaign));
        first.is_some_and(|event| event.node == Some(NodeId(id)))
    };
    Some(match pattern {
        "No leader can be elected"
        | "No other node can win an election"
        | "No node can get a majority of votes"
        | "No side has a majority"
        | "No side of the partition has a majority" => !at.will(0, is_win),
        "Its heartbeats prevent new elections" => {
            !at.will(0, |event| matches!(event, Event::ElectionStarted { .. }))
        }
        "Its side cannot elect a leader: # of # is no majority" => {
            2 * n[0] <= n[1] && !at.will(subject, is_win)
        }
        "Nothing can be committed, and only their disks keep any data"
        | "Nothing happens until one resumes" => at.future().all(|it| it.committed.is_none()),
        "The vote is split, so none can win this term" => {
            let term = Term(leading_numbers(at.run)[1]);
            !at.will(0, |event| *event == Event::BecameLeader { term })
        }
        "Without a majority, it will step down" => steps_down(subject),
        "Leader # will step down" | "Leader # steps down when it sees that term" => {
            steps_down(n[0])
        }
        "Without a majority, it cannot commit new writes" => at.commits_nothing_new(subject),
        "Leader # cannot commit new writes" => at.commits_nothing_new(n[0]),
        "Node # is still in term #, and cannot commit new writes" => {
            at.raft(n[0]).term().0 == n[1] && at.commits_nothing_new(n[0])
        }
        "It will time out and try to become leader" => at.will(subject, is_campaign),
        "Without heartbeats, its followers will time out" => at.will(0, is_campaign),
        "Node # will time out first, and needs # votes" => {
            campaigns_first(n[0]) && at.is_majority(n[1])
        }
        "On the majority side, node # will time out first" => at.will(n[0], is_campaign),
        "Node # will elect itself when it times out" => at.will(n[0], is_win),
        "It will be overwritten" => at.will(0, |event| {
            matches!(event, Event::Truncated { .. } | Event::SnapshotInstalled { .. })
        }),
        _ => return None,
    })
}

/// Sentences that state a rule or a possibility, and so claim nothing about this run.
const GENERAL: [&str; 18] = [
    "The ring is each node's election timeout",
    "The vote may split",
    "No node can win an election yet",
    "A follower may time out between heartbeats",
    "Node # may time out before the next heartbeat",
    "A follower needs compacted entries",
    "A majority must first confirm its leadership",
    "It accepts no writes meanwhile",
    "It becomes a voter once it has caught up",
    "It can vote again once it has caught up",
    "It needs majorities of old and new voters",
    "It steps down if a write waits too long",
    "Its successor starts an election on receiving it",
    "Joint consensus needs both majorities",
    "Entry # commits once on disk",
    "Leader # brings it up to date",
    // These two repeat the leader's error, and a status that `random` checks.
    "Change rejected",
    "The request is waiting",
];

/// Checks the reason that the event list gives for an event of the last step.
fn has_true_reason(at: &Moment<'_>, event: &RunEvent) -> bool {
    let (pattern, n) = parse(&event.reason);
    match (&*pattern, event.raft_event()) {
        ("no candidate has won term #", _) => {
            !at.did(0, |it| matches!(it, Event::BecameLeader { term } if term.0 == n[0]))
        }
        ("node # still acts as leader of term #", _) => {
            at.node(n[0]).is_leader() && at.raft(n[0]).term().0 == n[1]
        }
        (_, Some(Event::Committed { to })) => {
            at.did(event.node.unwrap().0, |it| *it == Event::BecameLeader { term: to.term })
                && at.run.sim().committed_term(to.index) == Some(to.term)
        }
        _ => event.kind != EventKind::NoWinner,
    }
}

/// Passes each sentence of the headline and each new event to `report`, with its verdict.
fn check(run: &Run, report: &mut dyn FnMut(String, Option<bool>)) {
    let (at, headline) = (Moment { run, future: OnceCell::new() }, headline(run));
    let subject = leading_numbers(run).first().copied().unwrap_or_default();
    for (pattern, n) in headline.split(". ").map(parse) {
        let is_general = GENERAL.iter().any(|it| pattern.split(':').next() == Some(it));
        let verdict = statement(&at, &pattern, &n, subject)
            .or_else(|| {
                prediction(&at, &pattern, &n, subject).map(|it| it || at.is_unpredictable())
            })
            .or(is_general.then_some(true));
        report(pattern, verdict);
    }
}

/// `CLAIM_SEEDS` sets the number of runs.
#[test]
fn every_derived_sentence_agrees_with_the_run() {
    let seeds =
        std::env::var("CLAIM_SEEDS").map_or(sweep::size(12, 200), |seeds| seeds.parse().unwrap());
    let (mut seen, mut problems) = (BTreeSet::new(), BTreeMap::new());
    for seed in 0..seeds {
        let (mut user, mut run) = (RandomUser(seed), varied_playground(seed, 2 + seed % 5));
        play(&mut run, if seed % 9 == 0 { "1" } else { "6" });
        // Most users begin with this button.
        if seed % 4 == 0 {
            let partition = item(&run, None, "Partition");
            apply(&mut run, Input::Run(partition.commands));
        }
        for round in seed % 4..10 {
            // A fault must also be described once the cluster has settled.
            if round % 4 == 0 {
                play(&mut run, "10");
            } else {
                user.act(&mut run);
                user.wait(&mut run);
            }
            check(&run, &mut |pattern, verdict| {
                if verdict != Some(true) {
                    let example = format!("{}\n    {}", headline(&run), location(&run));
                    problems.entry((verdict, pattern.clone())).or_insert(example);
                }
                seen.insert(pattern);
            });
        }
        let mut replay = Run::new(run.recipe().clone());
        while replay.steps() < run.steps() && replay.step() {
            let at = Moment { run: &replay, future: OnceCell::new() };
            for event in replay.record().events_at(replay.steps()) {
                assert!(has_true_reason(&at, event), "{}: {event:?}", location(&replay));
            }
        }
    }
    let problems = problems.iter().map(|((verdict, pattern), example)| {
        format!(
            "{}: {pattern}\n    {example}\n",
            if verdict.is_some() { "false" } else { "unchecked" }
        )
    });
    let problems: String = problems.collect();
    assert!(problems.is_empty(), "\n{problems}");
    assert!(seen.len() >= sweep::size(25, 70), "only {} kinds of sentences appeared", seen.len());
}
