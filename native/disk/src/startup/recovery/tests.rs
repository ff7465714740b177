use super::*;
use crate::error::NodeErrorKind as Kind;
use crate::fatal::Fatal;
use crate::identity::Origin;
use crate::log::writer;
use crate::log::writer::OpenLog;
use crate::reports::Reports;
use crate::startup::place;
use raft_kv_consensus::{Entry, HardState, Payload, SnapshotMeta};
use raft_kv_log::wal::{DiskWrite, SEGMENT_BYTES, Snapshot, Wal};
use raft_kv_protocol::id::{EntryId, Incarnation, Index, Term, WriteSeq};
use raft_kv_protocol::time::ClusterTime;
use raft_kv_replica::storage::{StorageInput, StorageTask};
use rustix::fs::{Timespec, Timestamps, futimens};
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{Seek, SeekFrom, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::process::Command;
use tempfile::TempDir;

fn initial_members() -> Vec<String> {
    ["localhost:8001", "localhost:8002"].map(str::to_owned).to_vec()
}

fn identity(node: u64) -> Identity {
    Identity {
        cluster: ClusterId::of(&initial_members()),
        node: NodeId(node),
        incarnation: Incarnation(7),
        salt: 7,
        starts: 1,
        segment: 0,
        origin: Origin::Bootstrapped(initial_members()),
    }
}

/// The identity of node 1's next incarnation.
fn next_incarnation() -> Identity {
    Identity { incarnation: Incarnation(8), origin: Origin::Joined, ..identity(1) }
}

/// The content of every file in the directory.
fn content(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let files = fs::read_dir(layout::member(path)).into_iter().flatten();
    let files = files.map(|entry| entry.unwrap().path());
    let files = files.filter(|file| !file.ends_with(layout::SNAP));
    files.map(|file| (file.clone(), fs::read(file).unwrap())).collect()
}

fn names(path: &Path, prefix: &str) -> Vec<String> {
    let names = content(path).into_keys().map(|file| file.file_name().unwrap().to_owned());
    let names = names.map(|name| name.into_string().unwrap());
    names.filter(|name| name.starts_with(prefix)).collect()
}

/// Inspects the directory and checks that it belongs to `wanted`.
fn inspect_as(path: &Path, wanted: &Identity) -> Result<Inspected, NodeError> {
    let inspected = inspect(path)?;
    inspected.check_owner(wanted.node, Some(wanted.cluster))?;
    Ok(inspected)
}

/// Continues the stored incarnation, or starts with `first` if there is none.
fn open(path: &Path, first: &Identity) -> Opened {
    let inspected = inspect_as(path, first).unwrap();
    let identity = match &inspected.content {
        Content::Intact(recovered) => recovered.identity.clone().started(),
        _ => first.clone(),
    };
    inspected.open(identity).unwrap()
}

/// Asserts that the start is rejected with this kind and text, and that no file changes.
fn assert_rejected(path: &Path, wanted: &Identity, kind: Kind, text: &str) {
    let before = content(path);
    let error = inspect_as(path, wanted).unwrap_err();
    assert_eq!(error.kind, kind, "{error}");
    assert!(error.message.contains(text), "{error}");
    assert!(error.message.contains("; "), "{error}");
    assert_eq!(content(path), before, "{error}");
}

/// Asserts that node 1's directory is reported as corrupt with this text, and that no file changes.
fn assert_corrupt(path: &Path, text: &str) {
    let before = content(path);
    let inspected = inspect_as(path, &identity(1)).unwrap();
    let Content::Corrupt { reason, .. } = &inspected.content else {
        panic!("{:?}", inspected.content)
    };
    assert!(reason.contains(text), "{reason}");
    assert_eq!(content(path), before, "{reason}");
}

fn noop(term: u64) -> Entry {
    Entry { term: Term(term), time: ClusterTime(0), payload: Payload::Noop }
}

/// A directory of node 1 with term 3, two entries and optionally a snapshot of the first entry.
fn used_directory(with_snapshot: bool) -> TempDir {
    use_directory(tempfile::tempdir().unwrap(), with_snapshot)
}

fn use_directory(directory: TempDir, with_snapshot: bool) -> TempDir {
    let opened = open(directory.path(), &identity(1));
    let wal = Wal::resume(identity(1).owner(), 7, SEGMENT_BYTES, &opened.replayed);
    let fatal = Fatal::default();
    let (sender, reports) = std::sync::mpsc::channel();
    let report = Reports::new(move |input| _ = sender.send(input));
    let log =
        OpenLog { dir: opened.dir, wal, found: opened.log, current: None, spares: opened.spares };
    let (disk, mut state, thread) =
        writer::start(log, Default::default(), report, fatal.clone()).unwrap();
    let hard_state = Some(HardState { term: Term(3), vote: None });
    let entries = vec![noop(3), noop(3)];
    let seq = WriteSeq(1);
    let first = Index(1);
    disk.write(DiskWrite { seq, hard_state, first, entries, ..Default::default() });
    if with_snapshot {
        // Wait, so that the next record confirms this one as durable.
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(state.wait_for(|state| state.durable == WriteSeq(1))).unwrap();
        let last = EntryId::new(3, 1);
        let time = ClusterTime(0);
        let meta = SnapshotMeta { last, time, configuration: Default::default() };
        let snapshot = Some(Box::new(Snapshot { meta, store: Default::default() }));
        disk.write(DiskWrite { seq: WriteSeq(2), snapshot, ..Default::default() });
        assert_eq!(reports.recv(), Ok(StorageInput::CheckpointPrepared));
        disk.execute(StorageTask::CommitCheckpoint);
    }
    drop(disk);
    thread.join().unwrap();
    fatal.check().unwrap();
    directory
}

fn member(directory: &TempDir) -> PathBuf {
    layout::member(directory.path())
}

fn segment(directory: &TempDir, number: u64) -> PathBuf {
    member(directory).join(format!("segment-{number:016x}.wal"))
}

fn overwrite(file: &Path, offset: u64, bytes: &[u8]) {
    let mut file = File::options().write(true).open(file).unwrap();
    file.seek(SeekFrom::Start(offset)).unwrap();
    file.write_all(bytes).unwrap();
}

#[test]
fn writer_records_the_place_of_its_segment() {
    let directory = used_directory(false);
    assert_eq!(place::is_copy(directory.path()), Ok(false));
    let copy = directory.path().join("copy");
    fs::copy(segment(&directory, 1), &copy).unwrap();
    fs::rename(copy, segment(&directory, 1)).unwrap();
    assert_eq!(place::is_copy(directory.path()), Ok(true));
}

#[test]
fn missing_directory_is_created_and_restarts_keep_the_incarnation() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("raft-data/node-1");
    for starts in 1..=3 {
        let opened = open(&path, &Identity { incarnation: Incarnation(starts + 6), ..identity(1) });
        assert_eq!(Durable { earlier_terms: Vec::new(), ..opened.durable }, Durable::default());
        assert_eq!(opened.identity, Identity { starts: starts as u32, ..identity(1) });
        let stored = fs::read_to_string(layout::member(&path).join(IDENTITY)).unwrap();
        assert_eq!(Identity::decode(&stored), Ok(opened.identity));
    }
}

