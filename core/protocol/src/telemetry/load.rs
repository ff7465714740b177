//! Who uses a node, and under which prefixes.

use crate::bytes::Bytes;
use crate::telemetry::ClientUsage;
use crate::text;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// The load on one node. Each request counts at the node that its client has sent it to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// The heaviest clients, with their totals.
    pub clients: Vec<ClientLoad>,
    /// The recent requests by prefix. Each operation is in one row, and a prefix can be in two.
    pub prefixes: Vec<PrefixLoad>,
    /// The time that `prefixes` covers. Every node tells it, but the encoding is that of an option.
    pub duration_ms: Option<u64>,
}

/// The load from one user at one address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientLoad {
    /// The client, and what it uses.
    pub usage: ClientUsage,
    /// Whether these are the connections of [consoles](crate::wire::Frame::Console).
    pub is_console: bool,
    /// The total of its reads.
    pub reads: u64,
    /// The total of its writes.
    pub writes: u64,
}

/// The operations on the keys under a prefix, apart from those that a longer prefix accounts for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixLoad {
    /// A folder, which ends with `/`, or a key that is in none. Empty for all other keys.
    #[serde(with = "text")]
    pub prefix: Bytes,
    /// The number of reads of a key or a range.
    pub reads: u64,
    /// The number of puts and deletes.
    pub writes: u64,
    /// The length of the names and values that were read.
    pub read_bytes: u64,
    /// The length of the names and values in the writes.
    pub written_bytes: u64,
}

impl PrefixLoad {
    /// The length of the longest prefix.
    pub const PREFIX_BYTES_MAX: usize = 128;

    /// A rough sum of its costs, by which prefixes are ranked.
    pub fn weight(&self) -> u64 {
        let operations = self.reads.saturating_add(self.writes).saturating_mul(4_096);
        operations.saturating_add(self.read_bytes).saturating_add(self.written_bytes)
    }

    /// The innermost folder that has both keys.
    pub fn shared_folder<'a>(one: &'a [u8], other: &[u8]) -> &'a [u8] {
        let length = one.iter().zip(other).take_while(|(one, other)| one == other).count();
        &one[..one[..length].iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1)]
    }

    /// Merges the rows of each prefix, and reduces them to `rows_max`, but to no fewer than 4.
    ///
    /// The rows with the highest `weight` stay as they are. The others move to the folders that
    /// they share, so nothing is lost, and a load that is spread over many subfolders appears under
    /// their parent. These are the *hierarchical heavy hitters* of Cormode et al.
    pub fn fold(rows: &mut Vec<Self>, rows_max: usize, weight: &dyn Fn(&Self) -> u64) {
        let rows_max = rows_max.max(4);
        let kept = rows_max - rows_max / 4;
        merge_equal(rows);
        while rows.len() > rows_max {
            let mut weights = Vec::from_iter(rows.iter().map(|row| Reverse(weight(row))));
            let Reverse(light_max) = *weights.select_nth_unstable(kept).1;
            let mut light = rows.iter_mut().filter(|row| weight(row) <= light_max).peekable();
            // In key order, a row shares the most with one of its neighbours. The two that share
            // the most of all become equal, so each round removes a row.
            let mut shared_with_previous = 0;
            while let Some(row) = light.next() {
                let shared =
                    |next: &&mut Self| Self::shared_folder(&row.prefix, &next.prefix).len();
                let shared_with_next = light.peek().map_or(0, shared);
                row.prefix = row.prefix.slice(0..shared_with_previous.max(shared_with_next));
                shared_with_previous = shared_with_next;
            }
            merge_equal(rows);
        }
    }
}

/// Sorts the rows by their prefixes, and adds up those with the same.
fn merge_equal(rows: &mut Vec<PrefixLoad>) {
    rows.sort_by(|one, other| one.prefix.cmp(&other.prefix));
    rows.dedup_by(|next, row| {
        let is_equal = next.prefix == row.prefix;
        if is_equal {
            row.reads = row.reads.saturating_add(next.reads);
            row.writes = row.writes.saturating_add(next.writes);
            row.read_bytes = row.read_bytes.saturating_add(next.read_bytes);
            row.written_bytes = row.written_bytes.saturating_add(next.written_bytes);
        }
        is_equal
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fold(rows: impl Iterator<Item = (String, u64)>, rows_max: usize) -> Vec<(String, u64)> {
        let row = |(prefix, reads): (String, u64)| PrefixLoad {
            prefix: prefix.into_bytes().into(),
            reads,
            ..PrefixLoad::default()
        };
        let mut rows = Vec::from_iter(rows.map(row));
        PrefixLoad::fold(&mut rows, rows_max, &PrefixLoad::weight);
        rows.iter().map(|row| (String::from_utf8_lossy(&row.prefix).into(), row.reads)).collect()
    }

    #[test]
    fn spread_load_appears_under_its_parent_and_a_heavy_folder_keeps_its_name() {
        let users = (0..500).map(|id| (format!("users/{id}/mail/inbox/"), 1));
        let flat = (0..100).map(|id| (format!("key-{id}"), 1));
        let rows = fold(users.chain(flat).chain([("users/7/cart/".to_owned(), 90)]), 8);
        let expected = [("", 100), ("users/", 500), ("users/7/cart/", 90)];
        assert_eq!(rows, expected.map(|(prefix, reads)| (prefix.to_owned(), reads)));
    }

    #[test]
    fn any_tree_is_folded_to_the_limit_without_losing_a_count() {
        for (rows_max, base) in [(0, 2_u64), (4, 3), (20, 2), (20, 7), (192, 3)] {
            let path = |id: u64| {
                let digits = std::iter::successors(Some(id), |rest| Some(rest / base));
                digits
                    .take_while(|rest| *rest > 0)
                    .map(|rest| format!("{}/", rest % base))
                    .collect()
            };
            let rows = fold((0..1_000).map(|id| (path(id), id % 10)), rows_max);
            assert!(rows.len() <= rows_max.max(4), "{rows:?}");
            assert_eq!(rows.iter().map(|(_, reads)| reads).sum::<u64>(), 4_500);
        }
    }
}
