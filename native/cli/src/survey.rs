//! Connects to every node of a cluster, for the commands that ask each node about itself.
//!
//! Each member is tried on all its [`routes`] at once. None of this needs a quorum.

use super::error::CliError;
use super::lease::is_denied;
use super::settings::USE_NODE;
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use raft_kv_admin::health::{Failure, Fault, Health, Level, NODES_MAX, Observer};
use raft_kv_admin::routes;
use raft_kv_client::{ClientError, ConnectOptions, Monitor};
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClusterId, NodeId};
use raft_kv_protocol::raft::{Hold, RoleName};
use raft_kv_protocol::request::Status;
use raft_kv_protocol::telemetry::bundle::{ClockOffset, Diagnostics};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Timeout per node. A healthy node responds within milliseconds.
pub(super) const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// The head start of a direct connection over a relayed one, as in RFC 8305 §5.
const RELAY_DELAY: Duration = Duration::from_millis(250);

/// The pause between two looks at a cluster whose health is not settled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The members, and any other node that has responded, sorted by ID.
pub(super) struct Survey {
    pub(super) nodes: Vec<Node>,
    /// The members that do not respond, but seem to run. Set by [`Survey::judge`].
    pub(super) silent: Vec<NodeId>,
}

pub(super) struct Node {
    /// If no node has responded, the 1-based position in the address list.
    pub(super) id: NodeId,
    pub(super) address: String,
    pub(super) result: Result<Contact, ClientError>,
}

/// A node that has responded.
pub(super) struct Contact {
    pub(super) monitor: Monitor,
    pub(super) status: Status,
    /// Set by [`Survey::judge`].
    pub(super) diagnostics: Option<(Diagnostics, ClockOffset)>,
    /// Whether the node has refused those, because the certificate names no user.
    is_denied: bool,
}

/// One way to reach a node.
enum Route {
    /// An address of `--cluster`, with its 1-based position.
    Listed(NodeId),
    /// A member's own address.
    Direct(NodeId),
    /// The address of a node that relays to this member.
    Relayed(NodeId),
}

impl Survey {
    /// Connects to `addresses`, and to all members that those nodes know. Fails if the listed nodes
    /// belong to different clusters, or if all refuse the credentials.
    pub(super) async fn open(
        addresses: &[String],
        options: &ConnectOptions,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let attempt = |route, address| attempt(route, address, options, timeout.min(NODE_TIMEOUT));
        let listed = (1..).map(NodeId).map(Route::Listed).zip(addresses.iter().cloned());
        let mut attempts: FuturesUnordered<_> = listed.map(|(it, at)| attempt(it, at)).collect();
        let mut search = Search::default();
        let (mut listed_left, mut results) = (addresses.len(), Vec::new());
        while let Some((route, address, result)) = attempts.next().await {
            listed_left -= usize::from(matches!(route, Route::Listed(_)));
            let may_dial =
                |own: &str| options.may_dial_members() && !addresses.iter().any(|it| it == own);
            // A held node may belong to a cluster that has been replaced, so the others come first.
            let is_stopped = result.as_ref().is_ok_and(Contact::is_stopped);
            results.insert(if is_stopped { results.len() } else { 0 }, (route, address, result));
            let count = if listed_left == 0 { results.len() } else { usize::from(!is_stopped) };
            for (route, address, result) in results.drain(..count) {
                let further = search.add(&route, address, result, &may_dial)?;
                attempts.extend(further.into_iter().map(|(it, at)| attempt(it, at)));
            }
            if listed_left == 0 && search.members.keys().all(|id| search.found.contains_key(id)) {
                break;
            }
        }
        search.finish()
    }

    /// The connections to the nodes that have responded.
    fn contacts(&self) -> impl Iterator<Item = &Contact> {
        self.nodes.iter().filter_map(|node| node.result.as_ref().ok())
    }

    /// The leader. If several nodes claim to be, the one with the highest term.
    pub(super) fn leader(&self) -> Option<&Status> {
        let statuses = self.contacts().map(|contact| &contact.status);
        statuses.filter(|status| status.role == RoleName::Leader).max_by_key(|status| status.term)
    }

    /// The most up-to-date status: the leader's, or else the one with the highest commit index.
    pub(super) fn most_recent(&self) -> Option<&Status> {
        most_recent(self.contacts())
    }

    /// The nodes that have not responded.
    pub(super) fn down(&self) -> Vec<NodeId> {
        self.nodes.iter().filter(|node| node.result.is_err()).map(|node| node.id).collect()
    }

