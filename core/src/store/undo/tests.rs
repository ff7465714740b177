use super::*;
use crate::api::{
    ChangePage, ChangeQuery, Command, Condition, KeyHistory, KeyRange, Moment, Write,
};
use crate::bytes::Bytes;
use crate::config::Limits;
use crate::error::Error;
use crate::id::{Incarnation, Index, Revision};
use crate::store::{ReadError, Store, WorkBudget};
use crate::time::{ClusterTime, UnixTime};
use std::time::Duration;

const HOUR_US: u64 = 3_600_000_000;

/// A store with an undo history of 16 hours. Revision `n` is made at microsecond `n`.
struct Fixture {
    store: Store,
    history: UndoHistory,
    files: MemoryDirectory,
    time: UnixTime,
    written_bytes: u64,
}

impl Fixture {
    fn new(adjust: fn(UndoSettings) -> UndoSettings) -> Self {
        let settings =
            adjust(UndoSettings::new(Duration::from_hours(16), Index(0), Incarnation(7)));
        let files = MemoryDirectory::new();
        let history = UndoHistory::open(settings, [], &files, &mut Vec::new());
        Self { store: Store::default(), history, files, time: UnixTime(1), written_bytes: 0 }
    }

    fn write(&mut self, write: Write) {
        let command = Command { time: self.time, ..Command::new(None, write) };
        self.store.apply(Index(1), ClusterTime(0), &command).1.unwrap();
    }

    fn set(&mut self, key: &str, value: impl Into<Bytes>) {
        self.time.0 += 1;
        self.write(Write::set(key.into(), value.into(), Condition::Any));
    }

    /// Compacts all history, writes it to an undo file and frees it.
    fn compact(&mut self) {
        self.write(Write::Compact { revision: self.store.revision() });
        while self.history.written() < self.store.revision() {
            let write = self.history.next_write(&self.store, self.history.written(), u64::MAX);
            let mut bytes = Vec::new();
            let mut tasks = Vec::new();
            let mut sink = |block: &[u8]| {
                bytes.extend(block);
                Ok(())
            };
            let file = write.run(&self.files, &mut sink).unwrap();
            self.written_bytes += file.bytes();
            self.files.insert(file.last(), bytes.into());
            self.history.add(file, &mut tasks);
            self.remove(tasks);
        }
        self.store.collect_garbage(Revision(u64::MAX), usize::MAX);
    }

    fn remove(&mut self, tasks: Vec<UndoTask>) {
        for task in tasks {
            let UndoTask::Remove(last, _) = task else { panic!("{task:?} is no removal") };
            self.files.remove(&last);
        }
    }

    fn reopen(&mut self) {
        let names = self.files.keys().copied();
        let mut tasks = Vec::new();
        self.history = UndoHistory::open(self.history.settings, names, &self.files, &mut tasks);
        self.history.follow(&self.store, Index(1), true, &mut tasks);
        self.remove(tasks);
    }

    fn source(&self) -> UndoSource<'_> {
        UndoSource { history: Some(&self.history), directory: Some(&self.files) }
    }

    fn changes(&self, since: Option<Moment>) -> Result<ChangePage, ReadError> {
        let query = ChangeQuery::new(KeyRange::Prefix(Bytes::new()), since);
        let query = ChangeQuery { previous: true, ..query };
        let budget = &mut WorkBudget::new(usize::MAX);
        self.store.changes(self.source(), &query, &Limits::default(), budget)
    }

    fn versions(
        &self,
        undo: UndoSource<'_>,
        before: Option<Revision>,
    ) -> Result<KeyHistory, ReadError> {
        self.store.history(
            undo,
            b"key",
            before,
            &Limits::default(),
            &mut WorkBudget::new(usize::MAX),
        )
    }

    fn oldest(&self) -> u64 {
        self.source().oldest(&self.store).0.0
    }
}

/// Three files with one change each, which end with revisions 2, 3 and 4.
fn with_three_files() -> Fixture {
    let mut fixture = Fixture::new(|settings| UndoSettings { merged_bytes: 0, ..settings });
    for value in ["a", "b", "c"] {
        fixture.set("key", value);
        fixture.compact();
    }
    fixture
}

#[test]
fn changes_are_the_same_after_a_compaction_and_a_restart() {
    let mut fixture =
        Fixture::new(|settings| UndoSettings { block_bytes: 100, batch_bytes: 1_000, ..settings });
    (0..40).for_each(|number| fixture.set(&format!("key-{}", number % 7), number.to_string()));
    let moments = [Moment::Revision(Revision(1)), Moment::Time(UnixTime(20))];
    let read_all = |fixture: &Fixture| moments.map(|at| fixture.changes(Some(at)).unwrap());
    let before = read_all(&fixture).map(|page| ChangePage { oldest: Revision(1), ..page });
    fixture.compact();
    fixture.reopen();
    assert!(fixture.history.files().len() > 1);
    assert_eq!((read_all(&fixture), before[1].since), (before, Revision(20)));
}

