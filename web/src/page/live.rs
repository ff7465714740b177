//! Attached to a real cluster: a connection to each of its nodes, which only listens.

use super::{Page, Result, report, when_settled};
use crate::live::{DIAL_INTERVAL_MS, Door, Live, TICK};
use raft_core::id::NodeId;
use raft_core::telemetry::StatusReport;
use raft_core::time::Instant;
use raft_core::wire::VERSION;
use raft_sim::trace::read_frame;
use std::collections::BTreeMap;
use wasm_bindgen::JsCast;
use wasm_bindgen::closure::Closure;
use web_sys::js_sys::Date;
use web_sys::{CloseEvent, Event, MessageEvent, RequestInit, RequestMode, WebSocket, Window};

/// The code with which a WebSocket is closed by who stops (RFC 6455 §7.4.1).
const GOING_AWAY: u16 = 1001;

/// The most connections: one to each node there is room for, and one to a door that is none of
/// them.
const LINES_MAX: usize = crate::layout::NODES_MAX + 1;

/// What is watched.
pub(super) struct Attached {
    pub(super) live: Live,
    /// Where it attached; `None` for what was recorded.
    door: Option<Door>,
    lines: BTreeMap<String, Line>,
    /// When it began, by the browser's clock: no other began then, and the browser's history names
    /// it by that.
    pub(super) began_ms: f64,
    /// The calendar's milliseconds at moment 0, and since when it is so: some browsers' clocks
    /// stand still in a sleep.
    calendar: (f64, Instant),
}

/// A connection to an address, or the wish for one.
#[derive(Default)]
struct Line {
    socket: Option<Socket>,
    /// Who is there, if it was ever heard from.
    node: Option<NodeId>,
    tries: u32,
    /// Why nothing is heard from there, in a sentence, if that is known.
    trouble: String,
}

/// An open connection. It ends with this.
struct Socket {
    socket: WebSocket,
    _on_open: Closure<dyn FnMut(Event)>,
    _on_message: Closure<dyn FnMut(MessageEvent)>,
    _on_close: Closure<dyn FnMut(CloseEvent)>,
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.socket.set_onopen(None);
        self.socket.set_onmessage(None);
        self.socket.set_onclose(None);
        // One that is closed already needs no closing.
        let _ = self.socket.close();
    }
}

impl Attached {
    pub(super) fn new(door: Door, began_ms: f64) -> Self {
        let lines = [(door.address.clone(), Line::default())].into();
        let (live, door) = (Live::default(), Some(door));
        Self { live, door, lines, began_ms, calendar: (0.0, Instant::MAX) }
    }

    /// What was recorded, with nobody to listen to.
    pub(super) fn recorded(live: Live, began_ms: f64) -> Self {
        Self { live, door: None, lines: BTreeMap::new(), began_ms, calendar: (0.0, Instant::MAX) }
    }

    /// Whether it is what an address leads to, behind this door, which the browser's history may
    /// know by its beginning.
    pub(super) fn is_at(&self, door: Option<&Door>, began_ms: Option<f64>) -> bool {
        match began_ms {
            Some(began_ms) => self.began_ms == began_ms,
            None => door.is_some() && self.door.as_ref() == door,
        }
    }

    /// Listens to nobody any more, and keeps what was seen.
    pub(super) fn put_aside(self) -> Self {
        let Self { mut live, door, began_ms, lines, calendar } = self;
        match door {
            Some(door) => {
                live.leave();
                // Its members may know it by another name.
                let node = lines.get(&door.address).and_then(|line| line.node);
                let mut aside = Self { live, calendar, ..Self::new(door, began_ms) };
                aside.lines.values_mut().for_each(|line| line.node = node);
                // The door may be closed by then.
                aside.strangers();
                aside
            }
            None => Self::recorded(live, began_ms),
        }
    }

    /// A moment of the browser's clock.
    pub(super) fn moment(&self, now_ms: f64) -> Instant {
        Instant(((now_ms - self.began_ms).max(0.0) * 1_000.0) as u64)
    }

    /// What the visitor's watch showed at a moment, if that is known: by it one finds the moment in
    /// other logs.
    pub(super) fn time_of_day(&self, at: Instant) -> Option<String> {
        let (zero_ms, since) = self.calendar;
        let then = (since <= at).then(|| Date::new(&(zero_ms + at.0 as f64 / 1_000.0).into()))?;
        Some(format!("at {}", then.to_time_string().as_string()?.get(.."00:00:00".len())?))
    }

    /// The address that it was attached by.
    pub(super) fn address(&self) -> &str {
        self.door.as_ref().map_or("", |door| &door.address)
    }