#[test]
fn written_state_survives_a_restart() {
    let directory = used_directory(true);
    let opened = open(directory.path(), &identity(1));
    assert_eq!(opened.durable.hard_state.term, Term(3));
    assert_eq!(opened.durable.snapshot.unwrap().last, EntryId::new(3, 1));
    assert_eq!(opened.durable.entries, [noop(3)]);
    assert_eq!(opened.repair, None);
    assert!(opened.dir.quarantined_files().unwrap().is_empty());
}

#[test]
fn log_tail_is_rewritten_in_case_an_fsync_failed() {
    let directory = used_directory(true);
    let path = segment(&directory, 1);
    let before = content(directory.path());
    let file = File::options().write(true).open(&path).unwrap();
    let long_ago = Timespec { tv_sec: 0, tv_nsec: 0 };
    futimens(&file, &Timestamps { last_access: long_ago, last_modification: long_ago }).unwrap();
    open(directory.path(), &identity(1));
    assert!(file.metadata().unwrap().mtime() > 0);
    assert_eq!(content(directory.path())[&path], before[&path]);
}

#[test]
fn directory_of_another_node_or_cluster_is_rejected() {
    let directory = used_directory(false);
    assert_rejected(
        directory.path(),
        &identity(2),
        Kind::Identity,
        "belongs to node 1, not node 2",
    );
    let other = Identity { cluster: ClusterId(1), ..identity(1) };
    let text = "belongs to the cluster localhost:8001,localhost:8002";
    assert_rejected(directory.path(), &other, Kind::Identity, text);
    // Without the identity file, the segment header names the owner.
    fs::remove_file(member(&directory).join(IDENTITY)).unwrap();
    assert_rejected(
        directory.path(),
        &identity(2),
        Kind::Identity,
        "belongs to node 1, not node 2",
    );
    let text = identity(1).cluster.to_string();
    assert_rejected(directory.path(), &other, Kind::Identity, &text);
}

