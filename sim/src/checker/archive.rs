//! The Restore check for archives: a backup and the pages of the log after it must lead to the
//! model's state at any moment that they cover.

use crate::checker::state::Reference;
use crate::checker::violation::{Check, CheckFailure, Property, ensure};
use crate::disk::lacks_a_file;
use crate::random::Random;
use crate::sometimes::{Point, Sometimes};
use raft_kv_consensus::{Entry, Payload};
use raft_kv_log::archive::{Replay, decode_segment, encode_segment};
use raft_kv_log::wal::Snapshot;
use raft_kv_log::wal::snapshot::{Decoder, Encoder};
use raft_kv_protocol::api::{self, Command, LogPage, Moment, Read, Segment};
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::id::{Incarnation, Index, NodeId, Revision};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::UnixTime;
use raft_kv_replica::Replica;
use raft_kv_store::Store;
use raft_kv_store::files::MemoryDirectory;
use std::collections::BTreeMap;

/// A backup, and the entries that nodes have served since.
#[derive(Clone, Debug)]
pub(crate) struct Archive {
    /// The node that made the backup.
    node: NodeId,
    backup: Snapshot,
    entries: Vec<Entry>,
    end: api::Point,
    /// The hashes that quorums have confirmed, by entry.
    hashes: BTreeMap<Index, u32>,
}

impl Archive {
    /// Starts with a backup of `replica`, unless that has no complete state, or lacks a value file.
    pub(crate) fn new(replica: &Replica) -> Option<Self> {
        let is_whole = replica.has_complete_state() && !lacks_a_file(replica.store());
        let mut backup = replica.clone_state().filter(|_| is_whole)?;
        backup.store.withhold_token_key();
        let (node, end) = (replica.raft().id(), backup.point());
        Some(Self { node, backup, entries: Vec::new(), end, hashes: BTreeMap::new() })
    }

    /// The request for the next page.
    pub(crate) fn request(&self) -> Request {
        Read::Log { after: Some(self.end.index) }.into()
    }

    /// Adds that page. A simulated log never forks, so the page must continue the archive.
    pub(crate) fn extend(&mut self, page: &LogPage) -> Check {
        let stored =
            page.segment.as_ref().and_then(|segment| decode_segment(&encode_segment(segment)));
        ensure(!page.contradicts(self.end) && stored == page.segment, Property::Restore, || {
            format!("an archive that ends at {:?} cannot continue with {page:?}", self.end)
        })?;
        self.hashes.extend(page.hash);
        if let Some(Segment { entries, end }) = stored {
            self.entries.extend(entries);
            self.end = end;
        }
        Ok(())
    }

    /// A revision in the archive, or the time of one of its commands or just before that.
    pub(crate) fn random_moment(&self, random: &mut Random) -> Moment {
        let start = self.backup.point();
        let entry = self.entries.get(random.below(self.entries.len() as u64) as usize);
        if let Some(Entry { payload: Payload::Command(bytes), .. }) = entry
            && let Some([command, ..]) = Command::decode_all(bytes).as_deref()
            && random.chance(500_000)
        {
            let time = UnixTime(command.time.0.saturating_sub(random.below(2)));
            return Moment::Time(time.max(start.time));
        }
        Moment::Revision(Revision(random.between(start.revision.0, self.end.revision.0)))
    }

    /// Replays the archive to its end and to `moment`, and checks both results.
    pub(super) fn check(
        &self,
        moment: Moment,
        reference: &Reference,
        sometimes: &mut Sometimes,
    ) -> Check {
        let whole = self.replay(None, sometimes)?.finish();
        ensure(whole.point() == self.end, Property::Restore, || {
            format!("an archive leads to {:?}, not {:?}", whole.point(), self.end)
        })?;
        reference.check_answers(self.node, self.end.index, &whole.store)?;
        check_new_cluster(&whole.store)?;

        // A random revision is seldom within a batch.
        let state = |index: u64| reference.model.state(Index(index));
        let within_batch = (self.backup.meta.last.index.0..self.end.index.0).find_map(|index| {
            let (before, after) = (state(index), state(index + 1));
            let is_within = after.commands.len() > 1 && after.revision > before.revision.next();
            is_within.then(|| Moment::Revision(before.revision.next()))
        });
        within_batch.map_or(Ok(()), |moment| self.check_until(moment, reference, sometimes))?;
        self.check_until(moment, reference, sometimes)
    }

