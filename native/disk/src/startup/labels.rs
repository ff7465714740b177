//! Records the name and the cluster token with which a data directory is used.
//!
//! A directory knows its cluster and its peers, whatever the flags say. A copy that is started "as
//! a new cluster" would therefore join the original one, and take over its member (etcd #3379,
//! #11084). Another name or token gives that mistake away. Another address does not, because a
//! member may move.
//!
//! The marker has the lines `name=NAME` and `token=TOKEN`, and an operator may edit it.

use crate::error::NodeError;
use crate::markers::Marker;
use crate::startup::recovery::Inspected;
use raft_kv_protocol::text::shell;
use std::path::Path;
use tracing::warn;

/// The labels of a member, with special characters escaped. One that is not set is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Labels {
    name: String,
    token: String,
}

impl Labels {
    pub fn new(name: &str, token: Option<&str>) -> Self {
        let escape = |text: &str| text.escape_debug().to_string();
        Self { name: escape(name), token: escape(token.unwrap_or_default()) }
    }

    /// Compares the labels of this start with those of `dir`, and returns the ones to record. A
    /// label may be left out, as many deployments do with etcd's `--initial-*` flags.
    ///
    /// # Errors
    /// The directory has data and records another label, or cannot be read.
    pub fn check(mut self, dir: &Path, inspected: &Inspected) -> Result<Self, NodeError> {
        if inspected.has_no_log() {
            return Ok(self);
        }
        let text = Marker::Labels.of(dir).read()?.unwrap_or_default();
        let field =
            |key| text.lines().rev().find_map(|line| line.strip_prefix(key)).map(str::to_owned);
        let name = field("name=").filter(|name| !name.is_empty());
        for (key, given, recorded) in
            [("name", &mut self.name, name), ("token", &mut self.token, field("token="))]
        {
            match recorded {
                Some(recorded) if given.is_empty() => *given = recorded,
                Some(recorded) if *given != recorded => {
                    return Err(mismatch(dir, key, given, &recorded));
                }
                _ => {}
            }
        }
        Ok(self)
    }

    /// Stores the labels if they are new. A node with a full disk must start nevertheless.
    pub fn record(&self, dir: &Path) {
        let (file, Self { name, token }) = (Marker::Labels.of(dir), self);
        let text = format!("name={name}\ntoken={token}\n");
        let is_recorded = match file.read() {
            Ok(Some(recorded)) => recorded == text,
            _ => name.is_empty() && token.is_empty(),
        };
        if !is_recorded && let Err(error) = file.write(&text) {
            warn!(%error, "cannot write the file `labels`; never start a copy of this directory");
        }
    }
}

fn mismatch(dir: &Path, key: &str, given: &str, recorded: &str) -> NodeError {
    let file = Marker::Labels.of(dir);
    let dir = shell::path(dir);
    let label = if key == "name" { key } else { "cluster token" };
    NodeError::identity(format!(
        "data directory {dir} belongs to a member with the {label} \"{recorded}\", not \
         \"{given}\", and would take that member's place in its cluster; to make a separate \
         cluster of a copy, run raft-kv export --data-dir {dir} FILE, and then raft-kv restore \
         FILE with the new --name, --initial-cluster, --initial-advertise-peer-urls and \
         --initial-cluster-token, and an empty --data-dir; to move the member, keep its {label}; \
         to change it on purpose, add the line {key}={given} to {}",
        file.path().display()
    ))
}
