//! The archiver, which follows a cluster's log into an archive.
//!
//! Separate loops share a [`Backlog`]. They read the log, upload it, make full backups, report to
//! the cluster, and watch the archive. So a slow bucket or a large backup does not make the
//! archiver fall behind the log. It keeps no state outside the archive.

mod backlog;
mod merger;

use crate::archive::Archive;
use crate::archive::catalog::{Timeline, describe};
use crate::archive::envelope::is_encrypted;
use crate::archive::full::{Saved, new_spool_file};
use crate::archive::listing::Scope;
use crate::archive::name::{Kind, TimelineId};
use crate::error::{BackupError, ErrorKind};
use crate::progress::Progress;
use backlog::{Backlog, Upload};
use merger::Run;
use object_store::PutPayload;
use raft_kv_client::{Client, ClientError, Error};
use raft_kv_log::archive::encode_segment;
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::api::{Lineage, LogPage, Point, Segment};
use raft_kv_protocol::id::{Incarnation, Index};
use raft_kv_protocol::request::{Request, Status};
use raft_kv_protocol::time::UnixTime;
use serde::Serialize;
use std::cell::RefCell;
use std::convert::Infallible;
use std::fmt;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The pause of a loop that has nothing to do.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The longest pause before a failed request is repeated. A full backup, which costs a node much
/// more, may wait this many times as long.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);
const FULL_RETRY_FACTOR: u32 = 30;

/// How often the archive is checked for deletions and for new timelines.
const WATCH_INTERVAL: Duration = Duration::from_secs(10);

/// How often the archiver asks who the members are.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(2);

/// How long a new cluster may take to get its lineage.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);

/// How long an archiver whose certificate is refused waits for a new one before it exits.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(10);

/// A failure that goes on is reported again after this long.
const FAILURE_INTERVAL: Duration = Duration::from_secs(60);

/// How long an archiver that is told to stop may take to upload the rest.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The settings of an archiver.
#[derive(Clone, Debug)]
pub struct FollowOptions {
    /// The `host:port` of some nodes. The archiver learns those of the others.
    pub addresses: Vec<String>,
    /// How to connect to them. The user needs the role `root`. After a change, such as a renewed
    /// certificate, the archiver connects again.
    pub connect: watch::Receiver<raft_kv_client::ConnectOptions>,
    /// The timeout of one request to the cluster.
    pub timeout: Duration,
    /// The time between full backups. A busy cluster gets them sooner, and an idle one later.
    pub full_interval: Duration,
    /// For how long every moment stays restorable.
    pub retention: Duration,
    /// Gets the time before which the archive has every write, by this machine's clock.
    pub stored_as_of: watch::Sender<Option<UnixTime>>,
}

/// What an archiver reports. `Display` gives a line for its log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// It has found its place in the archive.
    Started {
        /// The timeline that it writes.
        timeline: String,
        /// The state after which it reads the log.
        after: Point,
    },
    /// It has stored a full backup.
    FullBackup {
        /// The state in it.
        point: Point,
        /// Its stored size.
        bytes: u64,
    },
    /// No node has the entries that it needs next.
    Gap {
        /// The last state that it has.
        after: Point,
        /// The state from which it continues.
        resumed: Point,
    },
    /// Retention has deleted objects.
    Pruned {
        /// How many.
        objects: usize,
    },
    /// A request has failed, and will be repeated.
    Failed {
        /// What happened, and what to do.
        message: String,
    },
    /// A request has succeeded after failures.
    Recovered,
    /// It was told to stop, and has stored all that was committed by then.
    Stopped {
        /// The last state in the archive.
        point: Point,
    },
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started { timeline, after } => {
                write!(
                    f,
                    "following the log after revision {} into timeline {timeline}",
                    after.revision
                )
            }
            Self::FullBackup { point, bytes } => {
                write!(f, "stored a full backup of revision {} ({bytes} bytes)", point.revision)
            }
            Self::Gap { after, resumed } => write!(
                f,
                "warning: no node has the log between {} and {} any more; recording the gap, and \
                 taking a full backup",
                describe(*after),
                describe(*resumed)
            ),
            Self::Pruned { objects } => write!(f, "retention has deleted {objects} objects"),
            Self::Failed { message } => write!(f, "warning: retrying, because of: {message}"),
            Self::Recovered => write!(f, "the failed request has succeeded"),
            Self::Stopped { point } => write!(f, "stopped at {}", describe(*point)),
        }
    }
}

