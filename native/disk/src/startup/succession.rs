//! The file in which a member of a restored cluster keeps its [`Succession`].

use crate::markers::Marker;
use raft_kv_protocol::announcement::{Intent, Succession};
use raft_kv_protocol::api::Lineage;
use raft_kv_protocol::id::ClusterId;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;

/// The content of the file.
#[derive(Serialize, Deserialize)]
struct Record<T> {
    /// The cluster that it describes. An emptied node may have joined another one since.
    cluster: ClusterId,
    succession: T,
}

/// A succession in any format that a release has written.
#[derive(Deserialize)]
#[serde(untagged)]
enum Stored {
    Current(Succession),
    /// Release 0.4 recorded no intent. It listed the source's addresses if it took over any.
    WithoutIntent {
        source: Lineage,
        addresses: Vec<String>,
        former_addresses: Vec<String>,
    },
}

/// The succession of `cluster` in the data directory `dir`, if there is one. An unreadable file
/// counts as none, because the other members have the same knowledge.
pub fn read(dir: &Path, cluster: ClusterId) -> Option<Succession> {
    let record: Record<Stored> = Marker::Succession.of(dir).read_json()?;
    (record.cluster == cluster).then(|| match record.succession {
        Stored::Current(succession) => succession,
        Stored::WithoutIntent { source, addresses, former_addresses } => Succession {
            intent: Intent::implied_by(&addresses, &former_addresses).unwrap_or(Intent::Copy),
            source: source.cluster,
            source_cluster: ClusterId::default(),
            source_addresses: former_addresses,
        },
    })
}

/// Durably replaces the file in `files`, which is the folder `member` of a data directory.
///
/// # Errors
/// The folder cannot be written.
pub fn write(files: &Path, cluster: ClusterId, succession: &Succession) -> io::Result<()> {
    Marker::Succession.within(files).write_json(&Record { cluster, succession })
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::id::Incarnation;
    use serde_json::json;

    #[test]
    fn restore_of_release_0_4_replaces_its_source_only_with_a_majority_of_its_addresses() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("member")).unwrap();
        let source = Lineage { cluster: Incarnation(5), first_cluster: Incarnation(4) };
        for (addresses, replaces) in [(&["a:1", "b:1"][..], true), (&["a:1"], false)] {
            let succession = json!({
                "restored_at": 1,
                "source": source,
                "addresses": addresses,
                "predecessors": [],
                "former_addresses": ["a:1", "b:1", "c:1"],
            });
            let record = Record { cluster: ClusterId(9), succession };
            Marker::Succession.of(dir.path()).write_json(&record).unwrap();
            let migrated = read(dir.path(), ClusterId(9)).unwrap();
            assert_eq!(migrated.replaces(source.cluster), replaces);
            assert!(!migrated.is_from(source.first_cluster));
            write(&dir.path().join("member"), ClusterId(9), &migrated).unwrap();
            assert_eq!(read(dir.path(), ClusterId(9)), Some(migrated));
            assert_eq!(read(dir.path(), ClusterId(8)), None);
        }
    }
}
