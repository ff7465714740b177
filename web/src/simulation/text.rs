//! The page's own wording of the types of `raft-core` and `raft-sim`.
//!
//! The `Display` texts of those crates are written for operators and developers, and may change at
//! any time. The page explains Raft to newcomers, so it formats the typed values itself.

use raft_core::id::EntryId;
use raft_core::id::NodeId;
use raft_core::raft::event::{Event, StepDownReason};
use raft_core::raft::membership::{ConfChangeError, Configuration, Goal};
use raft_core::raft::message::VoteRejection;
use raft_core::request::{Reply, Request, Response};
use raft_core::store::command::{Condition, Read, Write};
use raft_core::store::range::Item;
use raft_core::time::micros;
use raft_sim::display::Abbreviated;
use raft_sim::faults::CorruptionKind;
use raft_sim::{Command, MessageAction, Property, Violation};
use std::fmt;
use std::time::Duration;

const PPM_PER_PERCENT: u32 = 10_000;

/// Displays a value in the page's wording. An [`Event`] is displayed without its reason.
pub struct Worded<'a, T>(pub &'a T);

/// The reason that an event carries, or `None` if it has none.
pub(crate) fn reason(event: &Event) -> Option<String> {
    Some(match event {
        Event::VoteRejected { reason: VoteRejection::StaleTerm, .. } => {
            "I am in a later term than you (§5.1)".to_owned()
        }
        Event::VoteRejected { reason: why, .. } => Worded(why).to_string(),
        Event::BecameFollower { reason: why, .. } => Worded(why).to_string(),
        Event::ConfigurationAdopted { configuration, .. } => {
            format!("{} (§6)", Worded(&**configuration))
        }
        Event::TransferTimedOut { to } => {
            format!("node {to} did not take over in time (thesis §3.10)")
        }
        Event::QuorumLost { lost } => {
            let lost: Vec<String> = lost.iter().map(ToString::to_string).collect();
            format!("too few voters remember, those that do not are {}", lost.join(", "))
        }
        _ => return None,
    })
}

/// Why a check failed, short enough for a headline.
pub(crate) fn summary(violation: &Violation) -> &str {
    match violation.property {
        // This message lists the state of every node. The panel of checks shows it in full.
        Property::Liveness => "the cluster makes no progress",
        Property::Stability => "the cluster did not keep its leader, although a majority was well",
        _ => &violation.facts,
    }
}

impl fmt::Display for Worded<'_, EntryId> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {} of term {}", self.0.index, self.0.term)
    }
}

impl fmt::Display for Worded<'_, Duration> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match micros(*self.0) {
            us if us.is_multiple_of(1_000) => write!(f, "{} ms", us / 1_000),
            us => write!(f, "{us} us"),
        }
    }
}

/// The end of a sentence that sets an extra delay. A delay of zero removes the delay.
struct Delay(Duration);

impl fmt::Display for Delay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_zero() { write!(f, "no more") } else { write!(f, "by {}", Worded(&self.0)) }
    }
}

