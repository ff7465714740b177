//! The page embedded in an iframe of another page.

use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};

pub(crate) const FULL: &[Scenario] = scenarios![
    stage_and_controls_fit_into_a_small_iframe,
    host_page_sends_commands_and_receives_status,
];

fn stage_and_controls_fit_into_a_small_iframe(page: &Page) {
    for (width, height) in [(340, 420), (480, 360), (720, 520)] {
        page.browser.set_viewport((width, height));
        page.open("/?embed=1#sandbox/v1.seed=2.nodes=5");
        let lowest = page.bottom(".time-card");
        assert!(lowest <= f64::from(height), "{width} x {height}: {lowest}");
        assert_eq!(page.horizontal_overflow(), "0");
    }
}

fn host_page_sends_commands_and_receives_status(page: &Page) {
    let browser = &page.browser;
    // Any document from the same origin can act as the host.
    page.open("/#cluster");
    browser.script(
        "document.body.innerHTML = \
             '<iframe width=600 height=420 frameborder=0></iframe><p id=status></p>'; \
         const output = document.querySelector('#status'); \
         addEventListener('message', (event) => { output.textContent = event.data; }); \
         document.querySelector('iframe').src = '/?embed=1#sandbox/v1.seed=2.nodes=5'; return ''",
    );
    let expect_status = |status: &str| browser.wait_for_text("#status", status, TIMEOUT);
    let send = |command: &str| {
        browser.script(&format!("frames[0].postMessage({command:?}, '*'); return ''"));
    };
    expect_status(r#""playing":false,"events":0,"seconds":0.000,"height":420"#);
    send("play");
    expect_status(r#""playing":true"#);
    send("play");
    expect_status(r#""playing":false"#);
    send("start");
    send("step");
    expect_status(r#""playing":false,"events":1,"#);
    send("#sandbox/v1.seed=7.nodes=3");
    expect_status(r#""events":0,"#);
    let nodes = "return String(frames[0].document.querySelectorAll('.node').length)";
    assert_eq!(browser.script(nodes), "3");
    send("step");
    expect_status(r#""events":1,"#);
    send("#sandbox/v1.seed=7.nodes=3");
    expect_status(r#""events":0,"#);
    // The host cannot open the Cluster tab, so the next action still reaches the Sandbox.
    send("#cluster");
    send("step");
    expect_status(r#""events":1,"#);
}
