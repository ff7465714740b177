use super::*;
use crate::archive::name::TimelineId;
use raft_kv_consensus::{Entry, Payload};
use raft_kv_protocol::api::{Command, Lineage, Write};
use raft_kv_protocol::id::{Incarnation, Term};
use raft_kv_protocol::time::ClusterTime;

const STEP: Duration = Duration::from_millis(500);

/// An archiver whose uploads succeed at once, and the cluster that it follows.
struct Run {
    backlog: Backlog,
    now: Instant,
    head: Point,
    hash: Option<(Index, u32)>,
}

impl Run {
    fn new() -> Self {
        let (now, head) = (Instant::now(), Point { index: Index(1), ..Point::default() });
        let timeline = Timeline::new(TimelineId { cluster: Incarnation(1), branch: 1 });
        let mut backlog = Backlog::new(&timeline, head, now);
        backlog.on_full_backup(Saved { point: head, bytes: 1 }, now);
        Self { backlog, now, head, hash: None }
    }

    /// Commits `write` a step later, and reads it unless it `is_lost`.
    fn commit(&mut self, write: Write, revisions: u64, is_lost: bool) {
        let payload = Payload::Command(Command::new(None, write).encode());
        let entries = vec![Entry { term: Term(1), time: ClusterTime(0), payload }];
        (self.now, self.head.index) = (self.now + STEP, self.head.index.next());
        self.head.revision.0 += revisions;
        let (head, segment) =
            (self.head, (!is_lost).then_some(Segment { entries, end: self.head }));
        let page = LogPage {
            lineage: Lineage::default(),
            head,
            segment,
            previous_mark: None,
            hash: self.hash,
        };
        self.backlog.on_page(page, UnixTime(head.index.0));
    }

    fn upload(&mut self) -> Vec<Upload> {
        std::iter::from_fn(|| {
            self.backlog.next_upload(self.now).inspect(|_| self.backlog.on_uploaded(1))
        })
        .collect()
    }

    fn uploads_in(&mut self, time: Duration, write: &Write, revisions: u64) -> usize {
        let step = |_| {
            self.commit(write.clone(), revisions, false);
            self.upload().len()
        };
        (0..time.as_millis() / STEP.as_millis()).map(step).sum()
    }
}

#[test]
fn changes_are_uploaded_every_second_and_ticks_four_times_an_hour() {
    let (minute, grant) = (Duration::from_mins(1), Write::Grant { id: None, ttl: 9 });
    assert_eq!(Run::new().uploads_in(minute, &Write::Tick, 1), 60);
    assert_eq!(Run::new().uploads_in(minute, &grant, 0), 60);
    assert_eq!(Run::new().uploads_in(Duration::from_hours(1), &Write::Tick, 0), 4);
}

#[test]
fn one_hash_follows_the_last_change() {
    let mut run = Run::new();
    run.commit(Write::Tick, 1, false);
    run.upload();
    for expected in [2, 0] {
        run.commit(Write::Tick, 0, false);
        run.hash = Some((run.head.index, 7));
        run.commit(Write::Tick, 0, false);
        assert_eq!(run.upload().len(), expected);
    }
}

#[test]
fn the_cluster_is_told_only_of_what_can_be_restored() {
    let mut run = Run::new();
    let record = |run: &mut Run| {
        run.now += IDLE_RECORD_INTERVAL;
        run.backlog.next_record(run.now).map(|record| (record.index.0, record.time.0))
    };
    run.commit(Write::Tick, 0, false);
    assert_eq!(record(&mut run), Some((1, 2)));
    // A change that waits for the bucket makes the archive age.
    run.commit(Write::Tick, 1, false);
    run.commit(Write::Tick, 0, false);
    assert_eq!(record(&mut run), Some((1, 2)));
    run.upload();
    assert_eq!(record(&mut run), Some((4, 4)));

    let before_gap = Saved { point: run.head, bytes: 1 };
    run.commit(Write::Tick, 1, true);
    assert_eq!(run.upload(), [Upload::Marker(Kind::Gap { resumed: Index(5) })]);
    run.backlog.on_full_backup(before_gap, run.now);
    assert_eq!(record(&mut run), None);
    run.backlog.on_full_backup(Saved { point: run.head, bytes: 1 }, run.now);
    assert_eq!(record(&mut run), Some((5, 5)));
}
