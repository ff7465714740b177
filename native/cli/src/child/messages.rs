//! What `raft-cli` and its guard tell each other: one pipe each way, with a line of JSON for each
//! message. Signals are numbers, and times are readings of the clock that all processes share.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ffi::OsString;
use std::io::{self, PipeReader, PipeWriter, Write as _};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::net::unix::pipe;

/// The first message to the guard. The command is not among the guard's arguments, where `pkill -f`
/// would find it.
#[derive(Deserialize, Serialize)]
pub(super) struct Start {
    pub(super) program: OsString,
    pub(super) arguments: Vec<OsString>,
    /// These are added to the environment.
    pub(super) variables: Vec<(OsString, OsString)>,
    pub(super) stop_signal: i32,
    pub(super) grace: Duration,
    pub(super) held_until: Duration,
}

/// A later message to the guard. The end of the pipe is the order to stop the command.
#[derive(Deserialize, Serialize)]
pub(super) enum Order {
    Signal(i32),
    HeldUntil(Duration),
}

/// A message from the guard. The pipe ends when the guard does.
#[derive(Deserialize, Serialize)]
pub(super) enum Report {
    /// The ID of the main process.
    Started(i32),
    /// The system's number for the error.
    CannotStart(i32),
    /// This signal has stopped the main process.
    Paused(i32),
    /// The main process has ended by itself, with this wait status.
    Exited(i32),
    /// The last report, with the main process's wait status, whatever has ended it.
    Ended(i32),
}

pub(super) fn send(mut pipe: &PipeWriter, message: &impl Serialize) {
    let line = serde_json::to_string(message).expect("a message can be encoded") + "\n";
    // If the other process has ended, its own pipe says so.
    let _ = pipe.write_all(line.as_bytes());
}

pub(super) struct Receiver(Lines<BufReader<pipe::Receiver>>);

impl Receiver {
    pub(super) fn new(pipe: PipeReader) -> io::Result<Self> {
        Ok(Self(BufReader::new(pipe::Receiver::from_owned_fd(pipe.into())?).lines()))
    }

    /// Waits for a message, or for the end of the pipe. Cancel safe.
    pub(super) async fn next<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_str(&self.0.next_line().await.ok()??).ok()
    }
}
