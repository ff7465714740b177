//! One history: that of the nodes and, before it, that of the cluster's archive.

use super::error::CliError;
use super::furthest::{Furthest, compacted_at};
use super::output::warn;
use super::shared::{ArchiveArgs, EXIT_OTHER};
use super::survey::Survey;
use clap::Args;
use raft_kv_admin::plan::{Goal, Planner, Selection, Step};
use raft_kv_backup::archive::{Archive, Changes};
use raft_kv_backup::{ErrorKind, Progress};
use raft_kv_client::{Client, ClientError, Error, KeyRange};
use raft_kv_net::clock::{format_time, wall_time};
use raft_kv_protocol::api::{ChangePage, ChangeQuery, Lineage, Moment, Range, RangeResult, Read};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{Reply, Request, Response, Status, TxnLimits};
use raft_kv_protocol::text::shell;
use raft_kv_protocol::time::UnixTime;
use raft_kv_store::{Store, WorkBudget};

/// The step that the progress line names.
pub(super) const READING: &str = "Reading revisions";

/// The memory for one part of a plan.
const PART_BYTES_MAX: usize = 256 << 20;

const HEADING: &str = "Archive options";

/// The flags that say where the history goes on.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct SourceArgs {
    /// Read what the nodes no longer have from this archive [default: their --archive]
    #[arg(long, value_name = "URL", help_heading = HEADING)]
    from: Option<String>,
    /// Read no archive
    #[arg(long, conflicts_with_all = ["from", "timeline"], help_heading = HEADING)]
    no_archive: bool,
    /// Read only the archive, which may be that of an unrelated cluster
    #[arg(long, requires = "from", help_heading = HEADING)]
    other_cluster: bool,
    #[command(flatten)]
    archive: ArchiveArgs,
}

impl SourceArgs {
    /// The flags that select the same past. `flag` formats one with a value.
    pub(super) fn flags(&self, flag: impl Fn(&str, &[u8]) -> String) -> String {
        let named = [("from", &self.from), ("timeline", &self.archive.timeline)].into_iter();
        let named = named.filter_map(|(name, value)| Some(flag(name, value.as_ref()?.as_bytes())));
        named.chain(self.other_cluster.then(|| " --other-cluster".to_owned())).collect()
    }

    /// Whether the operator has chosen a past that need not be this cluster's. Its revisions are
    /// never mixed with those of the nodes.
    pub(super) fn is_foreign(&self) -> bool {
        self.other_cluster || self.archive.timeline.is_some()
    }
}

/// Reads the past from wherever it is. Where that ends, a read fails with [`Error::Compacted`].
pub(super) struct Past<'a> {
    client: &'a Client,
    pub(super) nodes: Furthest<'a>,
    pub(super) progress: Progress,
    pub(super) args: SourceArgs,
    /// The archive and its URL, once it is needed.
    archive: Option<(String, Archive, Changes)>,
    /// Why the archive that the nodes name cannot be read.
    obstacle: Option<String>,
    /// The state of the last moment that was resolved, if it comes from the archive.
    state: Option<Store>,
    /// The times that were resolved, and their revisions.
    pub(super) times: Vec<(UnixTime, Revision)>,
}

impl<'a> Past<'a> {
    pub(super) fn new(client: &'a Client, args: SourceArgs, progress: Progress) -> Self {
        let nodes = Furthest::new(client);
        let (archive, obstacle, state, times) = Default::default();
        Self { client, nodes, progress, args, archive, obstacle, state, times }
    }

    /// Lets a command that writes nothing read `--from` although the cluster is lost.
    pub(super) async fn tolerate_outage(&mut self, keys: &KeyRange) {
        let probe = Read::Changes(ChangeQuery::resolving(keys, Moment::Revision(Revision(1))));
        if self.args.from.is_some()
            && !self.args.other_cluster
            && let Err(failure) = self.client.request(probe.into()).await
            && !matches!(&failure, ClientError::Api(error) if !error.is_retriable())
        {
            warn(&format!("reading only the archive, because of the cluster: {failure}"));
            self.args.other_cluster = true;
        }
    }

