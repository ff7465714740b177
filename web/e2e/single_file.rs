//! The page as one HTML file, opened without a server.

use crate::imports::drop_files;
use crate::page::{self, Page, TIMEOUT};
use crate::{Scenario, scenarios};
use std::fs;
use std::path::Path;

pub(crate) const MAIN: &[Scenario] = scenarios![
    single_file_plays_and_searches_without_a_server,
    homework_is_solved_and_then_judged_by_its_file
];

/// A lecturer's own challenge, with markup that must stay text.
pub(crate) const HOMEWORK: &str = "title: Week 3: <b>elect</b> node 2
text: Node 1 leads term 1.
recipe: nodes=3.prevote=0.checkquorum=0
seed: any
setup: fire-1, until converged
allow: timeouts
goal: Node 2 becomes the leader. | leader 2
hint: Elections begin with a timeout.
";

/// Opens a copy of the file, which has none of the page's other files beside it.
fn open(page: &Page, directory: &str, fragment: &str) {
    let copy = page::target_dir().join("e2e").join(directory).join("copy.html");
    fs::create_dir_all(copy.parent().expect("it has a parent")).expect("target is writable");
    fs::copy(Path::new(raft_kv_site::DIST).join("raft-kv.html"), &copy).expect("the page is built");
    page.browser.open("about:blank");
    page.browser.open(&format!("file://{}{fragment}", copy.display()));
    page.browser.wait_for("html[data-tab]", TIMEOUT);
}

fn single_file_plays_and_searches_without_a_server(page: &Page) {
    let browser = &page.browser;
    open(page, "search", "");
    browser.wait_for(".learn .node", TIMEOUT);
    browser.click("#theme");
    assert_eq!(browser.attribute("html", "data-theme"), "dark");
    browser.click(".tabs [href='#sandbox']");
    browser.click("#open-lab");
    browser.click("#lab-search summary");
    browser.script("document.querySelector('#search-target').value = 'two-leaders'; return ''");
    browser.click("#search");
    browser.wait_for_text("#notice", "Found: two ", TIMEOUT);
    assert_eq!(page.count(".node.leader"), 2);
    assert!(page.fragment().starts_with("#sandbox/v1."), "{}", page.fragment());
}

fn homework_is_solved_and_then_judged_by_its_file(page: &Page) {
    let browser = &page.browser;
    open(page, "student", "");
    drop_files(page, &[("week-3.challenge", &HOMEWORK.replace("leader 2", "leads 2"))]);
    browser.wait_for_text("#notice", "cannot parse line 7", TIMEOUT);
    drop_files(page, &[("week-3.challenge", HOMEWORK)]);
    browser.wait_for_text("#challenge h2", "<b>elect</b>", TIMEOUT);
    browser.click("[data-action=hint]");
    page.perform("do:fire-2");
    page.set_full_speed();
    browser.click("#play");
    browser.wait_for_text("#verdict", "Solved with the hint", TIMEOUT);
    let (link, seed) = (page.fragment(), browser.text("#challenge header .muted"));

    browser.script("localStorage.clear(); return ''");
    open(page, "lecturer", &link);
    browser.wait_for_text("#notice", "Drop that file", TIMEOUT);
    assert_eq!(page.count("#verdict"), 0);
    drop_files(
        page,
        &[("week-3.challenge", &format!("{HOMEWORK}solution: fire-2, until elected"))],
    );
    browser.wait_for_text("#verdict", "Solved with the hint", TIMEOUT);
    assert_eq!(browser.text("#challenge header .muted"), seed);
    open(page, "lecturer", &link);
    browser.wait_for("#verdict.solved", TIMEOUT);
}
