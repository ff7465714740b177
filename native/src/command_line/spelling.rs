//! Tells a typing error in the name of a setting from another name.

/// Whether `name` is probably meant to be `flag`. Both are in lower case, with dashes.
pub(super) fn is_close(name: &str, flag: &str) -> bool {
    // A short name has many neighbours, as `id` has `uid` and `pid`.
    strsim::osa_distance(name, flag) <= (flag.len() / 4).min(2)
}
