//! Exports from the Sandbox.

use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};
use std::time::Instant;

pub(crate) const FULL: &[Scenario] = scenarios![stage_is_saved_as_png,];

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
