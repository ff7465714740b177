//! Archives in a directory, written from a log without a cluster.

use crate::archive::catalog::Timeline;
use crate::archive::listing::Scope;
use crate::archive::name::{Kind, TimelineId, parse};
use crate::archive::{Archive, Gap, Keys};
use crate::error::{BackupError, ErrorKind};
use crate::progress::Progress;
use age::secrecy::ExposeSecret as _;
use raft_kv_consensus::{Entry, Payload};
use raft_kv_log::archive::{BackupHeader, encode_segment};
use raft_kv_log::wal::{Snapshot, snapshot};
use raft_kv_protocol::api::{
    Bump, ChangeQuery, Command, Condition, KeyRange, Lineage, Moment, Point, Segment, Write,
};
use raft_kv_protocol::id::{Incarnation, Index, Revision, Term};
use raft_kv_protocol::time::{ClusterTime, UnixTime};
use std::fs::{self, File};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};
use tempfile::TempDir;

const ENTRIES: u64 = 24;
const SECOND: u64 = 1_000_000;
const HOUR: Duration = Duration::from_hours(1);

/// An archive, and a log in which every third entry makes no revision. Entry N has the time N s.
struct Fixture {
    dir: TempDir,
    archive: Archive,
    timeline: TimelineId,
    entries: Vec<Entry>,
    /// The state after each entry.
    states: Vec<Snapshot>,
}

fn timeline(cluster: u64) -> TimelineId {
    TimelineId { cluster: Incarnation(cluster), branch: 1 }
}

fn at(revision: u64) -> Option<Moment> {
    Some(Moment::Revision(Revision(revision)))
}

impl Fixture {
    fn new(keys: Keys) -> Self {
        let (mut entries, mut states) = (Vec::new(), vec![Snapshot::default()]);
        for index in 1..=ENTRIES {
            let set = Write::set(
                format!("key{}", index % 5).into(),
                format!("value{index}").into(),
                Condition::Any,
            );
            let write = if index % 3 == 0 { Write::Tick } else { set };
            let command = Command { time: UnixTime(index * SECOND), ..Command::new(None, write) };
            let payload = Payload::Command(command.encode());
            entries.push(Entry { term: Term(1), time: ClusterTime(index), payload });
            states.push(states[states.len() - 1].clone());
            states[index as usize].apply(&entries[index as usize - 1]).unwrap();
        }
        let dir = tempfile::tempdir().unwrap();
        let archive = Archive::open(&format!("file://{}", dir.path().display()), keys).unwrap();
        Self { dir, archive, timeline: timeline(1), entries, states }
    }

    /// Full backups after entries 1 and 13, and the whole log in segments of four entries.
    async fn standard() -> Self {
        let fixture = Self::new(Keys::default());
        fixture.add_full(1, 1).await;
        fixture.add_full(13, 13).await;
        fixture.add_segments(&[0, 4, 8, 12, 16, 20, 24]).await;
        fixture
    }

    fn point(&self, index: u64) -> Point {
        self.states[index as usize].point()
    }

    async fn add(&self, kind: Kind, content: Option<&[u8]>) {
        let stem = self.timeline.stem(kind);
        let (name, bytes) =
            content.map_or((stem.clone(), Vec::new()), |it| self.archive.keys.seal(&stem, it));
        self.archive.bucket.put(&name, bytes.into()).await.unwrap();
    }

    async fn add_full(&self, index: u64, second: u64) {
        let Snapshot { meta, store } = &self.states[index as usize];
        let state = snapshot::encode(meta, store);
        let header = BackupHeader { snapshot_bytes: state.len() as u64, ..BackupHeader::default() };
        let file = [header.encode(), state, vec![0; 9]].concat();
        let (point, created_at) = (self.point(index), UnixTime(second * SECOND));
        for (number, part) in (1..).zip([&file[..20], &file[20..]]) {
            self.add(Kind::Part { point, created_at, number, count: 2 }, Some(part)).await;
        }
    }

    async fn add_segments(&self, bounds: &[u64]) {
        for &[after, last] in bounds.array_windows() {
            let (entries, end) =
                (self.entries[after as usize..last as usize].to_vec(), self.point(last));
            let content = encode_segment(&Segment { entries, end });
            self.add(Kind::Segment { after: Index(after), end }, Some(&content)).await;
        }
    }