impl fmt::Display for Worded<'_, Event> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pre = |pre_vote: &bool| if *pre_vote { "pre-vote" } else { "vote" };
        match self.0 {
            Event::PreVoteStarted { election_term: campaign } => {
                write!(f, "asks for pre-votes for term {campaign} (thesis §9.6)")
            }
            Event::ElectionStarted { term } => {
                write!(f, "stands for election in term {term} (§5.2)")
            }
            Event::VoteGranted { candidate, election_term: campaign, pre_vote } => {
                write!(f, "grants node {candidate} its {} for term {campaign}", pre(pre_vote))
            }
            Event::VoteRejected { candidate, election_term: campaign, pre_vote, .. } => {
                write!(f, "refuses node {candidate} its {} for term {campaign}", pre(pre_vote))
            }
            Event::BecameLeader { term } => write!(f, "leads term {term} (§5.2)"),
            Event::BecameFollower { term, .. } => write!(f, "follows in term {term}"),
            Event::LeaderKnown { leader, term, behind: 0 } => {
                write!(f, "follows leader {leader} of term {term}")
            }
            Event::LeaderKnown { leader, term, behind: 1 } => {
                write!(f, "follows leader {leader} of term {term}, 1 entry behind at least")
            }
            Event::LeaderKnown { leader, term, behind } => {
                write!(
                    f,
                    "follows leader {leader} of term {term}, {behind} entries behind at least"
                )
            }
            Event::CaughtUp { leader } => write!(f, "has caught up with leader {leader}"),
            Event::Truncated { from, last } if from == last => {
                write!(f, "removes entry {from}, which contradicts the leader's (§5.3)")
            }
            Event::Truncated { from, last } => {
                write!(f, "removes entries {from} to {last}, which contradict the leader's (§5.3)")
            }
            Event::Committed { to } => write!(f, "commits up to {}", Worded(to)),
            Event::SnapshotTaken { last } => {
                write!(f, "takes a snapshot up to {} (§7)", Worded(last))
            }
            Event::SnapshotInstalled { last } => {
                write!(f, "installs a snapshot up to {} (§7)", Worded(last))
            }
            Event::SnapshotRejected { last } => {
                write!(f, "drops an unreadable snapshot up to {}", Worded(last))
            }
            Event::ConfigurationAdopted { index, .. } => {
                write!(f, "acts by configuration {index}")
            }
            Event::TransferStarted { to } => write!(f, "hands over to node {to} (thesis §3.10)"),
            Event::TransferTimedOut { .. } => write!(f, "leads on"),
            Event::TimeoutNowReceived { leader } => {
                write!(f, "is told by leader {leader} to stand for election (thesis §3.10)")
            }
            Event::NotAdmitted { by } => write!(f, "learns from node {by} that it is not admitted"),
            Event::MemberLost { node } => {
                write!(f, "finds that node {node} has lost what it knew")
            }
            Event::QuorumLost { .. } => write!(f, "cannot go on"),
            Event::DiskFull { is_full: true } => write!(f, "has a full disk and takes no writes"),
            Event::DiskFull { is_full: false } => write!(f, "has space on its disk again"),
            Event::StateDiffers { node, .. } => write!(f, "has another state than node {node}"),
            Event::Diverged { .. } => write!(f, "stops, because its state is not the majority's"),
            Event::Superseded { by } => {
                write!(f, "stops, because node {by} belongs to an older cluster of the same name")
            }
            Event::ForeignLeader { node } => {
                write!(
                    f,
                    "does not follow node {node}, which leads another cluster of the same name"
                )
            }
        }
    }
}

impl fmt::Display for Worded<'_, StepDownReason> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            StepDownReason::LaterTerm { from } => {
                write!(f, "node {from} is in a later term (§5.1)")
            }
            StepDownReason::LeaderHeard { leader } => {
                write!(f, "node {leader} leads this term (§5.2)")
            }
            StepDownReason::NoQuorum => {
                write!(f, "no quorum answered for an election timeout (thesis §6.2)")
            }
            StepDownReason::DiskStalled => {
                write!(f, "the disk finished no write for an election timeout")
            }
            StepDownReason::NotAdmitted { by } => {
                write!(f, "node {by} says that it is not admitted")
            }
            StepDownReason::Diverged => write!(f, "its state is not the majority's"),
            StepDownReason::Removed => write!(f, "it is no voter any more (thesis §4.2.2)"),
        }
    }
}

