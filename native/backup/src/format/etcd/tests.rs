use super::*;
use crate::format::bbolt::{self, Reader, Record};
use crate::format::{self, FormatError};
use crate::progress::Progress;
use crate::{Backup, Format};
use raft_kv_net::password;
use raft_kv_protocol::api::Secret;
use raft_kv_protocol::id::LeaseId;
use raft_kv_store::Store;
use raft_kv_store::auth::Auth;
use raft_kv_store::auth::migration::AuthTables;
use std::io::Cursor;

/// See `fixtures/make.sh` for their content.
const SNAPSHOTS: [&[u8]; 2] =
    [include_bytes!("fixtures/etcd-3.4.db"), include_bytes!("fixtures/etcd-3.5.db")];

fn read(bytes: &[u8], allows_no_checksum: bool) -> Result<Backup, FormatError> {
    Ok(format::decode(
        &mut Cursor::new(bytes),
        allows_no_checksum,
        crate::Scratch::new(None),
        &Progress::new(false),
    )?
    .0)
}

fn write(backup: &Backup, format: Format) -> Vec<u8> {
    format.encode(backup, drop).unwrap().flat_map(|chunk| chunk.unwrap().0).collect()
}

fn records(file: &[u8], bucket: &str) -> Vec<Record> {
    let (progress, mut records) = (Progress::new(false), Vec::new());
    let mut reader = Reader::open(Cursor::new(file), file.len() as u64, &progress).unwrap();
    let visit = |key, value| {
        records.push((Vec::from(key), Vec::from(value)));
        Ok(())
    };
    reader.scan(bucket, visit).unwrap();
    records
}

/// Reads the snapshot of an empty store in which some buckets have other records.
fn read_with(replaced: &[(&str, Vec<Record>)]) -> Result<Backup, FormatError> {
    let store = Store::default();
    let buckets = || {
        let mut buckets = export::buckets(&store, &Extension::default(), Default::default());
        for (name, records) in replaced {
            let bucket = buckets.iter_mut().find(|bucket| bucket.0 == *name).unwrap();
            bucket.1 = Box::new(records.iter().cloned());
        }
        buckets
    };
    read(&bbolt::write(buckets, drop).1.collect::<Vec<_>>().concat(), true)
}

fn user(name: &[u8], hash: &[u8], no_password: bool) -> Record {
    let (roles, options) = (vec!["missing".into()], Some(authpb::UserAddOptions { no_password }));
    let user = User { name: name.into(), password_hash: hash.into(), roles, options };
    (name.into(), user.encode_to_vec())
}

fn permissions(auth: &Auth) -> Vec<String> {
    auth.to_tables().roles["app"].iter().map(ToString::to_string).collect()
}

#[test]
fn real_snapshots_keep_history_leases_and_access() {
    for bytes in SNAPSHOTS {
        let backup = read(bytes, false).unwrap();
        assert_eq!(backup.warnings, [""; 0]);
        assert_eq!(read(&write(&backup, Format::RaftKv), false).unwrap(), backup);
        let store = backup.snapshot.store;
        let history = store
            .versions()
            .map(Result::unwrap)
            .map(|it| format!("{}@{}v{}", it.key.escape_ascii(), it.mod_revision, it.version));
        assert_eq!(
            history.collect::<Vec<_>>().join(" "),
            "old@3v2 leased@6v1 app/z@7v1 old@7v0 app/a@7v1 large@8v1 large@9v2 large@10v3"
        );
        assert_eq!((store.compact_revision().0, store.revision().0), (6, 10));
        assert!(store.granted_leases().eq([(store.get(b"leased").unwrap().lease.unwrap(), 9000)]));

        let AuthTables { token_key, bcrypt_cost, users, .. } = store.auth().to_tables();
        assert!(token_key.unwrap().expose().is_empty());
        assert_eq!((bcrypt_cost, &users["robot"].password_hash), (Some(10), &None));
        assert!(password::verify(
            &Secret::new("ann-pw"),
            users["ann"].password_hash.as_ref(),
            None
        ));
        assert_eq!(
            permissions(store.auth()).join(", "),
            r#"readwrite on prefix "app/", write on key "leased", read on keys from "x""#
        );
    }
}

