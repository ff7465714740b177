//! The store's logical state as a canonical sequence of parts.
//!
//! Replicas that have applied the same commands yield the same parts, however much garbage each has
//! collected. Snapshots encode this sequence, so one leader can resume another's transfer.

use crate::checksum::crc32;
use crate::collections::key::Key;
use crate::files::Directory;
use crate::store::auth::{Auth, Cutoffs};
use crate::store::descent::Descent;
use crate::store::jump::{Jump, REVISION_MAX};
use crate::store::lease::{Lease, LeaseClock, Leases};
use crate::store::mvcc::Mvcc;
use crate::store::session::{CachedResponse, Sessions};
use crate::store::version::{OwnedVersion, Position, Version, VersionData};
use crate::store::{Capacity, Purge, Store};
use crate::values::{self, CorruptFile, ValueId, ValueReader, Values};
use raft_kv_protocol::api::{Alarm, Backups, Name, Settings, Stamp};
use raft_kv_protocol::binary;
use raft_kv_protocol::id::{ClaimId, ClientId, Incarnation, Index, LeaseId, Revision};
use raft_kv_protocol::time::{ClusterTime, UnixTime};
use serde::ser::SerializeTuple as _;
use serde::{Deserialize, Serialize, Serializer};
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

/// How many encoded bytes are hashed at a time. Short inputs would make the CRC slow.
const HASH_BLOCK_BYTES: usize = 64 << 10;

/// A state check reads one in this many values.
pub(crate) const SCRUB_ROUNDS: u64 = 16;

/// A low estimate of the speed of hashing.
const HASHED_BYTES_PER_US: u64 = 200;

/// The scalar part of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Header {
    /// Stored explicitly, because compaction may have removed its changes (etcd #17780).
    revision: Revision,
    compact_revision: Revision,
    lease_clock: LeaseClock,
    /// The highest `last_used` of any evicted session.
    evicted_up_to: Index,
    settings: Settings,
}

/// An element of the state. The sequence has all parts of one variant before those of the next.
///
/// A *base* version was written before the compacted revision and is still visible at it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Part {
    /// The base version of a key that has not changed since. In key order.
    Key(OwnedVersion),
    /// A change at the compacted revision or later. In history order.
    Change {
        new: OwnedVersion,
        time: ClusterTime,
        /// The base version that it replaced, if any.
        base: Option<OwnedVersion>,
    },
    /// A lease without an owner. In ID order.
    Lease(LeaseId, Lease),
    /// In ID order.
    Session(ClientId, CachedResponse),
    /// The users and roles, unless there have never been any.
    Auth(Auth),
    /// The limits on memory and disk, if a leader has set them. It precedes all other parts.
    Capacity(Capacity),
    /// In key order.
    Claim(Key, ClaimId),
    /// In ascending order, between the provenance and the keys.
    Alarm(Alarm),
    /// It follows the limits, unless all its fields are unset.
    Provenance(Provenance),
    /// A lease with its owner. In ID order, among the other leases.
    OwnedLease(LeaseId, Lease, Name),
    /// The quota in bytes, if there is one. It follows the capacity.
    Quota(u64),
    /// The latest purge, if there has been one. It follows the limits.
    Purge(Purge),
    /// The revision jump of a restored cluster. It precedes the provenance.
    Jump(Jump),
    /// The deleted users, if there are any. It follows the provenance.
    Cutoffs(Cutoffs),
    /// Where the data of a restored cluster came from. It follows the jump.
    Descent(Descent),
}

/// The store's times, [`Store::backups`] and [`Store::ancestor`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Provenance {
    wall_time: UnixTime,
    proposed_at: UnixTime,
    backups: Backups,
    ancestor: Option<Incarnation>,
}

impl Part {
    /// The total length of the part's keys and values in bytes.
    pub fn data_bytes(&self) -> usize {
        match self {
            Self::Claim(key, _) => key.as_bytes().len(),
            _ => self.versions().map(Version::data_bytes).sum(),
        }
    }

    /// Replaces the handles in the part with the bytes from `values`. Blocks if those are cold.
    pub fn inline_values(
        &mut self,
        values: &Values,
        reader: &mut ValueReader,
    ) -> Result<(), CorruptFile> {
        self.versions_mut().try_for_each(|version| version.inline_value(values, reader))
    }

