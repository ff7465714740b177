//! The definition of a run: a cluster, a seed and timed commands. The simulator is deterministic,
//! so this is all that a link needs to reproduce the run.

mod codec;
mod timing;

pub use codec::parse_command;
pub use timing::Timing;

use crate::simulation::bugs::{self, InjectedBug};
use crate::simulation::injection;
use codec::format_command;
use raft_kv_consensus::Extensions;
use raft_kv_consensus::internal::injected::Bug;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::options::PLAYGROUND_NODES_MAX;
use raft_kv_sim::scenario::Scenario;
use raft_kv_sim::{Command, Options, Sim};

/// The furthest step that a link may refer to. A browser plays that far in a few seconds.
pub const STEPS_MAX: u64 = 200_000;

/// The most commands in a link. One click may issue dozens, such as to partition 9 nodes.
const COMMANDS_MAX: usize = 20_000;

/// The length limit of a link. Few browsers accept longer URLs.
const LINK_BYTES_MAX: usize = 1_000_000;

/// Times must be below this many microseconds to be exact as `f64`.
const TIME_LIMIT_US: u64 = 1 << 53;

/// With this seed, the first candidate of 5 nodes wins, as in most elections.
const DEFAULT_SEED: u64 = 42;

/// Everything that determines a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipe {
    /// The seed of all random choices.
    pub seed: u64,
    /// The kind of cluster.
    pub cluster: Cluster,
    /// The commands, in time order. A command runs after all events with the same time.
    pub commands: Vec<(Instant, Command)>,
    /// The number of leading commands that prepare the scenario. The events list does not
    /// attribute them to the user.
    pub setup: usize,
    /// An encoded [`Scenario`] from the simulator's tests. It overrides `seed` and `cluster`.
    pub replay: Option<String>,
    /// Enables read leases in a playground, with this bound on clock drift in percent
    /// (thesis §6.4.1).
    pub lease: Option<u32>,
    /// The additions to the paper's elections that a playground uses. With none it runs "Raft as in
    /// the paper", whose nodes also lose their commit index in a crash.
    pub extensions: Extensions,
    /// The timeouts and the latency of a playground.
    pub timing: Timing,
    /// Whether an AppendEntries in a playground carries at most one entry.
    pub single_entry_appends: bool,
    /// The bug injected into every node. A playground then runs until the client observes harm.
    pub bug: Option<&'static InjectedBug>,
}

/// The kind of cluster in a recipe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cluster {
    /// This many nodes, with no faults or requests other than the recipe's commands.
    Playground(u64),
    /// A test run of the simulator, whose settings, workload and faults derive from the seed.
    Swarm,
}

impl Default for Recipe {
    fn default() -> Self {
        Self::new(DEFAULT_SEED, Cluster::Playground(5))
    }
}

impl Recipe {
    /// Creates a recipe without commands.
    pub fn new(seed: u64, cluster: Cluster) -> Self {
        Self {
            seed,
            cluster,
            commands: Vec::new(),
            setup: 0,
            replay: None,
            lease: None,
            extensions: Extensions::default(),
            timing: Timing::DEFAULT,
            single_entry_appends: false,
            bug: None,
        }
    }

    /// Whether this build plays the recipe as defined. Without [`injection::AVAILABLE`], it
    /// ignores `bug`.
    pub fn is_supported(&self) -> bool {
        injection::AVAILABLE || self.bug.is_none()
    }

    /// Whether `node` is one of the nodes with which a playground begins.
    pub fn is_initial_member(&self, node: NodeId) -> bool {
        matches!(self.cluster, Cluster::Playground(nodes) if node.0 <= nodes)
    }

    /// The bug to activate in the core while this recipe is played.
    pub(super) fn injected(&self) -> Option<Bug> {
        self.bug.map(|bug| bug.bug)
    }

    /// Creates the cluster in its initial state.
    pub fn start(&self) -> Sim {
        injection::with(self.injected(), || match (&self.replay, self.cluster) {
            (Some(replay), _) => replay.parse::<Scenario>().expect("validated when parsed").start(),
            (None, Cluster::Playground(nodes)) => {
                let mut options = Options::playground(self.seed, nodes);
                options.extensions = self.extensions;
                options.restores_commit = self.extensions != Extensions::NONE;
                self.timing.apply(&mut options);
                options.timing.read_lease_drift_percent = self.lease;
                if self.single_entry_appends {
                    options.limits.append_entries_max = 1;
                }
                let mut sim = Sim::new(options);
                if let Some(bug) = self.bug {
                    sim.continue_until_harm(bug.bug);
                }
                sim
            }
            (None, Cluster::Swarm) => Sim::new(Options::swarm(self.seed)),
        })
    }

