//! What the page saves: a run as a file, shown by another page, and the stage as a picture.

use crate::page::{ELECTION_MAX, Page};
use crate::{Scene, scenes};
use std::time::Instant;

pub(crate) const SCENES: &[Scene] = scenes![
    trace_that_is_dropped_on_the_page_is_shown_run_and_scrubbed,
    mistake_that_is_switched_on_is_not_made_by_a_recorded_cluster,
    outage_is_red_and_is_said_through_a_notice_and_so_is_its_end,
    stage_that_is_saved_as_png_is_a_picture_of_it,
];

fn trace_that_is_dropped_on_the_page_is_shown_run_and_scrubbed(page: &Page) {
    let browser = &page.browser;
    // What the page itself saves of a run in which the leader crashes.
    page.open("/#v1.seed=2.nodes=5.do=7000000-crashleader.at=400-0000000000000000");
    save_trace(page);
    let hash = page.hash();
    let drop = |text: &str| drop_file(page, text);
    // A run of this simulator is played again to its end, with all that was done to it.
    browser.click("[data-act=start]");
    drop("saved");
    let end = format!("[data-trace-hash='{hash}']");
    browser.wait_for(&end, ELECTION_MAX);
    assert!(page.address().contains("do=7000000-crashleader"), "{}", page.address());
    browser.script("history.back(); return ''");
    browser.wait_for("[data-events='0']", ELECTION_MAX);
    browser.script("history.forward(); return ''");
    browser.wait_for(&end, ELECTION_MAX);

    // Of anything else there are only the sightings.
    browser.script("saved = saved.slice(0, saved.lastIndexOf('{')); return ''");
    drop("saved");
    browser.wait_for(".recording .node.follower", ELECTION_MAX);
    assert_eq!(browser.text("#clock"), "0.050", "it opens when all have had the time to answer");
    assert_eq!(page.count(".node.follower"), 5);
    let help = browser.script("return primer.innerText");
    assert!(help.contains("samples of their messages") && !help.contains("a ring"), "{help}");

    // To the first leader, and on: somebody is not heard from any more.
    browser.click("[data-act=end]");
    browser.wait_for(".node.silent", ELECTION_MAX);
    let crashed = browser.attribute(".node.silent", "data-node");
    let end = browser.text("#clock");
    while page.count(".node.leader") == 0 || page.count(".node.silent") != 0 {
        assert_ne!(browser.text("#clock"), "0.000", "somebody led before");
        browser.click("[data-act=back]");
    }
    assert_eq!(browser.attribute(".node.leader", "data-node"), crashed);
    let here = browser.text("#clock");
    browser.click("[data-act=play]");
    browser.wait_for(".node.silent", ELECTION_MAX);
    assert_ne!(browser.text("#clock"), here);
    assert_eq!(page.count("#dock [data-act^='do:']"), 0);
    browser.press_at(browser.point_of("#scrub", 0.2), "mouse");
    assert_eq!(browser.attribute("#play", "data-runs"), "false");
    assert_ne!(browser.text("#clock"), end);

    // What cannot be read is said, and changes nothing.
    drop("saved.slice(0, 3000) + saved");
    browser.wait_for("#sentence", ELECTION_MAX);
    let until = Instant::now() + ELECTION_MAX;
    while !browser.text("#sentence").contains("of this trace cannot be read") {
        assert!(Instant::now() < until, "{}", browser.text("#sentence"));
    }

    // From its end it begins again.
    browser.click("[data-act=end]");
    browser.click("[data-act=play]");
    browser.wait_for("#play[data-runs=true]", ELECTION_MAX);
    browser.click("[data-act=play]");
    assert_ne!(browser.text("#clock"), end);

    // Back leads from a simulation to the recording, and from that to the run as it was.
    browser.click("#dock [data-act=fork]");
    browser.wait_for("body:not(.recording) .node", ELECTION_MAX);
    browser.script("history.back(); return ''");
    browser.wait_for(".recording .node", ELECTION_MAX);
    browser.script("history.back(); return ''");
    browser.wait_for("body:not(.recording) .node", ELECTION_MAX);
    assert_eq!(page.hash(), hash);
}