    /// Reads a page. Only a query that starts at a revision goes on into the archive.
    pub(super) async fn changes(&mut self, mut query: ChangeQuery) -> Result<ChangePage, CliError> {
        let mut oldest = None;
        if !self.args.is_foreign() {
            match self.nodes.read(Read::Changes(query.clone()), |_| None).await {
                Ok(page) => return Ok(page),
                Err(failure) => oldest = Some(compacted_at(&failure).ok_or(failure)?),
            }
        }
        if let Some(Moment::Revision(since)) = query.since {
            self.open_archive(query.since.filter(|_| since > Revision(1))).await?;
            if let Some((_, _, changes)) = &mut self.archive {
                if oldest.is_some() && query.until.is_none() {
                    let keys = query.keys.clone();
                    let probe = Range { count_only: true, skip_count: true, ..Range::new(keys) };
                    let now: RangeResult = self.client.call(Read::Range(probe)).await?;
                    query.until = Some(now.revision);
                }
                let page = changes.page(since, &query, &self.progress).await;
                changes.warnings.drain(..).for_each(|warning| warn(&warning));
                match page? {
                    Ok(page) => return Ok(page),
                    Err(gap) => oldest = oldest.into_iter().chain(gap.end).min(),
                }
            }
        }
        let ends = "the archive's timeline ends before that; raft-kv inspect shows what it has";
        Err(oldest.map_or(refusal(ends.to_owned()), |compact_revision| {
            ClientError::Api(Error::Compacted { compact_revision }).into()
        }))
    }

    /// The revision of `moment`, and never merely the nearest one.
    pub(super) async fn resolve(
        &mut self,
        keys: &KeyRange,
        moment: Moment,
    ) -> Result<Revision, CliError> {
        let revision = self.look_up(keys, moment).await?;
        if let Moment::Time(time) = moment {
            self.times.push((time, revision));
        }
        Ok(revision)
    }

    /// The revision and the time of the state that has come from the archive, if one has.
    pub(super) fn origin(&self) -> Option<(Revision, UnixTime)> {
        let store = self.state.as_ref()?;
        Some((store.revision(), store.time_of(store.revision()).known()?))
    }

    async fn look_up(&mut self, keys: &KeyRange, moment: Moment) -> Result<Revision, CliError> {
        let read = |moment| Read::Changes(ChangeQuery::resolving(keys, moment));
        let exact = |page: ChangePage| {
            let time =
                if let Moment::Time(time) = moment { format_time(time) } else { String::new() };
            let advise = |reason| refusal(format!("{time}: {reason}; give a revision instead"));
            moment.exact(&page, wall_time()).map_err(advise)
        };
        self.state = None;
        if !self.args.is_foreign() {
            match self.nodes.read(read(moment), |_| None).await {
                Err(failure) if compacted_at(&failure).is_some() => {}
                page => return exact(page?),
            }
        }
        self.open_archive(Some(moment)).await?;
        if let Some((_, archive, changes)) = &self.archive {
            match archive.restore(Some(&changes.timeline()), Some(moment), &self.progress).await {
                // The history in a later full backup may still reach a revision.
                Err(error)
                    if error.kind == ErrorKind::NotRestorable
                        && matches!(moment, Moment::Revision(_))
                        && !self.args.is_foreign() => {}
                restored => {
                    let store = self.state.insert(restored?.snapshot.store);
                    let page = read_state(store, &read(Moment::Revision(store.revision())))?;
                    return exact(page.try_into().map_err(ClientError::Api)?);
                }
            }
        }
        let page = self.changes(ChangeQuery::resolving(keys, moment)).await;
        exact(page.map_err(|error| self.explain(error))?)
    }

    /// The goal of a revert to `moment`.
    pub(super) async fn back_to(
        &mut self,
        keys: &KeyRange,
        moment: Moment,
    ) -> Result<Goal, CliError> {
        let to = self.resolve(keys, moment).await?;
        Ok(if self.state.is_some() { Goal::RevertToState(to) } else { Goal::Revert(to) })
    }

    /// Makes a plan, and passes each of its parts to `visit`. Returns the finished planner.
    pub(super) async fn plan(
        &mut self,
        selection: Selection,
        limits: TxnLimits,
        mut visit: impl FnMut(Vec<Step>) -> Result<(), CliError>,
    ) -> Result<Planner, CliError> {
        let state = self.state.take().filter(|_| matches!(selection.goal, Goal::RevertToState(_)));
        let first = selection.goal.since();
        let mut planner = Planner::new(selection, limits, PART_BYTES_MAX);
        while let Some(read) = planner.next_read() {
            let response = match (read, &state) {
                (Read::Changes(query), _) => {
                    let page = self.changes(query).await.map_err(|error| self.explain(error))?;
                    self.show_progress(first, &page);
                    Ok(Reply::Changes(Box::new(page)))
                }
                (read @ Read::Range(Range { revision: Some(_), .. }), Some(store)) => {
                    Ok(read_state(store, &read)?)
                }
                (read, _) => respond(self.client, read.into()).await?,
            };
            let part = planner.on_response(response).map_err(ClientError::Api)?;
            if !part.is_empty() {
                self.progress.erase();
                visit(part)?;
            }
        }
        self.progress.erase();
        Ok(planner)
    }

    /// Reports how far `page` is, in a read of the changes after `first`.
    pub(super) fn show_progress(&self, first: Revision, page: &ChangePage) {
        let [done, total] = [page.since, page.until].map(|it| it.0.saturating_sub(first.0));
        self.progress.items(READING, done, total);
    }

