//! Shows the progress of a long command on standard error.

use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How often the line is redrawn on a terminal.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(100);

/// How often a line is appended to a file or pipe. A short command therefore prints none.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// Returns the cursor to the start of the line, and erases the line.
const ERASE_LINE: &str = "\r\x1b[K";

/// A progress line. Dropping it erases the line.
#[derive(Debug)]
pub struct Progress {
    is_enabled: bool,
    is_terminal: bool,
    shown_at: Mutex<Instant>,
    /// The latest step and its percentage.
    latest: Mutex<Option<(String, u128)>>,
}

impl Progress {
    /// Creates a progress line, which shows nothing unless `is_enabled`.
    pub fn new(is_enabled: bool) -> Self {
        let is_terminal = io::stderr().is_terminal();
        Self {
            is_enabled,
            is_terminal,
            shown_at: Mutex::new(Instant::now()),
            latest: Mutex::default(),
        }
    }

    /// Reports that `step` has processed `done` of `total` bytes.
    pub fn bytes(&self, step: &str, done: u64, total: u64) {
        self.show(step, done, total, raft_kv_protocol::text::size(total));
    }

    /// Reports that `step` has processed `done` of `total` items.
    pub fn items(&self, step: &str, done: u64, total: u64) {
        self.show(step, done, total, total);
    }

    /// The latest report, such as `Writing: 40%`, even if the line shows nothing.
    pub fn latest(&self) -> Option<String> {
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        latest.as_ref().map(|(step, percent)| format!("{step}: {percent}%"))
    }

    /// Erases the line, so that other output can take its place.
    pub fn erase(&self) {
        if self.is_enabled && self.is_terminal {
            let _ = write!(io::stderr(), "{ERASE_LINE}");
        }
    }

    fn show(&self, step: &str, done: u64, total: u64, whole: impl fmt::Display) {
        let percent = u128::from(done.min(total)) * 100 / u128::from(total.max(1));
        match &mut *self.latest.lock().unwrap_or_else(PoisonError::into_inner) {
            Some((latest_step, latest_percent)) if latest_step == step => *latest_percent = percent,
            latest => *latest = Some((step.to_owned(), percent)),
        }
        let interval = if self.is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL };
        let mut shown_at = self.shown_at.lock().unwrap_or_else(PoisonError::into_inner);
        if !self.is_enabled || shown_at.elapsed() < interval {
            return;
        }
        *shown_at = Instant::now();
        let (start, end) = if self.is_terminal { (ERASE_LINE, "") } else { ("", "\n") };
        let _ = write!(io::stderr(), "{start}{step}: {percent}% of {whole}{end}");
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.erase();
    }
}
