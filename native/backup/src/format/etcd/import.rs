//! Reads a snapshot of etcd into a store.
//!
//! Keys are converted exactly, or the file is refused. A user, role or permission that the store
//! cannot hold is left out with a warning, which can only narrow access.

use super::{
    AUTH_ENABLED, AUTH_REVISION, CONSISTENT_INDEX, EXTENSION, Extension, FINISHED_COMPACTION,
    Lease, Role, SCHEDULED_COMPACTION, STORAGE_VERSION, User, bucket, parse_revision_key,
};
use crate::etcd_messages::permission;
use crate::format::FormatError;
use crate::format::bbolt::Reader;
use crate::progress::Progress;
use crate::{Backup, Scratch, Source};
use hashbrown::HashMap;
use prost::Message;
use raft_kv_consensus::{Configuration, Member, SnapshotMeta};
use raft_kv_etcd_api::etcdserverpb::{AlarmMember, AlarmType};
use raft_kv_etcd_api::mvccpb::KeyValue;
use raft_kv_log::wal::Snapshot;
use raft_kv_net::password::{self, BCRYPT_COST_DEFAULT, BCRYPT_COSTS};
use raft_kv_protocol::api::{Access, Item, NAME_BYTES_MAX, Name, Permission, ROOT, Secret};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::{REQUEST_BYTES_CEILING, REQUEST_BYTES_DEFAULT};
use raft_kv_protocol::id::{ClusterId, EntryId, Incarnation, LeaseId, NodeId, Revision};
use raft_kv_store::auth::migration::{AuthTables, UserRecord};
use raft_kv_store::auth::{AUTH_BYTES_MAX, Auth};
use raft_kv_store::restore::Import;
use std::io::{Read, Seek};

/// The known values of `storageVersion`, which etcd writes from 3.6 on. They have the same records.
const STORAGE_VERSIONS: [&[u8]; 5] = [b"", b"3.5.0", b"3.6.0", b"3.7.0", b"3.8.0"];

/// How much of a name or key a message shows.
const SHOWN_BYTES_MAX: usize = 100;

/// Decodes the database in the first `length` bytes of `file`.
pub(crate) fn decode(
    file: impl Read + Seek,
    length: u64,
    scratch: &mut Scratch,
    progress: &Progress,
) -> Result<Backup, FormatError> {
    let mut decoder = Decoder {
        reader: Reader::open(file, length, progress)?,
        warnings: Vec::new(),
        losses: Vec::new(),
    };
    let Meta { compacted, applied, mut extension } = decoder.meta()?;
    let ancestor = Incarnation(extension.as_ref().map_or(0, |it| it.first_cluster));
    let origin = extension.as_mut().and_then(|it| it.origin.take());
    // An etcd that was restored from our snapshot passes the extension on, but adds members.
    let mut members = 0;
    decoder.reader.scan(bucket::MEMBERS, |_, _| {
        (extension, members) = (None, members + 1);
        Ok(())
    })?;
    // etcd's restore writes one entry for each member. After any more, the data is etcd's own.
    let origin = origin.filter(|_| members == 0 || applied <= members).unwrap_or_default();
    decoder.alarms()?;
    let auth = decoder.auth(extension)?;
    let mut import = decoder.keys_and_leases(compacted, scratch)?;
    import.set_ancestor(ancestor);
    let store = import.finish(auth);
    let (last, time) = (EntryId::new(1, 1), store.last_command_time());
    let voters = origin.voters.iter().map(|voter| Member::new(NodeId(voter.id), &voter.address));
    let configuration = Configuration {
        cluster_incarnation: Incarnation(origin.incarnation),
        ..Configuration::initial(&Vec::from_iter(voters))
    };
    let meta = SnapshotMeta { last, time, configuration };
    let backup = Backup::new(Source::Etcd, ClusterId(origin.cluster), Snapshot { meta, store });
    let (Decoder { mut warnings, losses, .. }, may_be_stale) = (decoder, origin.may_be_stale);
    warnings.extend(losses.iter().cloned());
    warnings.extend(may_be_stale.then(|| {
        "this snapshot was taken without a quorum, so it may lack acknowledged writes".to_owned()
    }));
    Ok(Backup { created_at: 0, warnings, losses, may_be_stale, ..backup })
}

/// The content of the bucket `meta`.
struct Meta {
    compacted: Revision,
    /// The last entry of etcd's log that the database includes.
    applied: u64,
    /// Present if the data comes from raft-kv.
    extension: Option<Extension>,
}

struct Decoder<'a, F> {
    reader: Reader<'a, F>,
    warnings: Vec<String>,
    losses: Vec<String>,
}

