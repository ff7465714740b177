//! State fingerprints: 64-bit hashes that are equal for states with the same possible futures.
//! Among n states, the probability of an accidental collision is about n^2 / 2^65.
//!
//! A fingerprint is computed by parsing `Debug` output, so a new field of the core is included
//! automatically. These parts are normalized or ignored:
//!
//! - **Instants** are taken relative to the node's current time, because the core compares them
//!   only with each other and with configured durations. All instants older than the longest
//!   duration are equivalent.
//! - **Cluster time** in entries is ignored, because consensus never reads it.
//! - **Write sequence numbers** are compared only with each other. They are counted back from the
//!   latest, and all durable ones are equivalent.
//! - **A node's `Config`** is ignored: it changes only with the incarnation, which is included.
//! - **Measured latencies** of disks and commits are ignored. They only lengthen timeouts that
//!   safety does not depend on.
//! - **Events** are ignored, because they are only diagnostics.
//! - **Which entries the members need** is ignored, because it only advises the disk.
//! - **Random timeouts** have no effect, because the minimum and maximum timeouts are equal.
//! - **The time of the last leader contact** is ignored unless read leases are enabled.
//! - **Addresses** are ignored, because they follow from node ids.
//! - **The highest id** is ignored, because no exploration lets the cluster choose an id.
//! - **Node ids** are symmetric in Raft, so permuting them gives an equivalent state. A state is
//!   hashed under every permutation, and the minimum represents them all (symmetry reduction).
//!   Anything in braces is hashed without order, because maps are sorted by node id. So are the
//!   messages held in the outbox, because the network may reorder them.

/// The reference points for normalizing one node's instants and write sequence numbers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Origin {
    /// The node's current time, in microseconds.
    pub(crate) now_us: u64,
    /// The age beyond which all instants are equivalent, in microseconds.
    pub(crate) past_us_max: u64,
    /// Whether read leases are enabled, so that the time of the last leader contact matters.
    pub(crate) has_leases: bool,
    /// The latest write submitted to the disk.
    pub(crate) submitted: u64,
    /// The latest durable write.
    pub(crate) durable: u64,
}

/// A permutation of node ids, indexed by the old id. Index 0 is unused.
pub(crate) type Permutation = Vec<u64>;

/// All permutations of the ids `1..=nodes`, starting with the identity.
pub(crate) fn permutations(nodes: u64) -> Vec<Permutation> {
    let mut all = vec![vec![0]];
    for _ in 0..nodes {
        let longer = |permutation: Permutation| {
            let free = (1..=nodes).filter(|id| !permutation.contains(id)).collect::<Vec<u64>>();
            free.into_iter().map(move |id| [permutation.clone(), vec![id]].concat())
        };
        all = all.into_iter().flat_map(longer).collect();
    }
    all
}

/// Hashes the `Debug` output `text` under one permutation of node ids.
pub(crate) fn fingerprint(text: &str, origin: &Origin, permutation: &Permutation) -> u64 {
    let mut parser = Parser { text: text.as_bytes(), position: 0, origin, permutation };
    let mut fingerprint = 0;
    while parser.position < parser.text.len() {
        let start = parser.position;
        fingerprint = combine(fingerprint, parser.value());
        parser.position += usize::from(parser.peek() == b' ');
        assert!(parser.position > start, "unexpected Debug output: {}", &text[start..]);
    }
    fingerprint
}

/// Combines two hashes. The order matters.
pub(crate) fn combine(first: u64, second: u64) -> u64 {
    mix(first.rotate_left(23) ^ mix(second ^ 0x9e37_79b9_7f4a_7c15))
}

