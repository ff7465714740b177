//! The identity file: a short, human-readable record of which node owns a data directory.

use crate::error::NodeError;
use raft_kv_log::wal::{Owner, Unsupported};
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId};

/// The format version of the whole data directory, stored on the first line.
pub(super) const VERSION: u32 = 7;

/// The content of the `identity` file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster that the node belongs to.
    pub cluster: ClusterId,
    /// The node's id.
    pub node: NodeId,
    /// Changes whenever the node starts over with an empty state.
    pub incarnation: Incarnation,
    /// The salt of the log's checksums. It is random and never leaves the node.
    pub salt: u32,
    /// How many times this incarnation has been started, including the current start.
    pub starts: u32,
    /// The last log segment at the latest start, or 1 if the log was created since, or 0 if there
    /// has never been a log. A log that lacks this segment has lost its end.
    pub segment: u64,
    /// How this incarnation entered the cluster.
    pub origin: Origin,
}

/// How an incarnation entered its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// As an initial member. Holds the addresses of all initial members, ordered by node id.
    Bootstrapped(Vec<String>),
    /// By joining later, or by replacing a lost incarnation. A leader has to admit it.
    Joined,
}

/// The reason why an identity file cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdentityError {
    /// The checksum is valid, but the version or a line is unknown.
    Unsupported(Unsupported),
    /// The checksum is wrong, or the text is not an identity file.
    Corrupt,
}

impl Identity {
    /// The cluster's initial members and their addresses. Empty for an incarnation that joined.
    pub fn initial_members(&self) -> impl Iterator<Item = (NodeId, &str)> {
        let addresses = match &self.origin {
            Origin::Bootstrapped(addresses) => addresses.as_slice(),
            Origin::Joined => &[],
        };
        (1..).map(NodeId).zip(addresses.iter().map(String::as_str))
    }

    /// The owner, as recorded in segment headers.
    pub fn owner(&self) -> Owner {
        Owner { cluster: self.cluster, node: self.node, incarnation: self.incarnation }
    }

    /// This identity with one more start counted.
    pub fn started(self) -> Self {
        Self { starts: self.starts.saturating_add(1), ..self }
    }

    /// Encodes the file, with a checksum on the last line.
    pub fn encode(&self) -> String {
        let Self { cluster, node, incarnation, salt, starts, segment, origin } = self;
        let origin = match origin {
            Origin::Bootstrapped(addresses) => format!("founded-by {}", addresses.join(",")),
            Origin::Joined => "joined".to_owned(),
        };
        let lines = format!(
            "raft-kv {VERSION}\ncluster {cluster}\nnode {node}\nincarnation {incarnation}\n\
             salt {salt:08x}\nstarts {starts}\nsegment {segment}\n{origin}\n"
        );
        lines.clone() + &crc_line(&lines)
    }

    /// The inverse of [`Identity::encode`].
    ///
    /// # Errors
    /// The text is corrupt or has another format version.
    pub fn decode(text: &str) -> Result<Self, IdentityError> {
        // Every version ends with the checksum, so corruption is not mistaken for another version.
        let (lines, crc) = text
            .split_at_checked(text.len().saturating_sub(CRC_LINE_BYTES))
            .ok_or(IdentityError::Corrupt)?;
        if crc != crc_line(lines) {
            return Err(IdentityError::Corrupt);
        }
        let version = lines.lines().next().and_then(|line| line.strip_prefix("raft-kv "));
        let found = version.ok_or(IdentityError::Corrupt)?.parse().ok();
        let identity = Self::parse_fields(lines).filter(|_| found == Some(VERSION));
        let unsupported = Unsupported { found: found.unwrap_or(VERSION), supported: VERSION };
        identity.ok_or(IdentityError::Unsupported(unsupported))
    }