    async fn files(&self) -> Vec<(Kind, PathBuf)> {
        let catalog = self.archive.catalog(Scope::All).await.unwrap();
        let objects = catalog.timelines.iter().flat_map(Timeline::objects);
        objects
            .filter_map(|it| Some((parse(&it.name)?.1, self.dir.path().join(&it.name))))
            .collect()
    }

    async fn restore(&self, until: Option<Moment>) -> Result<Snapshot, BackupError> {
        Ok(self.archive.restore(None, until, &Progress::new(false)).await?.snapshot)
    }

    /// The indexes at which the periods start and end.
    async fn periods(&self) -> Vec<(u64, u64)> {
        let periods =
            self.archive.inspect(None).await.unwrap().into_iter().flat_map(|it| it.periods);
        periods.map(|period| (period.start.index.0, period.end.index.0)).collect()
    }

    async fn faults(&self) -> Vec<String> {
        self.archive.verify(None, &Progress::new(false)).await.unwrap().remove(0).summary.faults
    }

    /// The revisions of the changes after `since`, and the gap at which they end.
    async fn changes(&self, since: u64) -> (Vec<u64>, Option<Gap>) {
        let mut changes = self.archive.changes(None, None).await.unwrap();
        let query = ChangeQuery::new(KeyRange::Prefix("key".into()), None);
        let (mut revisions, mut next) = (Vec::new(), Some((Revision(since), 0)));
        while let Some((since, _)) = next {
            match changes.page(since, &query, &Progress::new(false)).await.unwrap() {
                Ok(page) => {
                    revisions.extend(page.changes.iter().map(|it| it.item.mod_revision.0));
                    next = page.next;
                }
                Err(gap) => return (revisions, Some(gap)),
            }
        }
        (revisions, None)
    }

    /// The last state with `revision`.
    fn state_at(&self, revision: u64) -> &Snapshot {
        self.states.iter().rfind(|state| state.store.revision().0 == revision).unwrap()
    }
}

fn advised_revision(error: &BackupError) -> Option<u64> {
    error.to_string().split_once("--revision ")?.1.split(' ').next()?.parse().ok()
}

#[tokio::test]
async fn every_revision_and_time_is_restored_from_the_segments_of_two_archivers() {
    let fixture = Fixture::new(Keys::default());
    fixture.add_full(1, 1).await;
    fixture.add_segments(&[0, 4, 9]).await;
    fixture.add_segments(&[2, 3, 11, 12]).await;
    fixture.add_segments(&[10, 18, 24]).await;
    assert_eq!(fixture.periods().await, [(1, 24)]);
    for index in 1..=ENTRIES {
        let Point { revision, time, .. } = fixture.point(index);
        for moment in [Moment::Revision(revision), Moment::Time(time)] {
            assert_eq!(&fixture.restore(Some(moment)).await.unwrap(), fixture.state_at(revision.0));
        }
    }
    assert_eq!(fixture.restore(None).await.unwrap(), fixture.states[24]);
    assert_eq!(fixture.changes(4).await, ((5..=17).collect(), None));
    for (outside, nearest) in
        [(at(1), 2), (at(18), 17), (Some(Moment::Time(UnixTime(25 * SECOND))), 17)]
    {
        let error = fixture.restore(outside).await.unwrap_err();
        assert_eq!(
            (&error.kind, advised_revision(&error)),
            (&ErrorKind::NotRestorable, Some(nearest))
        );
    }
}

#[tokio::test]
async fn no_lost_or_corrupt_object_yields_another_state() {
    let fixture = Fixture::standard().await;
    let files = fixture.files().await;
    for (number, (kind, path)) in files.iter().enumerate() {
        let bytes = fs::read(path).unwrap();
        let mut flipped = bytes.clone();
        flipped[bytes.len() / 2] ^= 1;
        let swapped = fs::read(&files[(number + 1) % files.len()].1).unwrap();
        for corruption in [None, Some(flipped), Some(swapped), Some(bytes[1..].to_vec())] {
            // Nothing is left to show that the newest object has existed.
            if corruption.is_none() && matches!(kind, Kind::Segment { after: Index(20), .. }) {
                continue;
            }
            corruption
                .as_ref()
                .map_or_else(|| fs::remove_file(path), |it| fs::write(path, it))
                .unwrap();
            let mut failures = 0;
            for (until, revision) in (2..=17).map(|it| (at(it), it)).chain([(None, 17)]) {
                let (restored, revision) = match fixture.restore(until).await {
                    Ok(restored) => (restored, revision),
                    Err(error) => {
                        failures += 1;
                        let nearest = advised_revision(&error).unwrap();
                        (fixture.restore(at(nearest)).await.unwrap(), nearest)
                    }
                };
                assert!(restored.store.items().eq(fixture.state_at(revision).store.items()));
                assert_eq!(restored.store.revision().0, revision);
            }
            // Only the second full backup is redundant.
            assert_eq!(
                failures == 0,
                matches!(kind, Kind::Part { point, .. } if point.index.0 == 13)
            );
            // Without its last part, a full backup looks like an interrupted upload.
            let is_hidden = corruption.is_none() && matches!(kind, Kind::Part { number: 2, .. });
            assert_eq!(fixture.faults().await.is_empty(), is_hidden, "{kind:?}");
            fs::write(path, &bytes).unwrap();
        }
    }
}

