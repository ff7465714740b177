//! What a checkpoint writes to the journal, and what a restart and the undo history read from it.

use super::fixture::{Fixture, LIMITS, get, key, value};
use raft_kv_consensus::Member;
use raft_kv_log::wal::Snapshot;
use raft_kv_log::wal::snapshot::{self, SnapshotError};
use raft_kv_protocol::api::{
    AuthChange, Caller, ChangePage, ChangeQuery, Command, Condition, Item, KeyHistory, KeyRange,
    Moment, Op, Put, Session, Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::{Limits, ValueLimits};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClientId, Index, LeaseId, NodeId, Revision, Sequence};
use raft_kv_protocol::request::Reply;
use raft_kv_protocol::time::{ClusterTime, UnixTime};
use raft_kv_store::auth::Auth;
use raft_kv_store::files::FileKind;
use raft_kv_store::restore::Import;
use raft_kv_store::{BYTES_PER_UNIT, ReadError, WorkBudget};
use std::collections::BTreeSet;
use std::time::Duration;

const RETENTION: Duration = Duration::from_hours(16);
const HOUR_US: u64 = 3_600_000_000;

impl Fixture {
    /// Like [`Fixture::cold`], with an undo history.
    fn with_undo(count: usize) -> Self {
        let mut fixture = Self::cold(count);
        fixture.store.keep_undo(Some(RETENTION));
        fixture
    }

    /// Compacts all history, and frees it once a checkpoint has it, as a replica does.
    fn compact_into_journal(&mut self) {
        self.write(Write::Compact { revision: self.store.revision() });
        self.flush();
        self.collect();
    }

    fn changes(&self, since: Option<Moment>) -> Result<ChangePage, ReadError> {
        let query = ChangeQuery::new(KeyRange::Prefix(Bytes::new()), since);
        let query = ChangeQuery { previous: true, ..query };
        self.store.changes(&query, &Limits::default(), &mut WorkBudget::new(usize::MAX))
    }

    fn changes_after(&self, revision: u64) -> Result<ChangePage, ReadError> {
        self.changes(Some(Moment::Revision(Revision(revision))))
    }

    fn versions(&self, before: Option<Revision>, limits: &Limits) -> Result<KeyHistory, ReadError> {
        self.store.history(&key(0), before, limits, &mut WorkBudget::new(usize::MAX))
    }

    fn oldest(&self) -> u64 {
        self.store.oldest().0.0
    }

    /// The bytes of journal files that a checkpoint writes after `change`.
    fn journal_bytes_of(&mut self, change: impl FnOnce(&mut Self)) -> u64 {
        let before = self.written_bytes(FileKind::Journal);
        change(self);
        self.flush();
        self.written_bytes(FileKind::Journal) - before
    }

    fn base(&self) -> u64 {
        self.store.files().journal().next().unwrap().0
    }

    /// Deletes the files that the store does not have, as a driver would.
    fn delete_unused_files(&mut self) {
        let used = BTreeSet::from_iter(self.store.files().numbers());
        self.files.0.retain(|number, _| used.contains(number));
    }

    fn grant(&mut self, id: u64) {
        self.write(Write::Grant { id: Some(LeaseId(id)), ttl: 1_000 });
    }
}

/// Three compacted versions of key 0, at revisions 2 to 4. Each has a value file and a journal file
/// of its own, whose numbers are returned.
fn with_three_versions() -> (Fixture, Vec<u64>) {
    let mut fixture = Fixture::with_undo(0);
    let mut files = Vec::new();
    for number in 0..3 {
        let before = fixture.files.0.keys().copied().max().unwrap();
        fixture.set(0, number);
        fixture.compact_into_journal();
        files.push(before + 1);
    }
    (fixture, files)
}

#[test]
fn checkpoint_writes_the_same_beside_idle_keys_history_and_leases() {
    let bytes_beside = |idle: usize| {
        let mut fixture = Fixture::cold(idle);
        (1..=idle as u64).for_each(|id| fixture.grant(id));
        fixture.write(Write::Compact { revision: Revision(idle as u64 / 2) });
        fixture.flush();
        fixture.journal_bytes_of(|fixture| {
            fixture.set(0, 1);
            fixture.write(Write::KeepAlive { id: LeaseId(7) });
            fixture.write(Write::Revoke { id: LeaseId(8) });
        })
    };
    // Only the numbers in it are longer.
    assert!(bytes_beside(900) < bytes_beside(100) + 40);
}

