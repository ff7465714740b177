//! Marks that live on in a page: what was last written is remembered, and a new picture writes only
//! what is different. What is new is given to the browser as text, all of it at once: the browser
//! makes elements of it many times faster than it takes calls for each. Only what moves takes the
//! element of one that has gone.

use crate::render::vnode::{self, VNode};
use crate::view::layout::Point;
use std::cell::{OnceCell, RefCell};
use wasm_bindgen::prelude::wasm_bindgen;
use wasm_bindgen::{JsCast, JsValue};
use web_sys::{Document, Element, HtmlElement, Node, SvgGraphicsElement, SvgTransform};

/// The most elements kept for those to come, of each parent.
const SPARES_MAX: usize = 32;

/// The inside of one element of the page.
pub struct Region {
    parent: Element,
    writer: Writer,
    children: Children,
}

/// What every element is written with.
struct Writer {
    document: Document,
    /// The names of attributes, as the browser has them: to hand it a text takes as long as to set
    /// an attribute.
    names: RefCell<Vec<(&'static str, JsValue)>>,
}

#[wasm_bindgen]
extern "C" {
    /// An element, which takes such a name.
    type Attributed;

    #[wasm_bindgen(method, js_name = setAttribute)]
    fn set_attribute(this: &Attributed, name: &JsValue, value: &str);
}

struct Live {
    /// What was last written, without what is inside.
    mark: Box<vnode::Element>,
    /// Looked up when it is first written to: most elements never are.
    element: OnceCell<Element>,
    /// What moves the element, if it has been moved.
    origin: Option<SvgTransform>,
    children: Children,
}

#[derive(Default)]
struct Children {
    shown: Vec<Live>,
    /// Those that moved and have left the page.
    spares: Vec<Live>,
}

type Result<T> = std::result::Result<T, JsValue>;

impl Region {
    /// Takes an element over, and empties it.
    pub fn new(parent: Element) -> Self {
        parent.set_text_content(None);
        let writer = Writer { document: super::dom::document(), names: RefCell::default() };
        Self { parent, writer, children: Children::default() }
    }

