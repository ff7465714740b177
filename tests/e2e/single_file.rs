//! The page as one HTML file, opened without a server.

use crate::page::{self, Page, TIMEOUT};
use crate::{Scenario, scenarios};
use std::fs;
use std::path::Path;

pub(crate) const MAIN: &[Scenario] = scenarios![single_file_plays_and_searches_without_a_server];

/// Opens a copy of the file, which has none of the page's other files beside it.
pub(crate) fn open(page: &Page, directory: &str, fragment: &str) {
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
