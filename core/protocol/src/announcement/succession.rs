//! What a restored cluster records about its source.

use crate::id::{ClusterId, Incarnation};
use serde::{Deserialize, Serialize};

/// What a restore means for the cluster that its data came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Intent {
    /// The new cluster takes the place of its source, whose members are fenced when they meet it.
    Replacement,
    /// The new cluster is independent, and never stops a node.
    Copy,
}

impl Intent {
    /// The intent that follows from restoring at `addresses` a source whose voters had
    /// `source_addresses`. Returns `None` if the operator has to state it, because the new cluster
    /// takes some of those addresses, but no majority.
    pub fn implied_by(addresses: &[String], source_addresses: &[String]) -> Option<Self> {
        match source_addresses.iter().filter(|address| addresses.contains(address)).count() {
            0 => Some(Self::Copy),
            shared => (shared > source_addresses.len() / 2).then_some(Self::Replacement),
        }
    }
}

/// The record of a restore, or of `--force-new-cluster`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    /// Whether the new cluster replaces its source.
    pub intent: Intent,
    /// The incarnation of the very cluster that the data came from, and not of an ancestor. It is
    /// [`Incarnation::UNKNOWN`] if the data does not tell, and nobody is fenced then.
    pub source: Incarnation,
    /// The ID of that cluster, or 0 if it is not known.
    pub source_cluster: ClusterId,
    /// The addresses of its members.
    pub source_addresses: Vec<String>,
}

impl Succession {
    /// Whether the new cluster replaces the one with this incarnation.
    pub fn replaces(&self, cluster: Incarnation) -> bool {
        self.intent == Intent::Replacement && self.is_from(cluster)
    }

    /// Where the members of the cluster that this one replaces have run.
    pub fn replaced_addresses(&self) -> &[String] {
        if self.replaces(self.source) { &self.source_addresses } else { &[] }
    }

    /// Whether the data came from the cluster with this incarnation.
    pub fn is_from(&self, cluster: Incarnation) -> bool {
        cluster != Incarnation::UNKNOWN && cluster == self.source
    }
}
