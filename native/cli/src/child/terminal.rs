//! Job control for a command that has its own process group.
//!
//! Only a terminal's foreground group may read from it, and only that group gets the signals of
//! Ctrl-C and Ctrl-Z. The shell knows only the group of `raft-cli`, which may include a script or
//! a pager. `raft-cli` therefore hands the terminal to whichever of the two groups needs it, and
//! suspends both together.

use rustix::fd::OwnedFd;
use rustix::fs::{Mode, OFlags, open};
use rustix::process::{
    Pid, Signal, getpgrp, getpid, getsid, kill_current_process_group, kill_process,
    kill_process_group,
};
use rustix::termios::{tcgetpgrp, tcsetpgrp};
use std::io::{self, IsTerminal as _};
use std::time::Duration;
use tokio::time::sleep;

/// The signals for [`Terminal::received`]. The first three would stop `raft-cli` alone, and leave
/// the command running while the lock expires.
pub(super) const SIGNALS: [Signal; 4] = [Signal::TSTP, Signal::TTIN, Signal::TTOU, Signal::WINCH];

/// How long a command stays stopped if there is no shell to continue it.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Opens the controlling terminal, if the process has one.
pub(super) fn open_device() -> Option<OwnedFd> {
    // An earlier `Terminal` has left the signal blocked, and the next command would inherit that.
    block_sigttou(false);
    open("/dev/tty", OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty()).ok()
}

/// The controlling terminal, shared with a command. Dropping it takes the terminal back.
pub(super) struct Terminal {
    device: OwnedFd,
    command: Pid,
    /// The last signal that was passed on. The rest of this group must not get it again.
    forwarded: Option<Signal>,
    /// Whether the command gets the terminal only when it tries to use it.
    is_on_demand: bool,
}

impl Terminal {
    pub(super) fn share(device: OwnedFd, command: Pid, is_on_demand: bool) -> Self {
        let terminal = Self { device, command, forwarded: None, is_on_demand };
        terminal.resume();
        terminal
    }

    /// Continues the command. It gets the terminal at once if no script or pipeline shares it.
    pub(super) fn resume(&self) {
        let is_alone =
            getpgrp() == getpid() && io::stdin().is_terminal() && io::stdout().is_terminal();
        if is_alone && !self.is_on_demand {
            self.hand_over(getpgrp(), self.command);
        }
        let _ = kill_process_group(self.command, Signal::CONT);
    }

    /// Handles one of the [`SIGNALS`].
    pub(super) fn received(&mut self, signal: Signal) {
        if needs_terminal(signal) {
            if self.take_back() {
                let _ = kill_current_process_group(Signal::CONT);
            }
            return;
        }
        self.on_forwarded(signal);
        let _ = kill_process_group(self.command, signal);
    }

    pub(super) fn on_forwarded(&mut self, signal: Signal) {
        self.forwarded = Some(signal);
    }

    /// Handles a stop of the command by `signal`, which may suspend this process for any time.
    /// Returns whether the command should then be resumed. Cancel safe.
    pub(super) async fn command_stopped(&mut self, signal: Signal) -> bool {
        let was_in_foreground = tcgetpgrp(&self.device) == Ok(self.command);
        // The command may have got the terminal while the report of its stop was on the way.
        if needs_terminal(signal) && (was_in_foreground || self.hand_over(getpgrp(), self.command))
        {
            return true;
        }
        let was_forwarded = self.forwarded.take() == Some(Signal::TSTP);
        if signal == Signal::STOP && !was_forwarded && !was_in_foreground {
            // This is not job control, so the process that stopped the command will continue it.
            return false;
        }
        // No shell controls the first group of a session, as under `ssh -t`.
        if getsid(None) == Ok(getpgrp()) {
            sleep(RETRY_DELAY).await;
            return true;
        }
        // The lease is not renewed from here on, so processes that ignore Ctrl-Z must stop too.
        let _ = kill_process_group(self.command, Signal::STOP);
        self.take_back();
        let _ = if was_forwarded {
            kill_process(getpid(), Signal::STOP)
        } else {
            kill_current_process_group(Signal::STOP)
        };
        true
    }

    /// Passes a Ctrl-C that has ended the command on to the script that runs `raft-cli`.
    pub(super) fn command_interrupted(&self) {
        if self.take_back() && self.forwarded != Some(Signal::INT) {
            let _ = kill_current_process_group(Signal::INT);
        }
    }

    fn take_back(&self) -> bool {
        self.hand_over(self.command, getpgrp())
    }

    /// Puts the group `to` into the foreground if `from` is there. Returns whether it did.
    fn hand_over(&self, from: Pid, to: Pid) -> bool {
        block_sigttou(true);
        let is_done = tcgetpgrp(&self.device) == Ok(from) && tcsetpgrp(&self.device, to).is_ok();
        block_sigttou(false);
        is_done
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.take_back();
        // The handler stays installed, so with `stty tostop` a write would be retried forever.
        block_sigttou(true);
    }
}

/// Whether the signal means that a group in the background has tried to use the terminal.
fn needs_terminal(signal: Signal) -> bool {
    signal == Signal::TTIN || signal == Signal::TTOU
}

/// While a thread blocks SIGTTOU, it may change the terminal from the background.
#[expect(unsafe_code, reason = "neither std nor rustix has a safe form of the signal mask")]
fn block_sigttou(is_blocked: bool) {
    let how = if is_blocked { libc::SIG_BLOCK } else { libc::SIG_UNBLOCK };
    let mut set = std::mem::MaybeUninit::uninit();
    // SAFETY: The first call initializes the set, and the pointer for the old mask may be null.
    unsafe {
        libc::sigemptyset(set.as_mut_ptr());
        libc::sigaddset(set.as_mut_ptr(), libc::SIGTTOU);
        libc::pthread_sigmask(how, set.as_ptr(), std::ptr::null_mut());
    }
}
