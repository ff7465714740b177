//! The controller of the Cluster tab.

use super::dashboard::Dashboard;
use super::feed::{Change, Feed, FeedEvent};
use super::fork::Fork;
use super::indicator::HealthIndicator;
use super::keys::controller::KeyBrowser;
use super::login::Login;
use super::model::format;
use super::model::top::Top;
use super::panels::{checks, runbook, top};
use super::player::Player;
use super::recording::Recording;
use super::route::{self, Route, View};
use super::seed::{Seed, is_page_secure};
use super::source::{Source, USES_UTC};
use crate::browser::dom::{self, Result};
use crate::browser::handle::Handle;
use crate::browser::patch::Region;
use crate::browser::tab::Tab;
use crate::browser::{address, notice};
use raft_kv_admin::load::Measure;
use raft_kv_protocol::time::Instant;
use std::cell::Cell;
use std::rc::Rc;
use web_sys::Element;

/// How often the health of a live cluster is assessed.
const TICK_MS: i32 = 250;

/// How often the overview of a live cluster is redrawn while its health stays the same.
const REFRESH_MS: f64 = 1_000.0;

/// The Cluster tab. It stays connected while hidden, so that it is current on return.
pub struct ClusterTab {
    handle: Handle<Self>,
    root: Element,
    source: Option<Source>,
    /// `None` while another tab is shown.
    view: Option<View>,
    indicator: HealthIndicator,
    dashboard: Dashboard,
    player: Player,
    checks: Region,
    clients: Region,
    prefixes: Region,
    /// The order of those two tables.
    sorted_by: Measure,
    runbook: Region,
    /// The time that the address asks to replay, until the histories have arrived.
    linked_replay: Option<Instant>,
    login: Handle<Login>,
    keys: Handle<KeyBrowser>,
    /// Whether the next frame must draw more than the stage.
    is_dirty: bool,
    ticked_ms: f64,
    refreshed_ms: f64,
}

impl Tab for ClusterTab {
    fn mount(root: Element, handle: Handle<Self>) -> Result<Self> {
        let charts = dom::find(&root, "#charts")?;
        handle.listen(&charts, "pointermove pointerleave", |tab, event| {
            tab.dashboard.on_pointer(event);
            tab.redraw()
        })?;
        let slider = dom::find(&root, "#replay-slider")?;
        handle.listen(&slider, "input", |tab, _| {
            tab.player.follow_slider()?;
            tab.redraw()
        })?;
        handle.after(TICK_MS, Self::on_timer)?;
        Ok(Self {
            indicator: HealthIndicator::new(&root)?,
            dashboard: Dashboard::new(&root)?,
            player: Player::new(&root)?,
            checks: Region::new(dom::find(&root, "#health-checks ul")?),
            clients: Region::new(dom::find(&root, "#top-clients")?),
            prefixes: Region::new(dom::find(&root, "#top-prefixes")?),
            sorted_by: Measure::default(),
            runbook: Region::new(dom::find(&root, "#runbook")?),
            linked_replay: None,
            login: Login::mount(&root)?,
            keys: KeyBrowser::mount(&root)?,
            handle,
            root,
            source: None,
            view: None,
            is_dirty: false,
            ticked_ms: 0.0,
            refreshed_ms: 0.0,
        })
    }