#[test]
fn locked_directory_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let _opened = open(directory.path(), &identity(1));
    assert_rejected(directory.path(), &identity(1), Kind::Other, "in use by another process");
}

#[test]
fn plain_file_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("notes.txt");
    fs::write(&file, "mine").unwrap();
    let error = inspect(&file).unwrap_err();
    assert!(error.message.contains("not a directory"), "{error}");
}

#[test]
fn directory_without_a_known_owner_is_rejected() {
    let directory = used_directory(false);
    let file = member(&directory).join(IDENTITY);
    fs::write(&file, "").unwrap();
    fs::remove_file(segment(&directory, 1)).unwrap();
    assert_rejected(directory.path(), &identity(1), Kind::Other, "no other file names its owner");
}

#[test]
fn segment_of_another_directory_is_rejected() {
    let directory = used_directory(false);
    let other = tempfile::tempdir().unwrap();
    drop(open(other.path(), &Identity { incarnation: Incarnation(9), ..identity(1) }));
    fs::copy(segment(&directory, 1), segment(&other, 1)).unwrap();
    assert_rejected(
        other.path(),
        &identity(1),
        Kind::Identity,
        "belongs to another data directory",
    );
}

#[test]
fn corruption_is_detected_in_records_headers_and_identity() {
    let directory = used_directory(true);
    let identity = member(&directory).join(IDENTITY);
    // The second record confirms that the first was durable.
    let cases = [
        (
            &segment(&directory, 1),
            SEGMENT_HEADER_BYTES + 40,
            "log segment 1 has a corrupt record at byte 64",
        ),
        (&segment(&directory, 1), 20, "log segment 1 has a corrupt header"),
        (&identity, 30, "identity file is corrupt"),
    ];
    for (file, offset, text) in cases {
        let original = fs::read(file).unwrap();
        overwrite(file, offset, &[original[offset as usize] ^ 0x40]);
        assert_corrupt(directory.path(), text);
        fs::remove_file(file).unwrap();
        assert_corrupt(directory.path(), "missing");
        fs::write(file, original).unwrap();
    }
    assert!(matches!(inspect(directory.path()).unwrap().content, Content::Intact(_)));
}

#[test]
fn missing_last_segment_is_corruption() {
    let directory = used_directory(false);
    fs::remove_file(segment(&directory, 1)).unwrap();
    assert_corrupt(directory.path(), "log segment 1 is missing");
}

#[test]
fn new_incarnation_does_not_reuse_preallocated_segments() {
    let directory = used_directory(false);
    for file in [member(&directory).join(IDENTITY), segment(&directory, 1)] {
        fs::remove_file(file).unwrap();
    }
    assert!(!names(directory.path(), "spare-").is_empty());
    assert_eq!(open(directory.path(), &identity(1)).spares, Vec::<PathBuf>::new());
    assert_eq!(names(directory.path(), "spare-"), Vec::<String>::new());
}

#[test]
fn missing_snapshot_is_detected_at_once_and_corrupt_one_on_load() {
    let directory = used_directory(true);
    let file = member(&directory).join(&names(directory.path(), "snapshot-")[0]);
    let read = || match inspect(directory.path()).unwrap().content {
        Content::Intact(recovered) => recovered.snapshot.unwrap().read(|| true),
        content => panic!("{content:?}"),
    };
    assert_eq!(read().unwrap().meta.last, EntryId::new(3, 1));
    let original = fs::read(&file).unwrap();
    overwrite(&file, 20, &[original[20] ^ 0x40]);
    assert!(
        matches!(read(), Err(RecoveryError::Corrupt(why)) if why.ends_with("corrupt snapshot"))
    );
    fs::remove_file(&file).unwrap();
    assert_corrupt(directory.path(), "missing");
}