    /// Shows these marks in the element, and nothing else.
    pub fn show(&mut self, marks: Vec<VNode>) -> Result<()> {
        patch_all(&self.writer, &|| Ok(&self.parent), &mut self.children, marks)
    }
}

impl Writer {
    fn set(&self, element: &Element, name: &'static str, value: &str) {
        let mut names = self.names.borrow_mut();
        let place = names.iter().position(|(known, _)| *known == name).unwrap_or_else(|| {
            names.push((name, name.into()));
            names.len() - 1
        });
        element.unchecked_ref::<Attributed>().set_attribute(&names[place].1, value);
    }
}

impl Live {
    fn new(VNode(mut mark): VNode) -> Self {
        let shown = std::mem::take(&mut mark.children).into_iter().map(Self::new).collect();
        let children = Children { shown, spares: Vec::new() };
        Self { mark, element: OnceCell::new(), origin: None, children }
    }
}

/// Finds the element that holds what is looked at.
type Find<'a> = &'a dyn Fn() -> Result<&'a Element>;

fn patch_all(
    writer: &Writer,
    parent: Find<'_>,
    Children { shown: live, spares }: &mut Children,
    marks: Vec<VNode>,
) -> Result<()> {
    let is_known =
        |live: &Live, mark: &VNode| live.mark.key == mark.0.key && live.mark.tag == mark.0.tag;
    // Of another moment nothing may be there yet: elements then become others that are built alike,
    // which is cheaper than new ones.
    let are_others = !live.iter().any(|live| marks.iter().any(|mark| is_known(live, mark)));
    let is_it = |live: &Live, mark: &VNode| {
        is_known(live, mark) || (are_others && is_built_alike(live, mark))
    };
    let moved =
        live.len() != marks.len() || live.iter().zip(&marks).any(|(live, mark)| !is_it(live, mark));
    if !moved {
        // The usual case by far: the same elements in the same order.
        for (place, (live, mark)) in live.iter_mut().zip(marks).enumerate() {
            patch(writer, parent, place, live, mark)?;
        }
        return Ok(());
    }
    let parent = parent()?;
    for (place, live) in live.iter().enumerate() {
        child(&live.element, &|| Ok(parent), place)?;
    }
    let mut old = std::mem::take(live);
    let mut new = String::new();
    // What is new is added at the end. Usually it belongs there, and those before it stand as they
    // did.
    let (mut stands, mut last) = (true, 0);
    for mark in marks {
        // A few hundred siblings at most, nearly all in their old order: the first is nearly always
        // it.
        let known = old.iter().position(|live| is_it(live, &mark));
        // What moves comes one at a time, and to change a spare takes less than to start the
        // browser's parser.
        let beside = live
            .last()
            .filter(|_| known.is_none() && new.is_empty())
            .and_then(|last| last.element.get());
        let spare =
            beside.and_then(|_| spares.iter().rposition(|spare| is_built_alike(spare, &mark)));
        live.push(match (known, spare.zip(beside)) {
            (Some(place), _) => {
                stands &= place >= last && new.is_empty();
                last = place;
                let mut known = old.remove(place);
                patch(writer, &|| Ok(parent), place, &mut known, mark)?;
                known
            }
            (None, Some((spare, beside))) => {
                let mut spare = spares.remove(spare);
                patch(writer, &|| Ok(parent), 0, &mut spare, mark)?;
                beside.after_with_node_1(spare.element.get().ok_or("a spare has its element")?)?;
                spare
            }
            (None, None) => {
                mark.print_to(&mut new);
                Live::new(mark)
            }
        });
    }
    let focused = old.first().and_then(|_| writer.document.active_element());
    let mut loses_focus = false;
    for element in old.iter().filter_map(|live| live.element.get()) {
        loses_focus |= element.contains(focused.as_deref());
        element.remove();
    }
    spares.extend(old.into_iter().filter(|live| live.mark.at.is_some()));
    spares.truncate(SPARES_MAX);
    if !new.is_empty() {
        let before = parent.child_element_count() as usize;
        parent.insert_adjacent_html("beforeend", &new)?;
        let fresh = live.iter().filter(|live| live.element.get().is_none());
        for (place, live) in (before..).zip(fresh) {
            child(&live.element, &|| Ok(parent), place)?;
        }
    }
    if !stands {
        put_in_order(parent, &mut live.iter().filter_map(|live| live.element.get()))?;
    }
    if loses_focus { focus_near(parent) } else { Ok(()) }
}

/// Whether an element becomes another by its attributes and texts alone.
fn is_built_alike(live: &Live, VNode(mark): &VNode) -> bool {
    let inside = live.children.shown.iter().map(|child| child.mark.tag);
    live.mark.tag == mark.tag && inside.eq(mark.children.iter().map(|VNode(child)| child.tag))
}

/// Makes this the text of an element. Another text in the same node costs the browser less than
/// another node.
pub fn write(element: &Element, text: &str) {
    match element.first_child().filter(|node| node.node_type() == Node::TEXT_NODE) {
        Some(node) if !text.is_empty() => node.set_node_value(Some(text)),
        _ => element.set_text_content(Some(text)),
    }
}

/// Moves an element. Numbers cost the browser less than an attribute, which is text.
fn put(element: &Element, origin: &mut Option<SvgTransform>, at: Option<Point>) -> Result<()> {
    let Some(at) = at else {
        *origin = None;
        return element.remove_attribute("transform");
    };
    if let Some(origin) = origin {
        return origin.set_translate(at.x as f32, at.y as f32);
    }
    element.set_attribute("transform", &format!("translate({at})"))?;
    let moved = element.unchecked_ref::<SvgGraphicsElement>().transform().base_val();
    *origin = Some(moved.get_item(0)?);
    Ok(())
}

/// The element of this place in another.
fn child<'a>(
    element: &'a OnceCell<Element>,
    parent: Find<'_>,
    place: usize,
) -> Result<&'a Element> {
    if let Some(element) = element.get() {
        return Ok(element);
    }
    let found = parent()?.children().item(place as u32).ok_or("what was drawn is gone")?;
    Ok(element.get_or_init(|| found))
}

/// Gives the focus of what is gone to what is nearest: a keyboard goes on from there.
fn focus_near(place: &Element) -> Result<()> {
    let mut place = Some(place.clone());
    while let Some(here) = place {
        if let Some(next) = here.query_selector("button, [tabindex]")? {
            return next.unchecked_into::<HtmlElement>().focus();
        }
        place = here.parent_element();
    }
    Ok(())
}

/// Moves only elements that stand in the wrong place: moving one takes its focus away.
pub fn put_in_order(parent: &Element, children: &mut dyn Iterator<Item = &Element>) -> Result<()> {
    let mut next = parent.first_element_child();
    for child in children {
        match &next {
            Some(here) if here == child => next = here.next_element_sibling(),
            here => {
                parent.insert_before(child, here.as_deref())?;
            }
        }
    }
    Ok(())
}

fn patch(
    writer: &Writer,
    parent: Find<'_>,
    place: usize,
    live: &mut Live,
    VNode(mut mark): VNode,
) -> Result<()> {
    let Live { mark: old, element, origin, children } = live;
    let element = || child(element, parent, place);
    if old.at != mark.at && (mark.at.is_some() || !mark.stays) {
        put(element()?, origin, mark.at)?;
        old.at = mark.at;
    }
    if mark.stays {
        return Ok(());
    }
    if old.attributes != mark.attributes {
        for (name, value) in &mark.attributes {
            if !old.attributes.iter().any(|old| old.0 == *name && old.1 == *value) {
                writer.set(element()?, name, &value.text());
            }
        }
        for (name, _) in &old.attributes {
            if !mark.attributes.iter().any(|new| new.0 == *name) {
                element()?.remove_attribute(name)?;
            }
        }
    }
    if old.text != mark.text {
        write(element()?, &mark.text);
        // An element has text or children: those went with it.
        children.shown.clear();
    }
    if !(children.shown.is_empty() && mark.children.is_empty()) {
        patch_all(writer, &element, children, std::mem::take(&mut mark.children))?;
    }
    *old = mark;
    Ok(())
}