    fn show(&mut self, path: &str) -> Result {
        let Route { attach, path, view, replay } = Route::parse(path);
        if let Some(link) = path.strip_prefix("keys").map(str::to_owned) {
            self.keys.update(move |keys| keys.open(&link));
        }
        if view == View::Runbook {
            let section =
                runbook::section(path.strip_prefix("runbook/").unwrap_or("troubleshooting"));
            if section.is_none() {
                notice::show("The runbook has no such section.")?;
            }
            self.runbook.show(section.unwrap_or_default())?;
            self.root.scroll_into_view();
        }
        (self.view, self.linked_replay) = (Some(view), replay);
        self.player.stop_replay();
        if let Some(endpoint) = attach {
            match Seed::parse(endpoint, is_page_secure()?) {
                Some(seed)
                    if self.feed().is_some_and(|feed| feed.pool.seed().url() == seed.url()) => {}
                Some(_) if !self.may_discard_work() => {}
                Some(seed) => {
                    let own = Seed::of_page()?.filter(|own| own.url() == seed.url());
                    return self.attach(own.or(Some(seed)));
                }
                None => notice::show("This link must end like #cluster/attach=ws://host:8001.")?,
            }
        }
        if self.source.is_none() { self.attach(Seed::of_page()?) } else { self.lay_out() }
    }

    fn hide(&mut self) -> Result {
        self.view = None;
        self.keys.update(|keys| keys.set_visible(false));
        self.indicator.reset()
    }

    fn action(&mut self, verb: &str, argument: &str) -> Result {
        match (verb, argument.parse()) {
            ("fork", _) => return self.fork(),
            ("close-file", _) => return self.attach(Seed::of_page()?),
            ("log-out", _) if self.may_discard_work() => return self.log_out(),
            ("log-out", _) => {}
            ("open", _) => return address::navigate(argument),
            ("zone", _) => {
                USES_UTC.set(!USES_UTC.get());
                self.player.invalidate();
                return self.lay_out();
            }
            ("keys", Ok(index)) => self.keys.update(move |keys| keys.action(index)),
            ("sort", _) => {
                self.sorted_by = Measure::named(argument).unwrap_or_default();
                return self.refresh();
            }
            ("range", _) => {
                self.dashboard.select_range(argument)?;
                return self.refresh();
            }
            ("replay", Ok(index))
                if let Some(incident) = self.player.past().incidents.get::<usize>(index) =>
            {
                let at = incident.at;
                address::replace(&route::replay_address(at));
                self.player.replay_at(at)?;
            }
            ("event", Ok(index)) => self.player.replay().go_to(index),
            ("previous-event", _) => self.player.replay().step_back(),
            ("next-event", _) => self.player.replay().step_forward(),
            ("stop-replay", _) => {
                if address::current().contains("/replay/") {
                    address::replace("cluster");
                }
                self.player.stop_replay();
            }
            _ => return Ok(()),
        }
        self.redraw()
    }

    fn key(&mut self, key: &str) -> Result<bool> {
        let verb = match key {
            _ if !matches!(self.view, Some(View::Overview(_))) => return Ok(false),
            "ArrowLeft" => "previous-event",
            "ArrowRight" => "next-event",
            _ => return Ok(false),
        };
        self.action(verb, "").map(|()| true)
    }

    fn resize(&mut self) -> Result {
        self.redraw()
    }

    fn prepare_link(&mut self) -> Result<bool> {
        let seed = match &self.source {
            Some(Source::Live(feed)) => feed.pool.seed(),
            Some(Source::File(_)) => {
                notice::show("A link cannot contain a recording. Share the file instead.")?;
                return Ok(false);
            }
            None => return Ok(true),
        };
        let mut link = address::current();
        // The link of an incident stays, as long as the replay shows that incident.
        if let Some(replay) = self.player.current_replay()
            && !route_of(&link).replay.is_some_and(|at| replay.window.contains(at))
        {
            link = route::replay_address(replay.at);
        }
        if !seed.is_own {
            link = format!("cluster/attach={}/{}", seed.url(), route_of(&link).path);
        }
        address::replace(&link);
        Ok(true)
    }

    fn open_file(&mut self, name: &str, text: &str) -> Result {
        let recording = match Recording::parse(text) {
            Ok(recording) => recording,
            Err(message) => return notice::show(&message),
        };
        if !self.may_discard_work() {
            return Ok(());
        }
        if recording.is_truncated {
            notice::show("The last line of this recording is incomplete, and was ignored.")?;
        }
        let source = Source::File(recording);
        let end = source.clock().date_time(source.now());
        let label = format!("{} shows the cluster as of {end}.", format::truncate(name));
        dom::set_text(&dom::find(&self.root, "#recording span")?, &label);
        self.set_source(Some(source))
    }
}

