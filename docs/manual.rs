//! The pages of this directory, for the programs that show them.

#![warn(missing_docs)]

use raft_kv_admin::manual::Page;

macro_rules! pages {
    ($($path:literal),*) => {
        &[$(Page { path: $path, text: include_str!(concat!($path, ".md")) }),*]
    };
}

/// The pages to which the advice of the health checks refers.
pub const RUNBOOK: &[Page] = pages!["troubleshooting", "recovery", "operations"];

const OTHERS: &[Page] = pages![
    "tutorial",
    "concepts",
    "guarantees",
    "api",
    "recipes",
    "configuration",
    "undo",
    "security",
    "etcd",
    "kubeadm",
    "reference/commands",
    "reference/limits",
    "reference/metrics",
    "reference/cli",
    "reference/etcd-flags",
    "reference/glossary",
    "reference/performance",
    "learn/playground",
    "learn/traces",
    "learn/hunt",
    "design/protocol",
    "design/formats",
    "design/testing",
    "design/performance"
];

/// The pages outside this directory. They are linked into it, so that the package has them.
const LINKED: &[Page] = &[
    Page { path: "deploy", text: include_str!("DEPLOY") },
    Page { path: "changelog", text: include_str!("CHANGELOG") },
];

/// All pages. If two have a section of the same name, a topic means the first.
pub fn pages() -> impl Iterator<Item = Page> + Clone {
    RUNBOOK.iter().chain(OTHERS).chain(LINKED).copied()
}
