//! Accessibility: axe-core's WCAG checks, and the layout at many viewport sizes.

use crate::page::{self, Page, TIMEOUT};
use crate::states::{BUSY, DARK, NARROW, NINE_NODES, WIDE, visit_every_state};
use crate::{Scenario, axe, scenarios};

pub(crate) const MAIN: &[Scenario] = scenarios![nine_nodes_are_legible_on_a_small_laptop];

pub(crate) const FULL: &[Scenario] = scenarios![
    no_state_violates_wcag_or_scrolls_horizontally,
    main_controls_are_in_view_at_any_width,
    page_opened_as_a_file_asks_for_a_web_server,
    phone_shows_the_menu_of_a_tapped_node,
];

fn no_state_violates_wcag_or_scrolls_horizontally(page: &Page) {
    let browser = &page.browser;
    let mut problems = String::new();
    visit_every_state(page, &mut |name| {
        // Two of the four combinations cover both themes and both layouts.
        for (theme, features, viewport) in [("dark", DARK, NARROW), ("light", &[], WIDE)] {
            browser.emulate_media(features);
            browser.set_viewport(viewport);
            let report = axe::violations(browser, &page::target_dir());
            let overflow = page.horizontal_overflow();
            if !report.is_empty() || overflow != "0" {
                problems +=
                    &format!("{name}, {theme}, {viewport:?}: overflows by {overflow} px\n{report}");
            }
        }
    });
    assert!(problems.is_empty(), "\n{problems}");
}

fn nine_nodes_are_legible_on_a_small_laptop(page: &Page) {
    page.browser.set_viewport((1366, 768));
    for step in [100, 400] {
        page.open_at_step(NINE_NODES, step);
        let smallest = page.browser.script(
            "const size = (it) => parseFloat(getComputedStyle(it).fontSize) \
                 * (it.getScreenCTM?.().a ?? 1); \
             const texts = [...document.querySelectorAll('main text, #logs *')]; \
             return String(Math.min(...texts.filter((it) => it.textContent).map(size)))",
        );
        assert!((11.9..20.0).contains(&smallest.parse::<f64>().unwrap()), "{smallest} px");
        assert!(page.bottom("#logs tr:nth-child(9)") <= page.bottom("#logs"));
        assert!(page.bottom("#timeline") <= 768.0);
    }
}

fn main_controls_are_in_view_at_any_width(page: &Page) {
    page.open_at_step(BUSY, 159);
    for width in (320..=1520).step_by(40) {
        page.browser.set_viewport((width, 800));
        assert_eq!(page.horizontal_overflow(), "0", "{width} px wide");
        for control in ["#write", "[data-action=heal]", "#play"] {
            assert!(page.bottom(control) <= 800.0, "{control}, {width} px wide");
        }
    }
}

fn page_opened_as_a_file_asks_for_a_web_server(page: &Page) {
    page.browser.open(concat!("file://", env!("CARGO_MANIFEST_DIR"), "/../dist/index.html"));
    assert!(page.browser.text("main").contains("served over HTTP"));
    assert!(!page.browser.console().is_empty(), "the browser blocks the module script");
}

fn phone_shows_the_menu_of_a_tapped_node(page: &Page) {
    let browser = &page.browser;
    browser.set_viewport((360, 740));
    page.open_at_step(BUSY, 0);
    browser.press_at(page.node_center("2"), "touch");
    browser.wait_for(".node.selected", TIMEOUT);
    browser.press_at(browser.point_of("#menu [data-action='do:crash-2']", 0.5), "touch");
    browser.wait_for(".node.down", TIMEOUT);
}
