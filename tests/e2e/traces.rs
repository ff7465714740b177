//! Exports and imports: saving a run as a trace file, loading one, and saving the stage as a PNG.

use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};
use std::time::Instant;

pub(crate) const FULL: &[Scenario] = scenarios![
    dropped_trace_file_can_be_played_and_scrubbed,
    injected_bug_does_not_affect_a_recording,
    outage_and_recovery_are_announced_despite_another_notice,
    stage_is_saved_as_png,
];

fn dropped_trace_file_can_be_played_and_scrubbed(page: &Page) {
    let browser = &page.browser;
    // Save the trace of a run in which the leader crashes.
    page.open("/#v1.seed=2.nodes=5.do=7000000-crashleader.at=400-0000000000000000");
    save_trace(page);
    let fingerprint = page.fingerprint();
    let drop = |text: &str| drop_file(page, text);
    // The trace of a simulated run ends with a link, so the page replays the run and its commands.
    browser.click("[data-action=start]");
    drop("saved");
    let end = format!("[data-trace-hash='{fingerprint}']");
    browser.wait_for(&end, TIMEOUT);
    assert!(page.fragment().contains("do=7000000-crashleader"), "{}", page.fragment());
    browser.script("history.back(); return ''");
    browser.wait_for("[data-events='0']", TIMEOUT);
    browser.script("history.forward(); return ''");
    browser.wait_for(&end, TIMEOUT);

    // Without that last line, the page shows the status reports as a recording.
    browser.script("saved = saved.slice(0, saved.lastIndexOf('{')); return ''");
    drop("saved");
    browser.wait_for(".recording .node.follower", TIMEOUT);
    assert_eq!(browser.text("#clock"), "0.050", "it opens once every node could have reported");
    assert_eq!(page.count(".node.follower"), 5);
    let help = browser.script("return primer.innerText");
    assert!(help.contains("samples of their messages") && !help.contains("a ring"), "{help}");

    // At the end, the crashed node is silent. Step back until it is the leader, and play forward.
    browser.click("[data-action=end]");
    browser.wait_for(".node.silent", TIMEOUT);
    let crashed = browser.attribute(".node.silent", "data-node");
    let end = browser.text("#clock");
    while page.count(".node.leader") == 0 || page.count(".node.silent") != 0 {
        assert_ne!(browser.text("#clock"), "0.000", "reached the start without finding a leader");
        browser.click("[data-action=back]");
    }
    assert_eq!(browser.attribute(".node.leader", "data-node"), crashed);
    let here = browser.text("#clock");
    browser.click("[data-action=play]");
    browser.wait_for(".node.silent", TIMEOUT);
    assert_ne!(browser.text("#clock"), here);
    assert_eq!(page.count("#dock [data-action^='do:']"), 0);
    browser.press_at(browser.point_of("#scrub", 0.2), "mouse");
    assert_eq!(browser.attribute("#play", "data-runs"), "false");
    assert_ne!(browser.text("#clock"), end);

    // An unreadable trace is reported, and the current recording stays open.
    drop("saved.slice(0, 3000) + saved");
    browser.wait_for("#sentence", TIMEOUT);
    let deadline = Instant::now() + TIMEOUT;
    while !browser.text("#sentence").contains("of this trace cannot be read") {
        assert!(Instant::now() < deadline, "{}", browser.text("#sentence"));
    }

    // Playing from the end restarts the recording.
    browser.click("[data-action=end]");
    browser.click("[data-action=play]");
    browser.wait_for("#play[data-runs=true]", TIMEOUT);
    browser.click("[data-action=play]");
    assert_ne!(browser.text("#clock"), end);

    // The Back button leads from a fork to the recording, and from there to the original run.
    browser.click("#dock [data-action=fork]");
    browser.wait_for("body:not(.recording) .node", TIMEOUT);
    browser.script("history.back(); return ''");
    browser.wait_for(".recording .node", TIMEOUT);
    browser.script("history.back(); return ''");
    browser.wait_for("body:not(.recording) .node", TIMEOUT);
    assert_eq!(page.fingerprint(), fingerprint);
}

