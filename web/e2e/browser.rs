//! A minimal WebDriver client (<https://www.w3.org/TR/webdriver2/>) for Chromium. The protocol is
//! JSON over HTTP; client libraries add dozens of crates and lack Chromium's own commands.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use raft_kv_launcher::{Port, Process, http, wait_until};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The timeout of one WebDriver command. Starting the browser is the slowest.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// How long to wait for an element to become enabled before clicking it.
const ENABLED_TIMEOUT: Duration = Duration::from_secs(10);

/// The JSON key under which WebDriver returns an element reference.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// WebDriver's code points for special keys.
pub(crate) mod key {
    pub(crate) const TAB: char = '\u{e004}';
    pub(crate) const ENTER: char = '\u{e007}';
    pub(crate) const ESCAPE: char = '\u{e00c}';
    pub(crate) const PAGE_UP: char = '\u{e00e}';
    pub(crate) const PAGE_DOWN: char = '\u{e00f}';
    pub(crate) const END: char = '\u{e010}';
    pub(crate) const HOME: char = '\u{e011}';
    pub(crate) const LEFT: char = '\u{e012}';
    pub(crate) const RIGHT: char = '\u{e014}';
}

/// A headless Chromium, which is closed on drop.
pub(crate) struct Browser {
    driver: Driver,
    session: String,
    /// A fresh profile directory, deleted with the browser.
    _profile: TempDir,
}

/// A `chromedriver` process. Dropping it stops the process and its browser.
struct Driver {
    _process: Process,
    port: Port,
}

impl Browser {
    pub(crate) fn start() -> Self {
        let driver = Driver::start();
        let profile = tempfile::tempdir().expect("create the browser's profile directory");
        let profile_flag = format!("--user-data-dir={}", profile.path().display());
        let arguments = [
            "--headless",
            // Chromium's sandbox does not run as root, which is the user in many containers.
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            "--window-size=1280,900",
            &profile_flag,
        ];
        let capabilities = json!({ "capabilities": { "alwaysMatch": {
            // The certificates of a test cluster come from its own CA.
            "acceptInsecureCerts": true,
            "goog:chromeOptions": { "args": arguments },
            "goog:loggingPrefs": { "browser": "ALL" },
        } } });
        let session =
            driver.command("POST", "/session", Some(capabilities)).expect("start a browser");
        let session = session["sessionId"].as_str().expect("the session has an id").to_owned();
        Self { driver, session, _profile: profile }
    }

    pub(crate) fn open(&self, url: &str) {
        self.post("/url", json!({ "url": url }));
    }

    pub(crate) fn reload(&self) {
        self.post("/refresh", json!({}));
    }

    /// Presses the browser's Back button.
    pub(crate) fn back(&self) {
        self.post("/back", json!({}));
    }

    /// Waits until an element matches the selector. Panics on timeout.
    pub(crate) fn wait_for(&self, selector: &str, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        while self.find(selector).is_none() {
            assert!(
                Instant::now() < deadline,
                "no {selector} after {timeout:?}; the page shows: {:.400}",
                self.text("main")
            );
        }
    }

    /// Waits until the element's text contains `expected`. Panics on timeout.
    pub(crate) fn wait_for_text(&self, selector: &str, expected: &str, timeout: Duration) {
        let deadline = Instant::now() + timeout;
        self.wait_for(selector, timeout);
        while !self.text(selector).contains(expected) {
            let actual = self.text(selector);
            assert!(
                Instant::now() < deadline,
                "{selector} does not contain {expected:?}: {actual}"
            );
        }
    }

    /// Clicks an element with the mouse. Waits until it is enabled, because the panels are updated
    /// a few frames after the stage.
    pub(crate) fn click(&self, selector: &str) {
        self.wait_for(&format!("{selector}:not([aria-disabled=true])"), ENABLED_TIMEOUT);
        let element = self.find(selector).unwrap_or_else(|| panic!("no {selector} to click"));
        self.post(&format!("/element/{element}/click"), json!({}));
    }

