//! Compares the store with the model without a cluster.
//!
//! A request in a cluster costs many messages and timers, and its client must leave the keys and
//! leases of the others alone. Here one replica has no peers and a disk that takes no time. One
//! client owns all keys and sends anything, with compactions and reloads in between. The
//! [`Checker`](crate::checker::Checker) judges every response as it does in a cluster.

mod driver;

use crate::checker::{Archive, Check, Property, Report, Violation, ensure};
use crate::options::{Focus, FuzzOptions};
use crate::random::{Purpose, Random};
use crate::sometimes::{Point, Sometimes};
use crate::standalone::driver::{Driver, NODE};
use crate::workload::access;
use crate::workload::fuzz_client::FuzzClient;
use crate::workload::lister::Listing;
use raft_kv_protocol::api::{AuthChange, Caller, Read, WatchRequest, Write};
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::Reply;
use std::fmt;
use std::time::Duration;

/// The number of steps of a seed with a small store, by whether its focus is the store.
const STEPS: [u64; 2] = [150, 600];

/// A standalone run has points of its own, so that it cannot make up for what the clusters miss.
const POINTS: [(Point, Point); 10] = [
    // Except for this one: in a cluster, so many leases seldom end within one tick.
    (Point::TickFull, Point::TickFull),
    (Point::SnapshotWithLeases, Point::StandaloneReloaded),
    (Point::RevisionCompacted, Point::StandaloneCompacted),
    (Point::UndoRead, Point::StandaloneUndoRead),
    (Point::QuotaExceeded, Point::StandaloneQuotaExceeded),
    (Point::LeaseExpired, Point::StandaloneExpired),
    (Point::UserWrote, Point::StandaloneUserWrote),
    (Point::WatchSplitRevision, Point::StandaloneWatched),
    (Point::ReplayedToRevision, Point::StandaloneReplayed),
    (Point::ManyKeys, Point::StandaloneManyKeys),
];

/// Runs `seed`, and adds the points that it reaches to `sometimes`. Passes every request and
/// response to `trace`, and returns the number of requests.
///
/// # Errors
/// The first violation. Its `event` is the number of requests so far.
///
/// # Panics
/// If an assertion in the replica fails.
pub fn run(
    seed: u64,
    sometimes: &mut Sometimes,
    trace: &mut dyn FnMut(fmt::Arguments<'_>),
) -> Result<u64, Violation> {
    let mut random = Random::new(seed, Purpose::Standalone);
    let is_focused = Focus::of(seed) == Focus::Store;
    let is_large = is_focused && random.chance(250_000);
    let options = FuzzOptions {
        unusual_ppm: random.pick(&[5_000, 20_000, 100_000, 300_000]),
        watches: random.pick(&[2, 6, 24]),
        leases: random.pick(if is_large { &[3, 3, 20, 1_050] } else { &[3, 3, 3, 20] }),
        bulk_keys: if is_large { random.pick(&[150, 150, 400, 1_600]) } else { 0 },
    };
    let steps = STEPS[usize::from(is_focused)] / if is_large { 6 } else { 1 };
    let mut run = Run {
        driver: Driver::new(&mut random, FuzzClient::alone(seed, options), options, trace),
        has_auth: random.chance(300_000),
        reload_ppm: random.pick(&[5_000, 20_000, 100_000]),
        compaction_ppm: random.pick(&[0, 20_000, 200_000]),
        listing: None,
        archive: None,
        random,
    };
    let check = run.play(steps);
    let Driver { now: at, requests, sometimes: reached, .. } = run.driver;
    POINTS.into_iter().for_each(|(point, own)| sometimes.hit_if(reached.hits(point) > 0, own));
    check.map(|()| requests).map_err(|failure| Violation {
        property: failure.property,
        at,
        event: requests,
        seed,
        facts: failure.facts,
    })
}

struct Run<'a> {
    driver: Driver<'a>,
    random: Random,
    has_auth: bool,
    reload_ppm: u32,
    compaction_ppm: u32,
    listing: Option<Listing>,
    archive: Option<Archive>,
}

