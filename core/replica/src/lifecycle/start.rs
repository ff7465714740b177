//! A node that has read its data directory, and has yet to write to it.

use crate::Standing;
use crate::lifecycle::decision::{Decision, Refusal, decide, is_stale};
use crate::lifecycle::directory::{Bootstrap, Directory, Flags, Record};
use crate::lifecycle::evidence::{Answer, weigh};
use crate::lifecycle::fence::Fence;
use crate::lifecycle::restart::Restart;
use crate::lifecycle::running::Running;
use crate::link::Settings;
use raft_kv_consensus::Hold;
use raft_kv_protocol::announcement::Announcement;
use raft_kv_protocol::config::Timing;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClusterId, Process};
use raft_kv_protocol::time::Instant;
use std::collections::BTreeSet;
use std::time::Duration;

/// The pause before asking again if a peer reports that this node's ID is in use. The previous
/// process may have been killed a moment ago.
const TAKEN_PAUSE: Duration = Duration::from_millis(100);

/// The pause before asking again while another cluster is in the way.
const OTHER_CLUSTER_PAUSE: Duration = Duration::from_secs(2);

/// A node that asks its peers until it knows how to run.
#[derive(Clone, Debug)]
pub struct Start {
    flags: Flags,
    directory: Directory,
    standing: Standing,
    /// The answers on which the node has yet to decide.
    answers: Option<Vec<Answer>>,
    /// By then, the peers have noticed that an earlier process of this node has ended.
    taken_until: Instant,
}

/// What the driver of a [`Start`] does next.
#[derive(Clone, Debug)]
pub enum Next {
    /// It waits, sends the node's hello to the members and its [announcement](Start::announcement)
    /// to the [addresses](Start::addresses), and passes on the [answers](Start::on_answers).
    Ask {
        /// For how long it waits first.
        pause: Duration,
        /// What the node waits for, if an operator should know that.
        obstacle: Option<Refusal>,
    },
    /// It opens the directory, and runs a replica.
    Run(Box<Opening>),
    /// It exits, and leaves the directory as it is.
    Exit(Refusal),
}

/// How a node opens its data directory.
#[derive(Clone, Debug)]
pub struct Opening {
    /// What it does. That is never [`Decision::Stop`].
    pub decision: Decision,
    /// The cluster that the directory belongs to from now on.
    pub cluster: ClusterId,
    /// Whether it sets its files aside, and continues as a new incarnation.
    pub starts_over: bool,
    /// The number of this start within its incarnation.
    pub starts: u32,
    /// What it stores. Opening the log repairs it, which destroys the reason for a doubt, so a
    /// directory that does not start over stores this first. The replica starts with these holds.
    pub record: Record,
    /// The rest of its life.
    pub running: Running,
}

impl Start {
    /// Begins the start of a node whose log has this `standing`. `after` is how the last run in
    /// this process has ended, if there was one.
    pub fn new(
        mut flags: Flags,
        mut directory: Directory,
        standing: Standing,
        after: Option<&Restart>,
        (timing, now): (&Timing, Instant),
    ) -> Self {
        let mut answers = None;
        match after {
            Some(Restart::Decided(heard)) => answers = Some(heard.clone()),
            Some(Restart::Vote) => {
                (flags.bootstrap, directory.is_initial_member) = (Bootstrap::Permitted, true);
            }
            Some(Restart::Corrupt(_)) => directory.is_corrupt = true,
            Some(Restart::OlderCopy { is_doubted }) => {
                directory.starts = directory.starts.saturating_add(Process::STALE_STARTS);
                directory.is_doubted |= is_doubted;
            }
            _ => {}
        }
        if directory.is_corrupt {
            directory.starts = 0;
        } else if !standing.has_data {
            // Without a log there is nothing left that a hold could protect, or protect others
            // from.
            let Record { holds, data_at, follows, .. } = directory.record;
            directory.is_doubted |= holds.contains(Hold::Unconfirmed) && directory.starts > 0;
            directory.record = Record { data_at, follows, ..Record::default() };
        }
        if directory.is_doubted {
            directory.record.holds.set(Hold::Unconfirmed, true);
        }
        let taken_until = now + 2 * Settings::new(timing).silence_timeout;
        Self { flags, directory, standing, answers, taken_until }
    }

