//! The page embedded in an iframe of another page.

use crate::browser::key::TAB;
use crate::page::{Page, TIMEOUT};
use crate::{Scenario, scenarios};

pub(crate) const FULL: &[Scenario] = scenarios![
    stage_and_timeline_fit_into_a_small_iframe,
    tab_order_is_top_to_bottom_while_running,
    host_page_sends_commands_and_receives_status,
];

fn stage_and_timeline_fit_into_a_small_iframe(page: &Page) {
    for (width, height) in [(340, 420), (480, 360), (720, 520)] {
        page.browser.set_viewport((width, height));
        page.open("/?embed=1#v1.seed=2.nodes=5");
        let lowest = page.bottom(".timeline");
        assert!(lowest <= f64::from(height), "{width} x {height}: {lowest}");
        assert_eq!(page.horizontal_overflow(), "0");
    }
}

fn tab_order_is_top_to_bottom_while_running(page: &Page) {
    let browser = &page.browser;
    page.open("/?embed=1&panels=logs,picked#v1.seed=2.nodes=3");
    page.activate("#play");
    browser.script(
        "window.parts = new Set(); \
         addEventListener('focusin', ({ target }) => \
             parts.add(target.closest('main > *').className)); return ''",
    );
    // Repeat, because a key press only sometimes lands between a DOM change and its layout.
    for _ in 0..10 {
        browser.script("parts.clear(); document.querySelector('.node').focus(); return ''");
        for _ in 0..30 {
            browser.keys(&TAB.to_string());
            if page.count(".picked:focus") > 0 {
                break;
            }
        }
        assert_eq!(
            browser.script("return [...parts].join(' ')"),
            "scene transport timeline logs picked"
        );
    }
}

fn host_page_sends_commands_and_receives_status(page: &Page) {
    let browser = &page.browser;
    // Any paused page from the same origin can act as the host.
    page.open("/?embed=1");
    browser.script(
        "document.body.innerHTML = \
             '<iframe width=600 height=420 frameborder=0></iframe><p id=sentence></p>'; \
         const says = document.querySelector('#sentence'); \
         addEventListener('message', (event) => { says.textContent = event.data; }); \
         document.querySelector('iframe').src = '/?embed=1#v1.seed=2.nodes=5'; return ''",
    );
    let expect_status = |status: &str| browser.wait_for_text("#sentence", status, TIMEOUT);
    let send = |command: &str| {
        browser.script(&format!("frames[0].postMessage({command:?}, '*'); return ''"));
    };
    expect_status(r#""plays":false,"events":0,"seconds":0.000,"height":420"#);
    send("play");
    expect_status(r#""plays":true"#);
    send("play");
    expect_status(r#""plays":false"#);
    send("start");
    send("step");
    expect_status(r#""plays":false,"events":1,"#);
    send("#v1.seed=7.nodes=3");
    expect_status(r#""events":0,"#);
    let nodes = "return String(frames[0].document.querySelectorAll('.node').length)";
    assert_eq!(browser.script(nodes), "3");
    send("step");
    expect_status(r#""events":1,"#);
    send("#v1.seed=7.nodes=3");
    expect_status(r#""events":0,"#);
    // An embedded page without a lesson panel opens the lesson's run but not the lesson.
    send("step");
    expect_status(r#""events":1,"#);
    send("#v1.lesson=one-write");
    expect_status(r#""events":0,"#);
    let is_learning = "return String(frames[0].document.body.classList.contains('learning'))";
    assert_eq!(browser.script(is_learning), "false");
}