    fn parse_fields(lines: &str) -> Option<Self> {
        let mut lines = lines.lines().skip(1);
        let mut field = |name: &str| lines.next()?.strip_prefix(name)?.strip_prefix(' ');
        let hex = |text: &str| u64::from_str_radix(text, 16).ok();
        let cluster = ClusterId(hex(field("cluster")?)?);
        let node = NodeId(field("node")?.parse().ok()?);
        let incarnation = Incarnation(hex(field("incarnation")?)?);
        let salt = u32::from_str_radix(field("salt")?, 16).ok()?;
        let starts = field("starts")?.parse().ok()?;
        let segment = field("segment")?.parse().ok()?;
        let origin = match lines.next()? {
            "joined" => Origin::Joined,
            line => {
                let addresses = line.strip_prefix("founded-by ")?;
                Origin::Bootstrapped(addresses.split(',').map(str::to_owned).collect())
            }
        };
        let identity = Self { cluster, node, incarnation, salt, starts, segment, origin };
        lines.next().is_none().then_some(identity)
    }
}

/// The length of the last line: `crc32`, a space, 8 hex digits and a newline.
const CRC_LINE_BYTES: usize = 15;

fn crc_line(lines: &str) -> String {
    format!("crc32 {:08x}\n", crc32fast::hash(lines.as_bytes()))
}

/// A random number from the operating system.
///
/// # Errors
/// The operating system provides none.
pub fn random() -> Result<u64, NodeError> {
    getrandom::u64().map_err(|error| {
        NodeError::other(format!("cannot get random numbers ({error}); see getrandom(2)"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        let addresses = vec!["localhost:8001".to_owned(), "localhost:8002".to_owned()];
        Identity {
            cluster: ClusterId(0x0123_4567_89ab_cdef),
            node: NodeId(2),
            incarnation: Incarnation(42),
            salt: 0x1a2b_3c4d,
            starts: 7,
            segment: 12,
            origin: Origin::Bootstrapped(addresses),
        }
    }

    #[test]
    fn encoding_matches_the_documented_format() {
        let joined = Identity { origin: Origin::Joined, ..identity() };
        for (identity, last) in
            [(identity(), "founded-by localhost:8001,localhost:8002"), (joined, "joined")]
        {
            let lines = format!(
                "raft-kv 7\ncluster 0123456789abcdef\nnode 2\nincarnation 000000000000002a\n\
                 salt 1a2b3c4d\nstarts 7\nsegment 12\n{last}\ncrc32 "
            );
            assert!(identity.encode().starts_with(&lines), "{}", identity.encode());
            assert_eq!(Identity::decode(&identity.encode()), Ok(identity));
        }
    }

    #[test]
    fn every_bit_flip_is_detected() {
        let bytes = identity().encode().into_bytes();
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            if let Ok(text) = String::from_utf8(flipped) {
                assert!(Identity::decode(&text).is_err(), "bit {bit}");
            }
        }
    }

    #[test]
    fn every_truncation_is_detected() {
        let text = identity().encode();
        for length in 0..text.len() {
            assert!(Identity::decode(&text[..length]).is_err(), "{length} bytes");
        }
    }

    #[test]
    fn unknown_version_or_line_is_distinguished_from_corruption() {
        let current = format!("raft-kv {VERSION}");
        for (from, to, found) in [
            (&*current, format!("raft-kv {}", VERSION + 1), VERSION + 1),
            (&*current, format!("raft-kv {}", VERSION - 1), VERSION - 1),
            ("founded-by", "restored-from".to_owned(), VERSION),
            ("crc32", "zone b\ncrc32".to_owned(), VERSION),
        ] {
            let text = identity().encode().replace(from, &to);
            assert_eq!(Identity::decode(&text), Err(IdentityError::Corrupt));
            let (lines, _) = text.split_at(text.len() - CRC_LINE_BYTES);
            let error = IdentityError::Unsupported(Unsupported { found, supported: VERSION });
            assert_eq!(Identity::decode(&(lines.to_owned() + &crc_line(lines))), Err(error));
        }
    }
}