    /// Encodes the recipe for a link: `v1.seed=42.nodes=5.do=1500000-crash-3`.
    pub fn to_link(&self) -> String {
        let mut link = match (&self.replay, self.cluster) {
            (Some(replay), _) => format!("v1.replay={replay}"),
            (None, Cluster::Playground(nodes)) => format!("v1.seed={}.nodes={nodes}", self.seed),
            (None, Cluster::Swarm) => format!("v1.seed={}.run=swarm", self.seed),
        };
        if let Some(percent) = self.lease {
            link.push_str(&format!(".lease={percent}"));
        }
        if !self.extensions.pre_vote {
            link.push_str(".prevote=0");
        }
        if !self.extensions.check_quorum {
            link.push_str(".checkquorum=0");
        }
        if self.timing != Timing::DEFAULT {
            link.push_str(&format!(".timing={}", self.timing.to_link()));
        }
        if self.single_entry_appends {
            link.push_str(".batch=1");
        }
        if let Some(bug) = self.bug {
            link.push_str(&format!(".bug={}", bug.name));
        }
        if self.setup > 0 {
            link.push_str(&format!(".setup={}", self.setup));
        }
        if let Some(commands) = format_timed(&self.commands).strip_prefix('~') {
            link.push_str(&format!(".do={commands}"));
        }
        link
    }

    /// Parses the output of [`Recipe::to_link`], with or without a leading `#`. Missing fields
    /// keep their defaults.
    ///
    /// # Errors
    /// Returns a message for the user if the link is too long or has an invalid or unknown field.
    pub fn from_link(link: &str) -> Result<Self, String> {
        let mut recipe = Self::default();
        parse_fields(link, &mut |name, value| recipe.set_field(name, value))?;
        Ok(recipe)
    }

    /// Applies one field of a link. Returns `None` if it is invalid or unknown.
    pub(super) fn set_field(&mut self, name: &str, value: &str) -> Option<()> {
        let is_flag = matches!(value, "0" | "1");
        match name {
            "seed" => self.seed = value.parse().ok()?,
            "nodes" => {
                let is_valid = |nodes: &u64| (1..=PLAYGROUND_NODES_MAX).contains(nodes);
                self.cluster = Cluster::Playground(value.parse().ok().filter(is_valid)?);
            }
            "run" if value == "swarm" => self.cluster = Cluster::Swarm,
            "replay" if value.parse::<Scenario>().is_ok() => self.replay = Some(value.to_owned()),
            "lease" => self.lease = Some(value.parse().ok().filter(|percent| *percent < 100)?),
            "prevote" if is_flag => self.extensions.pre_vote = value == "1",
            "checkquorum" if is_flag => self.extensions.check_quorum = value == "1",
            "timing" => self.timing = Timing::parse(value)?,
            "batch" if value == "1" => self.single_entry_appends = true,
            "bug" => self.bug = Some(bugs::named(value)?),
            "setup" => self.setup = value.parse().ok()?,
            "do" => self.commands = parse_timed(value)?,
            _ => return None,
        }
        Some(())
    }
}

/// Checks a link's length and version, and passes each `name=value` field to `set_field`, which
/// returns `None` to reject it.
pub(super) fn parse_fields(
    link: &str,
    set_field: &mut dyn FnMut(&str, &str) -> Option<()>,
) -> Result<(), String> {
    const ADVICE: &str = "It may be incomplete, or from another version of the page.";
    if link.len() > LINK_BYTES_MAX {
        return Err("This link is too long to open. The limit is 1 MB.".to_owned());
    }
    let mut fields = link.trim_start_matches('#').split('.').filter(|field| !field.is_empty());
    if fields.next().is_some_and(|version| version != "v1") {
        return Err(format!("This link has an unknown format. {ADVICE}"));
    }
    for field in fields {
        if field.split_once('=').and_then(|(name, value)| set_field(name, value)).is_none() {
            let excerpt: String = field.chars().take(40).collect();
            return Err(format!("This link has an invalid field, “{excerpt}”. {ADVICE}"));
        }
    }
    Ok(())
}

/// Encodes commands as `cut-1-2~cut-2-1`. Commands that only the simulator issues are omitted.
pub fn format_commands(commands: &[Command]) -> String {
    commands.iter().filter_map(format_command).collect::<Vec<String>>().join("~")
}