/// For the last segment, only the file length reveals that data is missing.
#[test]
fn truncated_segment_is_corruption() {
    for length in [0, 64, 100, 4096, SEGMENT_BYTES - 1] {
        let directory = used_directory(false);
        let file = File::options().write(true).open(segment(&directory, 1)).unwrap();
        file.set_len(length).unwrap();
        assert_corrupt(directory.path(), "truncated");
    }
}

#[test]
fn new_incarnation_starts_empty_and_quarantines_the_old_files() {
    let directory = used_directory(true);
    let before = content(directory.path());
    let opened =
        inspect(directory.path()).unwrap().quarantine_and_open(next_incarnation()).unwrap();
    assert_eq!((opened.identity.clone(), opened.durable), (next_incarnation(), Durable::default()));
    assert!(opened.spares.is_empty());
    let segment = "segment-0000000000000001.wal";
    let snapshot = "snapshot-0000000000000003-0000000000000001.snap";
    let journal = "journal-0000000000000001.jnl";
    let quarantined =
        [IDENTITY, journal, segment, snapshot].map(|name| format!("{QUARANTINE_PREFIX}{name}"));
    assert_eq!(names(directory.path(), QUARANTINE_PREFIX), quarantined);
    for name in [IDENTITY, journal, segment, snapshot] {
        let kept = fs::read(member(&directory).join(format!("{QUARANTINE_PREFIX}{name}"))).unwrap();
        assert_eq!(kept, before[&member(&directory).join(name)], "{name}");
    }
    assert!(names(directory.path(), "spare-").is_empty(), "old records could reappear");
    remove(&opened.dir.quarantined_files().unwrap()).unwrap();
    drop(opened.dir);
    assert_eq!(names(directory.path(), ""), [IDENTITY, "place"]);
    let again = open(directory.path(), &identity(1));
    assert_eq!(again.identity, next_incarnation().started());
    assert!(again.dir.quarantined_files().unwrap().is_empty());
}

/// The second incarnation may never have caught up, so the first may hold the only data.
#[test]
fn oldest_quarantine_survives_later_ones() {
    let directory = used_directory(true);
    drop(inspect(directory.path()).unwrap().quarantine_and_open(next_incarnation()).unwrap());
    let before = content(directory.path());
    let opened =
        inspect(directory.path()).unwrap().quarantine_and_open(next_incarnation()).unwrap();
    let after = content(directory.path());
    assert!(before.iter().all(|(file, bytes)| after.get(file) == Some(bytes)));
    let twice = format!("{QUARANTINE_PREFIX}{QUARANTINE_PREFIX}");
    assert_eq!(names(directory.path(), &twice), [format!("{twice}{IDENTITY}")]);
    assert_eq!(opened.dir.quarantined_files().unwrap().len(), 5);
    drop(opened);
    let opened =
        inspect(directory.path()).unwrap().quarantine_and_open(next_incarnation()).unwrap();
    assert_eq!(
        opened.dir.quarantined_files().unwrap().len(),
        5,
        "only the first and the newest are kept"
    );
}

#[test]
fn crash_during_quarantine_never_looks_intact() {
    let directory = used_directory(true);
    let files = ["segment-0000000000000001.wal", "snapshot-0000000000000003-0000000000000001.snap"];
    // The identity file is moved first, then the others one by one.
    for name in [IDENTITY].iter().chain(&files) {
        let quarantined = member(&directory).join(format!("{QUARANTINE_PREFIX}{name}"));
        fs::rename(member(&directory).join(name), quarantined).unwrap();
        assert_corrupt(directory.path(), "identity file is missing");
    }
    let opened =
        inspect(directory.path()).unwrap().quarantine_and_open(next_incarnation()).unwrap();
    assert_eq!(opened.identity, next_incarnation());
    assert_eq!(
        names(directory.path(), QUARANTINE_PREFIX).len(),
        4,
        "the quarantined files are kept"
    );
}