    /// The door, if a connection to an address is wanted and there is none.
    fn closed_door(&self, address: &str) -> Option<&Door> {
        self.lines.get(address).filter(|line| line.socket.is_none()).and(self.door.as_ref())
    }

    /// Takes in what was shown at an address. Returns the addresses to be dialled, too.
    fn see(&mut self, address: &str, sighting: StatusReport, now: Instant) -> Vec<String> {
        let Some(line) = self.lines.get_mut(address) else { return Vec::new() };
        let node = sighting.status.node;
        if let Err(why) = self.live.take_in(now, sighting) {
            line.trouble = format!("{address} shows what cannot be: {why}.");
            return Vec::new();
        }
        (line.node, line.tries, line.trouble) = (Some(node), 0, String::new());
        self.strangers()
    }

    /// Why nothing is heard from an address, for the first of which that is known, or nothing.
    pub(super) fn trouble(&self) -> &str {
        let mut troubles = self.lines.values().map(|line| &*line.trouble);
        troubles.find(|trouble| !trouble.is_empty()).unwrap_or_default()
    }

    /// The addresses of members to which there is no connection.
    fn strangers(&mut self) -> Vec<String> {
        let mut strangers = Vec::new();
        for (id, address) in self.live.members() {
            let is_there = self.lines.values().any(|line| line.node == Some(id));
            let is_dialled = self.lines.contains_key(&address);
            if !is_there && !is_dialled && self.lines.len() < LINES_MAX {
                self.lines.insert(address.clone(), Line::default());
                strangers.push(address);
            }
        }
        strangers
    }

    /// The connection to an address is gone, for a reason if the node said one. Returns in how many
    /// milliseconds to try again; `None` if nobody is wanted there any more.
    fn lose(&mut self, address: &str, reason: &str, now: Instant) -> Option<i32> {
        let line = self.lines.get_mut(address)?;
        if !reason.is_empty() {
            line.trouble = format!("{address} says: {reason}.");
        }
        if let Some(node) = line.node {
            self.live.lose(now, node);
        }
        let is_member = |(id, known): &(NodeId, String)| known == address || line.node == Some(*id);
        let is_door = self.door.as_ref().is_some_and(|door| address == door.address);
        if !is_door && !self.live.members().iter().any(is_member) {
            self.lines.remove(address);
            return None;
        }
        let (first, most) = DIAL_INTERVAL_MS;
        let wait = first.saturating_mul(1 << line.tries.min(10)).min(most);
        line.tries += 1;
        line.socket = None;
        Some(wait)
    }
}

impl Page {
    /// Watches a cluster, and leaves what was there before.
    pub(super) fn attach(&self, attached: Attached) -> Result<()> {
        let addresses: Vec<String> = attached.lines.keys().cloned().collect();
        self.state.borrow_mut().attach(attached)?;
        addresses.iter().try_for_each(|address| self.dial(address))?;
        if !self.frames.borrow().is_ticking {
            self.tick()?;
        }
        self.ask_for_frame()
    }

    /// Lets time pass for as long as a cluster is watched. A page that is frozen or hidden has no
    /// frames, and could not tell nodes that say nothing from its own sleep.
    fn tick(&self) -> Result<()> {
        let mut state = self.state.borrow_mut();
        let now_ms = state.now_ms()?;
        let watched = state.attached.as_mut().filter(|attached| attached.door.is_some());
        self.frames.borrow_mut().is_ticking = watched.is_some();
        let Some(attached) = watched else { return Ok(()) };
        let zero_ms = Date::now() - (now_ms - attached.began_ms);
        if (zero_ms - attached.calendar.0).abs() > 1_000.0 {
            attached.calendar = (zero_ms, attached.moment(now_ms));
        }
        attached.live.pass(attached.moment(now_ms));
        let page = self.clone();
        later(&state.window, TICK.as_millis() as i32, Box::new(move || page.tick()))
    }