/// Parses the output of [`format_commands`].
pub fn parse_commands(text: &str) -> Option<Vec<Command>> {
    text.split('~').take(COMMANDS_MAX).map(parse_command).collect()
}

/// Encodes commands with their times, each after a tilde: `~1500000-crash-3~2000000-restart-3`.
pub(super) fn format_timed(commands: &[(Instant, Command)]) -> String {
    commands
        .iter()
        .filter_map(|(at, command)| Some(format!("~{}-{}", at.0, format_command(command)?)))
        .collect()
}

/// Parses the output of [`format_timed`] without its first tilde. Returns `None` if the commands
/// are invalid, too many or out of order.
pub(super) fn parse_timed(text: &str) -> Option<Vec<(Instant, Command)>> {
    let commands = text.split('~').take(COMMANDS_MAX + 1).map(parse_timed_command);
    let commands: Vec<(Instant, Command)> = commands.collect::<Option<_>>()?;
    let is_sorted = commands.is_sorted_by_key(|(at, _)| *at);
    (is_sorted && commands.len() <= COMMANDS_MAX).then_some(commands)
}

fn parse_timed_command(text: &str) -> Option<(Instant, Command)> {
    let (at, command) = text.split_once('-')?;
    let at = at.parse().ok().filter(|at| *at < TIME_LIMIT_US)?;
    Some((Instant(at), parse_command(command)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_consensus::Goal;
    use raft_kv_protocol::api::Condition;
    use raft_kv_sim::MessageAction;
    use raft_kv_sim::linearizability::Call;
    use raft_kv_sim::lock_client::{LockAction, LockClientId};
    use std::time::Duration;

    /// Every command that a user or a seed search can issue.
    fn commands() -> Vec<Command> {
        let (id, ms) = (NodeId, Duration::from_millis);
        let (from, to, node) = (id(1), id(9), id(3));
        let message = |action| Command::Message { id: u64::MAX, action };
        let (key, value) = (|| "kö.~-=#".into(), || "".into());
        let lock = |action| Command::Lock { client: LockClientId::B, action };
        let write_if = |condition| Command::WriteIf { key: key(), value: value(), condition };
        vec![
            Command::Crash(node),
            Command::CrashLeader,
            Command::CrashAll,
            Command::PauseLeader,
            Command::IsolateLeader,
            Command::DeafenLeader,
            Command::Restart(node),
            Command::RestartAll,
            Command::Pause(node),
            Command::Resume(node),
            Command::ResumeAll,
            Command::Wipe(node),
            Command::SlowDisk { node, sync: Some(ms(1_500)) },
            Command::SlowDisk { node, sync: None },
            Command::FullDisk { node, is_full: true },
            Command::FullDisk { node, is_full: false },
            Command::FailSync(node),
            Command::SetClock { node, rate_ppm: 1_200_000 },
            Command::FireTimer(node),
            Command::Snapshot(node),
            Command::Transfer(Some(node)),
            Command::Transfer(None),
            Command::Add { node, goal: Goal::Vote },
            Command::Add { node, goal: Goal::Stay },
            Command::Promote(node),
            Command::Remove(node),
            Command::Replace { node, by: to },
            Command::Cut { from, to },
            Command::Heal { from, to },
            Command::HealAll,
            Command::Split([from, to].into()),
            Command::Rejoin([from, to].into()),
            Command::SlowLink { from, to, by: ms(200) },
            Command::LossyLink { from, to, ppm: 500_000 },
            Command::Lose(Some(1_000_000)),
            Command::Lose(None),
            Command::Slow(ms(700)),
            message(MessageAction::Drop),
            message(MessageAction::Hold),
            message(MessageAction::Release),
            message(MessageAction::Delay(ms(700))),
            message(MessageAction::Duplicate),
            message(MessageAction::Deliver),
            Command::Write { key: key(), value: value() },
            write_if(Condition::Absent),
            write_if(Condition::Value("old".into())),
            Command::Delete { key: key() },
            Command::Read { key: key() },
            Command::PreferNode(Some(node)),
            Command::PreferNode(None),
            Command::Retry,
            Command::SendOnce { place: node, key: key(), call: Call::Get },
            Command::SendOnce {
                place: node,
                key: key(),
                call: Call::Set { value: value(), condition: Condition::Value("old".into()) },
            },
            Command::Watch { key: key(), node },
            lock(LockAction::Acquire),
            lock(LockAction::Pause),
            lock(LockAction::Resume),
            lock(LockAction::Write { value: key(), is_fenced: false }),
            lock(LockAction::Write { value: value(), is_fenced: true }),
        ]
    }

    fn full_recipe() -> Recipe {
        let at = |(n, command)| (Instant(1_000 * n as u64), command);
        let commands = commands().into_iter().enumerate().map(at).collect();
        Recipe {
            seed: u64::MAX,
            cluster: Cluster::Playground(7),
            commands,
            replay: None,
            lease: Some(10),
            extensions: Extensions::NONE,
            timing: Timing { timeout_min: 150, timeout_max: 300, heartbeat: 75, latency: 10 },
            setup: 3,
            single_entry_appends: true,
            bug: bugs::ALL.first(),
        }
    }

    #[test]
    fn recipe_round_trips_through_its_link() {
        for recipe in [Recipe::default(), Recipe::new(7, Cluster::Swarm), full_recipe()] {
            let link = recipe.to_link();
            assert_eq!(Recipe::from_link(&link), Ok(recipe.clone()), "{link}");
            assert_eq!(Recipe::from_link(&format!("#{link}")), Ok(recipe));
        }
    }

    #[test]
    fn every_user_command_is_encoded() {
        let link = full_recipe().to_link();
        assert_eq!(link.split('~').count(), commands().len(), "{link}");
    }

    #[test]
    fn links_need_no_escaping() {
        let safe = |c: char| c.is_ascii_alphanumeric() || "-._~!=".contains(c);
        assert!(full_recipe().to_link().chars().all(safe), "{}", full_recipe().to_link());
    }

    #[test]
    fn missing_fields_have_defaults() {
        assert_eq!(Recipe::from_link(""), Ok(Recipe::default()));
        assert_eq!(Recipe::from_link("#v1"), Ok(Recipe::default()));
        let seven = Recipe::new(7, Cluster::Playground(5));
        assert_eq!(Recipe::from_link("#v1.seed=7"), Ok(seven));
    }

    #[test]
    fn a_link_holds_an_hour_of_clicking() {
        let commands = commands().into_iter().cycle().take(10_000);
        let commands = (0..).map(|n| Instant(n * 360_000)).zip(commands).collect();
        let recipe = Recipe { commands, ..Recipe::default() };
        assert!(Recipe::from_link(&recipe.to_link()) == Ok(recipe));
    }

    #[test]
    fn invalid_links_are_rejected_with_a_short_message() {
        let long = format!("v1.seed={}", "1".repeat(LINK_BYTES_MAX));
        let many = format!("v1.do={}", vec!["1-healall"; COMMANDS_MAX + 1].join("~"));
        let invalid = [
            "v2.seed=1",
            "hello",
            "v1.seed=",
            "v1.seed=-1",
            "v1.nodes=0",
            "v1.nodes=10",
            "v1.speed=1",
            "v1.bug=none",
            "v1.prevote=2",
            "v1.timing=300-150-75-10",
            "v1.timing=150-300-0-10",
            "v1.timing=150-300-75",
            "v1.timing=150-300-75-10-1",
            "v1.timing=150-99999999999-75-10",
            "v1.setup=-1",
            "v1.lease=100",
            "v1.do=",
            "v1.do=5-crash-99",
            "v1.do=5-crash-1~4-crash-2",
            "v1.do=1-set-!f-1",
            "v1.do=1-set-é-1",
            "v1.do=99999999999999999-healall",
            "v1.do=1-crash-17",
            "v1.do=1-crash-0",
            "v1.do=1-crash-1-2",
            "v1.do=1-clock-1-99999999",
            "v1.do=1-slow-1-2-99999999999999",
            "v1.do=1-lossy-1-2-1000001",
            "v1.do=1-drop--1",
            "v1.do=1-swap-k-1",
            "v1.do=1-once-1-crash-1",
            &long,
            &many,
        ];
        for link in invalid {
            let error = Recipe::from_link(link).expect_err(&link[..link.len().min(40)]);
            assert!(error.ends_with('.') && error.len() < 200, "{error}");
        }
    }

    #[test]
    fn simulator_replay_plays_identically_from_a_link() {
        let replay = Scenario::from_seed(7);
        let recipe = Recipe::from_link(&format!("v1.replay={replay}")).unwrap();
        assert_eq!(Recipe::from_link(&recipe.to_link()), Ok(recipe.clone()));
        let (mut sim, mut same) = (recipe.start(), replay.start());
        for _ in 0..500 {
            assert_eq!((sim.step(), sim.trace_hash()), (same.step(), same.trace_hash()));
        }
    }
}