#[test]
fn delete_that_fits_the_size_limit_outlasts_the_changes_before_it() {
    let mut fixture = Fixture::with_undo(0);
    fixture.store.plan_undo_size(Some(64 << 10));
    (0..1_000).for_each(|number| fixture.set(number % 50, number));
    let before = fixture.store.revision().0;
    let keys = KeyRange::Prefix(Bytes::new());
    fixture.write(Write::Txn(
        Op::Delete(raft_kv_protocol::api::Delete { keys, previous: false }).into(),
    ));
    fixture.compact_into_journal();
    fixture.store.shrink_undo(fixture.store.undo_bytes() / 2);
    assert!((2..=before).contains(&fixture.oldest()), "{}", fixture.oldest());
}

#[test]
fn checkpoint_without_a_change_writes_no_file() {
    let mut fixture = Fixture::cold(20);
    let count = fixture.files.0.len();
    fixture.flush();
    assert_eq!(fixture.files.0.len(), count);
}

#[test]
fn restart_has_the_leases_sessions_and_users_of_every_checkpoint() {
    let mut fixture = Fixture::cold(500);
    let base = fixture.base();
    for round in 1..=5 {
        (0..3).for_each(|offset| fixture.grant(10 * round + offset));
        let put = Put { lease: Some(LeaseId(10 * round)), ..Put::new(key(0), value(1)) };
        let session =
            Session { client: ClientId(round % 3), sequence: Sequence(round), opened: Index(0) };
        fixture.apply(Command::new(Some(session), Write::Txn(Op::Put(put).into())));
        fixture.write(Write::Auth(AuthChange::AddRole { role: format!("role {round}").into() }));
        fixture.flush();
        fixture.write(Write::Revoke { id: LeaseId(10 * round + 1) });
        fixture.write(Write::KeepAlive { id: LeaseId(10) });
        fixture.flush();
        fixture.restart();
    }
    fixture.write(Write::Revoke { id: LeaseId(50) });
    assert_eq!((fixture.base(), get(&fixture.store, 0)), (base, Ok(None)));
}

#[test]
fn restart_reads_a_bounded_multiple_of_the_keys_however_long_the_node_has_run() {
    let mut fixture = Fixture::cold(200);
    let mut bases = BTreeSet::new();
    for round in 0..100 {
        (0..20).for_each(|number| fixture.set((round * 20 + number) % 200, round));
        fixture.delete(round);
        fixture.compact_into_journal();
        bases.insert(fixture.base());
        assert!(fixture.store.files().journal().count() < 20, "in round {round}");
        fixture.restart();
    }
    assert!((5..25).contains(&bases.len()), "{} bases", bases.len());
}

/// Seed 137602476: one later change in the same file kept a mass delete on the disk.
#[test]
fn new_base_frees_a_large_file_that_a_restart_needs_only_for_its_last_change() {
    let mut fixture = Fixture::with_undo(900);
    (10..900).for_each(|number| fixture.delete(number));
    let deleted = fixture.store.revision();
    fixture.set(10, 10);
    fixture.write(Write::Compact { revision: deleted });
    fixture.flush();
    fixture.compact();
    let base = fixture.base();
    fixture.flush();
    assert_eq!(fixture.base(), base, "the undo history keeps the file in any case");

    fixture.store.shrink_undo(0);
    let before_bytes = fixture.store.file_bytes();
    assert!(fixture.store.collectable_bytes() > before_bytes / 2);
    fixture.flush();
    assert!(fixture.store.file_bytes() < before_bytes / 2);
    assert_eq!(fixture.store.collectable_bytes(), 0);
    fixture.delete_unused_files();
    fixture.restart();
}

