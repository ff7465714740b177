//! The page under test, with helpers for common user actions.

use crate::axe;
use crate::browser::Browser;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long to wait for anything on the page. Allows for an election at 2x speed on a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum number of notable events to step through before a leader must exist.
const NOTABLE_EVENTS_MAX: usize = 30;

/// A web server for the page, and a browser that shows it.
pub(crate) struct Page {
    pub(crate) browser: Browser,
    site: SocketAddr,
}

impl Page {
    pub(crate) fn start() -> Self {
        let is_built = Path::new(raft_kv_site::DIST).join("raft_web_bg.wasm").is_file();
        assert!(is_built, "the page is not built; run `cargo xtask web`");
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let site = listener.local_addr().expect("its address");
        std::thread::spawn(|| raft_kv_site::serve(listener).expect("serve the page"));
        Self { site, browser: Browser::start() }
    }

    /// Leaves the page, and undoes the previous scenario's changes to the browser.
    pub(crate) fn reset(&self) {
        // The Sandbox would save its run again while the page is left.
        self.browser.script(
            "try { localStorage.clear(); sessionStorage.clear() } catch {} \
             Storage.prototype.setItem = () => {}; return ''",
        );
        self.browser.open("about:blank");
        self.browser.set_viewport((1280, 900));
        self.browser.emulate_media(&[]);
        self.browser.hide_scrollbars(false);
        self.browser.console();
    }

    /// Loads a path such as `/#sandbox`. Goes through `about:blank`, because a change of the
    /// fragment alone does not reload the page.
    pub(crate) fn open(&self, path: &str) {
        self.browser.open("about:blank");
        self.browser.open(&format!("http://{}{path}", self.site));
        self.browser.wait_for("html[data-tab]", TIMEOUT);
    }

    /// Reloads the page, as the browser's button does.
    pub(crate) fn reload(&self) {
        self.browser.reload();
        self.browser.wait_for("html[data-tab]", TIMEOUT);
    }

    /// Opens the page, steps forward until a leader is elected, and resumes at 2x speed. Returns
    /// the leader's ID.
    pub(crate) fn open_with_leader(&self, path: &str) -> String {
        self.open(path);
        self.browser.wait_for("#play[data-playing=true]", TIMEOUT);
        for _ in 0..NOTABLE_EVENTS_MAX {
            if self.count(".node.leader") > 0 {
                break;
            }
            self.perform("next-key-event");
        }
        self.speed_up(9);
        if self.browser.attribute("#play", "data-playing") == "false" {
            self.activate("#play");
        }
        self.leader()
    }

    /// Opens a run in the Sandbox, paused after this many events and commands.
    pub(crate) fn open_at_step(&self, path: &str, step: u64) {
        // A link with a moment does not start to play.
        self.open(&format!("{path}.at=0-0"));
        self.perform(&format!("go:{step}"));
    }

    /// Performs an action of the visible tab, whether or not a button offers it.
    pub(crate) fn perform(&self, action: &str) {
        self.browser.script(&format!(
            "const button = document.body.appendChild(document.createElement('button')); \
             button.hidden = true; \
             button.dataset.action = {action:?}; button.click(); button.remove(); return ''"
        ));
    }

    /// The centre of a node on the stage, in viewport coordinates.
    pub(crate) fn node_center(&self, id: &str) -> (f64, f64) {
        self.browser.point_of(&format!(".node[data-node='{id}'] .node-body"), 0.5)
    }

    /// Waits for a leader and returns its ID.
    pub(crate) fn leader(&self) -> String {
        self.browser.wait_for(".node.leader", TIMEOUT);
        self.browser.attribute(".node.leader", "data-node")
    }

    /// Raises the simulation speed by this many notches of the slider.
    pub(crate) fn speed_up(&self, notches: u32) {
        (0..notches).for_each(|_| self.perform("faster"));
    }

    /// Sets the simulation speed to its maximum.
    pub(crate) fn set_full_speed(&self) {
        self.browser.script(
            "const speed = document.querySelector('#speed'); speed.value = speed.max; \
             speed.dispatchEvent(new Event('input', { bubbles: true })); return ''",
        );
    }

    /// The fingerprint of the run up to the displayed step.
    pub(crate) fn fingerprint(&self) -> String {
        self.browser.attribute("[data-trace-hash]", "data-trace-hash")
    }

    /// Activates a button through the DOM, as a screen reader does, even if it is out of view.
    pub(crate) fn activate(&self, selector: &str) {
        self.browser.script(&format!("document.querySelector({selector:?}).click(); return ''"));
    }

    /// The number of elements that match the selector.
    pub(crate) fn count(&self, selector: &str) -> u32 {
        let script = format!("return String(document.querySelectorAll({selector:?}).length)");
        self.browser.script(&script).parse().expect("a number")
    }

    /// The URL fragment, including the `#`.
    pub(crate) fn fragment(&self) -> String {
        self.browser.script("return location.hash")
    }

    /// The distance from the top of the viewport to the element's bottom edge, in pixels.
    pub(crate) fn bottom(&self, selector: &str) -> f64 {
        let script = format!(
            "return String(document.querySelector({selector:?}).getBoundingClientRect().bottom)"
        );
        self.browser.script(&script).parse().expect("a number")
    }

    /// Asserts that axe finds no violation of WCAG 2.2 AA, and that the page does not scroll
    /// horizontally.
    pub(crate) fn assert_accessible(&self, label: &str) {
        let violations = axe::violations(&self.browser, &target_dir());
        assert!(violations.is_empty(), "{label}:\n{violations}");
        assert_eq!(self.horizontal_overflow(), "0", "{label}: the page scrolls horizontally");
    }

    /// How far the page can be scrolled horizontally, in pixels.
    pub(crate) fn horizontal_overflow(&self) -> String {
        let page = "document.documentElement";
        self.browser.script(&format!("return String({page}.scrollWidth - {page}.clientWidth)"))
    }
}

/// Cargo's target directory.
pub(crate) fn target_dir() -> PathBuf {
    raft_kv_launcher::profile_dir().parent().expect("it is inside a target directory").to_owned()
}
