//! Drives a [`Call`] over the shared connection.

use crate::endpoints::{Endpoints, Visit, attempt_timeout};
use crate::error::{ClientError, unreachable};
use crate::link::{Link, lock};
use crate::options::ConnectOptions;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use raft_kv_net::clock::Clock;
use raft_kv_protocol::client::{Backoff, Call, Next, SessionPool};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClusterId, NodeId};
use raft_kv_protocol::request::{Reply, Request, Status};
use raft_kv_protocol::time::Instant;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{sleep_until, timeout_at};

/// A client of a cluster. Clones are cheap and share the connection, and any number of calls may be
/// in flight. Dropping the future of a call ends its retries; a write may still take effect.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) endpoints: Arc<Endpoints>,
    sessions: Arc<Mutex<SessionPool>>,
    pub(crate) clock: Clock,
    pub(crate) timeout: Duration,
}

/// Returns a call's session to the pool, also if the call is dropped. The next write then fences
/// any attempt that is still in flight.
struct Loan<'a> {
    call: Option<Call>,
    sessions: &'a Mutex<SessionPool>,
}

impl Drop for Loan<'_> {
    fn drop(&mut self) {
        if let Some(call) = self.call.take() {
            lock(self.sessions).release(call);
        }
    }
}

impl Client {
    /// Creates a client for the nodes at `addresses` (`host:port`, all or some of the cluster),
    /// which are tried in order. `timeout` applies to each call, including its retries. It is
    /// extended while a large request or response is moving over a slow link. The first call
    /// connects.
    pub fn new(addresses: Vec<String>, timeout: Duration) -> Self {
        Self {
            endpoints: Arc::new(Endpoints::new(addresses, ConnectOptions::default(), timeout)),
            sessions: Arc::new(Mutex::new(SessionPool::new(random()))),
            clock: Clock::start(),
            timeout,
        }
    }

    /// Sets how the client connects, for example with TLS. Earlier clones keep their connection.
    #[must_use]
    pub fn with_options(self, options: ConnectOptions) -> Self {
        let endpoints = Endpoints::new(self.endpoints.addresses(), options, self.timeout);
        Self { endpoints: Arc::new(endpoints), ..self }
    }

    /// Sets the timeout of this clone's calls.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// The timeout of this clone's calls.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// The addresses that the client knows: those it was given, and any leader's that it has
    /// learnt.
    pub fn addresses(&self) -> Vec<String> {
        self.endpoints.addresses()
    }

    /// Lets the client and its clones try these nodes too. Once the client knows its
    /// [cluster](Self::cluster), it uses none that belongs to another.
    pub fn add_addresses(&self, addresses: &[String]) {
        self.endpoints.add_addresses(addresses);
    }

    /// How the client connects.
    pub fn options(&self) -> &ConnectOptions {
        &self.endpoints.options
    }