    /// Moves the large values of the part to `values`, and leaves handles in their place. Returns
    /// `false` if it has a handle already, which means nothing outside its node.
    pub fn intern_values(&mut self, values: &mut Values) -> bool {
        self.versions_mut().all(|version| {
            let is_valid = version.handle().is_none();
            let value = &mut version.value;
            *value = value.take().map(|value| values.intern(value));
            is_valid
        })
    }

    fn versions(&self) -> impl Iterator<Item = Version<'_>> {
        let (first, second) = match self {
            Self::Key(version) => (Some(version), None),
            Self::Change { new, base, .. } => (Some(new), base.as_ref()),
            _ => (None, None),
        };
        first.into_iter().chain(second).map(OwnedVersion::view)
    }

    fn versions_mut(&mut self) -> impl Iterator<Item = &mut VersionData> {
        let (first, second) = match self {
            Self::Key(version) => (Some(version), None),
            Self::Change { new, base, .. } => (Some(new), base.as_mut()),
            _ => (None, None),
        };
        first.into_iter().chain(second).map(|version| &mut version.data)
    }
}

/// A part as a snapshot stores it: followed by the stamps of its versions, if any has one.
pub struct Stored(pub Part);

impl Stored {
    /// The length of its encoding once its handles are replaced with their values.
    pub fn inlined_length(&self) -> usize {
        let handles = self.0.versions().filter_map(|version| version.handle());
        handles.fold(binary::length(self), |sum, handle| {
            sum - binary::length(&handle) + binary::length(&handle.length) + handle.len()
        })
    }
}

impl Serialize for Stored {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stamps = || self.0.versions().map(|version| &version.data.stamp);
        let count =
            if stamps().all(|stamp| *stamp == Stamp::default()) { 0 } else { stamps().count() };
        let mut fields = serializer.serialize_tuple(1 + count)?;
        fields.serialize_element(&self.0)?;
        stamps().take(count).try_for_each(|stamp| fields.serialize_element(stamp))?;
        fields.end()
    }
}

/// The last element visited, after which the sequence can be resumed.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cursor {
    #[default]
    Start,
    Capacity,
    Quota,
    Purge,
    Jump,
    Descent,
    Provenance,
    Cutoffs,
    Alarm(Alarm),
    Key(Key),
    Change(Position),
    Lease(LeaseId),
    Session(ClientId),
    Auth,
    Claim(Key),
}

impl Cursor {
    /// Whether only limits and other settings come up to here. A local snapshot has no other parts.
    pub fn precedes_keys(&self) -> bool {
        *self < Self::Key(Key::new(&[]))
    }
}

impl Store {
    pub fn header(&self) -> Header {
        Header {
            revision: self.revision(),
            compact_revision: self.compact_revision(),
            lease_clock: self.leases.clock,
            evicted_up_to: self.sessions.evicted_up_to(),
            settings: self.settings,
        }
    }

    /// Iterates over the parts after `cursor`. A key that has no part of its own yields `None`, so
    /// that callers can bound their work.
    pub fn parts_after(
        &self,
        cursor: &Cursor,
    ) -> impl Iterator<Item = (Cursor, Option<Part>)> + use<'_> {
        let compacted = self.compact_revision();
        let is_base =
            move |version: &Version<'_>| version.is_live() && version.position.revision < compacted;
        let history = self.mvcc.history();

        let capacity = self.capacity.filter(|_| *cursor == Cursor::Start);
        let capacity = capacity.map(|limits| (Cursor::Capacity, Some(Part::Capacity(limits))));
        let quota = self.quota.filter(|_| *cursor < Cursor::Quota);
        let limits = capacity
            .into_iter()
            .chain(quota.map(|quota| (Cursor::Quota, Some(Part::Quota(quota)))));

        let has_purge = *cursor < Cursor::Purge && self.last_purge != Purge::default();
        let limits =
            limits.chain(has_purge.then_some((Cursor::Purge, Some(Part::Purge(self.last_purge)))));

        let jump = self.jump.filter(|_| *cursor < Cursor::Jump);
        let limits = limits.chain(jump.map(|jump| (Cursor::Jump, Some(Part::Jump(jump)))));
        let descent = self.descent.as_ref().filter(|_| *cursor < Cursor::Descent).cloned();
        let limits =
            limits.chain(descent.map(|descent| (Cursor::Descent, Some(Part::Descent(descent)))));

        let provenance = Provenance {
            wall_time: self.wall_time(),
            proposed_at: self.stamps.proposed_at,
            backups: self.backups,
            ancestor: self.ancestor,
        };
        let provenance = (*cursor < Cursor::Provenance && provenance != Provenance::default())
            .then_some((Cursor::Provenance, Some(Part::Provenance(provenance))));