#[test]
fn torn_tail_is_cleared_and_reported() {
    let directory = used_directory(false);
    let offset = open(directory.path(), &identity(1)).replayed.tail.offset;
    overwrite(&segment(&directory, 1), offset, b"half a record");
    // A segment whose header never reached the disk.
    fs::write(segment(&directory, 2), vec![0; SEGMENT_BYTES as usize]).unwrap();
    let opened = open(directory.path(), &identity(1));
    let repair = opened.repair.unwrap();
    assert!(repair.ends_with(&format!("at byte {offset} of segment 1")), "{repair}");
    assert_eq!(opened.durable.entries, [noop(3), noop(3)]);
    drop(opened.dir);
    assert!(!segment(&directory, 2).exists());
    let again = open(directory.path(), &identity(1));
    assert_eq!((again.repair, again.replayed.tail.offset), (None, offset));
}

#[test]
fn partial_files_from_a_crash_are_removed() {
    let directory = used_directory(true);
    let left = [
        "spare-0000000000000000.wal.tmp",
        "identity.tmp",
        "snapshot-0000000000000003-0000000000000002.snap.tmp",
        "snapshot-0000000000000003-0000000000000002.snap",
        "spare-0000000000000009.wal",
    ];
    for name in left {
        fs::write(member(&directory).join(name), "half").unwrap();
    }
    drop(open(directory.path(), &identity(1)));
    for name in left {
        assert!(!member(&directory).join(name).exists(), "{name}");
    }
}

#[test]
fn identity_of_another_version_is_rejected() {
    let directory = used_directory(false);
    let file = member(&directory).join(IDENTITY);
    let original = fs::read_to_string(&file).unwrap();
    for found in [VERSION - 1, VERSION + 1] {
        let text = original.replace(&format!("raft-kv {VERSION}"), &format!("raft-kv {found}"));
        let (lines, _) = text.split_once("crc32").unwrap();
        let crc = crc32fast::hash(lines.as_bytes());
        fs::write(&file, format!("{lines}crc32 {crc:08x}\n")).unwrap();
        let error = inspect(directory.path()).unwrap_err();
        assert!(error.message.contains("another version"), "{error}");
        let text = format!("version {found}, but this build supports only version {VERSION}");
        assert_rejected(directory.path(), &identity(1), Kind::Identity, &text);
    }
}

/// Replaces the last four bytes with the checksum of the others.
fn seal(bytes: &mut [u8]) {
    let (content, crc) = bytes.split_last_chunk_mut().unwrap();
    *crc = crc32fast::hash(content).to_le_bytes();
}

#[test]
fn segment_of_another_version_is_rejected_even_without_an_identity() {
    let directory = used_directory(false);
    let mut header = read_prefix(&segment(&directory, 1), SEGMENT_HEADER_BYTES);
    header[8] = 99;
    seal(&mut header);
    overwrite(&segment(&directory, 1), 0, &header);
    assert_rejected(directory.path(), &identity(1), Kind::Identity, "version 99");
    fs::remove_file(member(&directory).join(IDENTITY)).unwrap();
    assert_rejected(directory.path(), &identity(1), Kind::Identity, "version 99");
}

#[test]
fn unknown_record_at_or_after_the_end_of_the_log_is_not_a_torn_tail() {
    for gap in [0, 64] {
        let directory = used_directory(false);
        let tail = open(directory.path(), &identity(1)).replayed.tail;
        let version = read_prefix(&segment(&directory, 1), SEGMENT_HEADER_BYTES)[8];
        let mut record = [0; 33];
        record[8..16].copy_from_slice(&(tail.position + gap).to_le_bytes());
        record[24..28].copy_from_slice(&tail.prev_crc.to_le_bytes());
        (record[0], record[28], record[32]) = (1, version, 99);
        let mut crc = crc32fast::Hasher::new_with_initial(identity(1).salt);
        crc.update(&[&record[..4], &record[8..]].concat());
        record[4..8].copy_from_slice(&crc.finalize().to_le_bytes());
        overwrite(&segment(&directory, 1), tail.offset + gap, &record);
        assert_rejected(directory.path(), &identity(1), Kind::Identity, "does not know");
    }
}

#[test]
fn unknown_command_is_rejected() {
    let directory = used_directory(false);
    let mut inspected = inspect(directory.path()).unwrap();
    assert_eq!(inspected.check_commands(), Ok(()));
    let Content::Intact(recovered) = &mut inspected.content else { panic!("{inspected:?}") };
    recovered.durable.entries[1].payload = Payload::Command(vec![0, 99].into());
    assert_eq!(inspected.check_commands().unwrap_err().kind, Kind::Identity);
}