    /// Why the history ends, and where to find more.
    pub(super) fn advice(&self) -> String {
        match (&self.archive, &self.obstacle) {
            (Some((url, ..)), _) => format!(
                "this cluster's timeline in the archive reaches no further; for the changes before \
                 a restore, add --timeline with a name from raft-kv inspect {url}"
            ),
            (_, Some(obstacle)) => format!("the nodes' archive may have more, but {obstacle}"),
            _ => {
                "the nodes that respond no longer have the rest, or show it only to users who may \
                  write these keys; an archive as --from URL may have it"
                    .to_owned()
            }
        }
    }

    /// Adds that advice to the error of a read that was too old.
    pub(super) fn explain(&self, error: CliError) -> CliError {
        let Some(oldest) = starts_at(&error) else { return error };
        let message = format!("the history starts later, at revision {oldest}; {}", self.advice());
        CliError::Other { code: "compacted", message, exit_code: EXIT_OTHER }
    }

    /// Opens the archive, if there is one. `moment` selects among another cluster's timelines.
    async fn open_archive(&mut self, moment: Option<Moment>) -> Result<(), CliError> {
        if self.archive.is_some() || self.args.no_archive {
            return Ok(());
        }
        let url = match &self.args.from {
            None => named_archive(self.client).await,
            url => url.clone(),
        };
        let Some(url) = url else {
            let usage = CliError::usage("the nodes name no archive; give one as --from URL");
            return if self.args.is_foreign() { Err(usage) } else { Ok(()) };
        };
        let opened = async {
            let (archive, mut name) =
                (self.args.archive.open(&url)?, self.args.archive.timeline.clone());
            if !self.args.other_cluster {
                let Status { configuration, first_cluster, .. } =
                    self.client.call(Request::Status).await?;
                let lineage = Lineage { cluster: configuration.cluster_incarnation, first_cluster };
                name = Some(archive.timeline_for(lineage, name.as_deref()).await?);
            }
            let mut changes = archive.changes(name.as_deref(), moment).await?;
            changes.warnings.drain(..).for_each(|warning| warn(&warning));
            if self.args.is_foreign() {
                let (name, end) = (changes.timeline(), changes.end());
                warn(&format!("timeline {name} need not be this cluster's, and ends at {end}"));
            }
            Ok((shell::word(&url), archive, changes))
        };
        match opened.await {
            Ok(archive) => self.archive = Some(archive),
            Err(error) => self.do_without_archive(error)?,
        }
        Ok(())
    }

    /// Goes on after an `error` of the archive, unless the operator has asked for that archive. One
    /// who lacks its credentials can still read what the nodes have.
    pub(super) fn do_without_archive(&mut self, error: CliError) -> Result<(), CliError> {
        let is_optional = self.args.from.is_none() && !self.args.is_foreign();
        match error {
            CliError::Other { message, .. } if is_optional && !self.args.no_archive => {
                (self.archive, self.obstacle, self.args.no_archive) = (None, Some(message), true);
                Ok(())
            }
            error => Err(error),
        }
    }

    /// Returns why the archive was given up, if it was, and tries it again at the next read.
    pub(super) fn take_obstacle(&mut self) -> Option<String> {
        self.obstacle.take().inspect(|_| self.args.no_archive = false)
    }
}

/// Where the history starts, if `error` says that a read was too old.
pub(super) fn starts_at(error: &CliError) -> Option<Revision> {
    if let CliError::Request(failure) = error { compacted_at(failure) } else { None }
}

/// Sends a request of a state machine, which handles the cluster's errors by itself.
pub(super) async fn respond(client: &Client, request: Request) -> Result<Response, ClientError> {
    match client.request(request).await {
        Err(ClientError::Api(error)) => Ok(Err(error)),
        result => result.map(Ok),
    }
}

pub(super) fn refusal(message: String) -> CliError {
    CliError::Other { code: "not_restorable", message, exit_code: EXIT_OTHER }
}

fn read_state(store: &Store, read: &Read) -> Result<Reply, CliError> {
    WorkBudget::unlimited(|budget| store.read(read, &Limits::default(), budget)).map_err(|_| {
        let message = "a value cannot be read from the temporary file; check TMPDIR".to_owned();
        CliError::Other { code: "io", message, exit_code: EXIT_OTHER }
    })
}

/// The `--archive` of any node.
async fn named_archive(client: &Client) -> Option<String> {
    let survey = Survey::open(&client.addresses(), client.options(), client.timeout()).await;
    for mut contact in survey.ok()?.nodes.into_iter().filter_map(|node| node.result.ok()) {
        if let Ok((diagnostics, _)) = contact.monitor.diagnostics().await
            && diagnostics.settings.archive.is_some()
        {
            return diagnostics.settings.archive;
        }
    }
    None
}