#[test]
fn export_has_the_records_that_etcd_wrote() {
    for theirs in SNAPSHOTS {
        let ours = write(&read(theirs, false).unwrap(), Format::Etcd);
        for bucket in [bucket::KEYS, bucket::LEASES, bucket::AUTH, bucket::USERS, bucket::ROLES] {
            assert_eq!(records(&ours, bucket), records(theirs, bucket), "{bucket}");
        }
        let [ours, theirs] = [&ours[..], theirs].map(|file| {
            records(file, bucket::META).into_iter().filter(|(key, _)| key.ends_with(b"CompactRev"))
        });
        assert!(ours.eq(theirs));
    }
}

#[test]
fn bumped_revision_survives_in_both_directions() {
    let bumped = revision_key(Revision(1_000), 0, false);
    // What etcdutl leaves, until etcd has finished the compaction.
    let meta = vec![(SCHEDULED_COMPACTION.into(), bumped.clone())];
    let backup = read_with(&[(bucket::KEYS, vec![(bumped, vec![])]), (bucket::META, meta)]);
    let file = write(&backup.unwrap(), Format::Etcd);
    assert_eq!(records(&file, bucket::KEYS), [(revision_key(Revision(1_000), 0, true), vec![])]);
    let store = read(&file, false).unwrap().snapshot.store;
    assert_eq!((store.revision().0, store.compact_revision().0, store.len()), (1_000, 1_000, 0));
}

#[test]
fn only_a_missing_checksum_can_be_allowed() {
    let whole = SNAPSHOTS[1];
    let database = &whole[..whole.len() - 32];
    assert!(matches!(read(database, false), Err(FormatError::NoChecksum)));
    assert_eq!(read(database, true).unwrap(), read(whole, false).unwrap());
    assert!(matches!(read(&[database, &[0; 32]].concat(), true), Err(FormatError::Checksum)));
    for length in (0..database.len()).step_by(256) {
        assert!(read(&whole[..length], true).is_err(), "{length} bytes");
    }
}

#[test]
fn unknown_schema_and_doubtful_authentication_are_refused() {
    let with =
        |bucket, key: &[u8], value: &[u8]| read_with(&[(bucket, vec![(key.into(), value.into())])]);
    assert!(with(bucket::META, STORAGE_VERSION, b"3.7.0").is_ok());
    assert!(with(bucket::META, STORAGE_VERSION, b"4.0.0").is_err());
    assert!(with(bucket::AUTH, b"authEnablee", &[1]).is_err());
    assert!(with(bucket::AUTH, AUTH_ENABLED, &[3]).is_err());
    assert!(with(bucket::AUTH, AUTH_ENABLED, &[1]).is_err(), "there is no root");
}

