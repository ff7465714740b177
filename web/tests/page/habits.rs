//! What people do without thinking, and what they expect of it.

use crate::visit::{Visit, document};
use wasm_bindgen::JsCast;
use wasm_bindgen_test::wasm_bindgen_test;
use web_sys::{Event, EventInit, HtmlElement, PointerEvent, PointerEventInit};

#[wasm_bindgen_test]
fn drag_that_slips_from_the_lanes_onto_the_overview_keeps_its_scale() {
    let visit = Visit::to("v1.seed=2.nodes=3");
    visit.page.act(raft_web::controls::Action::Go(900)).unwrap();
    visit.pointer("pointerdown", 0.1);
    let (there, place) = (visit.text("#clock"), visit.find("#timeline").get_bounding_client_rect());
    let (x, y) = if place.height() > place.width() { (0.99, 0.1) } else { (0.1, 0.99) };
    let init = PointerEventInit::new();
    init.set_bubbles(true);
    init.set_client_x((place.left() + place.width() * x) as i32);
    init.set_client_y((place.top() + place.height() * y) as i32);
    let event = PointerEvent::new_with_event_init_dict("pointermove", &init).unwrap();
    visit.find("#scrub").dispatch_event(&event).unwrap();
    assert_eq!(visit.text("#clock"), there);
}

#[wasm_bindgen_test]
fn picked_message_waits_for_what_is_done_with_it() {
    let mut visit = Visit::to("v1.seed=2.nodes=5");
    visit.key(" ");
    visit.until(".message");
    visit.click(".message");
    assert_eq!(visit.count(".message.selected"), 1);
    assert_eq!(visit.attribute("#play", "data-runs"), "false");
}

#[wasm_bindgen_test]
fn what_a_pointer_has_pressed_is_not_pressed_again_by_the_space_bar() {
    let visit = Visit::to("v1.seed=2.nodes=5");
    let button: HtmlElement = visit.find("[data-act=slower]").dyn_into().unwrap();
    button.focus().unwrap();
    let init = PointerEventInit::new();
    init.set_bubbles(true);
    init.set_detail(1);
    button
        .dispatch_event(&PointerEvent::new_with_event_init_dict("click", &init).unwrap())
        .unwrap();
    assert_ne!(document().active_element(), Some(button.into()));
}

#[wasm_bindgen_test]
fn mistake_that_is_switched_on_is_made_in_the_next_run_too() {
    let visit = Visit::to("v1.seed=2.nodes=3.mistake=half");
    let address = || web_sys::window().unwrap().location().hash().unwrap();
    visit.choose("#nodes", "4");
    assert!(address().contains("nodes=4.mistake=half"), "{}", address());
    visit.key("n");
    assert!(address().contains("nodes=4.mistake=half"), "{}", address());
}

#[wasm_bindgen_test]
fn enter_beside_a_condition_writes_under_it() {
    let mut visit = Visit::to("v1.seed=2.nodes=3");
    visit.settle();
    visit.fill("#old", "5");
    visit.find("#old").dyn_into::<HtmlElement>().unwrap().focus().unwrap();
    let init = EventInit::new();
    init.set_bubbles(true);
    let submit = Event::new_with_event_init_dict("submit", &init).unwrap();
    visit.find("#write").dispatch_event(&submit).unwrap();
    assert!(visit.text("#requests").contains("if it is 5"), "{}", visit.text("#requests"));
}