    /// The number of this start, which the node's hello states.
    pub fn count(&self) -> u32 {
        self.directory.starts.saturating_add(1)
    }

    /// What the node announces.
    pub fn announcement(&self) -> Announcement {
        let fence = Fence::new(self.flags.clone(), self.directory.clone(), self.standing.has_data);
        fence.announcement(&self.standing)
    }

    /// The addresses of all nodes that may have a say.
    pub fn addresses(&self) -> BTreeSet<String> {
        let own = self.announcement();
        let members =
            if own.members.is_empty() { &self.flags.initial_members } else { &own.members };
        let mut addresses = self.directory.record.data_at.clone();
        addresses.extend(members.iter().chain(own.awaited_sources()).cloned());
        addresses.remove(&self.flags.address);
        addresses
    }

    /// Takes the result of [`Next::Ask`]. A node that is silent gives no answer.
    pub fn on_answers(&mut self, answers: Vec<Answer>) {
        self.answers = Some(answers);
    }

    /// Decides on the latest answers.
    pub fn poll(&mut self, now: Instant) -> Next {
        let ask = |pause: Duration| Next::Ask { pause, obstacle: None };
        let Some(answers) = self.answers.take() else {
            // Some refusals need no answer, and no peer should hear of such a node.
            return match decide(&self.flags, &self.directory, &self.standing, &[]) {
                Decision::Stop(refusal) => Next::Exit(refusal),
                _ => ask(Duration::ZERO),
            };
        };
        weigh(&self.flags, &mut self.directory, &self.standing, &answers);
        match decide(&self.flags, &self.directory, &self.standing, &answers) {
            Decision::Stop(Refusal::Unwelcome(Error::NodeTaken { .. }))
                if now < self.taken_until =>
            {
                ask(TAKEN_PAUSE)
            }
            Decision::Stop(refusal @ Refusal::OtherCluster(Error::ClusterMismatch { .. }))
                if self.flags.runs_as_etcd =>
            {
                Next::Ask { pause: OTHER_CLUSTER_PAUSE, obstacle: Some(refusal) }
            }
            Decision::Stop(refusal) => Next::Exit(refusal),
            _ if is_stale(&answers) => {
                self.directory.starts = self.directory.starts.saturating_add(Process::STALE_STARTS);
                self.directory.record.holds.set(Hold::Unconfirmed, true);
                ask(Duration::ZERO)
            }
            decision => Next::Run(Box::new(self.open(decision, answers))),
        }
    }

    fn open(&self, decision: Decision, answers: Vec<Answer>) -> Opening {
        let old = &self.directory;
        let cluster = match decision {
            Decision::Create => self.flags.new_cluster,
            Decision::Join(cluster) => cluster,
            _ => old.cluster,
        };
        let starts_over = old.is_corrupt || cluster != old.cluster;
        let mut record = old.record.clone();
        if starts_over {
            record = Record { data_at: record.data_at, ..Record::default() };
        }
        if decision == Decision::Create {
            record.data_at.clear();
        }
        let directory = Directory {
            cluster,
            is_initial_member: decision == Decision::Create,
            has_quarantined_data: old.has_quarantined_data || old.is_corrupt,
            succession: old.succession.clone().filter(|_| cluster == old.cluster),
            record: record.clone(),
            ..Directory::default()
        };
        let flags = Flags { is_directory_assumed: false, ..self.flags.clone() };
        let standing = if starts_over { &Standing::default() } else { &self.standing };
        let mut running = Running::new(flags, directory, decision.clone());
        for answer in answers {
            if let Answer::Announced { called, announcement } = answer {
                running.fence.receive(standing, *announcement, called.as_deref());
            }
        }
        let starts = if starts_over { 1 } else { self.count() };
        Opening { decision, cluster, starts_over, starts, record, running }
    }
}
