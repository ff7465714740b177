//! The page in a frame of another page.

use crate::browser::key::TAB;
use crate::page::{ELECTION_MAX, Page};
use crate::{Scene, scenes};

pub(crate) const SCENES: &[Scene] = scenes![
    stage_and_time_fit_into_a_small_frame,
    tab_goes_from_top_to_bottom_while_time_runs,
    page_round_a_frame_commands_it_and_is_told_how_it_is,
];

fn stage_and_time_fit_into_a_small_frame(page: &Page) {
    for (width, height) in [(340, 420), (480, 360), (720, 520)] {
        page.browser.screen((width, height));
        page.open("/?embed=1#v1.seed=2.nodes=5");
        let lowest = page.bottom(".timeline");
        assert!(lowest <= f64::from(height), "{width} x {height}: {lowest}");
        assert_eq!(page.sideways(), "0");
    }
}

fn tab_goes_from_top_to_bottom_while_time_runs(page: &Page) {
    let browser = &page.browser;
    page.open("/?embed=1&panels=logs,picked#v1.seed=2.nodes=3");
    page.press("#play");
    browser.script(
        "window.parts = new Set(); \
         addEventListener('focusin', ({ target }) => parts.add(target.closest('main > *').className)); return ''",
    );
    // Whether a key comes between a change and its layout is chance.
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

fn page_round_a_frame_commands_it_and_is_told_how_it_is(page: &Page) {
    let browser = &page.browser;
    // Any page of ours will do, as long as it stands still.
    page.open("/?embed=1");
    browser.script(
        "document.body.innerHTML = '<iframe width=600 height=420 frameborder=0></iframe><p id=sentence></p>'; \
         const says = document.querySelector('#sentence'); \
         addEventListener('message', (event) => { says.textContent = event.data; }); \
         document.querySelector('iframe').src = '/?embed=1#v1.seed=2.nodes=5'; return ''",
    );
    let is_told = |news: &str| browser.wait_for_text("#sentence", news, ELECTION_MAX);
    let ask = |words: &str| {
        browser.script(&format!("frames[0].postMessage({words:?}, '*'); return ''"));
    };
    is_told(r#""plays":false,"events":0,"seconds":0.000,"height":420"#);
    ask("play");
    is_told(r#""plays":true"#);
    ask("play");
    is_told(r#""plays":false"#);
    ask("start");
    ask("step");
    is_told(r#""plays":false,"events":1,"#);
    ask("#v1.seed=7.nodes=3");
    is_told(r#""events":0,"#);
    let nodes = "return String(frames[0].document.querySelectorAll('.node').length)";
    assert_eq!(browser.script(nodes), "3");
    ask("step");
    is_told(r#""events":1,"#);
    ask("#v1.seed=7.nodes=3");
    is_told(r#""events":0,"#);
    // A lesson has no place here, and holds nothing up.
    ask("step");
    is_told(r#""events":1,"#);
    ask("#v1.lesson=one-write");
    is_told(r#""events":0,"#);
    let learns = "return String(frames[0].document.body.classList.contains('learning'))";
    assert_eq!(browser.script(learns), "false");
}