    /// Connects to an address, unless there is a connection, or nobody is wanted there any more.
    pub(super) fn dial(&self, address: &str) -> Result<()> {
        let mut state = self.state.borrow_mut();
        let Some(attached) = &mut state.attached else { return Ok(()) };
        let line = attached.lines.get_mut(address).filter(|line| line.socket.is_none());
        let (Some(line), Some(door)) = (line, &attached.door) else { return Ok(()) };
        let Ok(socket) = WebSocket::new(&door.url(address)) else {
            line.trouble = format!(
                "The browser refuses to connect to {address}: that is no address of a node, or wants wss."
            );
            drop(state);
            return self.on_lost(address, "");
        };
        let speaks = socket.clone();
        let on_open = Closure::<dyn FnMut(Event)>::new(move |_| report(greet(&speaks)));
        let (page, from) = (self.clone(), address.to_owned());
        let on_message = Closure::<dyn FnMut(MessageEvent)>::new(move |event: MessageEvent| {
            report(page.on_frame(&from, &event));
        });
        let (page, from) = (self.clone(), address.to_owned());
        let on_close = Closure::<dyn FnMut(CloseEvent)>::new(move |event: CloseEvent| {
            // One that stops says so, and that it is gone is seen.
            let reason = if event.code() == GOING_AWAY { String::new() } else { event.reason() };
            report(page.on_lost(&from, &reason));
        });
        socket.set_onopen(Some(on_open.as_ref().unchecked_ref()));
        socket.set_onmessage(Some(on_message.as_ref().unchecked_ref()));
        socket.set_onclose(Some(on_close.as_ref().unchecked_ref()));
        line.socket = Some(Socket {
            socket,
            _on_open: on_open,
            _on_message: on_message,
            _on_close: on_close,
        });
        Ok(())
    }

    fn on_frame(&self, address: &str, event: &MessageEvent) -> Result<()> {
        // Whatever cannot be read is a welcome, or of another version, and is no reason to stop.
        let text = event.data().as_string();
        let Some(sighting) = text.and_then(|text| read_frame(&text)) else { return Ok(()) };
        let strangers = {
            let mut state = self.state.borrow_mut();
            let now_ms = state.now_ms()?;
            let Some(attached) = &mut state.attached else { return Ok(()) };
            let now = attached.moment(now_ms);
            attached.see(address, sighting, now)
        };
        strangers.iter().try_for_each(|stranger| self.dial(stranger))
    }

    /// A node is gone: it may come back.
    fn on_lost(&self, address: &str, reason: &str) -> Result<()> {
        let mut state = self.state.borrow_mut();
        let now_ms = state.now_ms()?;
        let Some(attached) = &mut state.attached else { return Ok(()) };
        let now = attached.moment(now_ms);
        let Some(wait_ms) = attached.lose(address, reason, now) else { return Ok(()) };
        let (page, address) = (self.clone(), address.to_owned());
        later(&state.window, wait_ms, Box::new(move || page.knock(address)))
    }

    /// Dials an address again once something answers there. Browsers hold a WebSocket back for
    /// longer each time that one has failed, Firefox for up to a minute (RFC 6455 §7.2.3); other
    /// requests they do not.
    fn knock(&self, address: String) -> Result<()> {
        let state = self.state.borrow();
        let Some(door) = state.attached.as_ref().and_then(|it| it.closed_door(&address)) else {
            return Ok(());
        };
        let request = RequestInit::new();
        request.set_mode(RequestMode::NoCors);
        let answer = state.window.fetch_with_str_and_init(&door.probe(&address), &request);
        let page = self.clone();
        when_settled(
            &answer,
            Box::new(move |is_there| {
                let state = page.state.borrow();
                let is_wanted =
                    state.attached.as_ref().and_then(|it| it.closed_door(&address)).is_some();
                drop(state);
                match (is_wanted, is_there) {
                    (false, _) => Ok(()),
                    (true, true) => page.dial(&address),
                    (true, false) => page.on_lost(&address, ""),
                }
            }),
        );
        Ok(())
    }
}

/// Where the page is to attach, if its address says so, or says nothing and a node serves it; a
/// sentence if the address names no node.
pub(super) fn door(window: &Window) -> Result<Option<std::result::Result<Door, String>>> {
    let location = window.location();
    let server = Door { secure: location.protocol()? == "https:", address: location.host()? };
    let fragment = location.hash()?;
    let page = window.document().and_then(|document| document.document_element());
    let by_node = page.is_some_and(|page| page.has_attribute("data-served-by-node"));
    match (&*fragment, by_node) {
        ("", true) => Ok(Some(Ok(server))),
        _ => Ok(Door::read(&fragment, &server)),
    }
}

fn later(window: &Window, wait_ms: i32, work: Box<dyn FnOnce() -> Result<()>>) -> Result<()> {
    let work = Closure::once_into_js(move || report(work()));
    window
        .set_timeout_with_callback_and_timeout_and_arguments_0(work.unchecked_ref(), wait_ms)
        .map(drop)
}

/// Says hello, and that the page wants to watch. In text, since so are traces: what nodes show is
/// read in one form.
fn greet(socket: &WebSocket) -> Result<()> {
    socket.send_with_str(&format!(r#"{{"hello":{{"version":{VERSION}}}}}"#))?;
    socket.send_with_str(r#""observe""#)
}
