//! The built page, served over HTTP, in a real browser, as a visitor has it.
//!
//! A browser for each thread: starting one takes longer than most scenes. Each scene has a fresh page, and
//! whatever is on the browser's console at its end fails it. A scene that fails leaves a picture of the
//! page in target/e2e.
//!
//! Wants `web/dist` (`cargo xtask web`), nodes with that page inside (`cargo build -p raft-native`),
//! `chromedriver` and Chromium.

mod access;
mod browser;
mod budget;
mod cluster;
mod frames;
mod groups;
#[path = "../common/harness.rs"]
#[expect(dead_code, reason = "the tests of real processes need more of it")]
mod harness;
mod hunt;
mod journeys;
mod keyboard;
mod lessons;
mod page;
mod parity;
mod pictures;
mod site;
mod states;
mod traces;

use libtest_mimic::{Arguments, Trial};
use page::Page;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError, RwLock};

/// What is done on the page, and its name.
type Scene = (&'static str, fn(&Page));

/// Functions as scenes, which are called as the functions are.
macro_rules! scenes {
    ($($scene:ident),* $(,)?) => { &[$((stringify!($scene), $scene)),*] };
}
use scenes;

/// Scenes are read: two at a time. One that measures how long something takes is written: alone.
static MACHINE: RwLock<()> = RwLock::new(());

fn main() -> ExitCode {
    let trial = |&(name, scene): &Scene| {
        Trial::test(name, move || {
            let _shared = MACHINE.read().unwrap_or_else(PoisonError::into_inner);
            play(name, scene);
            Ok(())
        })
    };
    let alone = |&(name, scene): &Scene| {
        Trial::test(name, move || {
            let _alone = MACHINE.write().unwrap_or_else(PoisonError::into_inner);
            play(name, scene);
            Ok(())
        })
    };
    let mut trials: Vec<Trial> = [
        // The long ones first, so that none is left over at the end.
        access::SCENES,
        lessons::SCENES,
        parity::SCENES,
        journeys::SCENES,
        groups::SCENES,
        keyboard::SCENES,
        frames::SCENES,
        traces::SCENES,
        budget::SCENES,
    ]
    .concat()
    .iter()
    .map(trial)
    .collect();
    let commanded = [pictures::SCENES, budget::MEASURED].concat();
    trials.extend(commanded.iter().map(trial).map(|trial| trial.with_ignored_flag(true)));
    trials.extend([cluster::SCENES, hunt::SCENES].concat().iter().map(alone));
    let given = Arguments::from_args();
    let test_threads = given.test_threads.or(Some(2));
    let exit = libtest_mimic::run(&Arguments { test_threads, ..given }, trials).exit_code();
    // Closed here, since nothing is dropped that is static.
    PAGES.lock().unwrap_or_else(PoisonError::into_inner).clear();
    exit
}

/// Browsers that nobody has: one for each thread, in the end.
static PAGES: Mutex<Vec<Page>> = Mutex::new(Vec::new());

fn play(name: &str, scene: fn(&Page)) {
    let pages = || PAGES.lock().unwrap_or_else(PoisonError::into_inner);
    let free = pages().pop();
    let page = free.unwrap_or_else(Page::start);
    page.forget();
    let done = catch_unwind(AssertUnwindSafe(|| {
        scene(&page);
        let console = page.browser.console();
        assert!(console.is_empty(), "the browser's console must stay clean: {console:#?}");
    }));
    if done.is_err() {
        page.browser.picture(&page::target().join(format!("e2e/{name}.png")));
    }
    pages().push(page);
    if let Err(panic) = done {
        resume_unwind(panic);
    }
}
