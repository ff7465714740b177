//! Checks the supervisor's promises for every short sequence of events.

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const POLICY: Policy = Policy { stop_signal: Signal::TERM, grace: SECOND };
const LEASE: Duration = Duration::from_secs(2);

/// The supervisor, and what an observer of its events and actions knows.
#[derive(Clone, Debug)]
struct Run {
    state: State,
    now: Duration,
    events: Vec<Event>,
    actions: Vec<Action>,
    held_until: Duration,
    is_paused: bool,
    has_exited: bool,
    /// Since when the command has had to end, and which of its processes.
    must_end: Option<(Duration, Scope)>,
}

impl Run {
    fn new() -> Self {
        Self {
            state: State::Running { held_until: LEASE, is_interrupted: false },
            now: Duration::ZERO,
            events: Vec::new(),
            actions: Vec::new(),
            held_until: LEASE,
            is_paused: false,
            has_exited: false,
            must_end: None,
        }
    }

    fn left(&self) -> Left {
        if self.has_exited { Left::Others } else { Left::Main }
    }

    /// The events that can come next, each with the time that passes before it.
    fn choices(&self) -> Vec<(Duration, Event)> {
        let mut events = Vec::from([Signal::HUP, Signal::INT, Signal::TERM].map(Event::Signal));
        events.extend([Event::Stop, Event::Renewed(self.now + LEASE), Event::Tick(self.left())]);
        let mut choices = Vec::from([SECOND, 3 * SECOND].map(|it| (it, Event::Tick(self.left()))));
        if self.has_exited {
            events.push(Event::Tick(Left::Nothing));
        } else {
            let change =
                if self.is_paused { Event::Continued } else { Event::Paused(Signal::TSTP) };
            events.extend([change, Event::Exited(7)]);
            choices.push((3 * SECOND, Event::Exited(7)));
        }
        choices.extend(events.into_iter().map(|event| (Duration::ZERO, event)));
        choices
    }

    fn after(&self, time: Duration, event: Event) -> Self {
        let mut next = self.clone();
        next.now += time;
        let (state, actions) = step(self.state, event, next.now, POLICY);
        next.state = state;
        next.events.push(event);
        next.actions.extend(&actions);
        next.observe(event);
        next.check(self, event, &actions);
        next
    }

    fn observe(&mut self, event: Event) {
        let has_got = |signal| self.events.contains(&Event::Signal(signal));
        let was_asked = has_got(Signal::TERM) || has_got(Signal::INT);
        let is_held = self.now < self.held_until;
        let mut scope = None;
        match event {
            Event::Renewed(time) => self.held_until = time,
            Event::Paused(_) => self.is_paused = true,
            Event::Continued => self.is_paused = false,
            Event::Exited(_) => {
                self.has_exited = true;
                scope = Some(if was_asked || !is_held { Scope::All } else { Scope::Group });
            }
            Event::Tick(_) if is_held => {}
            Event::Stop | Event::Tick(_) => scope = Some(Scope::All),
            Event::Signal(_) => {}
        }
        if let (None, Some(scope)) = (self.must_end, scope) {
            self.must_end = Some((self.now.min(self.held_until), scope));
        }
    }

