//! Client connections to a cluster's nodes, with the handshake, the log-in and reconnection.
//!
//! A member that the browser cannot reach at its own address is reached through the seed, which
//! relays the connection.

mod socket;

use super::seed::Seed;
use crate::browser::{dom, handle};
use raft_kv_admin::health::Failure;
use raft_kv_admin::routes::{self, NO_RESPONSE};
use raft_kv_protocol::api::{Name, Secret};
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::id::{ClusterId, Index, NodeId};
use raft_kv_protocol::wire::{Credentials, Frame, Hello, VERSION, Welcome};
use socket::{Socket, SocketEvent};
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

/// The delay before the first reconnection. It doubles with each failure.
const RETRY_DELAY_MIN_MS: i32 = 250;

/// The longest delay before a reconnection to a node that was unreachable.
pub const RETRY_DELAY_MAX_MS: i32 = 1_000;

/// The delay after a node has demanded a log-in. Retrying notices that authentication is off again.
const LOGIN_RETRY_DELAY_MS: i32 = 5_000;

/// How long a probe or a handshake may take.
const CONNECT_TIMEOUT_MS: i32 = 10_000;

/// The same at a member's own address, which a firewall may block.
const MEMBER_TIMEOUT_MS: i32 = 3_000;

/// What happened to a [`Connection`]. No event fires during a call to that connection.
#[derive(Debug)]
pub enum Event {
    /// The handshake and the log-in are complete. This repeats after each reconnection.
    Opened {
        /// The commit index that the node has reported in the handshake.
        commit_index: Index,
    },
    /// The node has sent a frame.
    Frame(Frame),
    /// The connection was lost, or an attempt failed. Another attempt follows.
    Closed {
        /// A sentence for the user, if the cause is known.
        reason: Option<String>,
    },
}

/// Whether the nodes accept the page as a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginState {
    /// No node demands a log-in.
    Accepted,
    /// A node demands a log-in, and there has been none.
    Required,
    /// A node rejects the token. Established connections may still work.
    Expired,
    /// The credentials of `raft-cli ui` or the browser's certificate are refused, with this error.
    /// No log-in at the page helps.
    Ended(Error),
}

/// The state that all connections to one cluster share. Clones refer to the same pool.
///
/// The token exists only here, so it never outlives the page or reaches another cluster.
#[derive(Clone)]
pub struct Pool(Rc<PoolState>);

struct PoolState {
    seed: Seed,
    /// The seed's cluster. Behind a tunnel, a member's address can lead to another one.
    cluster: Cell<Option<ClusterId>>,
    /// The members' addresses.
    members: RefCell<Vec<String>>,
    login: RefCell<Option<(Name, Secret)>>,
    links: RefCell<Vec<Weak<Link>>>,
    on_login_change: RefCell<Vec<Box<dyn Fn()>>>,
}

impl Pool {
    /// Creates a pool for the cluster of `seed`.
    pub fn new(seed: Seed) -> Self {
        Self(Rc::new(PoolState {
            seed,
            cluster: Cell::new(None),
            members: RefCell::default(),
            login: RefCell::default(),
            links: RefCell::default(),
            on_login_change: RefCell::default(),
        }))
    }

    /// Sets the members' addresses, to which [`Pool::connect_any`] fails over.
    pub fn set_members(&self, addresses: Vec<String>) {
        self.0.members.replace(addresses);
    }

    /// Connects to member `id`, at its own `address` or through the seed. The connection serves
    /// only the frames that [can be relayed](Frame::can_be_relayed).
    pub fn connect(&self, id: NodeId, address: &str, on_event: Box<dyn Fn(Event)>) -> Connection {
        self.open(Mode::Member(id, address.to_owned()), on_event)
    }

    /// Connects to the seed, and to the next member after each failure.
    pub fn connect_any(&self, on_event: Box<dyn Fn(Event)>) -> Connection {
        self.open(Mode::Failover, on_event)
    }

    /// As [`Pool::connect_any`], but without the token, for a log-in with a password.
    pub fn connect_for_login(&self, on_event: Box<dyn Fn(Event)>) -> Connection {
        self.open(Mode::Login, on_event)
    }

    fn open(&self, mode: Mode, on_event: Box<dyn Fn(Event)>) -> Connection {
        let link = Rc::new(Link {
            pool: self.clone(),
            address: RefCell::new(self.addresses(&mode).swap_remove(0)),
            mode,
            failures: RefCell::default(),
            node: Cell::default(),
            socket: RefCell::default(),
            is_open: Cell::new(false),
            commit_index: Cell::default(),
            refusal: RefCell::default(),
            generation: Cell::new(0),
            retry_delay_ms: Cell::new(RETRY_DELAY_MIN_MS),
            on_event,
        });
        let mut links = self.0.links.borrow_mut();
        links.retain(|link| link.strong_count() > 0);
        links.push(Rc::downgrade(&link));
        link.after(0, Link::dial);
        Connection(link)
    }

