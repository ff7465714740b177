//! The parts of a cluster that a user can select.

use raft_kv_protocol::id::{Index, NodeId};
use std::fmt;

/// A selected part of the cluster. Displayed as in a link: `node-3`, `link-1-2`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selection {
    /// One node.
    Node(NodeId),
    /// Several nodes.
    Group(Group),
    /// The network link between two nodes, the lower ID first.
    Link(NodeId, NodeId),
    /// A log index.
    Entry(Index),
    /// The message with this ID.
    Message(u64),
}

impl Selection {
    /// Parses the output of `Display`.
    pub fn parse(text: &str) -> Option<Self> {
        Some(match text.split_once('-')? {
            ("node", id) => Self::Node(parse_node(id)?),
            ("group", ids) => Self::Group(Group::parse(ids)?),
            ("link", ids) => {
                let (a, b) = ids.split_once('-')?;
                Self::Link(parse_node(a)?, parse_node(b)?)
            }
            ("entry", index) => Self::Entry(Index(index.parse().ok()?)),
            ("message", id) => Self::Message(id.parse().ok()?),
            _ => return None,
        })
    }
}

impl fmt::Display for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "node-{id}"),
            Self::Group(group) => write!(f, "group-{group}"),
            Self::Link(a, b) => write!(f, "link-{a}-{b}"),
            Self::Entry(index) => write!(f, "entry-{index}"),
            Self::Message(id) => write!(f, "message-{id}"),
        }
    }
}

/// A bit set of nodes, displayed as `1-3`. IDs of 32 and above are ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Group(u32);

impl Group {
    /// Creates a group of `nodes`.
    pub fn of(nodes: impl IntoIterator<Item = NodeId>) -> Self {
        Self(nodes.into_iter().fold(0, |bits, node| bits | bit(node)))
    }

    /// Whether `node` is in the group.
    pub fn contains(self, node: NodeId) -> bool {
        self.0 & bit(node) != 0
    }

    /// Returns the group with `node` added if it was absent, or removed if it was present.
    pub fn toggled(self, node: NodeId) -> Self {
        Self(self.0 ^ bit(node))
    }

    /// The nodes, in ascending order.
    pub fn nodes(self) -> impl Iterator<Item = NodeId> {
        (0..u64::from(u32::BITS)).map(NodeId).filter(move |node| self.contains(*node))
    }

    /// Parses the output of `Display`. The empty string is the empty group.
    pub fn parse(text: &str) -> Option<Self> {
        if text.is_empty() {
            return Some(Self::default());
        }
        text.split('-').try_fold(0, |bits, id| Some(bits | bit(parse_node(id)?))).map(Self)
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<String> = self.nodes().map(|node| node.to_string()).collect();
        f.write_str(&ids.join("-"))
    }
}

fn parse_node(text: &str) -> Option<NodeId> {
    text.parse().ok().map(NodeId)
}

fn bit(node: NodeId) -> u32 {
    u32::try_from(node.0).ok().and_then(|shift| 1_u32.checked_shl(shift)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_round_trips_through_text() {
        for nodes in [&[][..], &[3], &[1, 2, 9], &[31]] {
            let group = Group::of(nodes.iter().copied().map(NodeId));
            assert_eq!(Group::parse(&group.to_string()), Some(group), "{group}");
            assert!(group.nodes().map(|node| node.0).eq(nodes.iter().copied()));
        }
        assert_eq!(["1-", "x", "-1"].map(Group::parse), [None; 3]);
        assert_eq!(Group::parse("32-4294967297"), Some(Group::default()));
    }

    #[test]
    fn toggling_adds_or_removes_a_node() {
        let group = Group::of([NodeId(1), NodeId(4)]);
        assert_eq!(group.toggled(NodeId(4)).to_string(), "1");
        assert_eq!(group.toggled(NodeId(2)).to_string(), "1-2-4");
    }
}