impl fmt::Display for Worded<'_, VoteRejection> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            VoteRejection::StaleTerm => write!(f, "I am in a later term (§5.1)"),
            VoteRejection::AlreadyVoted { candidate } => {
                write!(f, "I voted for node {candidate} in this term (§5.2)")
            }
            VoteRejection::LogBehind { voter_last } => {
                write!(
                    f,
                    "my log ends at {}, which is more up to date (§5.4.1)",
                    Worded(voter_last)
                )
            }
            VoteRejection::LeaderAlive { leader } => {
                write!(f, "I hear from leader {leader} (thesis §4.2.3)")
            }
            VoteRejection::NotAdmitted { .. } => write!(f, "you are not admitted to this cluster"),
            VoteRejection::ReadLeaseActive => {
                write!(f, "a leader's lease may last (thesis §6.4.1)")
            }
            VoteRejection::VoterNotAdmitted => write!(f, "I am not admitted to this cluster"),
            VoteRejection::LacksCommitted => {
                write!(f, "your log lacks what is committed here (§5.4.3)")
            }
        }
    }
}

impl fmt::Display for Worded<'_, Configuration> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |nodes: &mut dyn Iterator<Item = &NodeId>| {
            nodes.map(ToString::to_string).collect::<Vec<_>>().join(" ")
        };
        write!(f, "voters ")?;
        if self.0.is_joint() {
            write!(f, "{} -> ", list(&mut self.0.outgoing.iter()))?;
        }
        write!(f, "{}", list(&mut self.0.voters.iter()))?;
        if self.0.learners.is_empty() {
            Ok(())
        } else {
            write!(f, ", learners {}", list(&mut self.0.learners.keys()))
        }
    }
}

impl fmt::Display for Worded<'_, ConfChangeError> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            ConfChangeError::InProgress => {
                write!(f, "another change of the members is in progress; try again when it is done")
            }
            ConfChangeError::TermNotCommitted => {
                write!(f, "the leader is new and has committed nothing yet; try again in a moment")
            }
            ConfChangeError::AlreadyAMember(node) => {
                write!(f, "node {node} is a member already; see `member list`")
            }
            ConfChangeError::AddressTaken { by } => {
                write!(f, "node {by} has that address; give the new node another")
            }
            ConfChangeError::NotAMember(node) => {
                write!(f, "node {node} is no member; see `member list`")
            }
            ConfChangeError::AlreadyAVoter(node) => {
                write!(f, "node {node} is a voter already; nothing is to be done")
            }
            ConfChangeError::NotAVoter(node) => {
                write!(f, "node {node} is no voter; name one, or promote it first")
            }
            ConfChangeError::Silent(node) => {
                write!(f, "node {node} is not heard from; start it, and see that it can be reached")
            }
            ConfChangeError::Lagging { node, entries } => {
                let entries = if *entries == 1 { "1 entry" } else { &format!("{entries} entries") };
                write!(f, "node {node} is lagging by {entries}; try again when it has caught up")
            }
            ConfChangeError::LosesQuorum { voters, up } => write!(
                f,
                "it would lose the quorum, of {voters} voters left only {up} would be up and \
                 not behind; start or wait for the others first"
            ),
            ConfChangeError::LastVoter => write!(f, "the last voter cannot go; add another first"),
            ConfChangeError::Full => {
                write!(f, "there are as many members as there can be; remove one first")
            }
            ConfChangeError::NoOtherVoter => write!(f, "no other voter is up; start one first"),
            ConfChangeError::AlreadyLeader(node) => {
                write!(f, "node {node} leads already; nothing is to be done")
            }
            ConfChangeError::TransferInProgress => {
                write!(f, "leadership is being handed over; try again in a moment")
            }
            reason @ ConfChangeError::TooOld { .. } => write!(f, "{reason}"),
            ConfChangeError::TransferTimedOut(node) => write!(
                f,
                "node {node} did not take over in time, the leader leads on; \
                 see that it is up and try again"
            ),
        }
    }
}