#[test]
fn unknown_snapshot_is_unsupported_only_with_a_valid_checksum() {
    let directory = used_directory(true);
    let file = member(&directory).join(&names(directory.path(), "snapshot-")[0]);
    let original = fs::read(&file).unwrap();
    let stored = || match inspect(directory.path()).unwrap().content {
        Content::Intact(recovered) => recovered.snapshot.unwrap(),
        content => panic!("{content:?}"),
    };
    // The first part ends with a three-byte number. Ending it early leaves an unknown field.
    let last_number = 12 + usize::from(u16::from_le_bytes([original[8], original[9]])) - 3;
    for (offset, text) in [(7, "version 99"), (last_number, "does not know")] {
        let mut bytes = original.clone();
        bytes[offset] = 99;
        fs::write(&file, &bytes).unwrap();
        assert!(matches!(stored().read(|| true), Err(RecoveryError::Corrupt(_))));
        // Opened before the change, so that only the background load can notice it.
        let opened_earlier = stored();
        seal(&mut bytes);
        fs::write(&file, &bytes).unwrap();
        assert!(matches!(opened_earlier.read(|| true), Err(RecoveryError::Unsupported(..))));
        assert_rejected(directory.path(), &identity(1), Kind::Identity, text);
    }
}

#[test]
fn foreign_entries_survive_first_start_restart_retirement_and_quarantine() {
    let directory = tempfile::tempdir().unwrap();
    let path = &member(&directory);
    fs::create_dir(path).unwrap();
    let names: [&[u8]; 12] = [
        b"snapshot-0-before-upgrade.snap",
        b"snapshot-0000000000000001-0000000000000001.snap.bak",
        b"segment-1.wal",
        b"segment-+000000000000001.wal",
        b"segment-000000000000000A.wal",
        b"segment-0000000000000001.wal.tmp",
        b"spare-parts.txt",
        b"identity-old.tmp",
        b"corrupt-report.txt",
        b"corrupt-identity.txt",
        b"corrupt-\xff",
        b".keep",
    ];
    let files = names.map(|name| path.join(OsStr::from_bytes(name)));
    files.iter().for_each(|file| fs::write(file, "mine").unwrap());
    let others = ["lost+found", "snapshot-archive", "spare-link", "corrupt-fifo"];
    others[..2].iter().for_each(|name| fs::create_dir(path.join(name)).unwrap());
    symlink("nowhere", path.join(others[2])).unwrap();
    assert!(Command::new("mkfifo").arg(path.join(others[3])).status().unwrap().success());

    let directory = use_directory(directory, true);
    assert!(open(directory.path(), &identity(1)).dir.quarantined_files().unwrap().is_empty());
    let opened =
        inspect(directory.path()).unwrap().quarantine_and_open(next_incarnation()).unwrap();
    remove(&opened.dir.quarantined_files().unwrap()).unwrap();
    files.iter().for_each(|file| assert_eq!(fs::read(file).unwrap(), b"mine"));
    assert_eq!(
        fs::read_dir(path).unwrap().count(),
        files.len() + others.len() + [IDENTITY, layout::SNAP, "place"].len()
    );
}

#[test]
fn directory_or_link_with_one_of_the_nodes_names_is_rejected() {
    for name in [IDENTITY, "identity.tmp", "segment-0000000000000001.wal", "corrupt-identity"] {
        for create in [|path| fs::create_dir::<PathBuf>(path), |path| symlink("nowhere", path)] {
            let directory = tempfile::tempdir().unwrap();
            fs::create_dir(member(&directory)).unwrap();
            create(member(&directory).join(name)).unwrap();
            let error = inspect(directory.path()).unwrap_err();
            assert!(error.message.contains(&format!("{name} is not a regular file")), "{error}");
        }
    }
}

#[test]
fn start_makes_own_files_private_and_leaves_other_modes() {
    let directory = used_directory(false);
    let paths = [segment(&directory, 1), member(&directory).join("notes"), directory.path().into()];
    fs::write(&paths[1], "mine").unwrap();
    for path in &paths {
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }
    open(directory.path(), &identity(1));
    assert_eq!(paths.map(|path| path.metadata().unwrap().mode() & 0o777), [0o600, 0o755, 0o755]);
}