/// Why the archiver cannot go on with its timeline.
enum Interruption {
    /// The addresses now lead to another cluster, the archive is no longer as it was, or there are
    /// new credentials.
    Replaced,
    /// The cluster's log does not continue the timeline.
    Forked,
    Fatal(BackupError),
}

/// An archiver at work on one timeline.
struct Follower<'a> {
    archive: &'a Archive,
    options: &'a FollowOptions,
    report: &'a dyn Fn(Event),
    client: Client,
    lineage: Lineage,
    timeline: TimelineId,
    backlog: RefCell<Backlog>,
    /// The name of an object of the newest full backup.
    last_part: RefCell<Option<String>>,
}

impl FollowOptions {
    fn client(&self, addresses: Vec<String>) -> Client {
        Client::new(addresses, self.timeout).with_options(self.connect.borrow().clone())
    }
}

impl Archive {
    /// Archives the cluster until `stop` resolves, and then stores what is left. It retries
    /// failures of the cluster and of the bucket for ever, and continues where the archive ends.
    ///
    /// # Errors
    /// The archive cannot be used at the start, or belongs to another cluster. The cluster refuses
    /// the user. The last changes could not be stored after `stop`.
    pub async fn follow(
        &self,
        options: &FollowOptions,
        stop: impl Future<Output = ()>,
        report: &dyn Fn(Event),
    ) -> Result<(), BackupError> {
        let (mut stop, mut forked) = (pin!(stop), None);
        // Wrong settings should be an error, and not a warning every minute.
        self.bucket.test().await?;
        new_spool_file()?;
        let (mut connect, mut addresses) = (options.connect.clone(), options.addresses.clone());
        loop {
            connect.mark_unchanged();
            let start = retry(report, RETRY_DELAY_MAX, async || {
                Follower::start(self, options, &addresses, report, forked).await
            });
            let follower = tokio::select! {
                follower = start => follower,
                () = &mut stop => return Ok(()),
                Ok(()) = connect.changed() => continue,
            };
            let interruption = match follower {
                Ok(follower) => match follower
                    .run(&mut stop, &mut connect)
                    .await
                    .inspect_err(|_| addresses = follower.client.addresses())
                {
                    Ok(()) => return Ok(()),
                    Err(Interruption::Forked) => {
                        forked = Some(follower.timeline);
                        continue;
                    }
                    Err(interruption) => interruption,
                },
                Err(interruption) => interruption,
            };
            match interruption {
                Interruption::Fatal(error) => {
                    // The nodes may have noticed new certificates sooner.
                    let is_denied = matches!(
                        error.kind,
                        ErrorKind::Cluster(ClientError::Api(Error::Denied { .. }))
                    );
                    let grace = if is_denied { RENEWAL_TIMEOUT } else { Duration::ZERO };
                    if !matches!(timeout(grace, connect.changed()).await, Ok(Ok(()))) {
                        return Err(error);
                    }
                }
                Interruption::Replaced | Interruption::Forked => sleep(RETRY_DELAY_MAX).await,
            }
        }
    }

