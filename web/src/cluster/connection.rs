//! Client connections to a cluster's nodes, with the handshake, the log-in and reconnection.

mod socket;

use crate::browser::{address, dom, handle};
use raft_core::error::{AuthError, Error};
use raft_core::id::{ClusterId, Index};
use raft_core::store::auth::{Name, Secret};
use raft_core::wire::{Credentials, Frame, Hello, VERSION};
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginState {
    /// No node demands a log-in.
    Accepted,
    /// A node demands a log-in, and there has been none.
    Required,
    /// A node rejects the token. Established connections may still work.
    Expired,
}

/// The state that all connections to one cluster share. Clones refer to the same pool.
///
/// The token exists only here, so it never outlives the page or reaches another cluster.
#[derive(Clone)]
pub struct Pool(Rc<PoolState>);

struct PoolState {
    is_secure: bool,
    /// The address through which the page attached.
    seed: String,
    /// The seed's cluster. Behind a tunnel, a member's address can lead to another one.
    cluster: Cell<Option<ClusterId>>,
    /// The other addresses to fail over to.
    members: RefCell<Vec<String>>,
    login: RefCell<Option<(Name, Secret)>>,
    links: RefCell<Vec<Weak<Link>>>,
    on_login_change: RefCell<Box<dyn Fn()>>,
}

impl Pool {
    /// Creates a pool for the cluster of the node at `seed` (`host:port`). `is_secure` selects TLS.
    pub fn new(is_secure: bool, seed: &str) -> Self {
        Self(Rc::new(PoolState {
            is_secure,
            seed: seed.to_owned(),
            cluster: Cell::new(None),
            members: RefCell::default(),
            login: RefCell::default(),
            links: RefCell::default(),
            on_login_change: RefCell::new(Box::new(|| ())),
        }))
    }

    /// Sets the members' addresses, to which [`Pool::connect_any`] fails over.
    pub fn set_members(&self, mut addresses: Vec<String>) {
        addresses.retain(|address| *address != self.0.seed);
        self.0.members.replace(addresses);
    }

    /// Connects to the node at `address`.
    pub fn connect(&self, address: &str, on_event: Box<dyn Fn(Event)>) -> Connection {
        self.open(Mode::Fixed, address, on_event)
    }

    /// Connects to the seed, and to the next member after each failure.
    pub fn connect_any(&self, on_event: Box<dyn Fn(Event)>) -> Connection {
        self.open(Mode::Failover, &self.0.seed, on_event)
    }

    /// As [`Pool::connect_any`], but without the token, for a log-in with a password.
    pub fn connect_for_login(&self, on_event: Box<dyn Fn(Event)>) -> Connection {
        self.open(Mode::Login, &self.0.seed, on_event)
    }

