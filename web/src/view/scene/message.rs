//! A message in the scene.

use crate::simulation::message::MessageKind;
use crate::view::geometry::Point;
use raft_kv_protocol::id::Term;

/// A message in flight.
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    /// The message's ID, unique within a run.
    pub id: u64,
    /// The kind of the request, or of the request that this message replies to.
    pub kind: MessageKind,
    /// For a reply, whether it reports success.
    pub reply: Option<bool>,
    /// The message's term, or 0 if it has none.
    pub term: Term,
    /// The position on the stage.
    pub position: Point,
    /// The direction of travel, as a unit vector.
    pub heading: Point,
    /// Whether the message has just been lost at this position.
    pub lost: bool,
    /// Whether the user is holding the message.
    pub held: bool,
    /// Whether the user has delayed the message.
    pub delayed: bool,
    /// Whether the message can be duplicated, which only messages between nodes can.
    pub can_duplicate: bool,
    /// Whether the message is selected.
    pub selected: bool,
}

impl Message {
    /// Whether two messages are drawn alike, apart from their positions.
    pub fn looks_like(&self, other: &Self) -> bool {
        let &Self { id, position, can_duplicate, .. } = self;
        *self == Self { id, position, can_duplicate, ..*other }
    }
}

/// What a message contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageDetails {
    /// The message's name and route: "RequestVote from node 3 to node 2".
    pub title: String,
    /// The names of its fields as in the paper, and their values.
    pub fields: Vec<(&'static str, String)>,
}