impl<F: Read + Seek> Decoder<'_, F> {
    fn meta(&mut self) -> Result<Meta, FormatError> {
        let (mut compacted, mut applied, mut extension) = (Revision(0), 0, None);
        self.reader.scan(bucket::META, |key, value| {
            match &key[..] {
                SCHEDULED_COMPACTION | FINISHED_COMPACTION => {
                    let (revision, _) =
                        parse_revision_key(&value).ok_or_else(|| invalid(bucket::META))?;
                    compacted = compacted.max(revision);
                }
                STORAGE_VERSION if !STORAGE_VERSIONS.contains(&&value[..]) => {
                    return Err(FormatError::Incompatible(format!(
                        "it has etcd's storage version {}; use a newer raft-kv, or downgrade etcd \
                         to 3.8",
                        quote(&value)
                    )));
                }
                CONSISTENT_INDEX => applied = value[..].try_into().map_or(0, u64::from_be_bytes),
                EXTENSION => extension = Some(parse(bucket::META, &value)?),
                _ => {}
            }
            Ok(())
        })?;
        Ok(Meta { compacted, applied, extension })
    }

    /// Alarms belong to members of the old cluster, so none is restored.
    fn alarms(&mut self) -> Result<(), FormatError> {
        self.reader.scan(bucket::ALARMS, |key, _| {
            let alarm: AlarmMember = parse(bucket::ALARMS, &key)?;
            if alarm.alarm() == AlarmType::Corrupt {
                self.warnings.push(format!(
                    "etcd had the alarm CORRUPT for member {:x}; check that the snapshot is from a \
                     healthy member",
                    alarm.member_id
                ));
            }
            Ok(())
        })
    }

    fn keys_and_leases(
        &mut self,
        compacted: Revision,
        scratch: &mut Scratch,
    ) -> Result<Import, FormatError> {
        let mut import = Import::new(compacted).ok_or_else(|| invalid(bucket::META))?;
        let (mut largest_bytes, mut largest_key) = (REQUEST_BYTES_DEFAULT, None);
        self.reader.scan(bucket::KEYS, |key, value| {
            let (revision, is_delete) =
                parse_revision_key(&key).ok_or_else(|| invalid(bucket::KEYS))?;
            // A bump of the revision leaves an empty record.
            if value.is_empty() && revision <= compacted {
                return Ok(());
            }
            let item = KeyValue::decode(value).ok().and_then(|it| item(&it, revision, is_delete));
            let item = item.ok_or_else(|| invalid(bucket::KEYS))?;
            let bytes = item.key.len() + item.value.as_ref().map_or(0, |value| value.len());
            if bytes > largest_bytes {
                (largest_bytes, largest_key) = (bytes, Some(quote(&item.key)));
            }
            scratch.spill(import.store_mut())?;
            import.add_version(item).then_some(()).ok_or_else(|| {
                FormatError::Corrupt(format!("its history is broken at revision {revision}"))
            })
        })?;
        if let Some(key) = largest_key {
            let problem = format!("a version of the key {key} takes {largest_bytes} bytes");
            if largest_bytes > REQUEST_BYTES_CEILING {
                return Err(FormatError::Incompatible(format!(
                    "{problem}, and raft-kv allows {REQUEST_BYTES_CEILING}; delete or split the \
                     value in etcd, compact, and take a new snapshot"
                )));
            }
            self.warnings.push(format!(
                "{problem}; it is kept, but to write such values, raise --max-request-bytes"
            ));
        }
        self.reader.scan(bucket::LEASES, |key, value| {
            let Lease { id, ttl } = parse(bucket::LEASES, &value)?;
            import.add_lease(LeaseId(id.cast_unsigned()), ttl.try_into().unwrap_or(0));
            if key[..] == id.to_be_bytes() { Ok(()) } else { Err(invalid(bucket::LEASES)) }
        })?;
        Ok(import)
    }

    fn auth(&mut self, extension: Option<Extension>) -> Result<Auth, FormatError> {
        let mut tables = AuthTables::default();
        self.reader.scan(bucket::AUTH, |key, value| {
            match (&key[..], &value[..], value[..].try_into()) {
                (AUTH_ENABLED, [0], _) => {}
                (AUTH_ENABLED, [1], _) => tables.token_key = Some(Secret::default()),
                (AUTH_REVISION, _, Ok(revision)) => tables.revision = u64::from_be_bytes(revision),
                // To ignore a corrupt record could turn authentication off.
                _ => return Err(invalid(bucket::AUTH)),
            }
            Ok(())
        })?;
        self.roles(&mut tables)?;
        self.users(&mut tables)?;

        let hashes = || tables.users.values().flat_map(|user| &user.password_hash);
        let costs = hashes().filter_map(password::bcrypt_cost_of);
        let cost = costs.filter(|it| BCRYPT_COSTS.contains(it)).fold(BCRYPT_COST_DEFAULT, u32::max);
        tables.bcrypt_cost = extension.as_ref().map_or(Some(cost), |it| it.bcrypt_cost);
        let auth = Auth::from_tables(tables);
        let auth = auth.map_err(|error| FormatError::Incompatible(error.to_string()))?;
        let Some(cutoffs) = extension.and_then(|it| it.cutoffs) else { return Ok(auth) };
        let corrupt = || FormatError::Corrupt("its list of deleted users is invalid".to_owned());
        auth.with_cutoffs(&cutoffs).ok_or_else(corrupt)
    }

    fn roles(&mut self, tables: &mut AuthTables) -> Result<(), FormatError> {
        self.reader.scan(bucket::ROLES, |key, value| {
            let Some(name) = name("role", &key, &mut self.losses) else { return Ok(()) };
            let role: Role = parse(bucket::ROLES, &value)?;
            let (mut permissions, mut positions) = (Vec::<Permission>::new(), HashMap::new());
            let mut has_invalid = false;
            for message in &role.permissions {
                // Older releases of etcd accept these. They sort the empty key after all others.
                let is_valid = |it: &Permission| !it.keys.is_empty() && !message.key.is_empty();
                let Some(new) = permission(message).filter(is_valid) else {
                    has_invalid = true;
                    continue;
                };
                // etcd can list a range twice, and then grants the access of both.
                let position = *positions.entry(new.keys.clone()).or_insert(permissions.len());
                match permissions.get_mut(position) {
                    Some(old) if old.access != new.access => old.access = Access::ReadWrite,
                    Some(_) => {}
                    None => permissions.push(new),
                }
            }
            if has_invalid {
                self.warnings.push(format!(
                    "role {name:?} has permissions with an empty key, an empty range or an unknown \
                     type, which are left out; check what the role needs"
                ));
            }
            tables.roles.insert(name, permissions);
            if role.name == key { Ok(()) } else { Err(invalid(bucket::ROLES)) }
        })
    }

    fn users(&mut self, tables: &mut AuthTables) -> Result<(), FormatError> {
        self.reader.scan(bucket::USERS, |key, value| {
            let Some(name) = name("user", &key, &mut self.losses) else { return Ok(()) };
            let user: User = parse(bucket::USERS, &value)?;
            let has_password =
                !user.password_hash.is_empty() && !user.options.is_some_and(|it| it.no_password);
            let hash = has_password.then(|| Secret::new(&user.password_hash));
            // A hash that is too costly is kept, because it works again after a return to etcd.
            let password_hash = hash.filter(|hash| hash.expose().len() <= NAME_BYTES_MAX);
            if has_password && !password_hash.as_ref().is_some_and(password::is_usable) {
                let is_loss = &*name == ROOT && tables.token_key.is_some();
                let list = if is_loss { &mut self.losses } else { &mut self.warnings };
                list.push(format!(
                    "the password of user {name:?} is locked, because its hash is not bcrypt with \
                     a cost of at most {}; set it again with raft-cli user passwd, after a restore \
                     with --disable-auth if no administrator can log in",
                    BCRYPT_COSTS.end()
                ));
            }
            let roles = user.roles.iter().filter_map(|role| str::from_utf8(role).ok());
            let roles = roles.filter(|role| *role == ROOT || tables.roles.contains_key(*role));
            let roles = roles.map(Name::from).collect();
            tables.users.insert(name, UserRecord { password_hash, roles });
            if user.name == key { Ok(()) } else { Err(invalid(bucket::USERS)) }
        })
    }
}

