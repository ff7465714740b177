//! The marker `hold`, which has a node's [`Record`], and the doubts that lead to a hold.
//!
//! The marker exists only while the record is not the default.

use crate::error::NodeError;
use crate::files::durable::io_error;
use crate::files::layout;
use crate::markers::{Marker, MarkerFile};
use crate::startup::place;
use crate::startup::recovery::{Content, Inspected};
use raft_kv_consensus::Hold;
use raft_kv_protocol::id::ClusterId;
use raft_kv_protocol::recovery::OtherCluster;
use raft_kv_replica::lifecycle::Record;
use std::path::Path;
use tracing::warn;

/// The markers in which releases 0.4 and 0.5 have kept a hold.
const EARLIER_HOLDS: [(&str, Hold); 5] = [
    ("diverged", Hold::Diverged),
    ("lost-writes", Hold::LostWrites),
    ("replaced", Hold::Replaced),
    ("superseded", Hold::Replaced),
    ("unconfirmed", Hold::Unconfirmed),
];

/// Why a data directory may lack something that its node has promised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// It is not in the [place] that it had at the last start.
    Copied,
    /// The last record of its log is corrupt.
    CorruptRecord,
}

/// Why the data directory `dir`, which has this content, must be doubted.
///
/// # Errors
/// The directory cannot be read.
pub fn doubt(dir: &Path, inspected: &Inspected) -> Result<Option<Doubt>, NodeError> {
    let Content::Intact(recovered) = &inspected.content else { return Ok(None) };
    // A node has promised nothing before its first start.
    if recovered.identity.starts == 0 {
        Ok(None)
    } else if recovered.replayed.tail.is_last_record_corrupt {
        Ok(Some(Doubt::CorruptRecord))
    } else {
        Ok((place::is_copy(dir)? && !earlier_confirmation(dir).exists()?).then_some(Doubt::Copied))
    }
}

/// The record of the data directory `dir`, with what the markers of earlier releases say.
///
/// # Errors
/// The directory cannot be read.
pub fn read(dir: &Path) -> Result<Record, NodeError> {
    let marker = Marker::Hold.of(dir);
    let mut record = match marker.read()?.map(|text| serde_json::from_str(&text)) {
        None => Record::default(),
        Some(Ok(record)) => record,
        Some(Err(error)) => {
            // Without a leader or all voters, such a node then waits for an operator.
            warn!(%error, "{} is corrupt, so the node is unconfirmed", marker.path().display());
            Record { holds: vec![Hold::Unconfirmed].into(), ..Record::default() }
        }
    };
    let named = |id: Option<&str>| {
        let cluster = id.and_then(|id| u64::from_str_radix(id.trim(), 16).ok());
        OtherCluster { cluster: ClusterId(cluster.unwrap_or(0)), ..OtherCluster::default() }
    };
    for (name, hold) in EARLIER_HOLDS {
        let Some(text) = earlier(dir, name).read()? else { continue };
        record.holds.set(hold, hold != Hold::Unconfirmed || !earlier_confirmation(dir).exists()?);
        if hold == Hold::Replaced {
            record.other.get_or_insert(named(text.split(' ').nth(1)));
        }
    }
    if let Some(unfenced) = earlier(dir, "unfenced").read()?.map(|text| named(Some(&text)))
        && !record.overruled.contains(&unfenced)
    {
        record.overruled.push(unfenced);
    }
    Ok(record)
}

/// Durably replaces the record of the data directory `dir`, and the markers of earlier releases.
/// An unchanged record is not written, so that a node with a full disk can start.
///
/// # Errors
/// The directory cannot be written.
pub fn write(dir: &Path, record: &Record) -> Result<(), NodeError> {
    let marker = Marker::Hold.of(dir);
    let text = (*record != Record::default()).then(|| serde_json::to_string(record));
    let text = text.map(|text| text.expect("a record has only strings as keys"));
    let failed = |error| io_error("write to", dir, &error);
    if marker.read()? != text {
        text.map_or_else(|| marker.remove(), |text| marker.write(&text)).map_err(failed)?;
    }
    for name in EARLIER_HOLDS.map(|(name, _)| name).into_iter().chain(["unfenced"]) {
        earlier(dir, name).remove().map_err(failed)?;
    }
    earlier_confirmation(dir).remove().map_err(failed)
}

fn earlier(dir: &Path, name: &str) -> MarkerFile {
    MarkerFile(layout::files(dir).join(name))
}

/// What `raft-kv confirm` of release 0.5 has left for the next start.
fn earlier_confirmation(dir: &Path) -> MarkerFile {
    MarkerFile(dir.join("confirm"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn held(holds: &[Hold], other: Option<u64>) -> Record {
        let other = other.map(|id| OtherCluster { cluster: ClusterId(id), ..Default::default() });
        Record { holds: holds.to_vec().into(), other, ..Record::default() }
    }

    #[test]
    fn markers_of_earlier_releases_become_one_record() {
        let replaced = ("member/replaced", "cluster 00000000000000ab of node 1 at a:1\n");
        let unconfirmed = ("member/unconfirmed", "");
        let overruled = held(&[], Some(0xab)).other.into_iter().collect();
        for (files, expected) in [
            (vec![replaced], held(&[Hold::Replaced], Some(0xab))),
            (vec![("member/superseded", "")], held(&[Hold::Replaced], Some(0))),
            (vec![("member/diverged", "")], held(&[Hold::Diverged], None)),
            (
                vec![("member/lost-writes", ""), unconfirmed],
                held(&[Hold::Unconfirmed, Hold::LostWrites], None),
            ),
            (vec![unconfirmed, ("confirm", "")], Record::default()),
            (
                vec![("member/unfenced", "00000000000000ab\n")],
                Record { overruled, ..Record::default() },
            ),
            (vec![("member/hold", "{\"holds\":[\"repl")], held(&[Hold::Unconfirmed], None)),
        ] {
            let temporary = tempfile::tempdir().unwrap();
            let dir = temporary.path();
            fs::create_dir(dir.join("member")).unwrap();
            files.iter().for_each(|(name, text)| fs::write(dir.join(name), text).unwrap());
            assert_eq!(read(dir).as_ref(), Ok(&expected), "{files:?}");

            write(dir, &expected).unwrap();
            assert_eq!(read(dir).as_ref(), Ok(&expected), "{files:?}");
            let count = |folder: &Path| fs::read_dir(folder).unwrap().count();
            let markers = usize::from(expected != Record::default());
            assert_eq!((count(dir), count(&dir.join("member"))), (1, markers), "{files:?}");
        }
    }
}