#[test]
fn main_loop_reads_no_file() {
    let fixture = with_three_files();
    let source = UndoSource { directory: None, ..fixture.source() };
    assert_eq!(fixture.versions(source, None), Err(ReadError::OverBudget));
}

#[test]
fn any_flipped_bit_fails_the_read_or_ends_the_run_at_startup() {
    let intact = with_three_files().files[&Revision(3)].to_vec();
    for bit in 0..intact.len() * 8 {
        let mut fixture = with_three_files();
        let mut bytes = intact.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        fixture.files.insert(Revision(3), bytes.into());
        fixture.reopen();
        let found = fixture.changes(None).map(|page| (page.oldest.0, page.changes.len()));
        assert!(
            [Ok((3, 1)), Err(ReadError::CorruptUndo(Revision(3)))].contains(&found),
            "bit {bit}"
        );
    }
}

#[test]
fn missing_file_ends_the_run_and_the_answer_says_where() {
    for (missing, left) in [(2, 2), (3, 1), (4, 0)] {
        let mut fixture = with_three_files();
        fixture.files.remove(&Revision(missing));
        fixture.reopen();
        let compacted = Error::Compacted { compact_revision: Revision(missing) };
        assert_eq!(fixture.changes(Some(Moment::Revision(Revision(1)))), Err(compacted.into()));
        assert_eq!((fixture.oldest(), fixture.files.len()), (missing, left));
    }
}

#[test]
fn merged_file_that_a_crash_has_brought_back_is_no_gap() {
    let mut fixture = with_three_files();
    fixture.history.settings.merged_bytes = 2 * fixture.history.files()[2].bytes();
    let leftover = fixture.files[&Revision(4)].clone();
    fixture.set("key", "d");
    fixture.compact();
    assert_eq!(Vec::from_iter(fixture.files.keys().map(|last| last.0)), [2, 5]);
    fixture.files.insert(Revision(4), leftover);
    fixture.reopen();
    assert_eq!((fixture.oldest(), fixture.files.len()), (1, 2));
}

#[test]
fn files_of_another_directory_are_not_accepted() {
    let mut fixture = with_three_files();
    fixture.history.settings.incarnation.0 += 1;
    fixture.reopen();
    assert_eq!((fixture.oldest(), fixture.files.len()), (4, 0));
}

#[test]
fn frequent_compactions_leave_few_files_and_copy_each_change_a_few_times() {
    let mut fixture = Fixture::new(|settings| settings);
    for number in 0..2_000 {
        fixture.set("key", number.to_string());
        fixture.compact();
    }
    assert!(fixture.files.len() <= 12 && fixture.written_bytes < 12 * fixture.history.bytes());
    assert_eq!(fixture.changes(None).unwrap().changes[0].item.value, Some("0".into()));
}

#[test]
fn change_goes_within_a_sixteenth_after_the_retention() {
    let mut fixture = Fixture::new(|settings| settings);
    for _ in 0..100 {
        fixture.time.0 += HOUR_US / 4;
        fixture.set("key", "");
        fixture.compact();
        let mut tasks = Vec::new();
        fixture.history.expire(&fixture.store, fixture.time, &mut tasks);
        fixture.remove(tasks);
    }
    let age = fixture.time - fixture.changes(None).unwrap().replaced_at;
    assert!((Duration::from_mins(15 * 60 + 45)..=Duration::from_hours(17)).contains(&age));
}

#[test]
fn search_for_a_deleted_key_pauses_and_then_finds_all_its_versions() {
    let mut fixture =
        Fixture::new(|settings| UndoSettings { block_bytes: 1, scanned_blocks_max: 5, ..settings });
    fixture.set("key", "old");
    fixture.write(Write::delete("key".into(), Condition::Any));
    (0..20).for_each(|_| fixture.set("other", ""));
    fixture.compact();
    let mut before = None;
    let mut pages = Vec::new();
    while before.is_some() || pages.is_empty() {
        let page = fixture.versions(fixture.source(), before).unwrap();
        pages.push(Vec::from_iter(page.items.iter().map(|item| item.mod_revision.0)));
        before = page.next;
    }
    assert!(pages[0].is_empty());
    assert_eq!(pages.concat(), [3, 2]);
}

#[test]
fn replaced_value_costs_only_what_differs() {
    let bytes_of = |count: usize| {
        let mut fixture = Fixture::new(|settings| UndoSettings { block_bytes: 1, ..settings });
        let mut value =
            Vec::from_iter((0..4_000_u32).map(|number| crate::checksum::crc32(number, b"x") as u8));
        for index in 0..count {
            value[index * 100] ^= 1;
            fixture.set("key", value.clone());
        }
        fixture.compact();
        fixture.history.bytes()
    };
    assert!(bytes_of(2) - bytes_of(1) < 4_400);
}
