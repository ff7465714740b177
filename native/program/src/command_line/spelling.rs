//! Tells a typing error in the name of a setting from another name.

/// Whether `name` is probably meant to be `flag`. Both are in lower case, with dashes.
pub(super) fn is_close(name: &str, flag: &str) -> bool {
    // A short name has many neighbours, as `id` has `uid`, and `bind` has `bin`.
    let edits_max = match flag.len() {
        8.. => 2,
        4.. if name.len() >= flag.len() => 1,
        _ => 0,
    };
    strsim::osa_distance(name, flag) <= edits_max
}
