//! Compares a node's undo history with the model, beyond what its clients happen to read.

use crate::checker::membership::configuration_at;
use crate::checker::{Check, Checker, Exemption, Property, ensure};
use crate::disk::lacks_a_file;
use crate::sometimes::{Point, Sometimes};
use crate::undo::UndoDisk;
use raft_kv_protocol::api::{ChangeQuery, KeyRange, Moment, Read};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{EntryId, Incarnation, Index, NodeId, Revision};
use raft_kv_protocol::request::Reply;
use raft_kv_replica::Replica;
use raft_kv_store::{ReadError, WorkBudget};

/// How many pages of each read are compared.
const PAGES_MAX: usize = 12;

impl Checker {
    /// The compacted revision after the committed entry `index`.
    pub(crate) fn compacted_at(&self, index: Index) -> Revision {
        self.reference.model.state(index.min(self.reference.model.last())).compacted
    }

    /// Whether a committed configuration up to `applied` has admitted this `incarnation` of `node`.
    pub(crate) fn was_admitted(
        &self,
        node: NodeId,
        incarnation: Incarnation,
        applied: Index,
    ) -> bool {
        let id_at = |index| Some(EntryId { term: self.committed_term(index)?, index });
        (1..=applied.0).map(Index).filter_map(id_at).any(|id| {
            let configuration = configuration_at(id, &self.chains, &self.initial_config);
            configuration.incarnation_of(node) == incarnation
        })
    }

    /// Reads the changes since a random compacted revision, and the versions of one of their keys.
    pub(crate) fn audit_undo(
        &self,
        replica: &Replica,
        disk: &mut UndoDisk,
        sometimes: &mut Sometimes,
    ) -> Check {
        let (model, status) = (&self.reference.model, replica.store_status());
        let (oldest, compacted) = (status.oldest_revision, status.compact_revision);
        if oldest.max(Revision(1)) >= compacted
            || Exemption::UnopenedValueFile.applies_if(lacks_a_file(replica.store()))
        {
            return Ok(());
        }
        let since = Revision(disk.random.between(oldest.0.max(1), compacted.0 - 1));
        let key = model.changes(since.next())[0].item.key.clone();
        let moments = [Moment::Revision(since), Moment::Time(model.time_of(since))];
        let keys = disk.random.pick(&[KeyRange::Prefix(Bytes::new()), KeyRange::Key(key.clone())]);
        let query = ChangeQuery::new(keys, Some(disk.random.pick(&moments)));
        let before = disk.random.pick(&[None, None, Some(Revision(since.0 + 2))]);

        let (node, applied) = (replica.raft().id(), replica.applied_index());
        let reads =
            [Read::Changes(ChangeQuery { previous: true, ..query }), Read::History { key, before }];
        for mut read in reads {
            for _ in 0..PAGES_MAX {
                let budget = &mut WorkBudget::new(usize::MAX);
                let found = match replica.store().read(&read, &model.limits, budget) {
                    Ok(reply) => Ok(reply),
                    Err(ReadError::Failed(Error::LostChange { .. })) => {
                        return self.check_corruption(node);
                    }
                    Err(ReadError::Failed(error)) => Err(error),
                    Err(error) => {
                        let has_cause = matches!(error, ReadError::CorruptJournal(_))
                            && disk.has_corrupt_journal;
                        let facts = || format!("node {node} fails {read:?} with {error:?}");
                        return ensure(has_cause, Property::Undo, facts);
                    }
                };
                let expected = model.read_reaching(applied, &read, oldest, &found);
                ensure(found == expected, Property::Undo, || {
                    format!("node {node} answers {read:?} with {found:?}, expected {expected:?}")
                })?;
                sometimes.hit(Point::UndoAudited);
                let next = match (read, found) {
                    (Read::Changes(query), Ok(Reply::Changes(page))) => {
                        query.after(&page).map(Read::Changes)
                    }
                    (Read::History { key, .. }, Ok(Reply::History(page))) => {
                        page.next.map(|before| Read::History { key, before: Some(before) })
                    }
                    _ => None,
                };
                let Some(next) = next else { break };
                read = next;
            }
        }
        Ok(())
    }
}