/// Seed 145001362: the same, while that later change is not compacted.
#[test]
fn new_base_frees_a_large_file_whose_last_change_is_still_history() {
    let mut fixture = Fixture::cold(900);
    (10..900).for_each(|number| fixture.delete(number));
    let deleted = fixture.store.revision();
    fixture.set(10, 10);
    fixture.flush();
    fixture.write(Write::Compact { revision: deleted });
    let journal_bytes = |fixture: &Fixture| {
        fixture.store.file_bytes() - fixture.store.values().files().file_bytes()
    };
    let before_bytes = journal_bytes(&fixture);
    fixture.flush();
    assert!(journal_bytes(&fixture) < before_bytes / 8);
    let base = fixture.base();
    fixture.flush();
    assert_eq!(fixture.base(), base);
    fixture.delete_unused_files();
    fixture.restart();
}

/// etcd #13766: a crash between two writes made a node skip entries.
#[test]
fn crash_between_a_journal_file_and_its_manifest_neither_skips_nor_repeats_a_change() {
    let mut fixture = Fixture::with_undo(50);
    let committed = fixture.local_snapshot();
    let mut crashed = fixture.clone();
    crashed.set(0, 100);
    crashed.flush();

    fixture.files = crashed.files.clone();
    fixture.store = fixture.load(&committed).unwrap();
    assert_eq!(get(&fixture.store, 0), Ok(Some(value(0))));
    fixture.set(0, 100);
    fixture.compact_into_journal();
    fixture.restart();
    assert_eq!(
        fixture.changes_after(51).unwrap().changes,
        crashed.changes_after(51).unwrap().changes
    );
}

#[test]
fn gap_costs_the_undo_history_and_nothing_else() {
    let mut fixture = Fixture::with_undo(30);
    (0..12).for_each(|number| fixture.delete(number));
    fixture.compact();
    assert_eq!(fixture.oldest(), fixture.store.revision().0);
    fixture.set(20, 100);
    fixture.compact_into_journal();
    fixture.delete_unused_files();
    fixture.restart();
    assert!(!fixture.numbers().contains(&1));
    assert_eq!(fixture.changes(None).unwrap().changes.len(), 1);
}

#[test]
fn version_that_an_imported_revision_has_replaced_itself_stays_while_a_watch_can_see_it() {
    let mut import = Import::new(Revision(0)).unwrap();
    for (version, number) in [(1, 1), (2, 2)] {
        let at = Revision(2);
        let value = Some(value(number));
        let item = Item {
            key: key(0),
            value,
            create_revision: at,
            mod_revision: at,
            version,
            lease: None,
        };
        assert!(import.add_version(item));
    }
    let mut fixture = Fixture::cold(0);
    fixture.store = import.finish(Auth::default());
    fixture.store.values_mut().set_limits(ValueLimits { file_bytes: 1, ..LIMITS });
    fixture.compact();
    fixture.flush();
    fixture.restart();
    assert_eq!((fixture.store.verify_values(), fixture.numbers().len()), (Ok(()), 2));
    fixture.set(1, 1);
    fixture.compact_into_journal();
    assert_eq!(fixture.numbers(), [2, 3]);
}

#[test]
fn changes_are_the_same_after_a_compaction_and_a_restart() {
    let mut fixture = Fixture::with_undo(0);
    for number in 0..40 {
        fixture.set(number % 7, number);
        if number % 9 == 0 {
            fixture.flush();
        }
    }
    let moments = [Moment::Revision(Revision(1)), Moment::Time(UnixTime(19))];
    let read_all = |fixture: &Fixture| moments.map(|at| fixture.changes(Some(at)).unwrap());
    let before = read_all(&fixture).map(|page| ChangePage { oldest: Revision(1), ..page });
    fixture.compact_into_journal();
    fixture.restart();
    assert_eq!((read_all(&fixture), before[1].since), (before, Revision(20)));
}

#[test]
fn compaction_of_what_a_checkpoint_has_writes_nothing() {
    let mut fixture = Fixture::with_undo(100);
    (0..30).for_each(|number| fixture.set(number, 100 + number));
    fixture.flush();
    let count = fixture.files.0.len();
    fixture.compact();
    assert_eq!((fixture.files.0.len(), fixture.oldest()), (count, 1));
    assert_eq!(fixture.changes_after(101).unwrap().changes.len(), 30);
}

