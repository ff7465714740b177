//! Follows a running cluster: streams each member's status reports, and polls its diagnostics, its
//! history, its log and its load.

use super::connection::{Connection, Event, LoginState, Pool};
use super::model::format;
use super::model::logs::LogSampler;
use super::model::node_history::NodeHistories;
use super::model::top::Top;
use super::seed::Seed;
use super::traffic::Traffic;
use crate::browser::dom;
use raft_kv_admin::health::{Failure, Health, Observer, capitalize};
use raft_kv_admin::routes::NO_RESPONSE;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::{Reply, Request};
use raft_kv_protocol::telemetry::bundle::{ClockOffset, Diagnostics};
use raft_kv_protocol::time::{Instant, UnixTime};
use raft_kv_protocol::wire::Frame;
use std::rc::Rc;
use std::time::Duration;
use web_sys::js_sys::Date;

/// The time between two polls: the interval of a history's samples.
const POLL_INTERVAL_MS: f64 = 1_000.0;

/// After this long without a report, the connections to a member are opened anew. A relay on the
/// way may be the cause.
const SILENCE_MAX_MS: f64 = 5_000.0;

/// The resolution of the browser's wall clock.
const CLOCK_RESOLUTION: Duration = Duration::from_millis(1);

/// The connections to a cluster, and what they have delivered.
pub(super) struct Feed {
    /// The credentials and addresses, which the key browser shares.
    pub(super) pool: Pool,
    /// The nodes' statuses and diagnostics.
    pub(super) observer: Observer,
    /// The nodes' histories.
    pub(super) history: NodeHistories,
    /// The nodes' load. It is polled only while this is set.
    pub(super) top: Option<Top>,
    /// The ends of the nodes' logs.
    pub(super) logs: LogSampler,
    /// The messages for the stage.
    pub(super) traffic: Traffic,
    /// Asks any node for the members, while none of them reports.
    discovery: Option<Connection>,
    /// The node that the discovery has asked for its diagnostics, and when.
    discovery_poll: Option<(NodeId, Instant)>,
    endpoints: Vec<Endpoint>,
    on_event: Rc<dyn Fn(FeedEvent)>,
    advanced_ms: f64,
    polled_ms: f64,
}

/// An event of one connection. The feed's owner passes it to [`Feed::handle`].
pub(super) struct FeedEvent {
    /// `None` for the discovery.
    source: Option<(NodeId, Channel)>,
    event: Event,
}

/// A node accepts no requests on a connection that streams reports, so each needs two.
#[derive(Clone, Copy)]
enum Channel {
    Reports,
    Queries,
}

struct Endpoint {
    node: NodeId,
    address: String,
    reports: Connection,
    queries: Connection,
    /// When the last report arrived, while their connection is open.
    reported_ms: Option<f64>,
    poll: Poll,
}

/// What the page should draw at once, after an event.
pub(super) enum Change {
    Nothing,
    Logs,
    Everything,
}

#[derive(Clone, Copy)]
enum Poll {
    Disconnected,
    Idle,
    SentAt(Instant),
}

/// The browser's wall clock, as the time since 1970.
pub(super) fn wall_time() -> Instant {
    Instant((Date::now() * 1_000.0) as u64)
}

impl Feed {
    /// Connects to `seed`.
    pub(super) fn new(seed: Seed, on_event: Rc<dyn Fn(FeedEvent)>) -> Self {
        let mut feed = Self {
            pool: Pool::new(seed),
            observer: Observer::default(),
            history: NodeHistories::default(),
            top: None,
            logs: LogSampler::default(),
            traffic: Traffic::default(),
            discovery: None,
            discovery_poll: None,
            endpoints: Vec::new(),
            on_event,
            advanced_ms: dom::now_ms(),
            polled_ms: 0.0,
        };
        feed.follow_members();
        feed
    }

