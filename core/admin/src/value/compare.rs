//! Finds the lines that differ, in bounded time.

use super::Line;
use similar::{Algorithm, DiffOp, capture_diff_slices};

/// Myers' algorithm can take quadratic time. If more lines lie between the first and the last
/// change, they count as replaced.
const COMPARED_LINES_MAX: usize = 4_000;

pub(super) fn compare(old: &[Line], new: &[Line]) -> Vec<DiffOp> {
    let start = old.iter().zip(new).take_while(|(old, new)| old == new).count();
    let ends = old[start..].iter().rev().zip(new[start..].iter().rev());
    let end = ends.take_while(|(old, new)| old == new).count();
    let (old_len, new_len) = (old.len() - start - end, new.len() - start - end);
    if old_len + new_len <= COMPARED_LINES_MAX {
        return capture_diff_slices(Algorithm::Myers, old, new);
    }
    vec![
        DiffOp::Equal { old_index: 0, new_index: 0, len: start },
        DiffOp::Replace { old_index: start, old_len, new_index: start, new_len },
        DiffOp::Equal { old_index: start + old_len, new_index: start + new_len, len: end },
    ]
}