impl fmt::Display for Worded<'_, Command> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Command::Crash(node) => write!(f, "crash node {node}"),
            Command::CrashLeader => write!(f, "crash the leader"),
            Command::CrashAll => write!(f, "crash all nodes"),
            Command::Restart(node) => write!(f, "restart node {node}"),
            Command::RestartAll => write!(f, "restart all nodes"),
            Command::Pause(node) => write!(f, "freeze node {node}"),
            Command::PauseLeader => write!(f, "pause the leader"),
            Command::Resume(node) => write!(f, "resume node {node}"),
            Command::ResumeAll => write!(f, "resume all nodes"),
            Command::Cut { from, to } => write!(f, "cut {from}->{to}"),
            Command::Heal { from, to } => write!(f, "heal {from}->{to}"),
            Command::Split(side) => {
                write!(f, "split off")?;
                side.iter().try_for_each(|node| write!(f, " {node}"))
            }
            Command::Rejoin(side) => {
                write!(f, "reconnect")?;
                side.iter().try_for_each(|node| write!(f, " {node}"))
            }
            Command::CutLinks(links) => {
                write!(f, "cut")?;
                links.iter().try_for_each(|(one, other)| write!(f, " {one}-{other}"))
            }
            Command::IsolateLeader => write!(f, "isolate the leader"),
            Command::DeafenLeader => write!(f, "cut all links to the leader"),
            Command::HealAll => write!(f, "heal all links"),
            Command::Lose(Some(ppm @ 1..)) if ppm.is_multiple_of(PPM_PER_PERCENT) => {
                write!(f, "lose {} % of all messages", ppm / PPM_PER_PERCENT)
            }
            Command::Lose(Some(ppm)) => write!(f, "lose {ppm} messages in a million"),
            Command::Lose(None) => write!(f, "lose messages as usual"),
            Command::Slow(by) => write!(f, "delay all messages {}", Delay(*by)),
            Command::SlowDisk { node, sync: Some(sync) } => {
                write!(f, "slow the disk of node {node} to {} a sync", Worded(sync))
            }
            Command::SlowDisk { node, sync: None } => write!(f, "mend the disk of node {node}"),
            Command::FullDisk { node, is_full: true } => write!(f, "fill the disk of node {node}"),
            Command::FullDisk { node, is_full: false } => {
                write!(f, "make room on the disk of node {node}")
            }
            Command::ReplayMessages => write!(f, "let old messages arrive once more"),
            Command::FailSync(node) => write!(f, "let the next sync of node {node} fail"),
            Command::Wipe(node) => write!(f, "wipe node {node}"),
            Command::Corrupt { node, kind: damage, selector } => {
                let what = match damage {
                    CorruptionKind::FlipBit => "flip a bit",
                    CorruptionKind::ZeroSector => "zero a sector",
                    CorruptionKind::StaleSector => "put an old sector",
                    CorruptionKind::Truncate => "truncate a file",
                    CorruptionKind::DeleteFile => "lose a file",
                };
                write!(f, "{what} on the disk of node {node} (place {selector})")
            }
            Command::BackUp(node) => write!(f, "copy the disk of node {node}"),
            Command::RestoreBackup(node) => {
                write!(f, "put back the copy of the disk of node {node}")
            }
            Command::Add { node, goal: Goal::Stay } => write!(f, "add node {node} as a learner"),
            Command::Add { node, .. } => write!(f, "add node {node}"),
            Command::Promote(node) => write!(f, "promote node {node}"),
            Command::Remove(node) => write!(f, "remove node {node}"),
            Command::Replace { node, by } => write!(f, "replace node {node} by node {by}"),
            Command::Transfer(Some(node)) => write!(f, "transfer leadership to node {node}"),
            Command::Transfer(None) => write!(f, "transfer leadership"),
            Command::Abandon(nodes) => {
                write!(f, "abandon")?;
                nodes.iter().try_for_each(|node| write!(f, " {node}"))
            }
            Command::Write { key, value } => {
                write!(f, "set {}={}", Abbreviated(key), Abbreviated(value))
            }
            Command::Read { key } => write!(f, "get {}", Abbreviated(key)),
            Command::PreferNode(Some(node)) => write!(f, "let the client ask node {node} first"),
            Command::PreferNode(None) => write!(f, "let the client ask any node"),
            Command::WriteIf { key, value, condition } => {
                write!(f, "set {}={}{}", Abbreviated(key), Abbreviated(value), Worded(condition))
            }
            Command::Delete { key } => write!(f, "delete {}", Abbreviated(key)),
            Command::SetClock { node, rate_ppm } => {
                write!(
                    f,
                    "let the clock of node {node} run at {}.{:02} times the speed",
                    rate_ppm / 1_000_000,
                    rate_ppm % 1_000_000 / 10_000
                )
            }
            Command::FireTimer(node) => write!(f, "fire the election timer of node {node}"),
            Command::Snapshot(node) => write!(f, "let node {node} take a snapshot"),
            Command::SlowLink { from, to, by } => {
                write!(f, "delay {from}->{to} {}", Delay(*by))
            }
            Command::LossyLink { from, to, ppm: 0 } => write!(f, "lose no more of {from}->{to}"),
            Command::LossyLink { from, to, ppm } if ppm.is_multiple_of(PPM_PER_PERCENT) => {
                write!(f, "lose {} % of {from}->{to}", ppm / PPM_PER_PERCENT)
            }
            Command::LossyLink { from, to, ppm } => {
                write!(f, "lose {ppm} in a million of {from}->{to}")
            }
            Command::Message { id, action: MessageAction::Drop } => write!(f, "drop message {id}"),
            Command::Message { id, action: MessageAction::Hold } => write!(f, "hold message {id}"),
            Command::Message { id, action: MessageAction::Release } => {
                write!(f, "release message {id}")
            }
            Command::Message { id, action: MessageAction::Delay(by) } => {
                write!(f, "delay message {id} {}", Delay(*by))
            }
            Command::Message { id, action: MessageAction::Duplicate } => {
                write!(f, "duplicate message {id}")
            }
            Command::Message { id, action: MessageAction::Deliver } => {
                write!(f, "deliver message {id} now")
            }
            Command::EndFaults => write!(f, "end all faults"),
        }
    }
}

