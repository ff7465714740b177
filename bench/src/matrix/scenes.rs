//! All features, in scenes. A new feature needs one call of [`feature`](super::feature::feature).

mod coordination;
mod keys;
mod operations;
mod security;

use super::feature::Scene;

pub(super) fn all() -> Vec<Scene> {
    vec![
        keys::request(),
        keys::range(),
        keys::cold(),
        keys::bulk(),
        keys::large(),
        coordination::lease(),
        coordination::lock(),
        coordination::watch(),
        security::users(),
        security::access(),
        security::tls(),
        operations::cluster(),
        operations::files(),
        operations::recovery(),
        operations::history(),
        operations::settings(),
    ]
}