    /// Handles a connection's event.
    pub(super) fn handle(&mut self, FeedEvent { source, event }: FeedEvent) -> Change {
        self.advance();
        let Some((node, channel)) = source else {
            self.on_discovery_event(event);
            return Change::Everything;
        };
        let Some(endpoint) = self.endpoints.iter_mut().find(|it| it.node == node) else {
            return Change::Nothing;
        };
        let received_at = wall_time() + CLOCK_RESOLUTION;
        match (channel, event, endpoint.poll) {
            (Channel::Reports, Event::Opened { .. }, _) => {
                endpoint.reported_ms = Some(self.advanced_ms);
                endpoint.reports.send(&Frame::Observe);
            }
            (Channel::Reports, Event::Frame(Frame::StatusReport(report)), _) => {
                endpoint.reported_ms = Some(self.advanced_ms);
                self.traffic.add(self.advanced_ms, &report);
                self.observer.add(report.status);
            }
            (Channel::Reports, Event::Closed { .. }, _) => {
                endpoint.reported_ms = None;
                self.observer.disconnect(node, endpoint.reports.failure());
                return Change::Everything;
            }
            (Channel::Queries, Event::Opened { .. }, _) => endpoint.poll(&self.history),
            (_, Event::Frame(Frame::Diagnostics(diagnostics)), Poll::SentAt(sent_at)) => {
                self.set_diagnostics(node, *diagnostics, sent_at);
            }
            (_, Event::Frame(Frame::History(update)), Poll::SentAt(sent_at)) => {
                let is_first = self.history.cursor(node).is_none();
                self.history.add(node, *update, sent_at..=received_at);
                match self.top {
                    Some(_) => endpoint.queries.send(&Frame::GetLoad),
                    None => endpoint.poll = Poll::Idle,
                }
                return if is_first { Change::Everything } else { Change::Nothing };
            }
            (_, Event::Frame(Frame::Load(result)), _) => {
                endpoint.poll = Poll::Idle;
                if let Some(top) = &mut self.top {
                    top.add(node, received_at, result);
                }
            }
            (_, Event::Frame(Frame::Response { response, .. }), _) => {
                let excerpt =
                    if let Ok(Reply::LogExcerpt(it)) = response { Some(*it) } else { None };
                if self.logs.add(node, excerpt) {
                    return Change::Logs;
                }
            }
            // This repeats with each attempt to reach a dead node.
            (Channel::Queries, Event::Closed { .. }, Poll::Disconnected) => {}
            (Channel::Queries, Event::Closed { .. }, _) => {
                self.logs.add(node, None);
                endpoint.poll = Poll::Disconnected;
                self.observer.set_diagnostics(node, None);
            }
            (_, Event::Frame(_), _) => {}
        }
        Change::Nothing
    }

    fn on_discovery_event(&mut self, event: Event) {
        match event {
            Event::Opened { .. } => self.ask_for_members(),
            Event::Frame(Frame::Response { response: Ok(Reply::Status(status)), .. }) => {
                // A node without a cluster gets no endpoint, but its settings name the archive.
                if status.configuration.members.is_empty() {
                    self.discovery_poll = Some((status.node, wall_time()));
                    self.discovery.iter().for_each(|it| it.send(&Frame::GetDiagnostics));
                }
                self.observer.add(*status);
            }
            Event::Frame(Frame::Diagnostics(diagnostics)) => {
                if let Some((node, sent_at)) = self.discovery_poll.take() {
                    self.set_diagnostics(node, *diagnostics, sent_at);
                }
            }
            Event::Frame(_) | Event::Closed { .. } => {}
        }
    }

    fn set_diagnostics(&mut self, node: NodeId, diagnostics: Diagnostics, sent_at: Instant) {
        let round_trip = UnixTime(sent_at.0)..UnixTime((wall_time() + CLOCK_RESOLUTION).0);
        let clock = ClockOffset::measure(diagnostics.now, round_trip);
        self.observer.set_diagnostics(node, Some((diagnostics, clock)));
    }

    fn ask_for_members(&self) {
        // A node that is slow to respond must not get the same ID twice.
        let request = Frame::Request { id: self.advanced_ms.to_bits(), request: Request::Status };
        self.discovery.iter().for_each(|discovery| discovery.send(&request));
    }

    /// Follows membership changes and polls the members. Call it several times per second.
    pub(super) fn tick(&mut self) {
        self.advance();
        self.follow_members();
        // The next user must not see the keys of this one.
        if self.pool.login_state() != LoginState::Accepted {
            self.logs.excerpts.clear();
            self.top.iter_mut().for_each(|top| *top = Top::default());
        }
        if self.advanced_ms - self.polled_ms < POLL_INTERVAL_MS {
            return;
        }
        // Whole intervals, so that the polls do not fall behind the samples.
        self.polled_ms = self.advanced_ms - self.advanced_ms % POLL_INTERVAL_MS;
        self.ask_for_members();
        for endpoint in &mut self.endpoints {
            if endpoint.reported_ms.is_some_and(|at| self.advanced_ms - at > SILENCE_MAX_MS) {
                endpoint.reports.reconnect();
                endpoint.queries.reconnect();
            } else if let Poll::Idle = endpoint.poll {
                endpoint.poll(&self.history);
            }
        }
    }