        let has_cutoffs = *cursor < Cursor::Cutoffs && self.auth.cutoffs != Cutoffs::default();
        let cutoffs =
            has_cutoffs.then(|| (Cursor::Cutoffs, Some(Part::Cutoffs(self.auth.cutoffs.clone()))));

        let passed = self.alarms().take_while(|alarm| Cursor::Alarm(*alarm) <= *cursor).count();
        let alarms = self
            .alarms()
            .skip(passed)
            .map(|alarm| (Cursor::Alarm(alarm), Some(Part::Alarm(alarm))));
        let keys = match cursor {
            Cursor::Key(last) => Some(self.mvcc.newest_after(Some(last))),
            _ if cursor.precedes_keys() => Some(self.mvcc.newest_after(None)),
            _ => None,
        };
        let keys = keys.into_iter().flatten().map(move |newest| {
            let version = OwnedVersion::from(newest);
            (Cursor::Key(version.key.clone()), is_base(&newest).then_some(Part::Key(version)))
        });

        let changes = match cursor {
            Cursor::Change(last) => Some(history.iter_from(last.next())),
            _ if cursor.precedes_keys() || matches!(cursor, Cursor::Key(_)) => {
                Some(history.iter_from(Position::start_of(compacted)))
            }
            _ => None,
        };
        let changes = changes.into_iter().flatten().map(move |change| {
            let position = change.position();
            let replaced = change.previous.filter(|_| position.revision > compacted);
            let base = replaced.filter(is_base).map(OwnedVersion::from);
            let part = Part::Change { new: change.new.into(), time: change.time, base };
            (Cursor::Change(position), Some(part))
        });

        let leases = match cursor {
            Cursor::Lease(last) => Some(self.leases.by_id().iter_after(Some(last))),
            Cursor::Session(_) | Cursor::Auth | Cursor::Claim(_) => None,
            _ => Some(self.leases.by_id().iter()),
        };
        let leases = leases.into_iter().flatten();
        let leases = leases.map(|(id, lease)| {
            let part = match lease.owner.as_deref() {
                None => Part::Lease(*id, lease.clone()),
                Some(owner) => Part::OwnedLease(*id, lease.clone(), owner.clone()),
            };
            (Cursor::Lease(*id), Some(part))
        });

        let sessions = match cursor {
            Cursor::Session(last) => Some(self.sessions.after(Some(*last))),
            Cursor::Auth | Cursor::Claim(_) => None,
            _ => Some(self.sessions.after(None)),
        };
        let sessions = sessions.into_iter().flatten().map(|(client, cached)| {
            (Cursor::Session(client), Some(Part::Session(client, cached.clone())))
        });

        let has_auth = *cursor < Cursor::Auth && self.auth != Auth::default();
        let auth = has_auth.then(|| (Cursor::Auth, Some(Part::Auth(self.auth.clone()))));