    /// How many entries a node's log lags behind the most up-to-date node.
    pub(super) fn lag(&self, id: NodeId) -> Option<u64> {
        let last = self.contacts().find(|it| it.status.node == id)?.status.last_index;
        Some(self.most_recent()?.last_index.0.saturating_sub(last.0))
    }

    /// Fails if no node has responded. Prefers a rejection to a network error.
    pub(super) fn require_response(&self) -> Result<(), CliError> {
        let failures = self.nodes.iter().filter_map(|node| node.result.as_ref().err());
        let failure = failures.max_by_key(|failure| matches!(failure, ClientError::Api(_)));
        let failure = failure.filter(|_| self.contacts().next().is_none());
        failure.map_or(Ok(()), |failure| Err(failure.clone().into()))
    }

    /// Judges the cluster's health. One look cannot tell an election or a commit that is in flight
    /// from one that is stuck, so it may watch the nodes for up to `timeout`.
    pub(super) async fn judge(&mut self, timeout: Duration) -> Health {
        let contacts = self.nodes.iter_mut().filter_map(|node| node.result.as_mut().ok());
        join_all(contacts.map(Contact::diagnose)).await;
        let (mut observer, start) = (Observer::default(), Instant::now());
        loop {
            let observed_at = Instant::now();
            self.nodes.iter().for_each(|node| node.report_to(&mut observer));
            let is_late = observed_at - start >= timeout;
            if is_late {
                observer.time_out();
            }
            let state = observer.state();
            let members = state.iter().flat_map(|state| &state.members);
            self.silent =
                members.filter(|it| it.fault == Some(Fault::Unknown)).map(|it| it.id).collect();
            let Some(health) = state.as_ref().and_then(|it| Health::of(it, wall_time())) else {
                return Health::unknown("Health unknown", "No member of a cluster has responded.");
            };
            let mut contacts = self.nodes.iter().filter_map(|node| node.result.as_ref().ok());
            if health.level == Level::Unknown && contacts.any(|contact| contact.is_denied) {
                let text = format!("The certificate names no user; add that user, or {USE_NODE}.");
                return Health::unknown("Health unknown", &text);
            }
            if is_late || health.level == Level::Critical || state.is_some_and(|it| it.is_settled) {
                return health;
            }
            sleep(POLL_INTERVAL).await;
            join_all(self.nodes.iter_mut().map(Node::refresh)).await;
            observer.advance(observed_at.elapsed());
        }
    }
}

impl Node {
    fn report_to(&self, observer: &mut Observer) {
        match &self.result {
            Ok(Contact { status, diagnostics, .. }) => {
                observer.add(status.clone());
                observer.set_diagnostics(self.id, diagnostics.clone());
            }
            Err(error) => observer.disconnect(self.id, Some(failure(error))),
        }
    }

    async fn refresh(&mut self) {
        let Ok(contact) = &mut self.result else { return };
        match contact.monitor.status().await {
            Ok(status) => {
                contact.status = status;
                contact.diagnose().await;
            }
            Err(error) => self.result = Err(error),
        }
    }
}

impl Contact {
    fn is_stopped(&self) -> bool {
        self.status.hold().is_some_and(Hold::stops)
    }

    async fn diagnose(&mut self) {
        let diagnostics = self.monitor.diagnostics().await;
        self.is_denied = diagnostics.as_ref().is_err_and(is_denied);
        self.diagnostics = diagnostics.ok();
    }
}

fn failure(error: &ClientError) -> Failure {
    match error {
        ClientError::Api(_) => Failure::Refused(error.code().to_owned()),
        _ => Failure::Unreachable(error.reason()),
    }
}

async fn attempt(
    route: Route,
    address: String,
    options: &ConnectOptions,
    timeout: Duration,
) -> (Route, String, Result<Contact, ClientError>) {
    let relay_to = if let Route::Relayed(to) = route { Some(to) } else { None };
    if relay_to.is_some() {
        sleep(RELAY_DELAY).await;
    }
    let contact = async {
        let mut monitor = Monitor::open(&address, relay_to, options, timeout).await?;
        Ok(Contact {
            status: monitor.status().await?,
            monitor,
            diagnostics: None,
            is_denied: false,
        })
    };
    let result = contact.await;
    (route, address, result)
}

fn most_recent<'a>(contacts: impl Iterator<Item = &'a Contact>) -> Option<&'a Status> {
    contacts.map(|contact| &contact.status).max_by_key(|status| {
        let led_term = (status.role == RoleName::Leader).then_some(status.term);
        (led_term, status.hold().is_none(), status.commit_index, status.term)
    })
}

