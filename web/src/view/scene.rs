//! The scene: plain data that describes the cluster at one moment. Rendering, narration and input
//! handling read only this.

pub mod inspector;
pub mod logs;
pub mod menu;
mod message;
mod network;
mod node;
mod request;
pub mod timeline;

pub use message::{Message, MessageDetails};
pub use network::{Degradation, Link, Side};
pub use node::{Ballot, BallotState, LeaderWait, Machine, Membership, Node};
pub use request::{Request, SideClient, SideClients};

use crate::simulation::event::RunEvent;
use crate::simulation::message::MessageKind;
use crate::simulation::role::Role;
use crate::simulation::selection::{Group, Selection};
use crate::view::layout::Layout;
use logs::Logs;
use menu::Menu;
use raft_kv_consensus::{Extensions, majority};
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::time::Instant;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

/// How long truncated entries stay marked. They are replaced in the same step, so the truncation
/// would otherwise be invisible.
const TRUNCATION_SHOWN_FOR: Duration = Duration::from_secs(1);

/// Everything that is visible at one moment.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Scene {
    /// The geometry of the stage.
    pub layout: Layout,
    /// The simulated time.
    pub now: Instant,
    /// The nodes that have ever started, by ascending ID.
    pub nodes: Vec<Node>,
    /// One link for each pair of nodes.
    pub links: Vec<Link>,
    /// Delay and loss that apply to all links.
    pub network: Degradation,
    /// The sides of a partition. Empty while all nodes that are up are connected.
    pub sides: Vec<Side>,
    /// The old and the new voters during joint consensus (§6).
    pub joint: Option<[Vec<NodeId>; 2]>,
    /// The additions to the paper's elections that the nodes use.
    pub extensions: Extensions,
    /// Whether a heartbeat and its reply may take longer than an election timeout (§5.6).
    pub is_network_too_slow: bool,
    /// Whether a check has failed, so that Raft's guarantees no longer hold.
    pub is_unsafe: bool,
    /// Whether an election can be won.
    pub outlook: Outlook,
    /// The messages in flight. Only held ones if playback is too fast for single messages.
    pub messages: Vec<Message>,
    /// The contents of the selected message.
    pub selected_message: Option<MessageDetails>,
    /// The visible part of each node's log.
    pub logs: Logs,
    /// The user's latest requests, newest first.
    pub requests: Vec<Request>,
    /// Where the user can send requests during a partition.
    pub side_clients: SideClients,
    /// The node that the user's client tries first.
    pub preferred_node: Option<NodeId>,
    /// The latest events, newest first.
    pub events: Vec<Rc<RunEvent>>,
    /// The user's selection. It may refer to something that does not exist at this moment.
    pub selection: Option<Selection>,
    /// The main actions: `crash`, `partition` and `heal`.
    pub toolbar: Menu,
    /// The other actions on the whole cluster.
    pub cluster_menu: Menu,
    /// The actions on the selection. Empty if there are none.
    pub selection_menu: Menu,
    /// A description of the violated property, once a check has failed.
    pub violation: Option<String>,
    /// Whether a run with random faults has reached its end.
    pub finished: bool,
    /// The number of simulator events since the start.
    pub event_count: u64,
}

/// Whether an election can be won.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Outlook {
    /// A running node is the leader, or could become it.
    #[default]
    Open,
    /// No node can win with the current logs and links.
    Deadlocked,
    /// No node can win yet, but entries in flight may change which log is most up to date (§5.4.1),
    /// or the membership (§6).
    EntriesInFlight,
}

impl Scene {
    /// The node with this ID.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// The leader with the highest term.
    pub fn leader(&self) -> Option<&Node> {
        let leaders = self.nodes.iter().filter(|node| node.role == Role::Leader);
        leaders.max_by_key(|node| node.term)
    }

    /// The request with the latest news, which the stage and the headline show.
    pub fn current_request(&self) -> Option<&Request> {
        self.requests.iter().max_by_key(|request| (request.changed_at, request.id))
    }

    /// The voting members.
    pub fn voters(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.membership == Membership::Voter)
    }

    /// The number of voters that satisfy `predicate`.
    pub fn count_voters(&self, predicate: &dyn Fn(&Node) -> bool) -> usize {
        self.voters().filter(|node| predicate(node)).count()
    }

    /// The size of a majority of the voters.
    pub fn majority(&self) -> usize {
        majority(self.voters().count())
    }

    /// Whether a request of a matching kind is in flight, and is neither lost nor held.
    pub fn is_in_flight(&self, matches: fn(MessageKind) -> bool) -> bool {
        let mut moving = self.messages.iter().filter(|message| !message.lost && !message.held);
        moving.any(|message| matches(message.kind) && message.reply.is_none())
    }

    /// Whether the link from one node to another is intact in that direction.
    pub fn can_send(&self, from: NodeId, to: NodeId) -> bool {
        !self.links.iter().any(|link| {
            (link.cut_forward && link.pair == (from, to))
                || (link.cut_backward && link.pair == (to, from))
        })
    }

    /// Whether the link between two nodes is intact in both directions.
    pub fn are_connected(&self, a: NodeId, b: NodeId) -> bool {
        self.can_send(a, b) && self.can_send(b, a)
    }

    /// The side of the partition that a node is on. `None` if it is down, or there is no partition.
    pub fn side_of(&self, node: NodeId) -> Option<&Side> {
        self.sides.iter().find(|side| side.nodes.contains(&node))
    }

    /// Whether a node is on a side of a partition that has no quorum.
    pub fn is_in_minority(&self, node: NodeId) -> bool {
        self.side_of(node).is_some_and(|side| !side.has_quorum)
    }

    /// Whether the cluster is partitioned so that no side has a quorum.
    pub fn no_side_has_quorum(&self) -> bool {
        !self.sides.is_empty() && self.sides.iter().all(|side| !side.has_quorum)
    }

    /// The selection, if it is a group of nodes.
    pub fn group(&self) -> Option<Group> {
        match self.selection {
            Some(Selection::Group(group)) => Some(group),
            _ => None,
        }
    }

    /// Whether any node, link, disk or clock is faulty, or a message is held.
    pub fn has_faults(&self) -> bool {
        self.nodes.iter().any(|node| !node.role.is_up() || node.machine.has_faults())
            || self.links.iter().any(Link::has_faults)
            || self.network != Degradation::default()
            || self.messages.iter().any(|message| message.held)
    }

    /// The entries that a node removed from its log within the last second (§5.3). If there are
    /// none, the range holds only index 0, which no entry has.
    pub fn truncated(&self, node: NodeId) -> RangeInclusive<Index> {
        let [first, last] = (self.events.iter())
            .take_while(|event| self.now < event.at + TRUNCATION_SHOWN_FOR)
            .filter(|event| event.node == Some(node))
            .find_map(|event| event.truncated)
            .unwrap_or_default();
        first..=last
    }
}