fn injected_bug_does_not_affect_a_recording(page: &Page) {
    let browser = &page.browser;
    let two_of_four = "do=0-crash-3~0-crash-4.at=200-0000000000000000";
    page.open(&format!("/#v1.seed=42.nodes=4.{two_of_four}"));
    save_trace(page);
    browser.script(&format!(
        "location.hash = 'v1.seed=42.nodes=4.mistake=half.{two_of_four}'; return ''"
    ));
    browser.wait_for(".wrong-code", TIMEOUT);
    drop_file(page, "saved.slice(0, saved.lastIndexOf('{'))");
    browser.wait_for(".recording .node", TIMEOUT);
    browser.click("[data-action=end]");
    browser.wait_for_text("#sentence", "Quorum lost", TIMEOUT);
}

fn outage_and_recovery_are_announced_despite_another_notice(page: &Page) {
    let browser = &page.browser;
    page.open(
        "/#v1.seed=2.nodes=3.do=2000000-full-2~2000000-full-3~9000000-room-2~9000000-room-3\
         .at=400-0000000000000000",
    );
    save_trace(page);
    drop_file(page, "saved.slice(0, saved.lastIndexOf('{'))");
    browser.wait_for(".recording .node", TIMEOUT);
    browser.click("#play");
    browser.script(
        "window.said = ''; \
         const listen = () => said += `${attached.querySelector('.outage') ? 'red' : 'well'}: \
             ${live.textContent}\\n`; \
         new MutationObserver(listen).observe(live, { subtree: true, childList: true, \
             characterData: true }); return ''",
    );
    drop_file(page, "'nonsense'");
    browser.wait_for_text("#live", "keep up", TIMEOUT);
    assert_eq!(browser.attribute("#play", "data-runs"), "true");
    let announcements = browser.script("return said");
    let all = ["red: ", "cannot be read", "Nothing can be written"];
    assert!(
        announcements.lines().any(|line| all.iter().all(|text| line.contains(text))),
        "{announcements}"
    );
}

fn stage_is_saved_as_png(page: &Page) {
    let browser = &page.browser;
    page.open_with_leader("/#v1.seed=2.nodes=5");
    // Intercept the download and decode the image. It must contain the leader's colour, and have
    // margins for labels.
    browser.script(
        "HTMLAnchorElement.prototype.click = async function () { \
           const image = new Image(); \
           image.src = this.href; \
           await image.decode(); \
           const canvas = new OffscreenCanvas(image.width, image.height).getContext('2d'); \
           canvas.drawImage(image, 0, 0); \
           const { data } = canvas.getImageData(0, 0, image.width, image.height); \
           const colours = new Set(new Uint32Array(data.buffer)); \
           const paint = getComputedStyle(document.querySelector('.stage .leader .body')).fill; \
           const [red, green, blue] = paint.match(/\\d+/g).map(Number); \
           const shows = colours.has((0xff << 24 | blue << 16 | green << 8 | red) >>> 0); \
           const room = image.width / 2 - document.querySelector('#stage').viewBox.baseVal.width; \
           window.saved = `${this.download} ${image.width > 500 && room > 30} ${shows}`; \
         }; \
         return ''",
    );
    save(page, "photo");
    assert_eq!(browser.script("return saved"), "raft-stage.png true true");
}

/// Saves the run as a trace into the JavaScript global `saved`.
fn save_trace(page: &Page) {
    page.browser.script(
        "URL.createObjectURL = (blob) => { blob.text().then((text) => window.saved = text); \
         return '#'; }; \
         HTMLAnchorElement.prototype.click = () => {}; return ''",
    );
    page.browser.wait_for("body[data-trace-hash]", TIMEOUT);
    save(page, "trace");
}

/// Drops a file on the page. `text` is a JavaScript expression for the file's content.
fn drop_file(page: &Page, text: &str) {
    page.browser.script(&format!(
        "const files = new DataTransfer(); \
         files.items.add(new File([{text}], 'trace.jsonl')); \
         document.querySelector('main').dispatchEvent(new DragEvent('drop', \
           {{ bubbles: true, cancelable: true, dataTransfer: files }})); \
         return ''"
    ));
}

/// Clicks a save button, and waits until the caller's download hook has set the global `saved`.
fn save(page: &Page, what: &str) {
    let browser = &page.browser;
    browser.keys("e");
    browser.wait_for("#share[open]", TIMEOUT);
    browser.click(&format!("[data-action='save:{what}']"));
    let end = Instant::now() + TIMEOUT;
    while browser.script("return typeof saved") == "undefined" {
        assert!(Instant::now() < end, "{}", browser.text("#sentence"));
    }
}