#[test]
fn users_that_cannot_be_carried_over_are_named_and_locked() {
    let argon2 =
        Secret::new("$argon2id$v=19$m=19456,t=2,p=1$YSBmaXhlZCBzYWx0$V99uRPdDI0UvYwxtAx4DFg");
    let secret = Secret::new("right");
    let bcrypt = password::hash(&secret, Some(4)).unwrap();
    let users = vec![
        user(b"argon2", argon2.expose(), false),
        user(b"certificate", bcrypt.expose(), true),
        user(b"costly", &[b"$2a$31", &bcrypt.expose()[6..]].concat(), false),
        user(&[b'x'; 256], bcrypt.expose(), false),
        user(b"\xff", bcrypt.expose(), false),
    ];
    let backup = read_with(&[(bucket::USERS, users)]).unwrap();
    let [costly, long, binary] = &backup.warnings[..] else { panic!("{:?}", backup.warnings) };
    assert!(costly.contains("\"costly\"") && long.contains("xxxx") && binary.contains("\\xff"));
    assert_eq!(backup.losses, [long.clone(), binary.clone()]);
    assert!(Format::Etcd.warning(&backup).unwrap().contains(r#"["argon2"]"#));

    let store = read(&write(&backup, Format::Etcd), false).unwrap().snapshot.store;
    let users = store.auth().to_tables().users.into_values();
    let access = users.map(|user| {
        (password::verify(&secret, user.password_hash.as_ref(), Some(4)), user.roles.len())
    });
    assert!(access.eq([(true, 0), (false, 0), (false, 0)]));
}

#[test]
fn odd_permissions_grant_no_more_than_in_etcd() {
    let granted = [
        (2, "", "\0"),
        (2, "", "z"),
        (0, "a", "b"),
        (0, "a", ""),
        (1, "a", "b"),
        (7, "c", ""),
        (2, "z", "a"),
    ];
    let granted = granted.map(|(perm_type, key, end)| authpb::Permission {
        perm_type,
        key: key.into(),
        range_end: end.into(),
    });
    let role = Role { name: "app".into(), permissions: granted.into() }.encode_to_vec();
    let backup = read_with(&[(bucket::ROLES, vec![("app".into(), role)])]).unwrap();
    let kept = permissions(backup.snapshot.store.auth());
    assert_eq!(kept, [r#"readwrite on prefix "a""#, r#"read on key "a""#]);
    assert!(backup.warnings[0].contains("\"app\""));
}

#[test]
fn negative_lease_is_kept() {
    let lease = (vec![0xff; 8], Lease { id: -1, ttl: 60 }.encode_to_vec());
    let backup = read_with(&[(bucket::LEASES, vec![lease.clone()])]).unwrap();
    assert!(backup.snapshot.store.granted_leases().eq([(LeaseId(u64::MAX), 60)]));
    assert_eq!(records(&write(&backup, Format::Etcd), bucket::LEASES), [lease]);
}

#[test]
fn only_a_cluster_that_has_been_in_etcd_has_a_cost_of_its_own() {
    for (members, cost) in [(vec![], None), (vec![("1".into(), "{}".into())], Some(10))] {
        let backup = read_with(&[(bucket::MEMBERS, members)]).unwrap();
        for format in [Format::RaftKv, Format::Etcd] {
            let store = read(&write(&backup, format), false).unwrap().snapshot.store;
            assert_eq!(store.auth().bcrypt_cost(), cost);
        }
    }
}

#[test]
fn snapshot_names_the_very_cluster_that_wrote_it_until_etcd_has_run_on_it() {
    use raft_kv_consensus::{Configuration, Member};
    use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId};

    let voters = [Member::new(NodeId(4), "drill:8001")];
    let store = Store::default().restored(1, Incarnation(1)).unwrap();
    let mut snapshot = raft_kv_log::wal::Snapshot { store, ..Default::default() };
    snapshot.meta.configuration =
        Configuration { cluster_incarnation: Incarnation(2), ..Configuration::initial(&voters) };
    let drill = Backup::new(crate::Source::Cluster, ClusterId(9), snapshot);
    let chunks = Format::Etcd.encode(&drill, drop).unwrap();
    let file = chunks.flat_map(|chunk| chunk.unwrap().0).collect::<Vec<u8>>();
    let origin = |backup: Backup| {
        assert_eq!(backup.snapshot.store.ancestor(), Some(Incarnation(1)));
        (backup.cluster, backup.snapshot.meta.configuration.cluster_incarnation, backup.voters())
    };
    let known = (ClusterId(9), Incarnation(2), voters.to_vec());
    assert_eq!(origin(read(&file, false).unwrap()), known);

    let in_etcd = |applied: u64, origin| {
        let extension = Extension { first_cluster: 1, origin, ..Extension::default() };
        let meta = vec![
            (CONSISTENT_INDEX.into(), applied.to_be_bytes().into()),
            (EXTENSION.into(), extension.encode_to_vec()),
        ];
        let members = vec![("a".into(), "{}".into())];
        read_with(&[(bucket::META, meta), (bucket::MEMBERS, members)]).unwrap()
    };
    let voter = || Voter { id: 4, address: "drill:8001".to_owned() };
    let own =
        || Some(Origin { cluster: 9, incarnation: 2, voters: vec![voter()], may_be_stale: false });
    assert_eq!(origin(in_etcd(1, own())), known);
    assert_eq!(origin(in_etcd(2, own())), Default::default());
    assert_eq!(origin(in_etcd(1, None)), Default::default());
}