#[tokio::test]
async fn a_recorded_gap_is_no_corruption_but_needs_a_new_full_backup() {
    let fixture = Fixture::new(Keys::default());
    fixture.add_full(1, 1).await;
    fixture.add_segments(&[0, 8]).await;
    fixture.add(Kind::Gap { resumed: Index(15) }, None).await;
    fixture.add_segments(&[15, 24]).await;
    let error = fixture.restore(None).await.unwrap_err();
    assert_eq!(advised_revision(&error), Some(7));
    assert_eq!(fixture.changes(1).await, ((2..=7).collect(), Some(Gap { end: None })));
    fixture.add_full(16, 16).await;
    assert_eq!(fixture.periods().await, [(1, 8), (16, 24)]);
    assert_eq!(fixture.faults().await, [""; 0]);
    assert_eq!(fixture.restore(None).await.unwrap(), fixture.states[24]);
    assert_eq!(advised_revision(&fixture.restore(at(11)).await.unwrap_err()), Some(12));
    // The history in the full backup covers the gap.
    assert_eq!(fixture.changes(1).await, ((2..=17).collect(), None));
}

#[tokio::test]
async fn verification_compares_recorded_hashes_and_later_full_backups() {
    let fixture = Fixture::standard().await;
    let hash = fixture.states[6].store.state_hash(0);
    fixture.add(Kind::Hash { index: Index(6), hash }, None).await;
    let verified = fixture.archive.verify(None, &Progress::new(false)).await.unwrap().remove(0);
    assert_eq!((verified.hashes_compared, verified.summary.faults.len()), (2, 0));
    fixture.add(Kind::Hash { index: Index(7), hash }, None).await;
    assert_eq!(
        fixture.faults().await,
        ["the replay differs from the cluster's state at revision 6"]
    );
}

#[tokio::test]
async fn retention_keeps_an_intact_full_backup_from_before_its_start() {
    for (is_corrupt, hours, start) in
        [(false, 20, 1), (false, 3, 1), (false, 2, 13), (false, 0, 22), (true, 2, 1)]
    {
        let mut fixture = Fixture::standard().await;
        fixture.add_full(22, 22).await;
        fixture.timeline = timeline(2);
        fixture.add_full(2, 2).await;
        // Entry N was stored N hours after a day in the distant past.
        for (kind, path) in fixture.files().await {
            let (Kind::Part { point, .. } | Kind::Segment { end: point, .. }) = kind else {
                panic!()
            };
            if is_corrupt && matches!(kind, Kind::Part { number: 1, .. }) && point.index.0 == 13 {
                fs::write(&path, "corrupt").unwrap();
            }
            let stored_at = UNIX_EPOCH + HOUR * (100 + point.index.0 as u32);
            File::open(path).unwrap().set_modified(stored_at).unwrap();
        }
        fixture.archive.prune(timeline(1), HOUR * hours).await.unwrap();
        let mut periods = fixture.periods().await;
        periods.sort_by_key(|(_, end)| *end);
        assert_eq!(periods, [(2, 2), (start, 24)], "{hours} hours");
        assert!(fixture.archive.inspect(None).await.unwrap().iter().all(|it| it.faults.is_empty()));
    }
}

#[tokio::test]
async fn erasure_deletes_all_objects_of_the_archive_and_no_others() {
    let fixture = Fixture::standard().await;
    let files = fixture.files().await;
    let foreign = files[0].1.with_file_name("notes.txt");
    fs::write(&foreign, "mine").unwrap();
    let erase = async || fixture.archive.erase(&Progress::new(false)).await.unwrap();
    assert!(erase().await >= files.len());
    assert!(foreign.exists() && files.iter().all(|(_, file)| !file.exists()));
    assert_eq!(erase().await, 0);
}

