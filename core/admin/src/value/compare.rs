//! Finds the lines that differ, in bounded time.

use super::Line;
use similar::{Algorithm, DiffOp, capture_diff_slices};
use std::collections::BTreeMap;

/// Myers' algorithm can take quadratic time. If more lines lie between the first and the last
/// change, the diff is found greedily, and need not be the shortest.
const COMPARED_LINES_MAX: usize = 4_000;

pub(super) fn compare(old: &[Line], new: &[Line]) -> Vec<DiffOp> {
    let start = equal_len(old, new);
    let ends = old[start..].iter().rev().zip(new[start..].iter().rev());
    let end = ends.take_while(|(old, new)| old == new).count();
    if old.len() + new.len() - 2 * (start + end) <= COMPARED_LINES_MAX {
        return capture_diff_slices(Algorithm::Myers, old, new);
    }
    let (mut changes, mut old_index, mut new_index) = (Vec::new(), 0, 0);
    loop {
        let len = equal_len(&old[old_index..], &new[new_index..]);
        changes.push(DiffOp::Equal { old_index, new_index, len });
        (old_index, new_index) = (old_index + len, new_index + len);
        let (old_len, new_len) = next_common_line(&old[old_index..], &new[new_index..]);
        if old_len + new_len == 0 {
            return changes;
        }
        changes.push(DiffOp::Replace { old_index, old_len, new_index, new_len });
        (old_index, new_index) = (old_index + old_len, new_index + new_len);
    }
}

fn equal_len(old: &[Line], new: &[Line]) -> usize {
    old.iter().zip(new).take_while(|(old, new)| old == new).count()
}

/// The places of the nearest line that both have, or else their ends. It looks no further ahead
/// than the larger of those.
fn next_common_line(old: &[Line], new: &[Line]) -> (usize, usize) {
    let (mut in_old, mut in_new) = (BTreeMap::new(), BTreeMap::new());
    for place in 0..old.len().max(new.len()) {
        if let Some(line) = old.get(place) {
            if let Some(&earlier) = in_new.get(line) {
                return (place, earlier);
            }
            in_old.entry(line).or_insert(place);
        }
        if let Some(line) = new.get(place) {
            if let Some(&earlier) = in_old.get(line) {
                return (earlier, place);
            }
            in_new.entry(line).or_insert(place);
        }
    }
    (old.len(), new.len())
}