    /// Claims the archive, and finds the timeline that the cluster's log continues, or else starts
    /// one. That is never `forked`.
    pub(crate) async fn join(
        &self,
        client: &Client,
        forked: Option<TimelineId>,
    ) -> Result<(Lineage, Timeline), BackupError> {
        let lineage = lineage_of(client).await?;
        self.claim(lineage).await?;
        let timelines = self.catalog(Scope::From(None)).await?.timelines;
        let mut objects = timelines.iter().flat_map(Timeline::objects);
        if !self.keys.encrypts() && objects.any(|object| is_encrypted(&object.name)) {
            let message =
                format!("{} is an encrypted archive; give its --recipient", self.bucket.url);
            return Err(ErrorKind::Usage.because(message));
        }
        drop(objects);
        let own = timelines.into_iter();
        let own = own.filter(|it| it.id.cluster == lineage.cluster).max_by_key(|it| it.id);
        let mut id = TimelineId { cluster: lineage.cluster, branch: 1 };
        if let Some(timeline) = own {
            let last = timeline.newest;
            let page = read_page(client, last.index).await?;
            if Some(timeline.id) != forked && !page.contradicts(last) {
                return Ok((lineage, timeline));
            }
            id.branch = timeline.id.branch.saturating_add(1);
        }
        Ok((lineage, Timeline::new(id)))
    }
}