#[test]
fn main_loop_reads_no_file() {
    let (fixture, _) = with_three_versions();
    let budget = &mut WorkBudget::in_memory(usize::MAX);
    let found = fixture.store.history(&key(0), Some(Revision(3)), &Limits::default(), budget);
    assert_eq!(found, Err(ReadError::OverBudget));
}

/// Titan #212 and Badger #767: a collector removed a value that was needed, and kept others.
#[test]
fn value_that_only_undo_needs_survives_a_rewrite_and_a_restart_until_it_expires() {
    let mut fixture = Fixture::with_undo(10);
    (0..8).for_each(|number| fixture.delete(number));
    fixture.compact_into_journal();
    fixture.time.0 += 10 * HOUR_US;
    fixture.delete(8);
    fixture.compact_into_journal();
    let deleted = fixture.store.revision().0;
    fixture.store.expire_undo(ClusterTime(fixture.time.0 + 7 * HOUR_US));
    fixture.flush();
    fixture.delete_unused_files();
    fixture.restart();
    assert_eq!((fixture.numbers(), fixture.oldest()), (vec![2], deleted - 1));
    let page = fixture.changes(None).unwrap();
    assert_eq!(page.changes[0].previous.as_ref().unwrap().value, Some(value(8)));

    fixture.store.keep_undo(Some(RETENTION));
    fixture.delete(9);
    fixture.compact_into_journal();
    assert_eq!(fixture.numbers(), [2]);
    fixture.store.expire_undo(ClusterTime(fixture.time.0 + 17 * HOUR_US));
    assert_eq!(fixture.numbers(), [0; 0]);
}

#[test]
fn files_that_have_only_undo_history_go_without_a_checkpoint() {
    let (mut fixture, _) = with_three_versions();
    let committed = fixture.local_snapshot();
    let mut files = fixture.store.files();
    fixture.store.shrink_undo(0);
    files.give_up_undo(fixture.store.oldest().0);
    let held = BTreeSet::from_iter(files.numbers());
    assert_eq!(fixture.numbers(), [3]);
    fixture.files.0.retain(|number, _| held.contains(number));
    assert!(!fixture.files.0.contains_key(&1));

    let loaded = fixture.load(&committed).unwrap();
    assert_eq!((loaded.oldest().0, get(&loaded, 0)), (Revision(4), Ok(Some(value(2)))));
    assert_eq!(loaded.values().files().unreadable().count(), 0);
}

#[test]
fn missing_file_ends_the_history_and_the_answer_says_where() {
    let (mut fixture, files) = with_three_versions();
    fixture.files.0.remove(&files[0]);
    fixture.restart();
    let compacted = Error::Compacted { compact_revision: Revision(2) };
    assert_eq!(fixture.changes_after(1), Err(compacted.into()));
    assert_eq!(fixture.changes(None).unwrap().changes.len(), 2);
}

#[test]
fn corrupt_value_that_only_undo_needs_costs_its_changes_and_the_answer_says_so() {
    let mut fixture = Fixture::with_undo(0);
    fixture.store.values_mut().set_limits(ValueLimits { block_bytes: 1, ..LIMITS });
    fixture.write(Write::set(key(9), "small".into(), Condition::Any));
    (0..3).for_each(|number| fixture.set(number, number));
    fixture.delete(0);
    fixture.delete(1);
    fixture.compact_into_journal();
    fixture.flip(1, 0);
    fixture.restart();

    let check = |fixture: &Fixture| {
        let lost = |revision| Err(Error::LostChange { revision: Revision(revision) }.into());
        let first = fixture.changes(None).unwrap();
        assert_eq!((first.changes.len(), first.next), (1, Some((Revision(2), 0))));
        assert_eq!([2, 5].map(|revision| fixture.changes_after(revision)), [lost(3), lost(6)]);
        assert_eq!(fixture.changes_after(6).unwrap().changes.len(), 1);
    };
    check(&fixture);

    // The repair needs no copy, and leaves the value out.
    assert_eq!(raft_kv_store::references::lost_values(&fixture.store, 1), []);
    fixture.store.values_mut().mark_corrupt(raft_kv_store::values::CorruptFile { file: 1 });
    fixture.store.values_mut().complete_repair(1);
    fixture.flush();
    assert_eq!((fixture.numbers(), fixture.store.values().corrupt_files().count()), (vec![2], 0));
    check(&fixture);
}