/// Converts the record of a change at `revision`. Returns `None` if it is invalid.
fn item(pair: &KeyValue, revision: Revision, is_delete: bool) -> Option<Item> {
    (is_delete || pair.mod_revision.cast_unsigned() == revision.0).then_some(Item {
        key: Bytes::copy_from_slice(&pair.key),
        value: (!is_delete).then(|| Bytes::copy_from_slice(&pair.value)),
        create_revision: Revision(pair.create_revision.try_into().ok()?),
        mod_revision: revision,
        version: pair.version.try_into().ok()?,
        lease: Some(LeaseId(pair.lease.cast_unsigned())),
    })
}

/// The name of a user or role, or `None` with a loss if no request could refer to it.
fn name(kind: &str, bytes: &[u8], losses: &mut Vec<String>) -> Option<Name> {
    let name = str::from_utf8(bytes).ok().filter(|name| name.len() <= NAME_BYTES_MAX);
    if name.is_none() {
        losses.push(format!(
            "{kind} {} is left out, because its name is not UTF-8 of at most {NAME_BYTES_MAX} \
             bytes; add it under another name",
            quote(bytes)
        ));
    }
    name.map(Name::from)
}

/// Decodes a record other than a change. Its length is bounded, because a list of empty elements
/// takes many times more in memory.
fn parse<M: Message + Default>(bucket: &str, bytes: &[u8]) -> Result<M, FormatError> {
    if bytes.len() > AUTH_BYTES_MAX {
        return Err(FormatError::Incompatible(format!(
            "a record in the bucket {bucket:?} exceeds {AUTH_BYTES_MAX} bytes; remove it in etcd"
        )));
    }
    M::decode(bytes).map_err(|_| invalid(bucket))
}

fn invalid(bucket: &str) -> FormatError {
    FormatError::Corrupt(format!("a record in the bucket {bucket:?} is invalid"))
}

fn quote(bytes: &[u8]) -> String {
    format!("\"{}\"", bytes[..bytes.len().min(SHOWN_BYTES_MAX)].escape_ascii())
}
