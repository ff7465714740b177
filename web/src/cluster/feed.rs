//! Follows a running cluster: streams each member's status reports, and polls its history.

use super::connection::{Connection, Event, LoginState, Pool};
use super::model::format;
use super::model::health::Health;
use super::model::history::History;
use super::model::observer::Observer;
use super::seed::Seed;
use super::traffic::Traffic;
use crate::browser::dom;
use raft_core::id::NodeId;
use raft_core::time::Instant;
use raft_core::wire::Frame;
use std::rc::Rc;
use std::time::Duration;
use web_sys::js_sys::Date;

/// The time between two requests for a history: half the interval of its samples.
const POLL_INTERVAL_MS: f64 = 500.0;

/// The resolution of the browser's wall clock.
const CLOCK_RESOLUTION: Duration = Duration::from_millis(1);

/// The connections to a cluster, and what they have delivered.
pub(super) struct Feed {
    /// The node that was contacted first.
    pub(super) seed: Seed,
    /// The credentials and addresses, which the key browser shares.
    pub(super) pool: Pool,
    /// The nodes' statuses.
    pub(super) observer: Observer,
    /// The nodes' histories.
    pub(super) history: History,
    /// The messages for the stage.
    pub(super) traffic: Traffic,
    endpoints: Vec<Endpoint>,
    on_event: Rc<dyn Fn(FeedEvent)>,
    advanced_ms: f64,
    polled_ms: f64,
    has_failed: bool,
}

/// An event of one connection. The feed's owner passes it to [`Feed::handle`].
pub(super) struct FeedEvent {
    address: String,
    channel: Channel,
    event: Event,
}

/// A node accepts no requests on a connection that streams reports, so each needs two.
#[derive(Clone, Copy)]
enum Channel {
    Reports,
    Queries,
}

struct Endpoint {
    address: String,
    /// The node that has reported from this address.
    node: Option<NodeId>,
    reports: Connection,
    queries: Connection,
    poll: Poll,
    /// Why the reports have stopped, if the cause is known.
    error: Option<String>,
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
            pool: Pool::new(seed.is_secure, &seed.address),
            seed,
            observer: Observer::default(),
            history: History::default(),
            traffic: Traffic::default(),
            endpoints: Vec::new(),
            on_event,
            advanced_ms: dom::now_ms(),
            polled_ms: 0.0,
            has_failed: false,
        };
        feed.connect(feed.seed.address.clone());
        feed
    }

    /// Handles a connection's event. Returns whether the page should be redrawn at once.
    pub(super) fn handle(&mut self, FeedEvent { address, channel, event }: FeedEvent) -> bool {
        self.advance();
        let Some(endpoint) = self.endpoints.iter_mut().find(|it| it.address == address) else {
            return false;
        };
        match (channel, event) {
            (Channel::Reports, Event::Opened { .. }) => endpoint.reports.send(&Frame::Observe),
            (Channel::Reports, Event::Frame(Frame::StatusReport(report))) => {
                (endpoint.node, endpoint.error) = (Some(report.status.node), None);
                self.traffic.add(self.advanced_ms, &report);
                self.observer.add(report.status);
            }
            (Channel::Reports, Event::Closed { reason }) => {
                (endpoint.error, self.has_failed) = (reason, true);
                endpoint.node.inspect(|node| self.observer.disconnect(*node));
                return true;
            }
            (Channel::Queries, Event::Opened { .. }) => {
                endpoint.queries.send(&Frame::GetDiagnostics);
            }
            (Channel::Queries, Event::Frame(Frame::Diagnostics(diagnostics))) => {
                self.observer.add_election_timeout(diagnostics.settings.election_timeout_ms);
                endpoint.poll = Poll::Idle;
            }
            (Channel::Queries, Event::Frame(Frame::History(update))) => {
                if let (Some(node), Poll::SentAt(sent_at)) = (endpoint.node, endpoint.poll) {
                    endpoint.poll = Poll::Idle;
                    self.history.add(node, *update, sent_at..=wall_time() + CLOCK_RESOLUTION);
                }
            }
            (Channel::Queries, Event::Closed { .. }) => endpoint.poll = Poll::Disconnected,
            (_, Event::Frame(_)) => {}
        }
        false
    }

    /// Follows membership changes and polls the histories. Call it several times per second.
    pub(super) fn tick(&mut self) {
        self.advance();
        self.follow_members();
        if self.advanced_ms - self.polled_ms < POLL_INTERVAL_MS {
            return;
        }
        self.polled_ms = self.advanced_ms;
        for endpoint in &mut self.endpoints {
            if let (Some(node), Poll::Idle) = (endpoint.node, endpoint.poll) {
                endpoint.poll = Poll::SentAt(wall_time());
                endpoint.queries.send(&Frame::GetHistory { since: self.history.cursor(node) });
            }
        }
    }

    /// The verdict to show while no member reports.
    pub(super) fn connection_health(&self) -> Health {
        if self.pool.login_state() != LoginState::Accepted {
            return Health::unknown("Log-in required", "Log in to see this cluster.");
        }
        let state = self.observer.state(&self.history);
        if state.as_ref().map_or(!self.has_failed, |state| state.is_connecting) {
            return Health::connecting();
        }
        let seed = self.endpoints[0].node;
        let is_outsider = state.is_some_and(|it| it.members.iter().all(|it| Some(it.id) != seed));
        let error = self.endpoints.iter().find_map(|it| Some((&it.address, it.error.as_ref()?)));
        let detail = match error {
            _ if is_outsider => "This node is not a member. Open a member’s page.".to_owned(),
            Some((address, error)) => format::truncate(&format!("{address}: {error}.")),
            None => "Either all nodes are down, or this computer is cut off from them. The page \
                     keeps trying."
                .to_owned(),
        };
        Health::unknown("This page cannot reach the cluster", &detail)
    }

    fn advance(&mut self) {
        let previous_ms = std::mem::replace(&mut self.advanced_ms, dom::now_ms());
        let elapsed_us = (self.advanced_ms - previous_ms) * 1_000.0;
        self.observer.advance(Duration::from_micros(elapsed_us as u64));
    }

    /// Keeps one endpoint per member. The seed stays first, and may be a member's other name.
    fn follow_members(&mut self) {
        let Some(state) = self.observer.state(&self.history) else { return };
        let others = state.members.iter().filter(|it| Some(it.id) != self.endpoints[0].node);
        let addresses: Vec<String> = others.map(|member| member.address.to_owned()).collect();
        self.endpoints
            .retain(|it| it.address == self.seed.address || addresses.contains(&it.address));
        for address in &addresses {
            if self.endpoints.iter().all(|endpoint| endpoint.address != *address) {
                self.connect(address.clone());
            }
        }
        self.pool.set_members(addresses);
    }

    fn connect(&mut self, address: String) {
        let [reports, queries] = [Channel::Reports, Channel::Queries].map(|channel| {
            let (on_event, source) = (self.on_event.clone(), address.clone());
            let forward =
                move |event| on_event(FeedEvent { address: source.clone(), channel, event });
            self.pool.connect(&address, Box::new(forward))
        });
        let poll = Poll::Disconnected;
        self.endpoints.push(Endpoint { address, node: None, reports, queries, poll, error: None });
    }
}