    /// The node that was contacted first.
    pub fn seed(&self) -> &Seed {
        &self.0.seed
    }

    /// The user who has logged in with a password, if any.
    pub fn user(&self) -> Option<Name> {
        self.0.login.borrow().as_ref().map(|(user, _)| user.clone())
    }

    /// Whether the nodes accept the page as a client.
    pub fn login_state(&self) -> LoginState {
        match self.links().iter().find_map(|link| link.refusal.borrow().clone()) {
            None => LoginState::Accepted,
            Some(error) if !self.helps_to_log_in(&error) => LoginState::Ended(error),
            Some(_) if self.user().is_some() => LoginState::Expired,
            Some(_) => LoginState::Required,
        }
    }

    /// Whether a log-in at the page is the answer to `error`.
    fn helps_to_log_in(&self, error: &Error) -> bool {
        matches!(error, Error::Auth { .. }) && self.0.seed.key.is_none()
    }

    /// Adds a function to call when [`Pool::login_state`] may have changed.
    pub fn on_login_change(&self, listener: Box<dyn Fn()>) {
        self.0.on_login_change.borrow_mut().push(listener);
    }

    /// Reopens all connections with the token of a log-in.
    pub fn set_token(&self, user: Name, token: Secret) {
        self.0.login.replace(Some((user, token)));
        for link in self.links() {
            link.set_refusal(None);
            link.close(None);
            link.after(0, Link::probe);
        }
    }

    fn links(&self) -> Vec<Rc<Link>> {
        self.0.links.borrow().iter().filter_map(Weak::upgrade).collect()
    }

    /// The addresses that a connection tries, in order. There is at least one.
    fn addresses(&self, mode: &Mode) -> Vec<String> {
        let (Seed { address: seed, key, is_secure, .. }, members) =
            (&self.0.seed, self.0.members.borrow());
        // Only `raft-cli ui` has the credentials, and it finds the nodes by itself. Behind a
        // tunnel, a member's address can lead to another program, and only TLS keeps the token from
        // that.
        let has_credentials = self.user().is_some() || *mode == Mode::Login;
        let may_dial = key.is_none() && (*is_secure || members.contains(seed) || !has_credentials);
        let Mode::Member(_, own) = mode else {
            let others = members.iter().filter(|address| may_dial && *address != seed);
            return [seed].into_iter().chain(others).cloned().collect();
        };
        let mut routes = routes::to_member(own, seed, may_dial);
        // A seed with an address of its own is a tunnel or a proxy, and probably the only way in.
        if !members.contains(seed) {
            routes.reverse();
        }
        routes.into_iter().map(|route| route.address).collect()
    }
}

/// A connection that reopens itself until it is dropped.
pub struct Connection(Rc<Link>);

impl Connection {
    /// Sends a frame, or discards it if the connection is not open.
    pub fn send(&self, frame: &Frame) {
        if self.0.is_open.get() {
            self.0.send(frame);
        }
    }

    /// Why the connection is not open, once every way to its node has failed.
    pub fn failure(&self) -> Option<Failure> {
        let failures = self.0.failures.borrow();
        let has_tried_all = failures.len() >= self.0.pool.addresses(&self.0.mode).len();
        let telling = failures.iter().max_by_key(|(is_relay, it)| routes::rank(*is_relay, it));
        telling.filter(|_| has_tried_all).map(|(_, failure)| failure.clone())
    }

    /// Gives up on a node that does not serve requests. [`Event::Closed`] follows.
    pub fn reconnect(&self) {
        self.0.after(0, |link| link.fail(None));
    }
}

#[derive(PartialEq, Eq)]
enum Mode {
    /// One member, with its address.
    Member(NodeId, String),
    Failover,
    Login,
}

/// The state of a [`Connection`]. Callbacks hold it weakly, and no borrow spans a listener's call.
struct Link {
    pool: Pool,
    mode: Mode,
    address: RefCell<String>,
    socket: RefCell<Option<Socket>>,
    /// The latest failure at each address since the connection was last open, with whether that
    /// was to relay.
    failures: RefCell<Vec<(bool, Failure)>>,
    /// The node that has answered the handshake of this attempt.
    node: Cell<Option<NodeId>>,
    is_open: Cell<bool>,
    commit_index: Cell<Index>,
    /// The error with which a node has last refused the page's credentials, or their absence.
    refusal: RefCell<Option<Error>>,
    /// Counts the closures, to cancel the timers and probes of earlier attempts.
    generation: Cell<u64>,
    retry_delay_ms: Cell<i32>,
    on_event: Box<dyn Fn(Event)>,
}

