//! Archives: full backups of a cluster and its log between them, in S3 or in a directory.
//!
//! [`Archive::follow`] writes an archive, and [`Archive::restore`] rebuilds the state of any moment
//! in it. The design follows Litestream and PostgreSQL's continuous archiving:
//!
//! - **Objects are immutable.** A name says which part of the log the object holds, and ends with a
//!   checksum. No index has to be kept up to date, so a listing tells all that can be restored, and
//!   any number of writers need no coordination.
//! - **Each log has a *timeline* of its own.** A restored cluster starts a new one, and a cluster
//!   that does not descend from the first is refused.
//!
//! [`raft_kv_log::archive`] decides which state belongs to a moment. `docs/design/formats.md`
//! specifies the objects. All methods need a tokio runtime.

mod bucket;
mod catalog;
mod changes;
mod envelope;
mod erase;
mod failure;
mod follow;
mod full;
mod listing;
mod name;
mod replay;
mod retention;
mod verify;

#[cfg(test)]
mod tests;

pub use catalog::{Period, TimelineSummary};
pub use changes::{Changes, Gap};
pub use envelope::{Keys, Recipient};
pub use follow::{Event, FollowOptions};
pub use full::Saved;
pub use replay::Restored;
pub use verify::Verified;

use crate::error::{BackupError, ErrorKind};
use bucket::Bucket;
use raft_kv_protocol::api::Lineage;
use raft_kv_protocol::id::Incarnation;
use raft_kv_protocol::text::shell;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;

/// The name of the object that says whose archive this is.
const DESCRIPTOR: &str = "raft-kv-archive.json";

/// The version of the names and the envelope.
const FORMAT: u32 = 2;

/// An archive at one URL.
#[derive(Clone, Debug)]
pub struct Archive {
    bucket: Bucket,
    keys: Arc<Keys>,
}

#[derive(Serialize, Deserialize)]
struct Descriptor {
    format: u32,
    /// See [`Lineage::first_cluster`].
    first_cluster: Incarnation,
}

/// Whether `text` is meant as the URL of an archive, and not as a path.
pub fn is_url(text: &str) -> bool {
    let is_scheme = |scheme: &str| scheme.bytes().all(|byte| byte.is_ascii_alphanumeric());
    text.split_once("://").is_some_and(|(scheme, _)| is_scheme(scheme))
}

/// Whether `directory` holds an archive.
pub fn is_archive(directory: &Path) -> bool {
    directory.join(DESCRIPTOR).exists()
}

impl Archive {
    /// Prepares access to `s3://BUCKET/PREFIX` or `file:///DIRECTORY`. S3's settings and
    /// credentials come from the `AWS_*` variables, or from the machine's role.
    ///
    /// # Errors
    /// The URL or those settings are invalid.
    pub fn open(url: &str, keys: Keys) -> Result<Self, BackupError> {
        Ok(Self { bucket: Bucket::open(url)?, keys: Arc::new(keys) })
    }

    /// Makes reads wait for up to five minutes while S3 is down or throttles them. `report` is told
    /// when such a wait begins.
    #[must_use]
    pub fn retrying(mut self, report: fn(&BackupError)) -> Self {
        self.bucket.on_outage = Some(report);
        self
    }

    /// Creates the archive for the cluster of `lineage`, or checks that it may write to it.
    async fn claim(&self, lineage: Lineage) -> Result<(), BackupError> {
        let url = &self.bucket.url;
        self.bucket.prepare()?;
        if self.bucket.get(DESCRIPTOR).await?.is_none() {
            let own = Descriptor { format: FORMAT, first_cluster: lineage.first_cluster };
            let json = serde_json::to_vec(&own).expect("encoding is infallible");
            self.bucket.put(DESCRIPTOR, json.into()).await?;
        }
        // Another writer may have come first.
        let descriptor = self.descriptor().await?.ok_or_else(|| {
            ErrorKind::Corrupt.because(format!(
                "{url}/{DESCRIPTOR} is corrupt, so the archive's cluster is unknown; if it is this \
                 one, delete that object"
            ))
        })?;
        if descriptor.first_cluster != lineage.first_cluster {
            return Err(ErrorKind::Foreign.because(format!(
                "{url} is the archive of another cluster, and nothing was written to it; give this \
                 cluster a URL of its own or, if it was meant to have the archived data, restore \
                 it with raft-kv restore {}",
                shell::word(url)
            )));
        }
        Ok(())
    }

    pub(crate) fn url(&self) -> &str {
        &self.bucket.url
    }

    /// Reads the descriptor, unless it is missing or corrupt. A restore can do without it.
    async fn descriptor(&self) -> Result<Option<Descriptor>, BackupError> {
        let Some(json) = self.bucket.get(DESCRIPTOR).await? else { return Ok(None) };
        let json: serde_json::Value = serde_json::from_slice(&json).unwrap_or_default();
        let url = &self.bucket.url;
        match json["format"].as_u64() {
            Some(format) if format != u64::from(FORMAT) => Err(BackupError::unsupported(url)),
            _ => Ok(serde_json::from_value(json).ok()),
        }
    }
}