/// What the attempts have found so far.
#[derive(Default)]
struct Search {
    cluster: Option<ClusterId>,
    /// The client address of every member that any node has named.
    members: BTreeMap<NodeId, String>,
    /// The nodes that have responded, each with its address.
    found: BTreeMap<NodeId, (String, Contact)>,
    /// The failures of the listed addresses.
    listed: Vec<Node>,
    /// The failures of each member's routes, with whether that was relayed.
    failures: BTreeMap<NodeId, Vec<(bool, ClientError)>>,
}

impl Search {
    /// Takes the result of an attempt, and returns the routes that it has revealed.
    fn add(
        &mut self,
        route: &Route,
        address: String,
        mut result: Result<Contact, ClientError>,
        may_dial: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<(Route, String)>, ClientError> {
        let is_stopped = result.as_ref().is_ok_and(Contact::is_stopped);
        if let Ok(Contact { monitor, .. }) = &result {
            let have = monitor.welcome.cluster;
            let want = *self.cluster.get_or_insert(have);
            if have != want {
                let mismatch = ClientError::Api(Error::ClusterMismatch { have, want });
                if is_stopped {
                    result = Err(Error::Held.into());
                } else if matches!(route, Route::Listed(_)) {
                    return Err(mismatch);
                } else {
                    // Behind a tunnel, a member's address can lead to another cluster.
                    result = Err(mismatch);
                }
            }
        }
        let contact = match (result, route) {
            (Ok(contact), _) => contact,
            (result @ Err(_), &Route::Listed(id)) => {
                self.listed.push(Node { id, address, result });
                return Ok(Vec::new());
            }
            (Err(error), &(Route::Direct(id) | Route::Relayed(id))) => {
                let is_relayed = matches!(route, Route::Relayed(_));
                self.failures.entry(id).or_default().push((is_relayed, error));
                return Ok(Vec::new());
            }
        };
        let (id, is_relayed) = (contact.status.node, matches!(route, Route::Relayed(_)));
        let mut further = Vec::new();
        for (member, own) in contact.status.configuration.client_addresses().take(NODES_MAX) {
            let is_missing = member != id && !self.found.contains_key(&member);
            let is_new = self.members.len() < NODES_MAX && !self.members.contains_key(&member);
            if is_new {
                self.members.insert(member, own.to_owned());
            }
            let is_new_entry = !is_relayed && !self.found.contains_key(&id);
            for way in routes::to_member(own, &address, is_new && may_dial(own)) {
                let route = if way.is_entry { Route::Relayed } else { Route::Direct }(member);
                further.extend(
                    (is_missing && (is_new_entry || !way.is_entry)).then_some((route, way.address)),
                );
            }
        }
        let address = self.members.get(&id).filter(|_| is_relayed).cloned().unwrap_or(address);
        self.found.entry(id).or_insert((address, contact));
        Ok(further)
    }

    fn finish(mut self) -> Result<Survey, ClientError> {
        let reference = most_recent(self.found.values().map(|(_, contact)| contact));
        let mut errors = self.listed.iter().filter_map(|node| node.result.as_ref().err());
        let denial = errors.find(|it| matches!(it, ClientError::Api(Error::Auth { .. })));
        if let Some(denial) = denial.filter(|_| reference.is_none()) {
            return Err(denial.clone());
        }
        let has_members = reference.is_some_and(|it| !it.configuration.members.is_empty());
        let members = reference.into_iter().flat_map(|it| it.configuration.client_addresses());
        let mut nodes = Vec::new();
        for (id, address) in members.filter(|(id, _)| !self.found.contains_key(id)) {
            let listed = self.listed.iter().filter(|node| node.address == address);
            let listed = listed.filter_map(|node| node.result.as_ref().err()).cloned();
            let other_node = || ClientError::Unreachable {
                address: address.to_owned(),
                reason: "another node has its address".to_owned(),
            };
            let failures = self.failures.remove(&id).into_iter().flatten();
            let telling =
                failures.max_by_key(|(relayed, error)| routes::rank(*relayed, &failure(error)));
            let errors = listed.chain(telling.map(|(_, error)| error));
            let error = errors.max_by_key(|error| matches!(error, ClientError::Api(_)));
            let result = Err(error.unwrap_or_else(other_node));
            nodes.push(Node { id, address: address.to_owned(), result });
        }
        // A listed address that is not a member's may be an alias, and every member has been tried.
        if !has_members {
            nodes = self.listed;
        }
        let found = self.found.into_iter();
        nodes.extend(found.map(|(id, (address, it))| Node { id, address, result: Ok(it) }));
        nodes.sort_by_key(|node| (node.id, node.result.is_err()));
        nodes.dedup_by_key(|node| node.id);
        Ok(Survey { nodes, silent: Vec::new() })
    }
}