fn mistake_that_is_switched_on_is_not_made_by_a_recorded_cluster(page: &Page) {
    let browser = &page.browser;
    let two_of_four = "do=0-crash-3~0-crash-4.at=200-0000000000000000";
    page.open(&format!("/#v1.seed=42.nodes=4.{two_of_four}"));
    save_trace(page);
    browser.script(&format!(
        "location.hash = 'v1.seed=42.nodes=4.mistake=half.{two_of_four}'; return ''"
    ));
    browser.wait_for(".wrong-code", ELECTION_MAX);
    drop_file(page, "saved.slice(0, saved.lastIndexOf('{'))");
    browser.wait_for(".recording .node", ELECTION_MAX);
    browser.click("[data-act=end]");
    browser.wait_for_text("#sentence", "Quorum lost", ELECTION_MAX);
}

fn outage_is_red_and_is_said_through_a_notice_and_so_is_its_end(page: &Page) {
    let browser = &page.browser;
    page.open(
        "/#v1.seed=2.nodes=3.do=2000000-full-2~2000000-full-3~9000000-room-2~9000000-room-3\
         .at=400-0000000000000000",
    );
    save_trace(page);
    drop_file(page, "saved.slice(0, saved.lastIndexOf('{'))");
    browser.wait_for(".recording .node", ELECTION_MAX);
    browser.click("#play");
    browser.script(
        "window.said = ''; \
         const listen = () => said += `${attached.querySelector('.outage') ? 'red' : 'well'}: ${live.textContent}\\n`; \
         new MutationObserver(listen).observe(live, { subtree: true, childList: true, characterData: true }); return ''",
    );
    drop_file(page, "'nonsense'");
    browser.wait_for_text("#live", "keep up", ELECTION_MAX);
    assert_eq!(browser.attribute("#play", "data-runs"), "true");
    let said = browser.script("return said");
    let all = ["red: ", "cannot be read", "Nothing can be written"];
    assert!(said.lines().any(|line| all.iter().all(|words| line.contains(words))), "{said}");
}

fn stage_that_is_saved_as_png_is_a_picture_of_it(page: &Page) {
    let browser = &page.browser;
    page.open_led("/#v1.seed=2.nodes=5");
    // What would be downloaded is drawn again, and its colours are counted. It has room for labels at its sides.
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

/// Has the page save its run as a trace, into `saved`.
fn save_trace(page: &Page) {
    page.browser.script(
        "URL.createObjectURL = (blob) => { blob.text().then((text) => window.saved = text); return '#'; }; \
         HTMLAnchorElement.prototype.click = () => {}; return ''",
    );
    page.browser.wait_for("body[data-trace-hash]", ELECTION_MAX);
    save(page, "trace");
}

/// Drops a file on the page; `text` is the script that gives its content.
fn drop_file(page: &Page, text: &str) {
    page.browser.script(&format!(
        "const files = new DataTransfer(); \
         files.items.add(new File([{text}], 'trace.jsonl')); \
         document.querySelector('main').dispatchEvent(new DragEvent('drop', \
           {{ bubbles: true, cancelable: true, dataTransfer: files }})); \
         return ''"
    ));
}

/// Has the page save something, and waits until the script that takes it has put it into `saved`.
fn save(page: &Page, what: &str) {
    let browser = &page.browser;
    browser.keys("e");
    browser.wait_for("#share[open]", ELECTION_MAX);
    browser.click(&format!("[data-act='save:{what}']"));
    let end = Instant::now() + ELECTION_MAX;
    while browser.script("return typeof saved") == "undefined" {
        assert!(Instant::now() < end, "{}", browser.text("#sentence"));
    }
}