        let last_claim = if let Cursor::Claim(last) = cursor { Some(last) } else { None };
        let claims = self
            .claims
            .by_key()
            .iter_after(last_claim)
            .map(|(key, id)| (Cursor::Claim(key.clone()), Some(Part::Claim(key.clone(), *id))));
        let data = limits.chain(provenance).chain(cutoffs).chain(alarms).chain(keys).chain(changes);
        data.chain(leases).chain(sessions).chain(auth).chain(claims)
    }

    /// The CRC-32 of the encoded header and parts, with each value replaced by its length and its
    /// checksum. All builds that support the current cluster version must compute the same value.
    /// The key for tokens does not count, so a backup has the same hash as its cluster.
    ///
    /// To detect corruption in memory, it recomputes some checksums of values there. Sixteen
    /// consecutive values of `round` cover all. `round` does not affect the result for an intact
    /// store.
    pub fn state_hash(&self, round: u64) -> u32 {
        let append = |version: Version<'_>, block: &mut Vec<u8>| {
            let value = version.value.as_ref().map(|value| {
                let is_due = u64::from(value.checksum()) % SCRUB_ROUNDS == round % SCRUB_ROUNDS;
                let values = &self.values;
                (
                    value.len(),
                    if is_due { values.current_checksum(value) } else { value.checksum() },
                )
            });
            binary::append(
                &(
                    &version.key,
                    value,
                    version.position,
                    version.create_revision,
                    version.version,
                    version.lease,
                ),
                block,
            );
            binary::append(&version.stamp, block);
        };
        let mut hash = 0;
        let mut block = binary::encode(&[], &self.header());
        for part in self.parts() {
            match part {
                Part::Key(version) => append(version.view(), &mut block),
                Part::Change { new, time, base } => {
                    binary::append(&time, &mut block);
                    base.iter()
                        .chain([&new])
                        .for_each(|version| append(version.view(), &mut block));
                }
                Part::Auth(mut auth) => {
                    auth.withhold_token_key();
                    binary::append(&Part::Auth(auth), &mut block);
                }
                part => binary::append(&part, &mut block),
            }
            if block.len() >= HASH_BLOCK_BYTES {
                hash = crc32(hash, &block);
                block.clear();
            }
        }
        crc32(hash, &block)
    }

    /// A high estimate of how long [`Store::state_hash`] takes.
    pub fn hash_time(&self) -> Duration {
        let versions = (self.mvcc.index_len() + self.mvcc.history().len()) as u64;
        let bytes = self.footprint().index_bytes() + self.values().cached_bytes();
        Duration::from_micros(versions + bytes / SCRUB_ROUNDS / HASHED_BYTES_PER_US)
    }

    /// Replays a change. Returns `false` if it is invalid; the store must then be discarded.
    pub(super) fn restore_change(
        &mut self,
        key: &[u8],
        data: VersionData,
        time: ClusterTime,
    ) -> bool {
        let lease = data.lease;
        let written = self.mvcc.restore_change(key, data, time);
        written.map(|written| self.leases.move_key(key, &written, lease)).is_some()
    }

    fn parts(&self) -> impl Iterator<Item = Part> {
        self.parts_after(&Cursor::Start).filter_map(|(_, part)| part)
    }
}

impl PartialEq for Store {
    fn eq(&self, other: &Self) -> bool {
        self.header() == other.header() && self.parts().eq(other.parts())
    }
}

impl Eq for Store {}

impl Hash for Store {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.header().hash(state);
        self.parts().for_each(|part| part.hash(state));
    }
}

/// Rebuilds a store, with its derived indexes, from a header and parts.
#[derive(Clone, Debug)]
pub struct Builder {
    store: Store,
    last: Cursor,
    /// If the parts have handles in place of their large values, a number above all of those.
    handles_until: Option<ValueId>,
}

impl Builder {
    /// Starts a store with the empty `values`. Returns `None` if the header is invalid.
    pub fn new(header: Header, values: Values) -> Option<Self> {
        let Header { revision, compact_revision, lease_clock, evicted_up_to, settings } = header;
        let is_valid = (1..=i64::MAX as u64).contains(&revision.0) && compact_revision <= revision;
        let mut leases = Leases::default();
        leases.clock = lease_clock;
        let mvcc = Mvcc::restore(revision, compact_revision);
        let sessions = Sessions::new(evicted_up_to);
        is_valid.then_some(Self {
            store: Store { mvcc, values, leases, sessions, settings, ..Store::default() },
            last: Cursor::Start,
            handles_until: None,
        })
    }

    /// Lets the parts have handles. [`Builder::open_value_files`] must follow the last one.
    pub fn expect_handles(&mut self) {
        self.handles_until = Some(0);
    }

    /// Opens the files that have the values of those handles. Returns `false` if they cannot.
    pub fn open_value_files(
        &mut self,
        manifest: &values::Manifest,
        directory: &dyn Directory,
    ) -> bool {
        let values = &mut self.store.values;
        self.handles_until.is_some_and(|until| values.open_received(manifest, until, directory))
    }