impl Run<'_> {
    fn play(&mut self, steps: u64) -> Check {
        self.driver.start(None)?;
        (0..steps).try_for_each(|_| self.step())?;
        self.reload()
    }

    fn step(&mut self) -> Check {
        let Self { driver, random, .. } = self;
        let burst = driver.client.requests(&driver.replica, driver.replica.limits());
        driver.call_all(burst)?;
        if random.chance(self.compaction_ppm) {
            let store = driver.replica.store();
            let (oldest, newest) = (store.compact_revision().0, store.revision().0);
            let any = random.between(oldest, newest);
            let revision = Revision(random.pick(&[oldest + 1, any, newest - 1, newest]));
            driver.call(Write::Compact { revision }.into())?;
        }
        if random.chance(self.reload_ppm) {
            return self.reload();
        }
        match random.below(64) {
            0 => driver.upgrade(),
            1 => self.restore_archive(),
            2..6 => self.drain_watches(),
            6..12 => self.follow_log(),
            12..20 => self.read_page(),
            20..32 if self.has_auth => self.change_users(),
            32..44 => self.change_watches(),
            44..54 => driver.sleep(random.duration(Duration::ZERO, Duration::from_millis(1_200))),
            _ => Ok(()),
        }
    }

    fn reload(&mut self) -> Check {
        self.drain_watches()?;
        self.restore_archive()?;
        self.driver.reload()
    }

    fn change_users(&mut self) -> Check {
        let auth = self.driver.replica.store().auth();
        let changes: Vec<AuthChange> = if auth.is_enabled() {
            vec![access::change(auth, &mut self.random)]
        } else {
            access::setup()
        };
        let query = Read::Auth(access::query(&mut self.random)).into();
        let requests = changes.into_iter().map(|it| Write::Auth(it).into()).chain([query]);
        self.driver.call_all(requests.map(|it| (Caller::Node, it)).collect())
    }

    fn change_watches(&mut self) -> Check {
        let Driver { client, replica, .. } = &mut self.driver;
        if client.stream.is_none() {
            client.connect((0, 0));
        }
        let Some(stream) = &mut client.stream else { return Ok(()) };
        let (ticket, bytes) = (stream.ticket, std::mem::take(&mut stream.unacknowledged_bytes));
        let mut requests = vec![WatchRequest::Acknowledge { bytes }];
        requests.extend(client.watch_requests(replica.store(), replica.limits()));
        // They take effect in the same step as the next writes.
        requests.into_iter().for_each(|request| self.driver.watch(ticket, request));
        Ok(())
    }

    /// Acknowledges until the stream is silent. It must then have delivered all changes, and the
    /// progress report that was requested before.
    fn drain_watches(&mut self) -> Check {
        let driver = &mut self.driver;
        driver.settle()?;
        let Some(ticket) = driver.client.stream.as_ref().map(|it| it.ticket) else { return Ok(()) };
        let is_report_due = driver.checker.can_report_progress(NODE);
        let reports = driver.sometimes.hits(Point::WatchProgress);
        driver.watch(ticket, WatchRequest::Progress { id: None });
        driver.settle()?;
        while let Some(stream) = &mut driver.client.stream
            && let bytes @ 1.. = std::mem::take(&mut stream.unacknowledged_bytes)
        {
            driver.watch(ticket, WatchRequest::Acknowledge { bytes });
            driver.settle()?;
        }
        ensure(driver.checker.have_watches_caught_up(NODE), Property::Watch, || {
            "a watch never delivers its remaining changes".to_owned()
        })?;
        let is_report_due = is_report_due && driver.checker.can_report_progress(NODE);
        let has_reported = driver.sometimes.hits(Point::WatchProgress) > reports;
        ensure(has_reported || !is_report_due, Property::Watch, || {
            "a stream never answers a request for progress".to_owned()
        })
    }

    fn read_page(&mut self) -> Check {
        let new = || Listing::new(&mut self.random, self.driver.replica.store());
        let mut listing = self.listing.take().unwrap_or_else(new);
        if let Some(Reply::Range(page)) = self.driver.call(listing.request())? {
            match listing.on_page(page) {
                Some(report) => self.driver.report(report)?,
                None => self.listing = Some(listing),
            }
        }
        Ok(())
    }

    /// Extends the archive as far as the replica still has the log.
    fn follow_log(&mut self) -> Check {
        let Some(archive) = &mut self.archive else {
            self.archive = Archive::new(&self.driver.replica);
            return Ok(());
        };
        while let Some(Reply::Log(page)) = self.driver.call(archive.request())? {
            archive.extend(&page)?;
            if page.segment.is_none_or(|segment| segment.end == page.head) {
                break;
            }
        }
        Ok(())
    }

    fn restore_archive(&mut self) -> Check {
        let Some(archive) = self.archive.take() else { return Ok(()) };
        let moment = archive.random_moment(&mut self.random);
        self.driver.report(Report::Archived(archive.into(), moment))
    }
}
