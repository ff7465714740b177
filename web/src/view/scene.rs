//! What there is to see, as plain data: who plays which role, what is under way, what the logs
//! hold. A scene is made from a simulation and a moment; everything drawn, read aloud or tested
//! comes from it.

pub mod inspector;
pub mod logs;
pub mod menu;
pub mod timeline;

pub use crate::simulation::event::{EventKind, PauseWhen, RunEvent};
pub use crate::simulation::message::MessageKind;
pub use crate::simulation::role::Role;

use crate::simulation::selection::Group;
use crate::view::layout::{Layout, Point};
use crate::view::scene::logs::Logs;
use crate::view::scene::menu::Menu;
use raft_core::id::{Index, NodeId, Term};
use raft_core::time::Instant;
use std::rc::Rc;

/// Everything there is to see at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct Scene {
    /// Where things are.
    pub layout: Layout,
    /// The moment, in simulated time.
    pub now: Instant,
    /// The nodes, in the order of the ring.
    pub nodes: Vec<Node>,
    /// Every pair of nodes, the lower id first.
    pub links: Vec<Link>,
    /// What is the matter with all links alike.
    pub everywhere: Degradation,
    /// The sides of a partition; empty while every node that is up reaches every other.
    pub sides: Vec<Side>,
    /// The old voters and the new while both count: whatever is decided needs a majority of each
    /// (§6).
    pub joint: Option<[Vec<NodeId>; 2]>,
    /// What can be said of the next election.
    pub outlook: Outlook,
    /// Messages under way.
    pub messages: Vec<Message>,
    /// Whether time runs too fast to show messages one by one; lanes then show traffic.
    pub fast: bool,
    /// Whether the messages are drawn as a crowd. It is for the page to say, which knows if time
    /// runs.
    pub crowd: Option<Crowd>,
    /// What the nodes' logs hold.
    pub logs: Logs,
    /// What clients asked for last, newest first.
    pub requests: Vec<Request>,
    /// The node that the visitor's client asks first, if it is told to.
    pub asks_first: Option<NodeId>,
    /// What happened, newest first.
    pub story: Vec<Rc<RunEvent>>,
    /// The nodes that are picked together, if some are.
    pub group: Option<Group>,
    /// What can be done with what is picked.
    pub menu: Menu,
    /// What can be done with the cluster.
    pub tries: Menu,
    /// Whether the five properties of the paper's Figure 3 have held so far; else what broke.
    pub violation: Option<String>,
    /// Whether nothing will happen any more.
    pub over: bool,
    /// Events since the start.
    pub events: u64,
    /// The hash of everything that happened so far.
    pub trace_hash: u64,
}

/// What can be said of the next election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outlook {
    /// A node that runs leads, or nothing is known that would keep all from winning.
    Open,
    /// With logs and links as they are, nobody could win.
    Deadlocked,
    /// Nobody could win yet, but entries on their way may change whose log is newer (§5.4.1), or
    /// who is a member (§6).
    EntriesUnderWay,
}

/// What a node is to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// It votes, and counts for commits.
    Voter,
    /// It receives the log, and counts for nothing (thesis §4.2.1).
    Learner,
    /// It was removed, or is not added yet.
    Outside,
}

/// What is the matter with a node's machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine {
    /// It stands still.
    pub frozen: bool,
    /// Its syncs take long.
    pub slow_disk: bool,
    /// Its syncs do not end for as long as anybody would wait.
    pub hung_disk: bool,
    /// Its disk has no room for more commands.
    pub full_disk: bool,
    /// What its clock shows of a true second, in millionths.
    pub clock_ppm: u64,
}

/// What is the matter with a link in one direction, unless it is cut.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Degradation {
    /// How much longer messages take, in milliseconds.
    pub later_ms: u64,
    /// How many of a hundred are lost.
    pub loss_percent: u32,
}

/// A node.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    /// Its name.
    pub id: NodeId,
    /// Where it stands on the stage.
    pub at: Point,
    /// Which way is outwards.
    pub outwards: Point,
    /// Its role.
    pub role: Role,
    /// Its term; of a node that is down, the last one seen.
    pub term: Term,
    /// Whom it voted for in its term.
    pub vote: Option<NodeId>,
    /// The leader it follows.
    pub leader: Option<NodeId>,
    /// Microseconds until it stands for election, by the run's clock and not by its own.
    pub timer_us: Option<u64>,
    /// The same as a share of the longest election timeout, from 0 to 1.
    pub timer: Option<f64>,
    /// A candidate's votes, its own among them.
    pub ballots: Vec<Ballot>,
    /// How many votes a candidate needs; no number says it while two sets of members count.
    pub majority: Option<usize>,
    /// The last entry of its log.
    pub last: Index,
    /// The last entry on its disk.
    pub durable: Index,
    /// Its commit index.
    pub commit: Index,
    /// The last entry applied to its store.
    pub applied: Index,
    /// What it is to the cluster.
    pub standing: Membership,
    /// Whether its disk is not the one that the members know: it has no vote until a leader takes
    /// it back.
    pub is_unadmitted: bool,
    /// What it waits for as a leader, other than commits.
    pub awaits: Option<Awaited>,
    /// What is the matter with its machine.
    pub machine: Machine,
    /// Whether the visitor has picked it.
    pub selected: bool,
}

/// What a leader waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// That this node takes over (thesis §3.10).
    Transferee(NodeId),
    /// That a majority shows that it still follows, so that reads can be answered (§8).
    Confirmation,
    /// That this learner catches up, so that it can be given its vote (thesis §4.2.1).
    Learner(NodeId),
}