/// Reads a cluster's lineage. A new cluster has none until its first leader has recorded the
/// members' incarnations.
async fn lineage_of(client: &Client) -> Result<Lineage, ClientError> {
    let deadline = Instant::now() + BOOTSTRAP_TIMEOUT;
    loop {
        let lineage = client.log(None).await?.lineage;
        if lineage.cluster != Incarnation::UNKNOWN {
            return Ok(lineage);
        } else if Instant::now() >= deadline {
            return Err(Error::Incomplete.into());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Reads the entries after `index`. A page that is too large for the node counts as absent.
async fn read_page(client: &Client, index: Index) -> Result<LogPage, ClientError> {
    match client.log(Some(index)).await {
        Err(ClientError::Api(Error::TooLarge { .. })) => {
            Ok(LogPage { segment: None, previous_mark: None, ..client.log(None).await? })
        }
        result => result,
    }
}

/// Repeats `attempt` until it succeeds, or fails in a way that will not pass.
async fn retry<T>(
    report: &dyn Fn(Event),
    delay_max: Duration,
    mut attempt: impl AsyncFnMut() -> Result<T, BackupError>,
) -> Result<T, Interruption> {
    let (mut delay, mut reported_at) = (POLL_INTERVAL, None::<Instant>);
    loop {
        let error = match attempt().await {
            Ok(value) => {
                reported_at.inspect(|_| report(Event::Recovered));
                return Ok(value);
            }
            Err(error) => error,
        };
        match &error.kind {
            ErrorKind::Cluster(ClientError::Api(Error::ClusterMismatch { .. })) => {
                return Err(Interruption::Replaced);
            }
            ErrorKind::Usage
            | ErrorKind::Foreign
            | ErrorKind::Unsupported
            | ErrorKind::Cluster(ClientError::Api(
                Error::Auth { .. } | Error::Denied { .. } | Error::Invalid { .. },
            )) => return Err(Interruption::Fatal(error)),
            _ => {}
        }
        if reported_at.is_none_or(|at| at.elapsed() >= FAILURE_INTERVAL) {
            reported_at = Some(Instant::now());
            report(Event::Failed { message: error.to_string() });
        }
        sleep(delay).await;
        delay = delay_max.min(2 * delay);
    }
}

impl<'a> Follower<'a> {
    async fn start(
        archive: &'a Archive,
        options: &'a FollowOptions,
        addresses: &[String],
        report: &'a dyn Fn(Event),
        forked: Option<TimelineId>,
    ) -> Result<Self, BackupError> {
        let client = options.client(addresses.to_vec());
        let (lineage, mut timeline) = archive.join(&client, forked).await?;
        // New recipients need a full backup that they can read.
        let extension = archive.keys.extension();
        timeline
            .fulls
            .retain(|_, full| full.parts.values().all(|it| it.name.ends_with(&extension)));
        let full = timeline.complete_fulls().next_back();
        let last_part = RefCell::new(full.map(|full| full.parts[&full.count].name.clone()));
        let backlog = Backlog::new(&timeline, client.log(None).await?.head, Instant::now());
        report(Event::Started { timeline: timeline.id.to_string(), after: backlog.read() });
        let (timeline, backlog) = (timeline.id, RefCell::new(backlog));
        Ok(Self { archive, options, report, client, lineage, timeline, backlog, last_part })
    }

    async fn run(
        &self,
        stop: impl Future<Output = ()>,
        connect: &mut watch::Receiver<raft_kv_client::ConnectOptions>,
    ) -> Result<(), Interruption> {
        let work = async {
            tokio::try_join!(
                self.read(),
                self.upload(),
                self.make_fulls(),
                self.record(),
                self.watch_archive(),
                self.follow_members()
            )
        };
        let reconnect = async {
            if connect.changed().await.is_err() {
                return pending().await;
            }
            // What has been read is stored first, because the cluster may be lost by now.
            let last = self.backlog.borrow().read().index;
            self.backlog.borrow_mut().flush(last);
            while self.backlog.borrow().uploaded().index < last {
                sleep(POLL_INTERVAL / 4).await;
            }
        };
        let finish = async {
            tokio::select! {
                () = stop => self.finish().await.map_err(Interruption::Fatal),
                () = reconnect => Err(Interruption::Replaced),
            }
        };
        tokio::select! {
            Err(interruption) = work => Err(interruption),
            stopped = finish => stopped,
        }
    }

    /// Waits until the other loops have stored all that is committed now.
    async fn finish(&self) -> Result<(), BackupError> {
        let drain = async {
            // Without a quorum, what has been read is all that there is to store.
            let head = timeout(STOP_TIMEOUT / 4, self.client.log(None)).await;
            let head = head.ok().and_then(Result::ok).filter(|page| page.lineage == self.lineage);
            let last = head.map_or(self.backlog.borrow().read(), |page| page.head);
            self.backlog.borrow_mut().flush(last.index);
            while !self.backlog.borrow().is_restorable(last.index) {
                sleep(POLL_INTERVAL / 4).await;
            }
        };
        timeout(STOP_TIMEOUT, drain).await.map_err(|_| {
            ErrorKind::Storage.because(format!(
                "stopped before the last changes were stored in {}; start the archiver again",
                self.archive.bucket.url
            ))
        })?;
        (self.report)(Event::Stopped { point: self.backlog.borrow().uploaded() });
        Ok(())
    }

    async fn retry<T>(
        &self,
        attempt: impl AsyncFnMut() -> Result<T, BackupError>,
    ) -> Result<T, Interruption> {
        retry(self.report, RETRY_DELAY_MAX, attempt).await
    }

    async fn put(&self, name: &str, bytes: PutPayload) -> Result<(), Interruption> {
        self.retry(async || self.archive.bucket.put(name, bytes.clone()).await).await
    }

    /// Reads the log into the backlog.
    async fn read(&self) -> Result<Infallible, Interruption> {
        loop {
            if self.backlog.borrow().is_full() {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let last = self.backlog.borrow().read();
            let attempt = async || {
                let (asked_at, page) = (wall_time(), self.find_page(last).await);
                // The cluster may be lost, and a restore must find the archive in its final state.
                let flush = |_: &_| self.backlog.borrow_mut().flush(last.index);
                Ok((asked_at, page.inspect_err(flush)?))
            };
            let (asked_at, page) = self.retry(attempt).await?;
            if page.lineage != self.lineage {
                return Err(Interruption::Replaced);
            } else if page.contradicts(last) {
                return Err(Interruption::Forked);
            } else if page.segment.is_none() {
                (self.report)(Event::Gap { after: last, resumed: page.head });
            }
            if self.backlog.borrow_mut().on_page(page, asked_at) {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Reads the entries after `last`. Nodes compact their logs at different times, so all are
    /// asked before the entries count as lost.
    async fn find_page(&self, last: Point) -> Result<LogPage, ClientError> {
        let page = read_page(&self.client, last.index).await?;
        for address in self.client.addresses().iter().filter(|_| page.segment.is_none()) {
            let client = self.options.client(vec![address.clone()]).with_timeout(RETRY_DELAY_MAX);
            let other = read_page(&client, last.index).await;
            if let Some(other) =
                other.ok().filter(|it| it.segment.is_some() && it.lineage == page.lineage)
            {
                return Ok(other);
            }
        }
        Ok(page)
    }

    /// Stores the backlog in order, so that a crash leaves no hole.
    async fn upload(&self) -> Result<Infallible, Interruption> {
        let (mut last_term, mut run) = (None, Run::default());
        loop {
            let upload = self.backlog.borrow_mut().next_upload(Instant::now());
            let term = match &upload {
                Some(Upload::Segment(segment)) => segment.entries.last().map(|entry| entry.term),
                Some(Upload::Marker(Kind::Gap { .. })) => None,
                Some(Upload::Marker(_)) | None => last_term,
            };
            if std::mem::replace(&mut last_term, term) != term
                || (term.is_none() && upload.is_some())
            {
                self.check_timeline().await?;
            }
            match upload {
                None => sleep(POLL_INTERVAL / 4).await,
                Some(Upload::Marker(kind)) => {
                    self.put(&self.timeline.stem(kind), PutPayload::new()).await?;
                    self.backlog.borrow_mut().on_uploaded(0);
                }
                Some(Upload::Segment(segment)) => {
                    let (name, bytes) = self.put_segment(&segment).await?;
                    self.backlog.borrow_mut().on_uploaded(bytes);
                    if let Some(Run { joined, names, .. }) = run.push(segment, name) {
                        self.put_segment(&joined).await?;
                        // What is left over does no harm, and the retention reports a bucket that
                        // forbids deletes.
                        let _ = self.archive.bucket.delete(names.iter()).await;
                    }
                }
            }
        }
    }

    /// Stores a segment, and returns its name and its stored size.
    async fn put_segment(&self, segment: &Segment) -> Result<(String, u64), Interruption> {
        let kind = Kind::Segment { after: segment.after(), end: segment.end };
        let (name, bytes) =
            self.archive.seal(self.timeline.stem(kind), encode_segment(segment)).await;
        let length = bytes.len() as u64;
        self.put(&name, bytes.into()).await?;
        Ok((name, length))
    }

    /// Checks that the cluster's log also continues what other archivers have stored. It may not
    /// after a rollback to a point that this one had not passed, and such a log has a new term.
    async fn check_timeline(&self) -> Result<(), Interruption> {
        let (id, bucket) = (self.timeline, &self.archive.bucket);
        let index = self.backlog.borrow().uploaded().index.0;
        let has_forked = async || {
            let mut later = bucket.list_after(&format!("{id}/log/{index:012}")).await?;
            later.extend(bucket.list_after(&format!("{id}/full/{index:012}")).await?);
            let mut timeline = Timeline::new(id);
            timeline.extend(later, Index(u64::MAX));
            let last = timeline.newest;
            let is_branch = |it: TimelineId| it.cluster == id.cluster && it.branch > id.branch;
            if self.archive.timeline_ids().await?.into_iter().any(is_branch) {
                return Ok(true);
            }
            // An outage of the cluster must not keep its last writes out of the archive.
            if last.index.0 <= index {
                return Ok(false);
            }
            let page = read_page(&self.client, last.index).await;
            Ok(page.is_ok_and(|page| page.lineage == self.lineage && page.contradicts(last)))
        };
        if self.retry(has_forked).await? { Err(Interruption::Forked) } else { Ok(()) }
    }

    /// Notices if the last full backup is deleted. Also shows that this cluster still runs when
    /// another starts a timeline, so that a restore does not take that one for its successor.
    async fn watch_archive(&self) -> Result<Infallible, Interruption> {
        let (bucket, mut known) = (&self.archive.bucket, vec![self.timeline]);
        loop {
            let timelines = self.retry(async || self.archive.timeline_ids().await).await?;
            let time = wall_time();
            if timelines.iter().any(|timeline| !known.contains(timeline))
                && self.is_connected().await
            {
                self.put(&self.timeline.stem(Kind::Alive { time }), PutPayload::new()).await?;
                known.extend(timelines);
            }
            let last_part = self.last_part.borrow().clone();
            if let Some(name) = last_part
                && !self.retry(async || bucket.exists(&name).await).await?
            {
                let message = format!("{name} has been deleted from the archive");
                (self.report)(Event::Failed { message });
                return Err(Interruption::Replaced);
            }
            sleep(WATCH_INTERVAL).await;
        }
    }

    /// Learns the members' addresses, since all that it was given may be replaced in time.
    async fn follow_members(&self) -> Result<Infallible, Interruption> {
        loop {
            if let Ok(Status { configuration, .. }) = self.client.call(Request::Status).await
                && configuration.cluster_incarnation == self.lineage.cluster
            {
                let addresses = configuration.client_addresses().map(|(_, it)| it.to_owned());
                self.client.add_addresses(&Vec::from_iter(addresses));
            }
            sleep(MEMBERS_INTERVAL).await;
        }
    }

    /// Whether the addresses lead to this timeline's cluster, and that has a quorum.
    async fn is_connected(&self) -> bool {
        self.client.log(None).await.is_ok_and(|page| page.lineage == self.lineage)
    }

    /// Makes full backups, and applies the retention after each.
    async fn make_fulls(&self) -> Result<Infallible, Interruption> {
        let Self { archive, client, lineage, timeline, report, options, .. } = self;
        loop {
            if !self.backlog.borrow().is_full_backup_due(options, Instant::now()) {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let download =
                async || archive.download(client, *lineage, *timeline, &Progress::new(false)).await;
            let spool = retry(report, RETRY_DELAY_MAX * FULL_RETRY_FACTOR, download).await?;
            let Saved { point, bytes } = spool.saved;
            // A rollback of the cluster must be noticed before its state enters this timeline.
            self.backlog.borrow_mut().flush(point.index);
            while self.backlog.borrow().uploaded().index < point.index {
                sleep(POLL_INTERVAL / 4).await;
            }
            let mut last_part = None;
            for part in spool.parts() {
                let (name, bytes) = part.map_err(Interruption::Fatal)?;
                self.put(name, bytes).await?;
                last_part = Some(name.to_owned());
            }
            self.last_part.replace(last_part);
            self.backlog.borrow_mut().on_full_backup(spool.saved, Instant::now());
            drop(spool);
            report(Event::FullBackup { point, bytes });
            // A bucket may forbid deletes. That must not stop the backups.
            if let Err(error) = self.apply_retention().await {
                report(Event::Failed { message: error.to_string() });
            }
        }
    }

    async fn apply_retention(&self) -> Result<(), BackupError> {
        let Self { archive, timeline, report, options, .. } = self;
        let (objects, kept) = archive.prune(*timeline, options.retention).await?;
        if objects > 0 {
            report(Event::Pruned { objects });
        }
        match kept {
            Some(kept) => archive.free_versions(*timeline, kept).await,
            None => Ok(()),
        }
    }

    /// Tells the cluster how far the archive reaches.
    async fn record(&self) -> Result<Infallible, Interruption> {
        loop {
            self.options.stored_as_of.send_replace(self.backlog.borrow().stored_as_of());
            let record = self.backlog.borrow_mut().next_record(Instant::now());
            // The record must not reach a cluster that has replaced this one. Its failure is no
            // reason to repeat it, because the next one will be more recent.
            if let Some(record) = record
                && self.is_connected().await
            {
                let _ = self.client.record_backup(record).await;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