#[test]
fn any_flipped_bit_in_the_journal_gives_the_right_state_or_an_error() {
    let mut intact = Fixture::with_undo(30);
    intact.set(0, 100);
    intact.grant(1);
    intact.compact_into_journal();
    let snapshot = intact.local_snapshot();
    let expected = intact.changes(None).unwrap();
    for (number, file) in intact.store.files().journal() {
        for offset in 0..file.length() as usize {
            let mut fixture = intact.clone();
            fixture.flip(number, offset);
            match fixture.load(&snapshot) {
                Ok(loaded) => fixture.store = loaded,
                Err(SnapshotError::File(id)) if id.number == number => continue,
                Err(error) => panic!("{error} for byte {offset} of file {number}"),
            }
            assert!(fixture.store == intact.store);
            let allowed = [Ok(expected.clone()), Err(ReadError::CorruptJournal(number))];
            assert!(allowed.contains(&fixture.changes(None)));
        }
    }
}

#[test]
fn corrupt_journal_file_is_written_again_from_memory() {
    let mut intact = Fixture::with_undo(100);
    intact.set(0, 100);
    intact.compact_into_journal();
    intact.set(0, 101);
    intact.grant(1);
    intact.flush();
    for (number, _) in intact.store.files().journal() {
        let mut fixture = intact.clone();
        fixture.store.mark_corrupt_journal(number);
        fixture.flush();
        fixture.files.0.remove(&number);
        fixture.restart();
        fixture.compact();
        assert_eq!(fixture.changes_after(102).unwrap().changes.len(), 1, "without file {number}");
    }
}

#[test]
fn corrupt_journal_file_that_no_restart_needs_is_written_again_too() {
    let mut fixture = Fixture::with_undo(5);
    fixture.set(0, 100);
    fixture.flush();
    let number = fixture.store.files().journal().map(|(number, _)| number).max().unwrap();
    // The purge calls for a new base, and the compacted changes stay in memory.
    fixture.write(Write::Compact { revision: fixture.store.revision() });
    fixture.write(Write::PurgeKeys(KeyRange::Key("other".into())));
    fixture.flush();
    assert!(fixture.store.mark_corrupt_journal(number));
    fixture.flush();
    assert!(fixture.store.files().journal().all(|(kept, _)| kept != number));
    fixture.collect();
    assert_eq!(fixture.changes_after(6).unwrap().changes.len(), 1);
}

#[test]
fn purge_reaches_the_journal_the_values_that_it_pins_and_the_names_of_deleted_keys() {
    let mut fixture = Fixture::with_undo(5);
    // A block with so little in it is not compressed, so a search finds what it has.
    fixture.store.values_mut().set_limits(ValueLimits { block_bytes: 1, ..LIMITS });
    fixture.write(Write::set("secret name".into(), "small secret".into(), Condition::Any));
    fixture.set(0, 777);
    fixture.compact_into_journal();
    fixture.write(Write::delete("secret name".into(), Condition::Any));
    fixture.set(0, 0);
    let secrets_in = |fixture: &Fixture| {
        let has = |secret: &&[u8]| {
            let mut files = fixture.files.0.values();
            files.any(|file| file.windows(secret.len()).any(|bytes| bytes == *secret))
        };
        [&b"secret name"[..], b"small secret", b"<777>"].iter().filter(|text| has(text)).count()
    };
    assert_eq!(secrets_in(&fixture), 3);

    fixture.write(Write::Purge);
    fixture.store.restrict_undo(Index(0), fixture.index, true);
    fixture.collect();
    fixture.flush();
    fixture.delete_unused_files();
    assert_eq!((secrets_in(&fixture), fixture.store.files().purged()), (0, fixture.index));
    fixture.restart();
}

#[test]
fn purge_leaves_no_name_that_the_last_revision_has_deleted() {
    let mut fixture = Fixture::cold(100);
    let name = key(0);
    fixture.delete(0);
    fixture.write(Write::Purge);
    fixture.collect();
    fixture.flush();
    fixture.restart();
    let read = raft_kv_protocol::api::Read::History { key: name, before: None };
    let history = fixture.store.read(&read, &Limits::default(), &mut WorkBudget::new(usize::MAX));
    assert!(matches!(history, Ok(Reply::History(history)) if history.items.is_empty()));
    assert_eq!(fixture.store.changes_after(Revision(0)).count(), 0);
}