/// A vote, from the candidate's side.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Ballot {
    /// Whose.
    pub voter: NodeId,
    /// In which direction the voter stands.
    pub towards: Point,
    /// What has come of it.
    pub state: BallotState,
}

/// What has come of a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BallotState {
    /// Nothing yet.
    Open,
    /// An answer that grants it is under way.
    Coming,
    /// Granted.
    Granted,
    /// Refused.
    Refused,
}

/// The two directions between a pair of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// The pair, the lower id first.
    pub pair: (NodeId, NodeId),
    /// Whether messages from the first to the second are lost.
    pub cut_there: bool,
    /// Whether messages from the second to the first are lost.
    pub cut_back: bool,
    /// What else is the matter from the first to the second.
    pub there: Degradation,
    /// And from the second to the first.
    pub back: Degradation,
    /// Messages under way, each direction.
    pub traffic: (usize, usize),
    /// Whether the visitor has picked it.
    pub selected: bool,
}

/// Nodes that reach each other, if need be through one that votes or leads. One that does neither
/// joins no two sides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Side {
    /// The nodes.
    pub nodes: Vec<NodeId>,
    /// Whether they are a majority of the cluster.
    pub quorum: bool,
}

/// A message under way.
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    /// Its number.
    pub id: u64,
    /// What it is, or what it answers.
    pub kind: MessageKind,
    /// For an answer, whether it is a yes.
    pub answer: Option<bool>,
    /// The term it speaks in.
    pub term: Term,
    /// Where it is.
    pub at: Point,
    /// Where it is heading.
    pub heading: Point,
    /// Whether it has just been lost there.
    pub lost: bool,
    /// Whether it is held there.
    pub held: bool,
    /// Whether it takes longer than it would have.
    pub late: bool,
    /// Whether it could arrive twice.
    pub can_double: bool,
    /// Whether the visitor has picked it.
    pub selected: bool,
}

/// What a client asked, and what has come of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Its number.
    pub id: u64,
    /// What was asked.
    pub asks: String,
    /// `None` while it waits; else whether it was carried out.
    pub done: Option<bool>,
    /// The answer, in words.
    pub answer: String,
}

/// So many messages that an element for each would be too much for a browser.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crowd {
    /// Their motion shows where they go.
    Moving,
    /// Their tails do.
    Still,
}

impl Scene {
    /// The leader of the latest term, if some node leads.
    pub fn leader(&self) -> Option<&Node> {
        let leaders = self.nodes.iter().filter(|node| node.role == Role::Leader);
        leaders.max_by_key(|node| node.term)
    }

    /// The nodes that have a vote.
    pub fn voters(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.standing == Membership::Voter)
    }

    /// How many of them are so.
    pub fn count_voters(&self, is_so: &dyn Fn(&Node) -> bool) -> usize {
        self.voters().filter(|node| is_so(node)).count()
    }

    /// Whether what one node sends another gets there.
    pub fn carries(&self, from: NodeId, to: NodeId) -> bool {
        !self.links.iter().any(|link| {
            (link.cut_there && link.pair == (from, to))
                || (link.cut_back && link.pair == (to, from))
        })
    }

    /// The node of this name.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// Whether something is not as it should be: a node, a link, a disk, a clock, a message that is
    /// held.
    pub fn is_damaged(&self) -> bool {
        self.nodes.iter().any(|node| !node.role.is_up() || node.machine.is_damaged())
            || self.links.iter().any(Link::is_damaged)
            || self.everywhere != Degradation::default()
            || self.messages.iter().any(|message| message.held)
    }
}

impl Node {
    /// Whether it is up and not frozen.
    pub fn runs(&self) -> bool {
        self.role.is_up() && !self.machine.frozen
    }

    /// Whether its answers count, if it is a voter: it runs, and has the disk that the members
    /// know.
    pub fn takes_part(&self) -> bool {
        self.runs() && !self.is_unadmitted
    }

    /// What it is, in a word or three.
    pub fn role_word(&self) -> &'static str {
        match (self.standing, self.role) {
            (_, Role::Down | Role::Unreachable) | (Membership::Voter, _) => self.role.name(),
            (Membership::Learner, _) => "learner",
            (Membership::Outside, _) => "not a member",
        }
    }
}

impl Machine {
    /// What is the matter, in two words each.
    pub fn words(self) -> impl Iterator<Item = &'static str> {
        let troubles = [
            (self.frozen, "frozen"),
            (self.slow_disk, "slow disk"),
            (self.hung_disk, "hung disk"),
            (self.full_disk, "full disk"),
            (self.clock_ppm > 1_000_000, "fast clock"),
            (self.clock_ppm < 1_000_000, "slow clock"),
        ];
        troubles.into_iter().filter(|(is_so, _)| *is_so).map(|(_, words)| words)
    }

    /// Whether something is the matter.
    pub fn is_damaged(self) -> bool {
        self.words().next().is_some()
    }
}

impl Message {
    /// Whether it looks the same, wherever it is.
    pub fn looks_like(&self, other: &Self) -> bool {
        let looks =
            |Self { kind, answer, term, heading, lost, held, late, selected, .. }: &Self| {
                (*kind, *answer, *term, *heading, *lost, *held, *late, *selected)
            };
        looks(self) == looks(other)
    }
}

impl Link {
    /// Whether something is the matter, in either direction.
    pub fn is_damaged(&self) -> bool {
        let well = Degradation::default();
        self.cut_there || self.cut_back || self.there != well || self.back != well
    }
}
