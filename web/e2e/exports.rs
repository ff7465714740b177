//! Files saved from the Sandbox.

use crate::imports::drop_file;
use crate::page::{Page, TIMEOUT};
use crate::states::BUSY;
use crate::{Scenario, scenarios};

pub(crate) const FULL: &[Scenario] =
    scenarios![stage_is_saved_as_png, timeline_is_saved_as_svg, saved_files_open_their_run];

fn stage_is_saved_as_png(page: &Page) {
    let has_leader_colour = save(
        page,
        "stage-png",
        "const image = await createImageBitmap(blob); \
         const canvas = new OffscreenCanvas(image.width, image.height).getContext('2d'); \
         canvas.drawImage(image, 0, 0); \
         const { data } = canvas.getImageData(0, 0, image.width, image.height); \
         const { fill } = getComputedStyle(document.querySelector('.leader .node-body')); \
         const [red, green, blue] = fill.match(/\\d+/g).map(Number); \
         const pixel = (0xff << 24 | blue << 16 | green << 8 | red) >>> 0; \
         return new Uint32Array(data.buffer).includes(pixel)",
    );
    assert_eq!(has_leader_colour, "true");
}

fn timeline_is_saved_as_svg(page: &Page) {
    let svg = save(page, "timeline", "return blob.text()");
    assert!(svg.starts_with("<svg xmlns") && svg.contains("Leader, term 1"), "{svg:.200}");
}

fn saved_files_open_their_run(page: &Page) {
    for kind in ["stage-svg", "stage-png", "timeline", "trace"] {
        let text = save(page, kind, "return blob.text()");
        let saved = page.fingerprint();
        page.open("/#trace");
        drop_file(page, &text);
        page.browser.wait_for(".sandbox .node", TIMEOUT);
        assert_eq!(page.fingerprint(), saved, "{kind}");
    }
}

/// Saves a file and intercepts its download. Returns the result of `inspect`, the body of an async
/// function that can use the download's `blob`.
fn save(page: &Page, kind: &str, inspect: &str) -> String {
    page.open_at_step(BUSY, 159);
    page.browser.script_async(&format!(
        "const done = arguments[0], inspect = async () => {{ {inspect} }}; \
         URL.createObjectURL = (blob) => (window.blob = blob, ''); \
         HTMLAnchorElement.prototype.click = \
             function () {{ inspect().then(String, String).then(done) }}; \
         document.querySelector('[data-action=\"save:{kind}\"]').click()"
    ))
}