impl Link {
    /// Returns a function that yields this link until it is next closed.
    fn while_current(self: &Rc<Self>) -> impl Fn() -> Option<Rc<Self>> + use<> {
        let (link, generation) = (Rc::downgrade(self), self.generation.get());
        move || link.upgrade().filter(|link| link.generation.get() == generation)
    }

    fn after(self: &Rc<Self>, delay_ms: i32, handler: fn(&Rc<Self>)) {
        let current = self.while_current();
        let callback = handle::once(Box::new(move || current().iter().for_each(handler)));
        let window = dom::window();
        let timer =
            window.set_timeout_with_callback_and_timeout_and_arguments_0(&callback, delay_ms);
        dom::report(timer.map(drop));
    }

    fn probe(self: &Rc<Self>) {
        let current = self.while_current();
        let on_result = Box::new(move |is_up| match current() {
            Some(link) if is_up => link.dial(),
            Some(link) => link.fail(None),
            None => {}
        });
        socket::probe(&self.url("livez"), self.timeout_ms(), on_result);
    }

    fn is_at_seed(&self) -> bool {
        *self.address.borrow() == self.pool.0.seed.address
    }

    fn url(&self, path: &str) -> String {
        let scheme = if self.pool.0.seed.is_secure { "https" } else { "http" };
        format!("{scheme}://{}/{path}", self.address.borrow())
    }

    fn client_url(&self) -> String {
        let key = self.pool.0.seed.key.as_ref().map(|key| format!("?key={key}"));
        self.url("v1/client") + &key.unwrap_or_default()
    }

    fn timeout_ms(&self) -> i32 {
        if self.is_at_seed() { CONNECT_TIMEOUT_MS } else { MEMBER_TIMEOUT_MS }
    }

    fn dial(self: &Rc<Self>) {
        let current = self.while_current();
        let on_event = Box::new(move |event| {
            if let Some(link) = current() {
                link.on_socket_event(event);
            }
        });
        let Ok(socket) = Socket::open(&self.client_url(), on_event) else {
            return self.refused("the browser refuses this address; check it, or use wss://");
        };
        self.socket.replace(Some(socket));
        self.after(self.timeout_ms(), |link| {
            if !link.is_open.get() {
                link.fail(None);
            }
        });
    }

    fn send(&self, frame: &Frame) {
        if let Some(socket) = &*self.socket.borrow() {
            socket.send(frame);
        }
    }

    fn on_socket_event(self: &Rc<Self>, event: SocketEvent) {
        match event {
            SocketEvent::Opened => {
                let cluster = self.pool.0.cluster.get().filter(|_| !self.is_at_seed());
                self.send(&Frame::Hello(Hello { version: VERSION, cluster, peer: None }));
            }
            SocketEvent::Message(bytes) => match Frame::decode(&bytes) {
                Ok(Frame::Goodbye(error)) => self.on_rejected(&error),
                Ok(frame) if self.is_open.get() => self.on_frame(frame),
                Ok(frame) => self.on_handshake_frame(frame),
                Err(_) => self.refused("the node sent an unknown frame; reload the page"),
            },
            SocketEvent::Closed { has_opened: false } if self.is_at_seed() => self.explain(),
            SocketEvent::Closed { .. } => self.fail(None),
        }
    }

    /// Ends an attempt in which the seed has not accepted the WebSocket.
    fn explain(self: &Rc<Self>) {
        let current = self.while_current();
        let on_result = Box::new(move |reason: Option<String>| match (current(), reason) {
            (Some(link), Some(reason)) => link.refused(&reason),
            (Some(link), None) => link.fail(None),
            (None, _) => {}
        });
        if self.pool.0.seed.is_own {
            return socket::explain(&self.client_url(), CONNECT_TIMEOUT_MS, on_result);
        }
        // Another origin's responses cannot be read.
        const REASON: &str = "the node responds, but refuses this page; open the node's own page, \
                              or name this page's host with --allow-host";
        let on_probed = move |is_up: bool| on_result(is_up.then(|| REASON.to_owned()));
        socket::probe(&self.url("livez"), CONNECT_TIMEOUT_MS, Box::new(on_probed));
    }

