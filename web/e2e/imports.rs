//! Recordings that are dropped on the static page.

use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};
use raft_kv_sim::scenario;
use serde_json::json;

pub(crate) const FULL: &[Scenario] =
    scenarios![simulator_trace_opens_in_the_sandbox, recorded_trace_can_be_replayed];

fn simulator_trace_opens_in_the_sandbox(page: &Page) {
    page.open("/#trace");
    drop_file(page, &simulator_trace());
    page.browser.wait_for(".sandbox .node", TIMEOUT);
    assert!(page.fragment().starts_with("#sandbox/v1."), "{}", page.fragment());
}

fn recorded_trace_can_be_replayed(page: &Page) {
    let (browser, trace) = (&page.browser, simulator_trace());
    // Without the link in its last line, it is like the trace of a real cluster.
    let (reports, _) = trace.trim_end().rsplit_once('\n').expect("it has many lines");
    page.open("/");
    drop_file(page, reports);
    browser.wait_for_text("title", "Recording", TIMEOUT);
    browser.click("#last-incident button");
    browser.wait_for_text("#replay-title", "Replay at 00:", TIMEOUT);
    browser.keys("\u{e014}"); // The right arrow key.
    browser.wait_for_text("#replay-caption", "Node ", TIMEOUT);
    page.assert_accessible("a trace");

    drop_file(page, "nonsense");
    browser.wait_for_text("#notice", "not a valid bundle, recording or trace. Line 1", TIMEOUT);
    assert_eq!(browser.attribute(".cluster", "data-source"), "trace");
    browser.click("[data-action=close-file]");
    browser.wait_for(".cluster[data-source=none]", TIMEOUT);
}

/// The trace of the first seed that is small enough for the page.
fn simulator_trace() -> String {
    let trace_of = |seed| {
        let mut bytes = Vec::new();
        let scenario = scenario::Scenario::from_seed(seed);
        scenario.write_reports(&mut bytes).expect("writing to memory succeeds");
        bytes
    };
    let bytes = (1..).map(trace_of).find(|bytes| bytes.len() < 15 << 20).expect("seeds never end");
    String::from_utf8(bytes).expect("a trace is text")
}

/// Drops a file with this content on the page.
pub(crate) fn drop_file(page: &Page, text: &str) {
    drop_files(page, &[("dropped.json", text)]);
}

/// Drops files, each with a name and a content, on the page.
pub(crate) fn drop_files(page: &Page, files: &[(&str, &str)]) {
    page.browser.script(&format!(
        "const files = new DataTransfer(); \
         for (const [name, text] of {}) files.items.add(new File([text], name)); \
         document.querySelector('main').dispatchEvent(new DragEvent('drop', \
           {{ bubbles: true, cancelable: true, dataTransfer: files }})); \
         return ''",
        json!(files)
    ));
}