impl ClusterTab {
    fn feed(&self) -> Option<&Feed> {
        self.source.as_ref()?.feed()
    }

    /// Asks the user before another source replaces the keys, if that would lose any work.
    fn may_discard_work(&self) -> bool {
        let answer = Rc::new(Cell::new(false));
        let shared = answer.clone();
        self.keys.update(move |keys| keys.may_discard_work().map(|it| shared.set(it)));
        answer.get()
    }

    /// Discards everything shown, and connects to `seed` if there is one.
    fn attach(&mut self, seed: Option<Seed>) -> Result {
        let handle = self.handle.clone();
        let on_event = Rc::new(move |event| handle.update(|tab| tab.on_feed_event(event)));
        self.set_source(seed.map(|seed| Source::Live(Feed::new(seed, on_event))))
    }

    /// Discards the token. The reload also removes all data from hidden sections and from memory.
    fn log_out(&mut self) -> Result {
        self.attach(None)?;
        dom::window().location().reload()
    }

    fn set_source(&mut self, source: Option<Source>) -> Result {
        self.source = source;
        let pool = self.feed().map(|feed| feed.pool.clone());
        let login_pool = pool.clone();
        self.login.update(|login| login.attach(login_pool));
        self.keys.update(|keys| keys.attach(pool));
        self.player.stop_replay();
        self.player.invalidate();
        self.indicator.reset()?;
        self.lay_out()
    }

    /// Shows the sections that apply to the source and the view.
    fn lay_out(&mut self) -> Result {
        let kind = match &self.source {
            None => "none",
            Some(Source::Live(_)) => "live",
            Some(source) if source.is_trace() => "trace",
            Some(_) => "bundle",
        };
        self.root.set_attribute("data-source", kind)?;
        match &mut self.source {
            Some(Source::Live(feed)) if self.view == Some(View::Clients) => {
                feed.top.get_or_insert_with(Top::default);
            }
            Some(Source::Live(feed)) => feed.top = None,
            _ if matches!(self.view, Some(View::Clients | View::Keys)) => {
                self.view = Some(View::Overview(None));
            }
            _ => {}
        }
        for (is_shown, section, link) in [
            (matches!(self.view, Some(View::Overview(_))), "#overview", "#cluster"),
            (self.view == Some(View::Checks), "#health-checks", "#cluster/checks"),
            (self.view == Some(View::Clients), "#clients", "#cluster/clients"),
            (self.view == Some(View::Keys), "#keys", "#cluster/keys"),
        ] {
            dom::set_hidden(&dom::find(&self.root, section)?, !is_shown)?;
            let link = dom::find(&self.root, &format!("nav [href='{link}']"))?;
            dom::set_flag(&link, "aria-current", is_shown)?;
        }
        dom::set_hidden(&dom::find(&self.root, "#runbook")?, self.view != Some(View::Runbook))?;
        let shows_keys = self.view == Some(View::Keys);
        self.keys.update(move |keys| keys.set_visible(shows_keys));
        self.show_health()?;
        self.refresh()
    }

    fn on_timer(&mut self) -> Result {
        self.handle.after(TICK_MS, Self::on_timer)?;
        self.tick()
    }

    fn on_feed_event(&mut self, event: FeedEvent) -> Result {
        let Some(Source::Live(feed)) = &mut self.source else { return Ok(()) };
        // Browsers throttle the timers of a background tab, but not its WebSockets.
        let is_timer_late = dom::now_ms() - self.ticked_ms > f64::from(2 * TICK_MS);
        match feed.handle(event) {
            Change::Logs => self.draw_logs(),
            Change::Nothing if !is_timer_late => Ok(()),
            Change::Nothing | Change::Everything => self.tick(),
        }
    }