#[test]
fn gap_makes_a_checkpoint_worth_all_value_files() {
    let mut fixture = Fixture::cold(100);
    (0..20).for_each(|number| fixture.delete(number));
    fixture.compact();
    assert_eq!(fixture.store.collectable_bytes(), fixture.written_bytes(FileKind::Values));
    fixture.flush();
    assert_eq!(fixture.store.collectable_bytes(), 0);
}

#[test]
fn store_from_a_leaders_snapshot_uses_no_file_from_before_it() {
    let (mut fixture, _) = with_three_versions();
    let old = fixture.store.files();
    fixture.set(0, 100);
    let whole = snapshot::encode(&fixture.meta(), &fixture.store);
    fixture.store = snapshot::decode(&whole).unwrap().store;
    fixture.store.keep_undo(Some(RETENTION));
    fixture.store.adopt_files(old.clone());
    fixture.compact_into_journal();
    assert!(fixture.store.files().numbers().all(|new| old.numbers().all(|number| number != new)));
    let page = fixture.changes(None).unwrap();
    assert_eq!((page.oldest, page.changes.len()), (Revision(4), 1));
    assert_eq!(page.changes[0].previous.as_ref().unwrap().value, Some(value(2)));
}

#[test]
fn change_goes_within_a_sixteenth_after_the_retention_however_rare_checkpoints_are() {
    let mut fixture = Fixture::with_undo(0);
    for number in 1..=120 {
        fixture.time.0 += HOUR_US / 4;
        fixture.set(0, 0);
        if number % 40 == 0 {
            fixture.compact_into_journal();
        }
    }
    fixture.store.expire_undo(ClusterTime(fixture.time.0));
    let age = fixture.time - fixture.changes(None).unwrap().replaced_at;
    assert!((Duration::from_mins(15 * 60 + 45)..=Duration::from_hours(17)).contains(&age));
}

#[test]
fn search_for_a_deleted_key_pauses_and_then_finds_all_its_versions() {
    let mut fixture = Fixture::with_undo(0);
    fixture.store.values_mut().set_limits(ValueLimits { block_bytes: 1, ..LIMITS });
    fixture.set(0, 0);
    fixture.delete(0);
    for _ in 0..10 {
        (0..2).for_each(|_| fixture.set(1, 1));
        fixture.compact_into_journal();
    }
    let limits = Limits { scanned_blocks_max: 5, ..Limits::default() };
    let mut before = None;
    let mut pages = Vec::new();
    while before.is_some() || pages.is_empty() {
        let page = fixture.versions(before, &limits).unwrap();
        pages.push(Vec::from_iter(page.items.iter().map(|item| item.mod_revision.0)));
        before = page.next;
    }
    assert!(pages[0].is_empty());
    assert_eq!(pages.concat(), [3, 2]);
}

#[test]
fn restart_keeps_the_owner_of_a_lease() {
    let mut fixture = Fixture::cold(0);
    let caller = Caller::User { name: "ann".into(), password_revision: None };
    let grant = Write::Grant { id: Some(LeaseId(1)), ttl: 1_000 };
    fixture.apply(Command { caller, ..Command::new(None, grant) });
    fixture.flush();
    fixture.restart();
}

#[test]
fn undo_history_counts_the_values_that_only_it_needs() {
    let mut fixture = Fixture::with_undo(100);
    fixture.compact_into_journal();
    fixture.store.shrink_undo(0);
    let journal_bytes = fixture.journal_bytes_of(|fixture| {
        (0..100).for_each(|number| fixture.delete(number));
    });
    fixture.compact();
    let value_bytes = fixture.store.undo_bytes() - journal_bytes;
    let file_bytes = fixture.written_bytes(FileKind::Values);
    assert!((file_bytes * 9 / 10..=file_bytes).contains(&value_bytes));
}