    /// Adds the next part. Returns `false` if it is invalid or out of order.
    pub(crate) fn push(&mut self, mut part: Part) -> bool {
        if let Some(until) = &mut self.handles_until {
            let handles = part.versions().filter_map(|version| version.handle());
            *until = handles.map(|handle| handle.id.saturating_add(1)).fold(*until, ValueId::max);
        } else if !part.intern_values(&mut self.store.values) {
            return false;
        }
        let cursor = match &part {
            Part::Capacity(_) => Cursor::Capacity,
            Part::Quota(_) => Cursor::Quota,
            Part::Purge(_) => Cursor::Purge,
            Part::Jump(_) => Cursor::Jump,
            Part::Descent(_) => Cursor::Descent,
            Part::Provenance(_) => Cursor::Provenance,
            Part::Cutoffs(_) => Cursor::Cutoffs,
            Part::Alarm(alarm) => Cursor::Alarm(*alarm),
            Part::Key(version) => Cursor::Key(version.key.clone()),
            Part::Change { new, .. } => Cursor::Change(new.data.position),
            Part::Lease(id, _) | Part::OwnedLease(id, ..) => Cursor::Lease(*id),
            Part::Session(client, _) => Cursor::Session(*client),
            Part::Auth(_) => Cursor::Auth,
            Part::Claim(key, _) => Cursor::Claim(key.clone()),
        };
        if cursor <= self.last {
            return false;
        }
        self.last = cursor;
        match part {
            Part::Capacity(capacity) => self.store.capacity.replace(capacity).is_none(),
            Part::Quota(bytes) => self.store.quota.replace(bytes).is_none(),
            Part::Purge(purge) => {
                self.store.last_purge = purge;
                purge != Purge::default() && purge.revision <= self.store.compact_revision()
            }
            Part::Jump(jump) => {
                self.store.jump = Some(jump);
                let has_room = self.store.revision().0 <= REVISION_MAX / 2;
                jump.to.map_or(has_room, |to| to <= self.store.compact_revision())
            }
            Part::Descent(descent) => self.store.descent.insert(descent).is_valid(),
            Part::Provenance(provenance) => {
                let Provenance { wall_time, proposed_at, backups, ancestor } = provenance;
                (self.store.stamps.current.time, self.store.stamps.proposed_at) =
                    (wall_time, proposed_at);
                (self.store.backups, self.store.ancestor) = (backups, ancestor);
                provenance != Provenance::default()
            }
            Part::Cutoffs(cutoffs) => {
                self.store.auth.cutoffs = cutoffs;
                self.store.auth.cutoffs != Cutoffs::default()
            }
            Part::Alarm(alarm) => self.store.raise(alarm).is_ok(),
            Part::Key(version) => self.push_base(version),
            Part::Change { new, time, base } => {
                let is_after_base = new.data.position.revision > self.store.compact_revision();
                let is_valid = |base: &OwnedVersion| is_after_base && base.key == new.key;
                base.is_none_or(|base| is_valid(&base) && self.push_base(base))
                    && self.store.restore_change(new.key.as_bytes(), new.data, time)
            }
            Part::Lease(id, lease) => {
                self.store.leases.insert(id, lease);
                id != LeaseId::NONE
            }
            Part::OwnedLease(id, lease, owner) => {
                self.store.leases.insert(id, Lease { owner: Some(Arc::new(owner)), ..lease });
                id != LeaseId::NONE
            }
            Part::Session(client, cached) => {
                let user = cached.user.as_ref().map(|name| self.store.stamps.share_name(name));
                self.store.sessions.push(client, CachedResponse { user, ..cached })
            }
            Part::Claim(key, id) => {
                let key = self.store.mvcc.get(key.as_bytes()).map(|current| current.key.to_key());
                key.map(|key| self.store.claims.insert(key, id)).is_some()
            }
            Part::Auth(auth) => {
                self.store.auth.restore_users(auth);
                self.store.auth != Auth::default()
            }
        }
    }

    /// Adds the next [`Stored`] part. Returns `false` if it is malformed, invalid or out of order.
    pub fn push_encoded(&mut self, bytes: &[u8]) -> bool {
        let Ok((mut part, mut stamps)) = postcard::take_from_bytes::<Part>(bytes) else {
            return false;
        };
        if stamps.is_empty() {
            return self.push(part);
        }
        for version in part.versions_mut() {
            let Ok(((time, author), rest)) = postcard::take_from_bytes(stamps) else {
                return false;
            };
            let author = Option::map(author, |author| self.store.stamps.share(author));
            (version.stamp, stamps) = (Stamp { time, author }, rest);
        }
        let has_stamp = part.versions().any(|version| version.stamp != Stamp::default());
        has_stamp && stamps.is_empty() && self.push(part)
    }

    fn push_base(&mut self, OwnedVersion { key, data }: OwnedVersion) -> bool {
        let lease = data.lease;
        let written = self.store.mvcc.restore_base(key.as_bytes(), data);
        written.map(|written| self.store.leases.move_key(key.as_bytes(), &written, lease)).is_some()
    }

    /// Whether the parts so far [precede the keys](Cursor::precedes_keys).
    pub fn precedes_keys(&self) -> bool {
        self.last.precedes_keys()
    }

    pub fn settings(&self) -> Settings {
        self.store.settings
    }

    /// The store so far.
    pub fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }

    pub fn finish(self) -> Store {
        self.store
    }
}
