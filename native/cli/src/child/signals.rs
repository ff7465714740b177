//! The signals that `raft-cli` receives.

use crate::error::CliError;
use futures_util::FutureExt as _;
use rustix::process::Signal;
use std::future::poll_fn;
use std::task::Poll;
use tokio::signal::unix::{self, SignalKind};

/// The signals that would otherwise end `raft-cli` before it has cleaned up.
const HANDLED: [Signal; 6] =
    [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2];

/// Receives a set of signals.
pub(crate) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Starts receiving the [`HANDLED`] signals. Under `nohup`, SIGHUP stays ignored.
    pub(crate) fn install() -> Result<Self, CliError> {
        let is_handled = |signal: &Signal| *signal != Signal::HUP || !is_ignored(*signal);
        Self::of(&Vec::from_iter(HANDLED.into_iter().filter(is_handled)))
    }

    pub(crate) fn of(signals: &[Signal]) -> Result<Self, CliError> {
        let streams = signals.iter().map(|&signal| Ok((signal, listen(signal)?)));
        streams.collect::<Result<_, _>>().map(Self)
    }

    /// Waits for a signal. Cancel safe.
    pub(crate) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let mut streams = self.0.iter_mut();
            let received = streams.find_map(|(signal, stream)| {
                stream.poll_recv(context).is_ready().then_some(*signal)
            });
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Waits for a signal that [asks to stop](asks_to_stop), and drops the others. Cancel safe.
    pub(crate) async fn next_stop(&mut self) -> Signal {
        loop {
            let signal = self.next().await;
            if asks_to_stop(signal) {
                return signal;
            }
        }
    }

    /// Like [`Signals::next_stop`], for the signals that have already arrived.
    pub(crate) fn take_stop(&mut self) -> Option<Signal> {
        self.next_stop().now_or_never()
    }
}

/// Whether a service ends after this signal. It may reload its settings after the others.
pub(crate) fn asks_to_stop(signal: Signal) -> bool {
    [Signal::INT, Signal::TERM, Signal::QUIT].contains(&signal)
}

#[expect(unsafe_code, reason = "neither std nor rustix can read what a signal does")]
fn is_ignored(signal: Signal) -> bool {
    // SAFETY: Zeros are a valid `sigaction`, and without a new action the call only reads the old.
    unsafe {
        let mut old: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal.as_raw(), std::ptr::null(), &raw mut old) == 0
            && old.sa_sigaction == libc::SIG_IGN
    }
}

fn listen(signal: Signal) -> Result<unix::Signal, CliError> {
    unix::signal(SignalKind::from_raw(signal.as_raw())).map_err(|error| {
        CliError::io(format!("cannot handle signals ({error}); check the process's limits"))
    })
}