    fn draw_logs(&mut self) -> Result {
        self.source.as_ref().map_or(Ok(()), |source| self.dashboard.draw_logs(source))
    }

    fn tick(&mut self) -> Result {
        let Some(Source::Live(feed)) = &mut self.source else { return Ok(()) };
        feed.tick();
        if matches!(self.view, Some(View::Overview(_))) && !dom::document().hidden() {
            feed.poll_logs();
        }
        self.ticked_ms = dom::now_ms();
        let is_due = self.show_health()? || self.ticked_ms - self.refreshed_ms >= REFRESH_MS;
        if is_due && !dom::document().hidden() { self.refresh() } else { Ok(()) }
    }

    /// Updates the health without waiting for a frame, which a background tab never gets. Returns
    /// whether it has changed.
    fn show_health(&mut self) -> Result<bool> {
        let (Some(source), Some(_)) = (&self.source, self.view) else { return Ok(false) };
        self.indicator.show(&source.health(), source.name(), source.feed().is_some())
    }

    /// Brings the view up to date with the source.
    fn refresh(&mut self) -> Result {
        let (Some(source), Some(view)) = (&self.source, self.view) else { return Ok(()) };
        self.refreshed_ms = dom::now_ms();
        let (now, find) = (source.now(), |selector| dom::find(&self.root, selector));
        dom::set_text(&find("#cluster-name")?, &source.name().unwrap_or_default());
        dom::set_text(&find("#zone span")?, &source.clock().zone(now));
        match view {
            View::Overview(_) => {
                self.player.update(source, self.dashboard.range());
                self.redraw()
            }
            View::Checks => self.checks.show(checks::draw(&source.health())),
            View::Clients => {
                let Some(load) = source.feed().and_then(|it| it.top.as_ref()) else {
                    return Ok(());
                };
                let measurements = load.measurements(now);
                let remark = top::remark(load, &measurements, source.state().as_ref());
                dom::set_text(&find("#clients-remark")?, &remark);
                self.prefixes.show(top::prefixes(&measurements, self.sorted_by))?;
                self.clients.show(top::clients(&measurements, self.sorted_by))
            }
            View::Keys | View::Runbook => Ok(()),
        }
    }

    fn redraw(&mut self) -> Result {
        self.is_dirty = true;
        self.handle.request_frame(Self::on_frame)
    }

    fn on_frame(&mut self) -> Result {
        let (Some(source), Some(View::Overview(node))) = (&self.source, self.view) else {
            return Ok(());
        };
        if std::mem::take(&mut self.is_dirty) {
            self.dashboard.draw(source, self.player.past(), self.player.current_replay(), node)?;
            self.player.draw(source)?;
            // The panels above the player have their final size now, so it can be scrolled to.
            if let Some(at) =
                self.linked_replay.take_if(|_| source.feed().is_none_or(Feed::has_histories))
            {
                self.player.update(source, self.dashboard.range());
                if self
                    .player
                    .past()
                    .events
                    .first()
                    .is_some_and(|it| (it.at..source.now()).contains(&at))
                {
                    self.player.replay_at(at)?;
                } else {
                    notice::show("The nodes have no history for the time in this link.")?;
                }
                return self.redraw();
            }
        }
        if self.player.draw_stage(source)? {
            self.handle.request_frame(Self::on_frame)?;
        }
        Ok(())
    }

    fn fork(&self) -> Result {
        let state = self.source.as_ref().and_then(Source::state).filter(|it| it.is_observed());
        let Some(fork) = state.and_then(|state| Fork::of(&state)) else {
            return notice::show("There is nothing to fork, because no node reports.");
        };
        address::navigate(&format!("sandbox/{}", fork.link))?;
        notice::show(&fork.summary)
    }
}

fn route_of(address: &str) -> Route<'_> {
    Route::parse(address.strip_prefix("cluster/").unwrap_or_default())
}