#[test]
fn changes_that_are_not_compacted_are_no_garbage() {
    let mut fixture = Fixture::with_undo(10);
    (0..5).for_each(|number| fixture.set(number, 100));
    fixture.write(Write::Compact { revision: fixture.store.revision() });
    let garbage_bytes = fixture.store.unjournaled_garbage_bytes();
    (0..5).for_each(|number| fixture.set(number, 101));
    assert!(garbage_bytes > 1);
    assert_eq!(fixture.store.unjournaled_garbage_bytes(), garbage_bytes);
}

#[test]
fn history_is_given_up_by_the_revision_in_memory_and_by_the_file_on_disk() {
    let mut fixture = Fixture::with_undo(10);
    fixture.set(0, 100);
    fixture.write(Write::Compact { revision: fixture.store.revision() });
    fixture.store.give_up_undo(Revision(3));
    assert_eq!(fixture.oldest(), 3);
    fixture.flush();
    fixture.collect();
    fixture.store.give_up_undo(Revision(4));
    assert_eq!(fixture.oldest(), 11);
}

#[test]
fn version_from_before_the_oldest_revision_keeps_its_stamp() {
    let (mut fixture, _) = with_three_versions();
    let before = fixture.versions(None, &Limits::default()).unwrap();
    fixture.store.give_up_undo(Revision(2));
    let after = fixture.versions(None, &Limits::default()).unwrap();
    assert_eq!((after.oldest, after.items.len()), (Revision(2), 3));
    assert_eq!(after.stamps, before.stamps);
}

#[test]
fn search_of_the_journal_costs_work_by_the_bytes_that_it_reads() {
    let mut fixture = Fixture::with_undo(0);
    fixture.store.values_mut().set_limits(ValueLimits { block_bytes: 32 << 10, ..LIMITS });
    for _ in 0..500 {
        fixture.write(Write::set(key(1), vec![1; 100].into(), Condition::Any));
    }
    fixture.compact_into_journal();
    let mut budget = WorkBudget::new(usize::MAX);
    let query = ChangeQuery::new(KeyRange::Prefix(key(0)), None);
    fixture.store.changes(&query, &Limits::default(), &mut budget).unwrap();
    // A record has the new value, the old one, and a few numbers.
    assert!((500 * 200..500 * 300).contains(&(budget.spent() * BYTES_PER_UNIT)));
}

#[test]
fn only_a_sole_member_reads_its_checkpoint_back_and_only_the_new_files() {
    let mut fixture = Fixture::cold(3);
    let earlier = fixture.store.files();
    fixture.set(0, 7);
    fixture.flush();
    let new = fixture.files.0.keys().copied().filter(|it| earlier.numbers().all(|old| old != *it));
    let (local, new) = (fixture.local_snapshot(), Vec::from_iter(new));
    let read_back = |file: u64, members: u64| {
        let mut fixture = fixture.clone();
        fixture.flip(file, 0);
        let Ok(store) = fixture.load(&local) else { return Err(file) };
        let mut meta = fixture.meta();
        let member = |id| (id, Member::new(id, ""));
        meta.configuration.members.extend((1..=members).map(NodeId).map(member));
        Snapshot { meta, store }.read_back(&earlier).map_err(|id| id.number)
    };
    assert_eq!((read_back(new[0], 1), read_back(new[0], 3)), (Err(new[0]), Ok(())));
    assert_eq!(read_back(1, 1), Ok(()));
}

#[test]
fn history_of_a_key_reads_only_its_own_blocks_and_the_index_of_each_file() {
    let mut fixture = Fixture::with_undo(0);
    for file in 0..5 {
        (1..400).for_each(|number| fixture.set(number, file));
        match file {
            1 | 4 => fixture.set(0, file),
            2 => fixture.delete(0),
            _ => {}
        }
        (400..800).for_each(|number| fixture.set(number, file));
        fixture.compact_into_journal();
    }
    fixture.restart();
    // A table and a bucket for each file, and a block for each change. A scan would take 400.
    let limits = Limits { scanned_blocks_max: 2 * 5 + 3 + 1, ..Limits::default() };
    let history = fixture.versions(None, &limits).unwrap();
    let values = Vec::from_iter(history.items.into_iter().map(|item| item.value));
    assert_eq!((values, history.next), (vec![Some(value(4)), None, Some(value(1))], None));
}