#[tokio::test]
async fn only_the_log_after_the_last_full_backup_before_a_moment_is_listed() {
    let fixture = Fixture::standard().await;
    // Foreign names are never looked at.
    fs::create_dir_all(fixture.dir.path().join("lost+found/a\nb")).unwrap();
    fs::write(fixture.dir.path().join("notes\r"), "").unwrap();
    let first_end = async |moment| {
        let timeline = fixture.archive.timeline(timeline(1), Scope::From(moment)).await.unwrap();
        assert_eq!(timeline.missing(), [""; 0]);
        timeline.segments[0].end.index.0
    };
    assert_eq!(
        [first_end(None).await, first_end(at(12)).await, first_end(at(5)).await],
        [16, 16, 4]
    );
    assert_eq!(fixture.changes(2).await, ((3..=17).collect(), None));

    // An archiver continues the log, although a single backup is ahead of it.
    let fixture = Fixture::new(Keys::default());
    fixture.add_full(1, 1).await;
    fixture.add_segments(&[0, 4]).await;
    fixture.add_full(13, 13).await;
    let timeline = fixture.archive.timeline(timeline(1), Scope::From(None)).await.unwrap();
    assert_eq!(timeline.segments.len(), 1);
}

#[tokio::test]
async fn replay_goes_on_with_the_segment_into_which_its_next_ones_were_merged() {
    let fixture = Fixture::standard().await;
    let (archive, progress) = (&fixture.archive, &Progress::new(false));
    let timeline = archive.timeline(timeline(1), Scope::All).await.unwrap();
    fixture.add_segments(&[4, 20]).await;
    for segment in &timeline.segments[1..5] {
        fs::remove_file(fixture.dir.path().join(&segment.object.name)).unwrap();
    }
    let chain = timeline.chain(timeline.complete_fulls().next().unwrap());
    let replayed = archive.replay(&chain, None, progress, |_| ControlFlow::Continue(())).await;
    let (_, replay) = replayed.ok().unwrap();
    assert!(replay.finish().store.items().eq(fixture.state_at(17).store.items()));
    assert_eq!(fixture.faults().await, [""; 0]);
}

#[tokio::test]
async fn object_that_the_retention_has_deleted_since_the_listing_is_no_fault() {
    let fixture = Fixture::standard().await;
    let (archive, progress) = (&fixture.archive, &Progress::new(false));
    let mut listed = archive.timeline(timeline(1), Scope::All).await.unwrap();
    assert!(archive.prune(timeline(1), Duration::ZERO).await.unwrap().0 > 0);
    let chain = listed.chain(listed.complete_fulls().next().unwrap());
    let replayed = archive.replay(&chain, None, progress, |_| ControlFlow::Continue(())).await;
    archive.recover(replayed.err().unwrap(), &mut listed).await.unwrap();
    assert!(listed.discarded.is_empty() && listed.missing().is_empty());
    assert_eq!(listed.periods()[0].start.index, Index(13));
}

#[tokio::test]
async fn a_hash_beyond_the_log_shows_that_the_newest_segments_are_lost() {
    let fixture = Fixture::new(Keys::default());
    fixture.add_full(1, 1).await;
    fixture.add_segments(&[0, 8]).await;
    fixture.add(Kind::Hash { index: Index(11), hash: 0 }, None).await;
    assert_eq!(advised_revision(&fixture.restore(None).await.unwrap_err()), Some(7));
    assert_eq!(fixture.faults().await, ["the log entries 9 to 11 are missing"]);
}

#[tokio::test]
async fn the_latest_timeline_is_restored_only_if_the_others_have_certainly_ended() {
    for (second, index, is_alive, is_certain) in [
        (30, 20, false, true),
        (30, 20, true, false),
        (10, 20, false, false),
        (30, 5, false, false),
    ] {
        let mut fixture = Fixture::new(Keys::default());
        fixture.add_full(1, 1).await;
        fixture.add_segments(&[0, 12]).await;
        if is_alive {
            fixture.add(Kind::Alive { time: UnixTime(31 * SECOND) }, None).await;
        }
        fixture.timeline = timeline(2);
        fixture.add_full(index, second).await;
        let latest = fixture.archive.restore(None, None, &Progress::new(false)).await;
        let latest = latest.map(|it| (it.snapshot, it.warnings.len())).map_err(|error| error.kind);
        let expected = (fixture.states[index as usize].clone(), 1);
        assert_eq!(latest, is_certain.then_some(expected).ok_or(ErrorKind::Usage));
        // The second cluster may have a state of that time, but did not run yet.
        let time = Some(Moment::Time(fixture.point(5).time));
        assert_eq!(fixture.restore(time).await.unwrap(), fixture.states[6]);
        let name = timeline(1).to_string();
        let chosen =
            fixture.archive.restore(Some(&name), None, &Progress::new(false)).await.unwrap();
        assert_eq!(chosen.snapshot, fixture.states[12]);
    }
}

