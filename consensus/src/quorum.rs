//! Majority arithmetic over a set of voters.

use crate::id::NodeId;
use crate::injected::{Bug, injected};
use std::collections::BTreeSet;

/// The size of a majority among `voters` nodes: more than half.
pub fn majority(voters: usize) -> usize {
    let majority = voters / 2 + 1;
    if injected(Bug::HalfIsMajority) { voters.div_ceil(2) } else { majority }
}

/// Whether `agrees` holds for a majority of `voters`. True for the empty set, so that the empty
/// outgoing set of a non-joint configuration never blocks a decision.
pub(crate) fn has_majority(voters: &BTreeSet<NodeId>, agrees: impl Fn(NodeId) -> bool) -> bool {
    let count = voters.iter().filter(|voter| agrees(**voter)).count();
    voters.is_empty() || count >= majority(voters.len())
}

/// The largest value that a majority of `voters` has reached, or `None` for the empty set. Given
/// match indexes, this is the highest index stored on a majority.
pub(crate) fn majority_value<T: Ord + Copy>(
    voters: &BTreeSet<NodeId>,
    value: impl Fn(NodeId) -> T,
) -> Option<T> {
    let mut values: Vec<T> = voters.iter().map(|voter| value(*voter)).collect();
    if !injected(Bug::UnsortedMatchIndexes) {
        values.sort();
    }
    // In ascending order, the last `majority` values are all at least as large as the first of
    // them.
    let position = values.len().checked_sub(majority(values.len()))?;
    values.get(position).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(n: u64) -> BTreeSet<NodeId> {
        (1..=n).map(NodeId).collect()
    }

    #[test]
    fn majority_is_more_than_half_for_odd_and_even_sizes() {
        for (size, needed) in [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4), (7, 4)] {
            for yes in 0..=size {
                let agreed = has_majority(&voters(size), |node| node.0 <= yes);
                assert_eq!(agreed, yes >= needed, "{yes} of {size}");
            }
        }
    }

    #[test]
    fn majority_value_is_what_a_majority_has_reached() {
        for size in 1..=7 {
            // Voter n has reached the value n.
            let reached = majority_value(&voters(size), |node| node.0).unwrap();
            assert!(has_majority(&voters(size), |node| node.0 >= reached));
            assert!(!has_majority(&voters(size), |node| node.0 > reached));
        }
        assert_eq!(majority_value(&voters(0), |node| node.0), None);
    }
}