    fn check_until(
        &self,
        moment: Moment,
        reference: &Reference,
        sometimes: &mut Sometimes,
    ) -> Check {
        let (model, replay) = (&reference.model, self.replay(Some(moment), sometimes)?);
        let (index, revision) = model.find(moment, self.backup.meta.last.index, self.end.index);
        let Snapshot { meta, store } = replay.state();
        let is_right = (meta.last.index, store.revision()) == (index, revision)
            && replay.stop().is_some() == (index < self.end.index)
            && store.items().eq(model.keys(revision).values().cloned());
        ensure(is_right, Property::Restore, || {
            format!(
                "a replay until {moment:?} ends at entry {} with revision {}, but must have the \
                 keys of revision {revision} at entry {index}",
                meta.last,
                store.revision()
            )
        })?;
        let Some(stop) = replay.stop() else { return Ok(()) };
        sometimes.hit(match moment {
            Moment::Revision(_) => Point::ReplayedToRevision,
            Moment::Time(_) if stop.is_auth_change => Point::ReplayedToAuthChange,
            Moment::Time(_) => Point::ReplayedToTime,
        });
        // Within a batch, or a tick that ends several leases, the model has only the keys.
        if model.state(index).revision < revision {
            sometimes.hit(Point::ReplayedIntoEntry);
            return Ok(());
        }
        reference.check_answers(self.node, index, store)
    }

    fn replay(
        &self,
        until: Option<Moment>,
        sometimes: &mut Sometimes,
    ) -> Result<Replay, CheckFailure> {
        let mut replay = Replay::new(self.backup.clone(), until);
        for entry in &self.entries {
            replay.apply(entry).expect("committed commands decode");
            let Snapshot { meta, store } = replay.state();
            if let Some(hash) = self.hashes.get(&meta.last.index).filter(|_| until.is_none()) {
                sometimes.hit(Point::ReplayHashCompared);
                ensure(store.state_hash(0) == *hash, Property::Restore, || {
                    format!("an archive has another hash than the nodes at entry {}", meta.last)
                })?;
            }
        }
        replay.defragment();
        Ok(replay)
    }
}

/// A cluster that starts from `store` must keep its keys and leases, and make watchers list again.
fn check_new_cluster(store: &Store) -> Check {
    const BUMP: u64 = 1_000;
    let revision = Revision(store.revision().0 + BUMP);
    let is_right = store.clone().restored(BUMP, Incarnation(1)).is_some_and(|new| {
        (new.revision(), new.compact_revision()) == (revision, revision)
            && new.items().eq(store.items())
            && new.granted_leases().eq(store.granted_leases())
            && new.auth().is_enabled() == store.auth().is_enabled()
            && new.alarms().next().is_none()
    });
    let is_stored = [0, BUMP].into_iter().all(|bump| survives_its_files(store, bump));
    ensure(is_right && is_stored, Property::Restore, || {
        format!("a restore of revision {} into a new cluster has the wrong state", store.revision())
    })
}

/// Whether the files that a restore writes have the state of the new cluster.
fn survives_its_files(store: &Store, bump: u64) -> bool {
    let limits = ValueLimits { block_bytes: 512, file_bytes: 4 << 10, ..ValueLimits::default() };
    let load = |store: Store| {
        let mut files = MemoryDirectory::new();
        let store = store.write_first_files(limits, &mut files).ok()?;
        let snapshot = Snapshot { store, ..Snapshot::default() };
        let (encoded, _) = Encoder::local(snapshot, usize::MAX).chunk(0).ok()??;
        let mut decoder = Decoder::for_node(limits);
        decoder.push(&encoded).ok()?;
        decoder.finish_in(&files, &|| true).ok().map(|snapshot| snapshot.store)
    };
    store.clone().restored(bump, Incarnation(1)).is_some_and(|new| {
        load(new.clone()).is_some_and(|loaded| {
            loaded == new && loaded.verify_values().is_ok() && loaded.audit_value_files().is_ok()
        })
    })
}