    /// Clicks or taps a point in the viewport. `kind` is `"mouse"` or `"touch"`.
    pub(crate) fn press_at(&self, at: (f64, f64), kind: &str) {
        self.drag(&[at], kind);
    }

    /// Presses at the first point, moves through the others, and releases.
    pub(crate) fn drag(&self, path: &[(f64, f64)], kind: &str) {
        let move_to = |(x, y): &(f64, f64)| {
            let (x, y) = (x.round(), y.round());
            json!({ "type": "pointerMove", "duration": 0, "x": x, "y": y })
        };
        let mut actions: Vec<Value> = path.iter().map(move_to).collect();
        actions.insert(1, json!({ "type": "pointerDown", "button": 0 }));
        actions.push(json!({ "type": "pointerUp", "button": 0 }));
        let pointer = json!({ "type": "pointer", "id": kind, "parameters": { "pointerType": kind },
            "actions": actions });
        self.post("/actions", json!({ "actions": [pointer] }));
    }

    /// Types the keys in order into the focused element.
    pub(crate) fn keys(&self, keys: &str) {
        let typed = keys.chars().flat_map(|key| {
            ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": key.to_string() }))
        });
        let typed: Vec<Value> = typed.collect();
        self.post(
            "/actions",
            json!({ "actions": [{ "type": "key", "id": "keys", "actions": typed }] }),
        );
    }

    /// Types a key with Shift held.
    pub(crate) fn shift(&self, key: char) {
        const SHIFT: &str = "\u{e008}";
        let press = |kind: &str, key: &str| json!({ "type": kind, "value": key });
        let key = key.to_string();
        let typed = [
            press("keyDown", SHIFT),
            press("keyDown", &key),
            press("keyUp", &key),
            press("keyUp", SHIFT),
        ];
        self.post(
            "/actions",
            json!({ "actions": [{ "type": "key", "id": "keys", "actions": typed }] }),
        );
    }

    /// Replaces the content of an input field.
    pub(crate) fn type_into(&self, selector: &str, text: &str) {
        let element = self.find(selector).unwrap_or_else(|| panic!("no {selector} to type into"));
        self.post(&format!("/element/{element}/clear"), json!({}));
        self.post(&format!("/element/{element}/value"), json!({ "text": text }));
    }

    /// The viewport point at `fraction` (0 to 1) along the diagonal of the element's bounding box.
    pub(crate) fn point_of(&self, selector: &str, fraction: f64) -> (f64, f64) {
        let bounds = self.script(&format!(
            "const {{x, y, width, height}} = document.querySelector({}).getBoundingClientRect(); \
             return `${{x}} ${{y}} ${{width}} ${{height}}`",
            Value::from(selector)
        ));
        let sides: Vec<f64> =
            bounds.split(' ').map(|side| side.parse().expect("a length")).collect();
        (sides[0] + sides[2] * fraction, sides[1] + sides[3] * fraction)
    }

    pub(crate) fn attribute(&self, selector: &str, name: &str) -> String {
        let script = format!(
            "return document.querySelector({}).getAttribute({})",
            Value::from(selector),
            Value::from(name)
        );
        self.script(&script)
    }

    pub(crate) fn text(&self, selector: &str) -> String {
        self.script(&format!(
            "return document.querySelector({}).textContent",
            Value::from(selector)
        ))
    }

    /// Runs a script and returns its result, which must be a string.
    pub(crate) fn script(&self, script: &str) -> String {
        let value = self.post("/execute/sync", json!({ "script": script, "args": [] }));
        value.as_str().unwrap_or_else(|| panic!("{script} returned {value}")).to_owned()
    }

    /// Runs an asynchronous script, which must call `arguments[0]` with a string, and returns it.
    pub(crate) fn script_async(&self, script: &str) -> String {
        let value = self.post("/execute/async", json!({ "script": script, "args": [] }));
        value.as_str().unwrap_or_else(|| panic!("{script} returned {value}")).to_owned()
    }

    /// Sets the viewport's width and height, in CSS pixels.
    pub(crate) fn set_viewport(&self, size: (u32, u32)) {
        self.set_scaled_viewport(size, 1.0);
    }