    fn check(&self, before: &Self, event: Event, actions: &[Action]) {
        let assert = |holds: bool, promise: &str| assert!(holds, "{promise}: {self:#?}");
        let was_running = before.must_end.is_none();
        let mut sent = Vec::new();
        for action in actions {
            if let Action::Send(scope, signal) = *action {
                sent.push((scope, signal));
            }
        }
        match event {
            Event::Signal(Signal::HUP) if was_running => {
                assert(sent == [(Scope::Main, Signal::HUP)], "a reload is for the main process");
            }
            Event::Signal(signal) if was_running => {
                assert(sent.contains(&(Scope::All, signal)), "a stop signal is for all");
            }
            _ if self.must_end.is_none() => assert(sent.is_empty(), "a command is left alone"),
            _ => {}
        }
        assert(
            actions.contains(&Action::ReportExit(7)) == (was_running && event == Event::Exited(7)),
            "an exit is reported unless the supervisor has caused it",
        );
        assert(
            actions.contains(&Action::ReportPause(Signal::TSTP))
                == (was_running && event == Event::Paused(Signal::TSTP)),
            "a pause is reported while the command may go on",
        );
        assert(self.state != State::Ended || self.has_exited, "the main process is awaited");
        let Some((since, scope)) = self.must_end else { return };

        assert(sent.iter().all(|it| it.0 == scope), "daemons stay only after a voluntary exit");
        assert(sent.iter().all(|it| it.1 != Signal::CONT), "nothing is continued without a lease");
        let has_got = |run: &Self, signal| run.actions.contains(&Action::Send(scope, signal));
        if sent.contains(&(scope, Signal::TERM)) {
            assert(!has_got(before, Signal::TERM), "the supervisor does not repeat SIGTERM");
        }
        let is_overdue = self.now >= since + POLICY.grace;
        if has_got(self, Signal::KILL) && !has_got(before, Signal::KILL) {
            assert(is_overdue || self.is_paused, "a running command has its whole grace");
        } else {
            assert(
                has_got(self, Signal::TERM) || has_got(self, Signal::KILL),
                "it is told at once",
            );
        }
        if is_overdue
            && !was_running
            && self.state != State::Ended
            && event == Event::Tick(self.left())
        {
            assert(sent == [(scope, Signal::KILL)], "whatever outlives the grace is killed");
        }
        if event == Event::Tick(Left::Nothing) {
            assert(self.state == State::Ended, "nothing is awaited once all have ended");
        }
    }

    /// Returns how many sequences it has checked.
    fn explore(&self, depth: u32) -> u32 {
        if depth == 0 {
            return 1;
        }
        let mut count = 0;
        for (time, event) in self.choices() {
            count += self.after(time, event).explore(depth - 1);
        }
        count
    }
}

#[test]
fn promises_hold_for_all_sequences_of_five_events() {
    assert!(Run::new().explore(5) > 50_000);
}

#[test]
fn only_the_main_process_is_awaited_for_good_after_sigkill() {
    let killed = Run::new().after(SECOND, Event::Stop).after(SECOND, Event::Tick(Left::Main));
    let late = killed.after(KILL_TIMEOUT, Event::Tick(Left::Main));
    assert!(matches!(late.state, State::Killing { .. }));
    let others = killed.after(SECOND, Event::Exited(7)).after(SECOND, Event::Tick(Left::Others));
    assert!(matches!(others.state, State::Killing { .. }));
    assert_eq!(others.after(KILL_TIMEOUT, Event::Tick(Left::Others)).state, State::Ended);
}

#[test]
fn death_by_a_key_of_the_terminal_stops_all() {
    for signal in [Signal::INT, Signal::QUIT] {
        let exit = Event::Exited(signal.as_raw());
        let (_, actions) = step(Run::new().state, exit, SECOND, POLICY);
        assert_eq!(actions[0], Action::Send(Scope::All, Signal::TERM));
    }
}

#[test]
fn sigterm_is_passed_on_as_the_stop_signal() {
    let policy = Policy { stop_signal: Signal::QUIT, ..POLICY };
    let (state, actions) = step(Run::new().state, Event::Signal(Signal::TERM), SECOND, policy);
    assert_eq!(state, State::Draining { held_until: LEASE });
    assert_eq!(actions, [Signal::QUIT, Signal::CONT].map(|it| Action::Send(Scope::All, it)));
}

#[test]
fn paused_command_is_killed_without_a_grace() {
    let paused = Run::new().after(SECOND, Event::Paused(Signal::TSTP));
    let stopped = paused.after(Duration::ZERO, Event::Stop);
    assert_eq!(stopped.actions.last(), Some(&Action::Send(Scope::All, Signal::KILL)));
}