    fn on_handshake_frame(self: &Rc<Self>, frame: Frame) {
        match frame {
            Frame::Welcome(welcome) => {
                self.pool.0.cluster.set(Some(welcome.cluster));
                self.commit_index.set(welcome.commit_index);
                self.on_welcome(&welcome);
                let login = self.pool.0.login.borrow().clone();
                if let Some((_, token)) = login.filter(|_| self.mode != Mode::Login) {
                    return self.send(&Frame::LogIn(Credentials::Token(token)));
                }
            }
            Frame::LoggedIn(Ok(_) | Err(Error::Auth { reason: AuthError::NotEnabled })) => {}
            Frame::LoggedIn(Err(error)) => return self.on_rejected(&error),
            Frame::Relayed(Ok(welcome)) => self.on_welcome(&welcome),
            Frame::Relayed(Err(reason)) => return self.fail(Some(Failure::Unreachable(reason))),
            _ => return self.refused("the handshake failed; check that this is a node"),
        }
        if let Mode::Member(to, _) = self.mode
            && self.node.get() != Some(to)
        {
            // Behind a tunnel, a member's address can lead to another member.
            if !self.is_at_seed() {
                return self.fail(None);
            }
            return self.send(&Frame::Relay { to });
        }
        self.is_open.set(true);
        (self.on_event)(Event::Opened { commit_index: self.commit_index.get() });
    }

    /// Notes which node has answered, and has it count the page apart from its other clients.
    fn on_welcome(&self, welcome: &Welcome) {
        self.node.set(Some(welcome.node));
        self.send(&Frame::Console);
    }

    fn on_frame(self: &Rc<Self>, frame: Frame) {
        if let Frame::Response { response: Err(Error::Auth { reason }), .. } = frame
            && reason.needs_login()
        {
            // The response proves that its request was not executed.
            (self.on_event)(Event::Frame(frame));
            return self.on_rejected(&reason.into());
        }
        self.retry_delay_ms.set(RETRY_DELAY_MIN_MS);
        self.failures.take();
        self.set_refusal(None);
        (self.on_event)(Event::Frame(frame));
    }

    fn on_rejected(self: &Rc<Self>, error: &Error) {
        let is_about_credentials = match error {
            // `raft-cli ui` logs in again by itself.
            Error::Auth { reason: AuthError::InvalidToken } => self.pool.0.seed.key.is_none(),
            Error::Auth { .. } => true,
            // During a relay, the refusal may concern only the other member.
            Error::Denied { .. } => self.is_open.get() || self.node.get().is_none(),
            _ => false,
        };
        if !is_about_credentials {
            return self.refused(&error.to_string());
        }
        self.close(Some("a log-in is required"));
        self.set_refusal(Some(error.clone()));
        self.after(LOGIN_RETRY_DELAY_MS, Self::probe);
    }

    fn refused(self: &Rc<Self>, reason: &str) {
        self.fail(Some(Failure::Refused(reason.to_owned())));
    }

    /// Ends this attempt and schedules the next one.
    fn fail(self: &Rc<Self>, failure: Option<Failure>) {
        let addresses = self.pool.addresses(&self.mode);
        let reason = failure.as_ref().map(|failure| failure.reason().to_owned());
        let has_tried_all = {
            let mut failures = self.failures.borrow_mut();
            // The end of a connection that has worked says nothing about the next attempt.
            if !self.is_open.get() || failure.is_some() {
                let is_relay = matches!(self.mode, Mode::Member(..)) && self.is_at_seed();
                failures.push((
                    is_relay,
                    failure.unwrap_or(Failure::Unreachable(NO_RESPONSE.to_owned())),
                ));
            }
            let excess = failures.len().saturating_sub(addresses.len());
            failures.drain(..excess);
            failures.len() == addresses.len()
        };
        let is_untried =
            matches!(self.mode, Mode::Member(..)) && !self.is_open.get() && !has_tried_all;
        // A browser does not tell a refused certificate from an outage, so that refusal stays.
        let refusal = self.refusal.borrow().clone();
        if refusal.is_some_and(|error| self.pool.helps_to_log_in(&error)) {
            self.set_refusal(None);
        }
        self.close(reason.as_deref());
        self.address.replace_with(|current| {
            let next = addresses.iter().position(|it| it == current).map_or(0, |index| index + 1);
            addresses[next % addresses.len()].clone()
        });
        let delay_ms = if is_untried { 0 } else { self.retry_delay_ms.get() };
        self.retry_delay_ms.set((2 * delay_ms).clamp(RETRY_DELAY_MIN_MS, RETRY_DELAY_MAX_MS));
        self.after(delay_ms, Self::probe);
    }

    fn close(&self, reason: Option<&str>) {
        self.generation.set(self.generation.get() + 1);
        self.socket.take();
        self.is_open.set(false);
        self.node.set(None);
        let reason = reason.map(|reason| format!("{}: {reason}.", self.address.borrow()));
        (self.on_event)(Event::Closed { reason });
    }

    fn set_refusal(&self, refusal: Option<Error>) {
        if self.refusal.replace(refusal.clone()) != refusal {
            self.pool.0.on_login_change.borrow().iter().for_each(|listener| listener());
        }
    }
}