    /// Sets the viewport's size and its device pixel ratio.
    pub(crate) fn set_scaled_viewport(&self, (width, height): (u32, u32), scale: f64) {
        let metrics = json!({
            "width": width, "height": height, "deviceScaleFactor": scale, "mobile": false
        });
        self.devtools("Emulation.setDeviceMetricsOverride", metrics);
        self.wait_for_paint();
    }

    /// Emulates CSS media features, such as `("prefers-color-scheme", "dark")`.
    pub(crate) fn emulate_media(&self, features: &[(&str, &str)]) {
        let features: Vec<Value> =
            features.iter().map(|(name, value)| json!({ "name": name, "value": value })).collect();
        self.devtools("Emulation.setEmulatedMedia", json!({ "features": features }));
    }

    /// Hides or shows scrollbars. Phones hide them.
    pub(crate) fn hide_scrollbars(&self, hidden: bool) {
        self.devtools("Emulation.setScrollbarsHidden", json!({ "hidden": hidden }));
    }

    /// Waits until the browser has painted the page's current state.
    pub(crate) fn wait_for_paint(&self) {
        let script = "const done = arguments[0]; \
                      requestAnimationFrame(() => requestAnimationFrame(() => done(null)))";
        self.post("/execute/async", json!({ "script": script, "args": [] }));
    }

    /// Saves a screenshot of the viewport as a PNG file.
    pub(crate) fn screenshot(&self, file: &Path) {
        let directory = file.parent().expect("the file has a parent directory");
        fs::create_dir_all(directory).expect("create the screenshot directory");
        fs::write(file, self.png()).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }

    /// A screenshot of the viewport, encoded as PNG.
    pub(crate) fn png(&self) -> Vec<u8> {
        let response = self.devtools("Page.captureScreenshot", json!({ "format": "png" }));
        BASE64_STANDARD.decode(response["data"].as_str().expect("a string")).expect("base64")
    }

    /// Sends a Chrome DevTools Protocol command.
    pub(crate) fn devtools(&self, command: &str, parameters: Value) -> Value {
        self.post("/goog/cdp/execute", json!({ "cmd": command, "params": parameters }))
    }

    /// Returns the console messages since the previous call.
    pub(crate) fn console(&self) -> Vec<Value> {
        let log = self.post("/se/log", json!({ "type": "browser" }));
        log.as_array().expect("a log is a list").clone()
    }

    fn find(&self, selector: &str) -> Option<String> {
        let locator = json!({ "using": "css selector", "value": selector });
        let found = self.post("/elements", locator);
        found[0][ELEMENT].as_str().map(str::to_owned)
    }

    fn post(&self, path: &str, body: Value) -> Value {
        let path = format!("/session/{}{path}", self.session);
        self.driver.command("POST", &path, Some(body)).unwrap_or_else(|error| panic!("{error}"))
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let closed = self.driver.command("DELETE", &format!("/session/{}", self.session), None);
        if let Err(error) = closed {
            eprintln!("the browser did not close: {error}");
        }
    }
}

impl Driver {
    fn start() -> Self {
        let port = Port::claim();
        let mut command = Command::new("chromedriver");
        command.arg(format!("--port={}", port.number())).stdout(Stdio::null());
        let process = Process::spawn(&mut command).expect("install Chromium and its driver");
        let driver = Self { _process: process, port };
        wait_until("chromedriver responds", || driver.command("GET", "/status", None).is_ok());
        driver
    }

    /// Sends one command, and returns the response's `value`.
    fn command(&self, method: &str, path: &str, body: Option<Value>) -> Result<Value, String> {
        let body = body.map_or_else(String::new, |body| body.to_string());
        let line = format!("{method} {path}");
        Ok(http::json(&self.port.address(), &line, &body, COMMAND_TIMEOUT)?["value"].take())
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // A graceful shutdown closes the driver's browsers. Killing it would leave them running.
        let _ = self.command("GET", "/shutdown", None);
    }
}