    /// Asks for the logs if they have changed. Call it with each tick while they are shown.
    pub(super) fn poll_logs(&mut self) {
        let Some(state) = self.observer.state() else { return };
        self.logs.poll(&state, self.advanced_ms, &mut |node, request| {
            let is_ready =
                |it: &&Endpoint| it.node == node && !matches!(it.poll, Poll::Disconnected);
            let endpoint = self.endpoints.iter().find(is_ready);
            // This is the only request on the connection, so any ID will do.
            endpoint.map(|it| it.queries.send(&Frame::Request { id: 0, request })).is_some()
        });
    }

    /// Whether every member that reports has sent its history.
    pub(super) fn has_histories(&self) -> bool {
        self.observer.state().is_some_and(|state| {
            state.members.iter().all(|member| match member.status {
                Some(_) => self.history.cursor(member.id).is_some(),
                None => !state.is_connecting,
            })
        })
    }

    /// The verdict to show while no member reports.
    pub(super) fn connection_health(&self) -> Health {
        if self.pool.login_state() != LoginState::Accepted {
            return Health::unknown("Log-in required", "Log in to see this cluster.");
        }
        let unreachable = "This page cannot reach the cluster";
        match self.discovery.as_ref().and_then(Connection::failure) {
            Some(Failure::Refused(reason)) => {
                let detail = format!("{}.", capitalize(&format::truncate(&reason)));
                Health::unknown("The connection is refused", &detail)
            }
            Some(_) if self.pool.seed().key.is_some() => Health::unknown(
                unreachable,
                "Either raft-cli ui has ended, or it reaches no node. The page keeps trying.",
            ),
            Some(failure) if failure.reason() == NO_RESPONSE => Health::unknown(
                unreachable,
                "Either all nodes are down, or this computer is cut off from them. The page keeps \
                 trying.",
            ),
            Some(failure) => Health::unknown(unreachable, &format::truncate(failure.reason())),
            None => connecting(),
        }
    }

    fn advance(&mut self) {
        let previous_ms = std::mem::replace(&mut self.advanced_ms, dom::now_ms());
        let elapsed_us = (self.advanced_ms - previous_ms) * 1_000.0;
        self.observer.advance(Duration::from_micros(elapsed_us as u64));
    }

    /// Keeps one endpoint per member, and the discovery for as long as it is needed.
    fn follow_members(&mut self) {
        let members = self.observer.state().map_or(Vec::new(), |state| {
            state.members.iter().map(|member| (member.id, member.address.to_owned())).collect()
        });
        self.pool.set_members(members.iter().map(|(_, address)| address.clone()).collect());
        self.endpoints.retain(|it| members.contains(&(it.node, it.address.clone())));
        for (node, address) in members {
            if self.endpoints.iter().all(|endpoint| endpoint.node != node) {
                let [reports, queries] = [Channel::Reports, Channel::Queries]
                    .map(|it| self.pool.connect(node, &address, self.forward(Some((node, it)))));
                // An earlier connection to this node will not respond anymore.
                self.logs.add(node, None);
                let (reported_ms, poll) = (None, Poll::Disconnected);
                self.endpoints.push(Endpoint {
                    node,
                    address,
                    reports,
                    queries,
                    reported_ms,
                    poll,
                });
            }
        }
        if self.endpoints.iter().any(|endpoint| endpoint.reported_ms.is_some()) {
            self.discovery = None;
        } else if self.discovery.is_none() {
            self.discovery = Some(self.pool.connect_any(self.forward(None)));
        }
    }

    fn forward(&self, source: Option<(NodeId, Channel)>) -> Box<dyn Fn(Event)> {
        let on_event = self.on_event.clone();
        Box::new(move |event| on_event(FeedEvent { source, event }))
    }
}

impl Endpoint {
    fn poll(&mut self, history: &NodeHistories) {
        self.poll = Poll::SentAt(wall_time());
        self.queries.send(&Frame::GetDiagnostics);
        self.queries.send(&Frame::GetHistory { since: history.cursor(self.node) });
    }
}

/// The verdict while the first reports arrive.
pub(super) fn connecting() -> Health {
    Health::unknown("Connecting…", "Waiting for the nodes to report.")
}