impl fmt::Display for Worded<'_, Condition> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Condition::Any => Ok(()),
            Condition::Absent => write!(f, " if absent"),
            Condition::Value(value) => write!(f, " if it is {}", Abbreviated(value)),
            Condition::Revision(revision) => write!(f, " if at revision {revision}"),
        }
    }
}

impl fmt::Display for Worded<'_, Write> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Write::Set { key, value, condition } => {
                write!(f, "set {}={}{}", Abbreviated(key), Abbreviated(value), Worded(condition))
            }
            Write::Delete { key, condition } => {
                write!(f, "delete {}{}", Abbreviated(key), Worded(condition))
            }
            Write::Txn(_) => write!(f, "transaction"),
            Write::Compact { revision } => {
                write!(f, "forget the history before revision {revision}")
            }
            Write::Grant { ttl, .. } => write!(f, "grant a lease of {ttl} s"),
            Write::KeepAlive { id } => write!(f, "renew lease {id}"),
            Write::Revoke { id } => write!(f, "revoke lease {id}"),
            Write::SetQuota { .. } => write!(f, "set the store's quota"),
            Write::Tick => write!(f, "end the leases that have run out"),
            Write::Configure(_) => write!(f, "change the store's settings"),
            Write::Auth(change) => write!(f, "{change}"),
        }
    }
}