#[tokio::test]
async fn a_copy_is_restored_in_place_of_its_source_only_by_name() {
    let mut fixture = Fixture::new(Keys::default());
    let store = &mut fixture.states[20].store;
    *store = store.clone().restored_with(Bump::default(), Incarnation(1)).unwrap();
    store.mark_as_copy();
    fixture.timeline = timeline(2);
    fixture.add_full(20, 30).await;
    assert_eq!(fixture.restore(None).await.unwrap(), fixture.states[20]);

    fixture.timeline = timeline(1);
    fixture.add_full(1, 1).await;
    let error = fixture.restore(None).await.unwrap_err().to_string();
    assert!(error.contains("as a copy") && error.contains(&timeline(1).to_string()), "{error}");
    let name = timeline(2).to_string();
    let named = fixture.archive.restore(Some(&name), None, &Progress::new(false)).await;
    assert_eq!(named.unwrap().snapshot, fixture.states[20]);
}

#[tokio::test]
async fn a_time_does_not_select_a_drill_beside_an_idle_cluster() {
    let mut fixture = Fixture::new(Keys::default());
    fixture.add_full(1, 1).await;
    fixture.add(Kind::Alive { time: UnixTime(6 * SECOND) }, None).await;
    fixture.timeline = timeline(2);
    fixture.add_full(5, 5).await;
    fixture.add_segments(&[5, 24]).await;
    let error = fixture.restore(Some(Moment::Time(UnixTime(9 * SECOND)))).await.unwrap_err();
    assert!(error.to_string().contains("--timeline"), "{error}");
    for (cluster, expected) in [(1, Some(timeline(1).to_string())), (3, None)] {
        let lineage = Lineage { cluster: Incarnation(cluster), first_cluster: Incarnation(1) };
        assert_eq!(fixture.archive.timeline_for(lineage, None).await.ok(), expected);
    }
}

#[tokio::test]
async fn an_encrypted_archive_needs_its_key_and_accepts_only_its_cluster() {
    let identity = age::pq::Identity::generate();
    let recipient = identity.to_public().to_string().parse().unwrap();
    let mut fixture = Fixture::new(Keys::for_writing(vec![recipient]).unwrap());
    let lineage = |cluster, first_cluster| Lineage {
        cluster: Incarnation(cluster),
        first_cluster: Incarnation(first_cluster),
    };
    fixture.archive.claim(lineage(1, 1)).await.unwrap();
    fixture.archive.claim(lineage(2, 1)).await.unwrap();
    assert_eq!(fixture.archive.claim(lineage(3, 3)).await.unwrap_err().kind, ErrorKind::Foreign);
    fixture.add_full(1, 1).await;
    fixture.add_segments(&[0, 24]).await;
    for (_, path) in fixture.files().await {
        assert!(fs::read(path).unwrap().starts_with(b"age-encryption.org/v1"));
    }

    let (url, file) = (fixture.archive.bucket.url.clone(), fixture.dir.path().join("key"));
    fixture.archive = Archive::open(&url, Keys::default()).unwrap();
    assert_eq!(fixture.periods().await, [(1, 24)]);
    assert!(fixture.restore(None).await.unwrap_err().to_string().contains("--identity"));
    fs::write(&file, identity.to_string().expose_secret()).unwrap();
    fixture.archive = Archive::open(&url, Keys::for_reading(Some(&file)).unwrap()).unwrap();
    assert_eq!(fixture.restore(None).await.unwrap(), fixture.states[24]);
}

#[test]
fn only_canonical_names_are_objects() {
    let end = Point { index: Index(9), revision: Revision(5), time: UnixTime(7), mark: u32::MAX };
    let kind = Kind::Segment { after: Index(3), end };
    let name = "0000000000000001-1/log/000000000009-5-7-4294967295-3.00ff.zst";
    assert_eq!(parse(name), Some((timeline(1), kind)));
    for (from, to) in
        [("-3.", "-9."), ("-3.", "-03."), ("295", "296"), ("zst", "zst#1"), ("log", "x/log")]
    {
        assert_eq!(parse(&name.replace(from, to)), None, "{to}");
    }
}