    /// The cluster ID, or `None` before the first successful handshake.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.endpoints.cluster()
    }

    /// The node that the client is connected to, if any: its index in the address list and its ID.
    pub fn served_by(&self) -> Option<(usize, NodeId)> {
        self.endpoints.connected()
    }

    /// Executes any request, with retries. The other methods are typed forms of it. Membership
    /// changes and leadership transfers are never retried once they may have been executed.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if any attempt may have taken effect or may still do so. An error
    /// that reports the request as not executed is true of every attempt.
    pub async fn request(&self, request: Request) -> Result<Reply, ClientError> {
        self.execute(Call::new(request, self.clock.now() + self.timeout)).await
    }

    /// Like [`Client::request`], but returns the type of reply that the request yields.
    pub async fn call<T>(&self, request: impl Into<Request>) -> Result<T, ClientError>
    where
        T: TryFrom<Reply, Error = Error>,
    {
        Ok(self.request(request.into()).await?.try_into()?)
    }

    pub(crate) async fn execute(&self, call: Call) -> Result<Reply, ClientError> {
        let call = if self.options().login.is_some() { call.with_login() } else { call };
        if call.is_at_most_once() {
            // A connection that died while it was idle would needlessly leave the outcome unknown.
            self.endpoints.disconnect();
        }
        let mut loan = Loan { call: None, sessions: &self.sessions };
        self.make_attempts(loan.call.insert(call)).await
    }

    async fn make_attempts(&self, call: &mut Call) -> Result<Reply, ClientError> {
        let clock = self.clock;
        let mut wait =
            if call.is_at_most_once() { self.timeout } else { attempt_timeout(self.timeout) };
        // The attempts without a response. A node that is merely slow answers the oldest first.
        let mut unanswered = FuturesUnordered::new();
        let mut not_before = BTreeMap::new();
        let mut rejected_handshakes = 0;
        // Nodes do not forward the requests that only the leader can execute. If its address does
        // not lead to it, as behind a forwarded port, the current node relays a connection.
        let needs_leader = call.request().is_for_leader();
        let (mut last_hint, mut relay_to) = (None, None);
        for number in 0_u64.. {
            let connect_by = clock.timer(call.deadline().min(clock.now() + self.timeout));
            let (visit, link) = match relay_to.take() {
                Some(leader) => self.endpoints.relayed_link(leader, connect_by, self.timeout).await,
                None => self.endpoints.link(connect_by, self.timeout).await,
            };
            let mut answer_by = clock.timer(call.deadline().min(clock.now() + wait));
            let (mut leader, mut should_move) = (None, true);
            let attempt = match link {
                Ok(link) => {
                    rejected_handshakes = 0;
                    let request =
                        call.attempt(&mut lock(&self.sessions), link.welcome.commit_index);
                    // A call without a deadline must not collect the connections of silent nodes.
                    if unanswered.len() > self.endpoints.len() {
                        unanswered.clear();
                    }
                    let sender = link.clone();
                    unanswered.push(async move { (number, sender.call(request).await) });
                    let response = loop {
                        match timeout_at(answer_by, unanswered.next()).await {
                            Ok(Some((_, Ok(Ok(reply))))) => return Ok(reply),
                            Ok(Some((of, response))) if of == number => break response,
                            Ok(Some(_)) => {}
                            Ok(None) | Err(_) => {
                                if let Some(until) = self.wait_for_transfer(call, &link) {
                                    answer_by = clock.timer(until);
                                    continue;
                                }
                                // A large request can be slow to replicate.
                                wait = wait.max(self.timeout.min(wait * 2));
                                break Err("timed out".to_owned());
                            }
                        }
                    };
                    if let Ok(Err(Error::NotLeader { hint: Some(node) })) = response {
                        if needs_leader && last_hint.replace(node) == Some(node) {
                            relay_to = Some(node);
                        } else {
                            let address = timeout_at(answer_by, address_of(&link, node)).await;
                            leader = address.ok().flatten().filter(|address| {
                                self.options().may_dial_members()
                                    || self.endpoints.addresses().contains(address)
                            });
                        }
                    }
                    response.map_err(|reason| unreachable(&link.address, reason))
                }
                Err(failure) => Err(failure),
            };
            let now = clock.now();
            let next = match &attempt {
                Ok(response) => call.on_response(now, response.clone()),
                Err(ClientError::Api(error)) if error.is_transient() => {
                    call.on_refused_connection(now, error.clone())
                }
                // This node may belong to another cluster, and the next may be the right one.
                Err(ClientError::Api(error)) => {
                    rejected_handshakes += 1;
                    let next = call.on_refused_connection(now, error.clone());
                    let is_hopeless =
                        rejected_handshakes >= self.endpoints.len() && !call.may_be_executed();
                    if is_hopeless { Next::Done(Err(call.give_up())) } else { next }
                }
                Err(ClientError::Unreachable { .. }) => call.on_no_response(now),
            };
            if let Ok(Err(error)) = &attempt {
                // Brief backpressure is no reason to move every other call and watch.
                let is_brief = |ms: &u64| Duration::from_millis(*ms) <= Backoff::MAX;
                should_move = match error {
                    Error::Overloaded { retry_after_ms } => !is_brief(retry_after_ms),
                    error => error.is_transient() || matches!(next, Next::Retry { .. }),
                };
            }
            // This helps the next call, even if this one gives up.
            if should_move && relay_to.is_none() {
                self.endpoints.leave(visit, leader);
            }
            let (at, same_node_at) = match (next, attempt) {
                (Next::Retry { at, same_node_at }, _) => (at, same_node_at),
                (_, Err(failure)) if call.last_error().is_none() && !call.may_be_executed() => {
                    return Err(failure);
                }
                (Next::Done(response), _) => return Ok(response?),
            };
            not_before.insert(visit.index, same_node_at);
            let Some(ready_at) = self.skip_busy_nodes(&not_before, call.deadline()) else { break };
            sleep_until(clock.timer(at.max(ready_at))).await;
        }
        Err(call.give_up().into())
    }

    /// Until when to keep waiting for an attempt that has timed out, if `link` is merely slow.
    fn wait_for_transfer(&self, call: &mut Call, link: &Link) -> Option<Instant> {
        let until = self.clock.now() + self.timeout.checked_sub(link.time_since_progress()?)?;
        call.wait_for_transfer(until).then_some(until)
    }

    /// Moves to a node that accepts a retry before `deadline`, and returns when it does.
    fn skip_busy_nodes(
        &self,
        not_before: &BTreeMap<usize, Instant>,
        deadline: Instant,
    ) -> Option<Instant> {
        (0..self.endpoints.len()).find_map(|_| {
            let visit @ Visit { index, .. } = self.endpoints.visit();
            let ready_at = not_before.get(&index).copied().unwrap_or_default();
            if ready_at >= deadline {
                self.endpoints.leave(visit, None);
            }
            Some(ready_at).filter(|at| *at < deadline)
        })
    }
}

/// Looks up a member's address in the connected node's configuration.
async fn address_of(link: &Link, member: NodeId) -> Option<String> {
    let Status { configuration, .. } =
        Status::try_from(link.call(Request::Status).await.ok()?.ok()?).ok()?;
    let member = configuration.members.get(&member)?;
    // A node that sends a request on to its leader uses the ports for peers.
    let connected = configuration.member_at(&link.address);
    let is_peer_port = connected.is_some_and(|it| configuration.client_address(it) != it.address);
    Some(if is_peer_port { &member.address } else { configuration.client_address(member) }.into())
}

pub(crate) fn random() -> u64 {
    getrandom::u64().expect("OS random number generator failed")
}
