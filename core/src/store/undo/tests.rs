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

    /// Compacts all history, saves it and frees it.
    fn compact(&mut self) {
        self.write(Write::Compact { revision: self.store.revision() });
        while self.history.written() < self.store.revision() {
            let write = self.history.next_write(&self.store, self.history.written(), u64::MAX);
            let (mut bytes, mut tasks) = (Vec::new(), Vec::new());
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
        let (names, mut tasks) = (self.files.keys().copied(), Vec::new());
        self.history = UndoHistory::open(self.history.settings, names, &self.files, &mut tasks);
        self.history.follow(&self.store, Index(1), true, &mut tasks);
        self.remove(tasks);
    }

    fn source(&self) -> UndoSource<'_> {
        UndoSource { history: Some(&self.history), directory: Some(&self.files) }
    }

    fn changes(&self, since: Option<Moment>) -> Result<ChangePage, ReadError> {
        let query = ChangeQuery::new(KeyRange::Prefix(Bytes::new()), since);
        let (query, budget) =
            (ChangeQuery { previous: true, ..query }, &mut WorkBudget::new(usize::MAX));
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
    let mut it = Fixture::new(|it| UndoSettings { merged_bytes: 0, ..it });
    for value in ["a", "b", "c"] {
        it.set("key", value);
        it.compact();
    }
    it
}

#[test]
fn changes_are_the_same_after_a_compaction_and_a_restart() {
    let mut it = Fixture::new(|it| UndoSettings { block_bytes: 100, batch_bytes: 1_000, ..it });
    (0..40).for_each(|number| it.set(&format!("key-{}", number % 7), number.to_string()));
    let moments = [Moment::Revision(Revision(1)), Moment::Time(UnixTime(20))];
    let read_all = |it: &Fixture| moments.map(|at| it.changes(Some(at)).unwrap());
    let before = read_all(&it).map(|page| ChangePage { oldest: Revision(1), ..page });
    it.compact();
    it.reopen();
    assert!(it.history.files().len() > 1);
    assert_eq!((read_all(&it), before[1].since), (before, Revision(20)));
}

#[test]
fn main_loop_reads_no_file() {
    let it = with_three_files();
    let source = UndoSource { directory: None, ..it.source() };
    assert_eq!(it.versions(source, None), Err(ReadError::OverBudget));
}

#[test]
fn any_flipped_bit_fails_the_read_or_ends_the_run_at_startup() {
    let intact = with_three_files().files[&Revision(3)].to_vec();
    for bit in 0..intact.len() * 8 {
        let (mut it, mut bytes) = (with_three_files(), intact.clone());
        bytes[bit / 8] ^= 1 << (bit % 8);
        it.files.insert(Revision(3), bytes.into());
        it.reopen();
        let found = it.changes(None).map(|page| (page.oldest.0, page.changes.len()));
        assert!(
            [Ok((3, 1)), Err(ReadError::CorruptUndo(Revision(3)))].contains(&found),
            "bit {bit}"
        );
    }
}

#[test]
fn missing_file_ends_the_run_and_the_answer_says_where() {
    for (missing, left) in [(2, 2), (3, 1), (4, 0)] {
        let mut it = with_three_files();
        it.files.remove(&Revision(missing));
        it.reopen();
        let compacted = Error::Compacted { compact_revision: Revision(missing) };
        assert_eq!(it.changes(Some(Moment::Revision(Revision(1)))), Err(compacted.into()));
        assert_eq!((it.oldest(), it.files.len()), (missing, left));
    }
}

#[test]
fn merged_file_that_a_crash_has_brought_back_is_no_gap() {
    let mut it = with_three_files();
    it.history.settings.merged_bytes = 2 * it.history.files()[2].bytes();
    let leftover = it.files[&Revision(4)].clone();
    it.set("key", "d");
    it.compact();
    assert_eq!(Vec::from_iter(it.files.keys().map(|last| last.0)), [2, 5]);
    it.files.insert(Revision(4), leftover);
    it.reopen();
    assert_eq!((it.oldest(), it.files.len()), (1, 2));
}

#[test]
fn files_of_another_directory_are_not_accepted() {
    let mut it = with_three_files();
    it.history.settings.incarnation.0 += 1;
    it.reopen();
    assert_eq!((it.oldest(), it.files.len()), (4, 0));
}

#[test]
fn frequent_compactions_leave_few_files_and_copy_each_change_a_few_times() {
    let mut it = Fixture::new(|it| it);
    for number in 0..2_000 {
        it.set("key", number.to_string());
        it.compact();
    }
    assert!(it.files.len() <= 12 && it.written_bytes < 12 * it.history.bytes());
    assert_eq!(it.changes(None).unwrap().changes[0].item.value, Some("0".into()));
}

#[test]
fn change_goes_within_a_sixteenth_after_the_retention() {
    let mut it = Fixture::new(|it| it);
    for _ in 0..100 {
        it.time.0 += HOUR_US / 4;
        it.set("key", "");
        it.compact();
        let mut tasks = Vec::new();
        it.history.expire(&it.store, it.time, &mut tasks);
        it.remove(tasks);
    }
    let age = it.time - it.changes(None).unwrap().replaced_at;
    assert!((Duration::from_mins(15 * 60 + 45)..=Duration::from_hours(17)).contains(&age));
}

#[test]
fn search_for_a_deleted_key_pauses_and_then_finds_all_its_versions() {
    let mut it = Fixture::new(|it| UndoSettings { block_bytes: 1, scanned_blocks_max: 5, ..it });
    it.set("key", "old");
    it.write(Write::delete("key".into(), Condition::Any));
    (0..20).for_each(|_| it.set("other", ""));
    it.compact();
    let (mut before, mut pages) = (None, Vec::new());
    while before.is_some() || pages.is_empty() {
        let page = it.versions(it.source(), before).unwrap();
        pages.push(Vec::from_iter(page.items.iter().map(|item| item.mod_revision.0)));
        before = page.next;
    }
    assert!(pages[0].is_empty());
    assert_eq!(pages.concat(), [3, 2]);
}

#[test]
fn replaced_value_costs_only_what_differs() {
    let bytes_of = |count: usize| {
        let mut it = Fixture::new(|it| UndoSettings { block_bytes: 1, ..it });
        let mut value =
            Vec::from_iter((0..4_000_u32).map(|it| crate::checksum::crc32(it, b"x") as u8));
        for index in 0..count {
            value[index * 100] ^= 1;
            it.set("key", value.clone());
        }
        it.compact();
        it.history.bytes()
    };
    assert!(bytes_of(2) - bytes_of(1) < 4_400);
}
