//! The traces of other implementations of Raft.

use crate::imports::{drop_file, drop_files};
use crate::page::{self, Page, TIMEOUT};
use crate::{Scenario, scenarios};
use serde_json::json;
use std::process::Command;
use std::time::{Duration, Instant};

pub(crate) const MAIN: &[Scenario] = scenarios![
    dropped_traces_open_at_the_broken_step_and_link_to_its_lesson,
    pasted_failure_leads_to_its_cause_and_its_lines_can_be_read,
    hostile_trace_injects_no_markup
];

pub(crate) const TOOLS: &[Scenario] = scenarios![budget_of_a_long_trace];

fn dropped_traces_open_at_the_broken_step_and_link_to_its_lesson(page: &Page) {
    let (browser, text) = (&page.browser, include_str!("../traces/truncates-always.jsonl"));
    // Node 1 soon makes the same mistake, and without a clock either could come first.
    let lines = text.split_inclusive('\n').take(57);
    let [a, b, c] = [1, 2, 3].map(|node| {
        let prefix = format!("{{\"node\":{node},");
        String::from_iter(lines.clone().filter(|line| line.starts_with(&prefix)))
    });
    page.open("/");
    drop_files(page, &[("1.log", &a), ("2.log", &b), ("3.log", &c)]);
    browser.wait_for_text("[data-rule=truncate] h2", "Node 2 removed entry 1", TIMEOUT);
    assert_eq!(page.count("#trace-steps .broken[aria-current=true]"), 1);
    assert_eq!([page.count("#stage .node"), page.count("#trace-diagram .event.broken")], [3, 1]);
    let (place, entries) = (browser.text("#clock"), "#logs tbody tr:nth-child(2) .log-entry");
    assert!(place.starts_with("2.log:"), "{place}");
    assert_eq!([page.count(entries), page.count("#logs .truncated")], [0, 1]);
    page.assert_accessible("a broken rule");

    browser.keys("\u{e012}"); // The left arrow key.
    assert_eq!(page.count(entries), 1);
    page.activate("#play");
    browser.wait_for("#play[data-playing=false]", TIMEOUT);
    assert_eq!(browser.text("#clock"), place);

    browser.click(".trace-verdict a");
    browser.wait_for_text("#lesson-title", "Log Matching", TIMEOUT);
    browser.script("history.back(); return ''");
    browser.wait_for_text("#clock", &place, TIMEOUT);

    page.activate("[data-action=close-file]");
    browser.click("[href='#trace/commits-old-term']");
    browser.wait_for("[data-rule=commit-own-term]", TIMEOUT);
}

fn pasted_failure_leads_to_its_cause_and_its_lines_can_be_read(page: &Page) {
    let browser = &page.browser;
    let passed = "=== RUN   TestFirst\n{\"node\":0,\"event\":\"start\"}\n\
        {\"node\":0,\"event\":\"state\",\"term\":0,\"role\":\"follower\"}\n--- PASS: TestFirst\n";
    let text = json!(passed.to_owned() + include_str!("../traces/refuses-equal-logs.jsonl"));
    page.open("/");
    browser.click(".tabs [href='#trace']");
    browser.wait_for("[data-action='save:labkit.go']", TIMEOUT);
    browser.script(&format!(
        "const clipboardData = new DataTransfer(); clipboardData.setData('text/plain', {text});
        const paste = new ClipboardEvent('paste', {{ clipboardData, bubbles: true }});
        document.body.dispatchEvent(paste);
        return ''"
    ));
    browser.wait_for_text("[data-rule=vote-refused]", "in RequestVote", TIMEOUT);
    browser.wait_for_text(".trace-failure", "expected a leader", TIMEOUT);
    assert_eq!([page.count("#trace-test option"), page.count(".passed")], [2, 0]);
    assert_eq!(page.count("#trace-steps .remark[aria-current=true]"), 1);
    assert_eq!(page.count("#trace-diagram .message.related"), 1);
    page.assert_accessible("a failed test");

    browser.script("document.querySelector('#trace-lines').scrollTop = 1e9; return ''");
    browser.wait_for_text("#trace-steps", "--- FAIL", TIMEOUT);
    browser.type_into("#trace-search", "=== run");
    browser.wait_for_text("#trace-count", "1 of", TIMEOUT);
    browser.wait_for_text("#trace-steps", "=== RUN", TIMEOUT);
    browser.click(".trace-verdict button");
    browser.wait_for("#trace-steps .remark[aria-current=true]", TIMEOUT);
}

fn hostile_trace_injects_no_markup(page: &Page) {
    let (browser, markup) = (&page.browser, "<img id=x src=x>");
    let huge = 1_u64 << 53;
    let mut lines = Vec::from_iter((0..32).map(|node| {
        json!({ "node": node, "event": "state", "term": huge, "role": "leader", "commitIndex": huge,
            "lastIncludedIndex": huge, "lastIncludedTerm": 1,
            "log": [{ "term": huge, "command": markup }] })
    }));
    lines.insert(1, json!({ "node": 0, "event": "send", "to": 1, "type": markup }));
    let text = String::from_iter(lines.iter().map(|line| format!("{line}\n")));
    let text = format!("{markup}\n{text}panic: {markup}\n");
    page.open("/#sandbox");
    drop_files(page, &[(markup, &text)]);
    browser.wait_for("[data-rule=election-safety]", TIMEOUT);
    for part in ["#clock", "#trace-steps", "#logs", ".trace-failure"] {
        browser.wait_for_text(part, markup, TIMEOUT);
    }
    drop_file(page, &format!("\n{}\n", json!({ "node": markup, "event": "start" })));
    browser.wait_for_text("#trace-error", "dropped.json:2: expected a node's number", TIMEOUT);
    assert_eq!(page.count("img"), 0);
}

/// Prints how long the page takes from the choice of a file to the verdict.
fn budget_of_a_long_trace(page: &Page) {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/traces/figure2.py");
    let output = Command::new("python3").args(["-B", script, "--seconds", "300"]).output();
    let text = String::from_utf8(output.expect("python3 runs").stdout).expect("a trace is text");
    let text = String::from_iter(text.split_inclusive('\n').take(100_000));
    let path = page::target_dir().join("long-trace.jsonl");
    std::fs::write(&path, &text).expect("the file is written");
    let path = path.canonicalize().expect("the file exists");
    for _ in 0..5 {
        page.open("/#trace");
        let input = json!({ "expression": "document.querySelector('#file')" });
        let input = page.browser.devtools("Runtime.evaluate", input);
        let start = Instant::now();
        let files = json!({ "objectId": input["result"]["objectId"], "files": [path] });
        page.browser.devtools("DOM.setFileInputFiles", files);
        page.browser.wait_for_text(".trace-verdict", "100000 events", Duration::from_secs(60));
        println!("100,000 events in {} bytes open in {:.2?}", text.len(), start.elapsed());
    }
}
