//! The captured output of a process.

use crate::WAIT_TIMEOUT;
use std::io::{BufRead, BufReader, Read};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Instant;

/// The lines of one output stream of a process, collected by a background thread.
#[derive(Clone, Default)]
pub struct Lines(Arc<(Mutex<Printed>, Condvar)>);

#[derive(Default)]
struct Printed {
    lines: Vec<String>,
    closed: bool,
}

impl Lines {
    /// The lines of a stream that is not captured.
    pub(crate) fn none() -> Self {
        let lines = Self::default();
        lines.close();
        lines
    }

    pub(crate) fn capture(source: impl Read + Send + 'static) -> Self {
        let lines = Self::default();
        let writer = lines.clone();
        std::thread::spawn(move || {
            for line in BufReader::new(source).lines().map_while(Result::ok) {
                writer.push(line);
            }
            writer.close();
        });
        lines
    }

    fn push(&self, line: String) {
        self.0.0.lock().unwrap().lines.push(line);
        self.0.1.notify_all();
    }

    fn close(&self) {
        self.0.0.lock().unwrap().closed = true;
        self.0.1.notify_all();
    }

    /// Waits until the process has closed the stream.
    pub(crate) fn wait_for_eof(&self) {
        let (mutex, changed) = &*self.0;
        let printed = mutex.lock().unwrap();
        let closed = changed.wait_timeout_while(printed, WAIT_TIMEOUT, |printed| !printed.closed);
        assert!(closed.unwrap().0.closed, "the process exited, but its output is still open");
    }

    /// Returns all lines so far, even if a failed assertion has poisoned the lock.
    pub fn all(&self) -> Vec<String> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner).lines.clone()
    }

    /// Returns the first line that matches `wanted`, waiting for it if necessary.
    pub fn wait_for(&self, what: &str, wanted: impl Fn(&str) -> bool) -> String {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let (mutex, changed) = &*self.0;
        let mut printed = mutex.lock().unwrap();
        loop {
            if let Some(line) = printed.lines.iter().find(|line| wanted(line)) {
                return line.clone();
            }
            let left = deadline.saturating_duration_since(Instant::now());
            let lines = printed.lines.join("\n");
            assert!(!printed.closed, "the process exited without printing {what}:\n{lines}");
            assert!(
                !left.is_zero(),
                "timed out after {WAIT_TIMEOUT:?} waiting for {what}:\n{lines}"
            );
            printed = changed.wait_timeout(printed, left).unwrap().0;
        }
    }
}