impl fmt::Display for Worded<'_, Request> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Request::Write { session, write, .. } => {
                write!(f, "{}", Worded(write))?;
                match session {
                    Some(session) => write!(f, " (write {} of its session)", session.sequence),
                    None => Ok(()),
                }
            }
            Request::Read { read: Read::Get { key }, .. } => write!(f, "get {}", Abbreviated(key)),
            Request::Read { read: Read::List { prefix, .. }, .. } => {
                write!(f, "list {}", Abbreviated(prefix))
            }
            Request::Read { read: Read::Range(_) | Read::Scan { .. }, .. } => {
                write!(f, "get a range of keys")
            }
            Request::Read { read: Read::Txn(_), .. } => write!(f, "transaction that only reads"),
            Request::Read { read: Read::History { key, .. }, .. } => {
                write!(f, "history of {}", Abbreviated(key))
            }
            Request::Read { read: Read::Lease { id, .. }, .. } => write!(f, "get lease {id}"),
            Request::Read { read: Read::Leases, .. } => write!(f, "list the leases"),
            Request::Read { read: Read::Hash { .. }, .. } => write!(f, "checksum of the store"),
            Request::Read { read: Read::Auth(_), .. } => write!(f, "get users or roles"),
            Request::Status => write!(f, "status"),
            Request::Change { .. } => write!(f, "change of the members"),
            Request::Transfer { .. } => write!(f, "transfer of leadership"),
        }
    }
}

impl fmt::Display for Worded<'_, Response> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Ok(Reply::Written { index, .. } | Reply::Applied { index, .. }) => {
                write!(f, "written as entry {index}")
            }
            Ok(Reply::Item(Item { value, mod_revision: modified, .. })) => {
                write!(
                    f,
                    "{}, from revision {modified}",
                    Abbreviated(value.as_deref().unwrap_or_default())
                )
            }
            Ok(Reply::Page { items, .. }) => write!(f, "{} keys", items.len()),
            Ok(Reply::Range(range)) => write!(f, "{} keys", range.count),
            Ok(Reply::Txn(txn)) if txn.succeeded => write!(f, "the comparisons held"),
            Ok(Reply::Txn(_)) => write!(f, "a comparison failed"),
            Ok(Reply::History(history)) => write!(f, "{} versions", history.items.len()),
            Ok(Reply::Lease(lease)) => {
                write!(f, "lease {} has {} s left", lease.id, lease.remaining)
            }
            Ok(Reply::Leases(leases)) => write!(f, "{} leases", leases.ids.len()),
            Ok(Reply::Hash(hash)) => write!(f, "checksum {:08x}", hash.hash),
            Ok(Reply::Auth(_)) => write!(f, "users or roles"),
            Ok(Reply::Done { revision }) => write!(f, "done at revision {revision}"),
            Ok(Reply::Status(status)) => write!(f, "status of node {}", status.node),
            Ok(Reply::Changed(changed)) => write!(f, "{}", Worded(&changed.after)),
            Ok(Reply::Transferred { leader }) => write!(f, "node {leader} leads"),
            Err(error) => write!(f, "{}", error.code().replace('_', " ")),
        }
    }
}

impl fmt::Display for Worded<'_, Property> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self.0 {
            Property::ElectionSafety => "Election Safety",
            Property::LeaderAppendOnly => "Leader Append-Only",
            Property::LogMatching => "Log Matching",
            Property::LeaderCompleteness => "Leader Completeness",
            Property::StateMachineSafety => "State Machine Safety",
            Property::DurableQuorum => "Durable Quorum",
            Property::DurablePromises => "Durable Promises",
            Property::Monotonicity => "Monotonicity",
            Property::Order => "Order",
            Property::HonestProgress => "Honest Progress",
            Property::VoteRule => "Vote Rule",
            Property::CommitRule => "Commit Rule",
            Property::Membership => "Membership",
            Property::FreshReads => "Fresh Reads",
            Property::ExactlyOnce => "Exactly Once",
            Property::NoLoss => "No Loss",
            Property::Linearizability => "Linearizability",
            Property::Recovery => "Recovery",
            Property::Liveness => "Liveness",
            Property::Stability => "Stability",
            Property::CheckQuorum => "Check Quorum",
            Property::Bounds => "Bounds",
            Property::Determinism => "Determinism",
            Property::Frames => "Frames",
            Property::Model => "Model",
            Property::SameState => "Same State",
            Property::Restore => "Restore",
            Property::Watch => "Watch",
            Property::Lease => "Lease",
            Property::Access => "Access",
        })
    }
}