/// The 64-bit finalizer of MurmurHash3.
pub(crate) fn mix(mut x: u64) -> u64 {
    x = (x ^ (x >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    x = (x ^ (x >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    x ^ (x >> 33)
}

/// Ignored fields. These constants must follow the field names in the core.
const IGNORED: [&[u8]; 7] = [
    b"highest_id",
    b"config",
    b"address",
    b"events",
    b"latency",
    b"commit_latency",
    b"needed_after",
];

/// A field that is ignored unless read leases are enabled.
const IGNORED_WITHOUT_LEASES: &[u8] = b"leader_heard_at";

/// Fields whose lists are hashed without order.
const UNORDERED: [&[u8]; 1] = [b"held"];

/// A recursive-descent parser of `Debug` output that returns hashes.
struct Parser<'a> {
    text: &'a [u8],
    position: usize,
    origin: &'a Origin,
    permutation: &'a Permutation,
}

impl<'a> Parser<'a> {
    fn peek(&self) -> u8 {
        self.text.get(self.position).copied().unwrap_or(0)
    }

    /// Hashes one of `[..]`, `(..)`, `{..}`, `".."`, `word`, `Name(..)` and `Name { .. }`.
    fn value(&mut self) -> u64 {
        match self.peek() {
            b'[' | b'(' => self.list(true),
            b'{' => self.list(false),
            b'"' => self.string(),
            _ => {
                let word = self.word();
                let name = hash(word);
                match self.peek() {
                    b'(' => match self.number(word) {
                        Some(number) => combine(name, number),
                        None => combine(name, self.list(true)),
                    },
                    b' ' if self.text.get(self.position + 1) == Some(&b'{') => {
                        self.position += 1;
                        combine(name, self.list(false))
                    }
                    b'"' => combine(name, self.string()),
                    _ => name,
                }
            }
        }
    }

    /// Reads and normalizes the number in a newtype. Returns `None` if `name` needs no
    /// normalization.
    fn number(&mut self, name: &[u8]) -> Option<u64> {
        if ![b"NodeId".as_slice(), b"Instant", b"WriteSeq", b"ClusterTime"].contains(&name) {
            return None;
        }
        self.position += 1;
        let digits = self.word();
        self.position += 1;
        let number = digits.iter().fold(0, |number, digit| number * 10 + u64::from(digit - b'0'));
        let Origin { now_us, past_us_max, submitted, durable, .. } = *self.origin;
        Some(match name {
            b"NodeId" => self.permutation.get(number as usize).copied().unwrap_or(number),
            b"Instant" if number == u64::MAX => number,
            b"Instant" => (number + past_us_max).saturating_sub(now_us),
            b"WriteSeq" => submitted.saturating_sub(number.max(durable)),
            _ => 0,
        })
    }

    /// Hashes values or `key: value` pairs up to the closing bracket.
    fn list(&mut self, ordered: bool) -> u64 {
        let mut fingerprint = u64::from(ordered);
        self.position += 1;
        loop {
            while matches!(self.peek(), b' ' | b',') {
                self.position += 1;
            }
            if matches!(self.peek(), b']' | b')' | b'}' | 0) {
                self.position += 1;
                return mix(fingerprint);
            }
            let start = self.position;
            let mut entry = self.value();
            if self.peek() == b':' {
                let key = &self.text[start..self.position];
                self.position += 2;
                let unordered = UNORDERED.contains(&key) && self.peek() == b'[';
                let value = if unordered { self.list(false) } else { self.value() };
                let is_for_leases = key == IGNORED_WITHOUT_LEASES && !self.origin.has_leases;
                if IGNORED.contains(&key) || is_for_leases {
                    continue;
                }
                entry = combine(entry, value);
            }
            fingerprint = if ordered {
                combine(fingerprint, entry)
            } else {
                fingerprint.wrapping_add(mix(entry))
            };
        }
    }

    fn string(&mut self) -> u64 {
        let start = self.position;
        self.position += 1;
        while !matches!(self.peek(), b'"' | 0) {
            self.position += if self.peek() == b'\\' { 2 } else { 1 };
        }
        self.position += 1;
        hash(&self.text[start..self.position])
    }

    fn word(&mut self) -> &'a [u8] {
        let start = self.position;
        let text = self.text;
        while let Some(byte) = text.get(self.position)
            && !b"[](){},:\" ".contains(byte)
        {
            self.position += 1;
        }
        &text[start..self.position]
    }
}

fn hash(bytes: &[u8]) -> u64 {
    mix(bytes.iter().fold(bytes.len() as u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    }))
}