    fn open(&self, mode: Mode, address: &str, on_event: Box<dyn Fn(Event)>) -> Connection {
        let link = Rc::new(Link {
            pool: self.clone(),
            mode,
            address: RefCell::new(address.to_owned()),
            socket: RefCell::default(),
            is_open: Cell::new(false),
            commit_index: Cell::default(),
            needs_login: Cell::new(false),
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

    /// Whether the seed is the node that served this page. Any other seed came from a link, and
    /// must not receive a password.
    pub fn is_trusted(&self) -> bool {
        let scheme = if self.0.is_secure { "https" } else { "http" };
        let origin = format!("{scheme}://{}", self.0.seed);
        address::is_served_by_node() && dom::window().location().origin() == Ok(origin)
    }

    /// The user who has logged in with a password, if any.
    pub fn user(&self) -> Option<Name> {
        self.0.login.borrow().as_ref().map(|(user, _)| user.clone())
    }

    /// Whether the nodes accept the page as a client.
    pub fn login_state(&self) -> LoginState {
        if !self.links().iter().any(|link| link.needs_login.get()) {
            LoginState::Accepted
        } else if self.user().is_some() {
            LoginState::Expired
        } else {
            LoginState::Required
        }
    }

    /// Sets the function to call when [`Pool::login_state`] may have changed.
    pub fn on_login_change(&self, listener: Box<dyn Fn()>) {
        *self.0.on_login_change.borrow_mut() = listener;
    }

    /// Reopens all connections with the token of a log-in.
    pub fn set_token(&self, user: Name, token: Secret) {
        self.0.login.replace(Some((user, token)));
        for link in self.links() {
            link.set_needs_login(false);
            link.close(None);
            link.after(0, Link::probe);
        }
    }

    fn links(&self) -> Vec<Rc<Link>> {
        self.0.links.borrow().iter().filter_map(Weak::upgrade).collect()
    }

    /// The address after `current`, in a cycle of the seed and the other members.
    fn next_address(&self, current: &str) -> String {
        let members = self.0.members.borrow();
        let next = members.iter().position(|member| member == current).map_or(0, |index| index + 1);
        members.get(next).unwrap_or(&self.0.seed).clone()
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

    /// Gives up on a node that does not serve requests. [`Event::Closed`] follows.
    pub fn reconnect(&self) {
        self.0.after(0, |link| link.fail(None));
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Fixed,
    Failover,
    Login,
}

/// The state of a [`Connection`]. Callbacks hold it weakly, and no borrow spans a listener's call.
struct Link {
    pool: Pool,
    mode: Mode,
    address: RefCell<String>,
    socket: RefCell<Option<Socket>>,
    is_open: Cell<bool>,
    commit_index: Cell<Index>,
    /// Whether the node ended the last attempt by demanding a log-in.
    needs_login: Cell<bool>,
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
        socket::probe(self.pool.0.is_secure, &self.address.borrow(), CONNECT_TIMEOUT_MS, on_result);
    }

    fn dial(self: &Rc<Self>) {
        let current = self.while_current();
        let on_event = Box::new(move |event| {
            if let Some(link) = current() {
                link.on_socket_event(event);
            }
        });
        let socket = Socket::open(self.pool.0.is_secure, &self.address.borrow(), on_event);
        let Ok(socket) = socket else {
            return self.fail(Some("the browser refuses this address; check it, or use wss://"));
        };
        self.socket.replace(Some(socket));
        self.after(CONNECT_TIMEOUT_MS, |link| {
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
                let is_seed = *self.address.borrow() == self.pool.0.seed;
                let cluster = self.pool.0.cluster.get().filter(|_| !is_seed);
                self.send(&Frame::Hello(Hello { version: VERSION, cluster, peer: None }));
            }
            SocketEvent::Message(bytes) => match Frame::decode(&bytes) {
                Ok(Frame::Goodbye(error)) => self.on_rejected(&error),
                Ok(frame) if self.is_open.get() => self.on_frame(frame),
                Ok(frame) => self.on_handshake_frame(frame),
                Err(_) => self.fail(Some("the node sent an unknown frame; reload the page")),
            },
            SocketEvent::Closed => self.fail(None),
        }
    }

    fn on_handshake_frame(self: &Rc<Self>, frame: Frame) {
        match frame {
            Frame::Welcome(welcome) => {
                self.pool.0.cluster.set(Some(welcome.cluster));
                self.commit_index.set(welcome.commit_index);
                let login = self.pool.0.login.borrow().clone();
                if let Some((_, token)) = login.filter(|_| self.mode != Mode::Login) {
                    return self.send(&Frame::LogIn(Credentials::Token(token)));
                }
            }
            Frame::LoggedIn(Ok(_) | Err(Error::Auth { reason: AuthError::NotEnabled })) => {}
            Frame::LoggedIn(Err(error)) => return self.on_rejected(&error),
            _ => return self.fail(Some("the handshake failed; check that this is a node")),
        }
        self.is_open.set(true);
        (self.on_event)(Event::Opened { commit_index: self.commit_index.get() });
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
        self.set_needs_login(false);
        (self.on_event)(Event::Frame(frame));
    }

    fn on_rejected(self: &Rc<Self>, error: &Error) {
        if matches!(error, Error::Auth { .. }) {
            self.set_needs_login(true);
            self.close(Some("a log-in is required"));
            self.after(LOGIN_RETRY_DELAY_MS, Self::probe);
        } else {
            self.fail(Some(&error.to_string()));
        }
    }

    /// Ends this attempt and schedules the next one.
    fn fail(self: &Rc<Self>, reason: Option<&str>) {
        self.set_needs_login(false);
        self.close(reason);
        if self.mode != Mode::Fixed {
            self.address.replace_with(|address| self.pool.next_address(address));
        }
        let delay_ms = self.retry_delay_ms.get();
        self.retry_delay_ms.set((2 * delay_ms).min(RETRY_DELAY_MAX_MS));
        self.after(delay_ms, Self::probe);
    }

    fn close(&self, reason: Option<&str>) {
        self.generation.set(self.generation.get() + 1);
        self.socket.take();
        self.is_open.set(false);
        let reason = reason.map(|reason| format!("{}: {reason}.", self.address.borrow()));
        (self.on_event)(Event::Closed { reason });
    }

    fn set_needs_login(&self, needs_login: bool) {
        if self.needs_login.replace(needs_login) != needs_login {
            self.pool.0.on_login_change.borrow()();
        }
    }
}
