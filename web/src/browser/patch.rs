//! Applies a virtual DOM to the page, writing only the differences from the previous frame. New
//! elements are inserted as one piece of markup, which is much faster than one call per element.

use super::dom::{self, Result};
use crate::render::vnode::{self, VNode};
use crate::view::geometry::Point;
use std::cell::{OnceCell, RefCell};
use wasm_bindgen::prelude::wasm_bindgen;
use wasm_bindgen::{JsCast, JsValue};
use web_sys::{Document, Element, SvgGraphicsElement, SvgTransform};

/// The maximum number of detached elements that each parent keeps for reuse.
const POOL_MAX: usize = 32;

/// An element of the page whose children are rendered from [`VNode`]s.
pub struct Region {
    parent: Element,
    writer: Writer,
    children: Children,
}

/// State shared by all elements of a region.
struct Writer {
    document: Document,
    /// Interned attribute names. Passing a string to JavaScript costs as much as setting the
    /// attribute.
    names: RefCell<Vec<(&'static str, JsValue)>>,
}

#[wasm_bindgen]
extern "C" {
    /// An element whose `setAttribute` accepts an interned name.
    type InternedElement;

    #[wasm_bindgen(method, js_name = setAttribute)]
    fn set_attribute(this: &InternedElement, name: &JsValue, value: &str);
}

struct Mounted {
    /// The last rendered value, without its children.
    node: Box<vnode::Element>,
    /// Looked up on the first write, since most elements never change.
    element: OnceCell<Element>,
    /// The element's SVG translation, once it has been moved.
    transform: Option<SvgTransform>,
    children: Children,
}

#[derive(Default)]
struct Children {
    shown: Vec<Mounted>,
    /// Detached elements with a translation, such as delivered messages, kept for reuse.
    pool: Vec<Mounted>,
}

impl Region {
    /// Empties `parent` and takes control of its children.
    pub fn new(parent: Element) -> Self {
        parent.set_text_content(None);
        let writer = Writer { document: dom::document(), names: RefCell::default() };
        Self { parent, writer, children: Children::default() }
    }

    /// Makes `nodes` the element's children.
    pub fn show(&mut self, nodes: Vec<VNode>) -> Result {
        patch_children(&self.writer, &|| Ok(&self.parent), &mut self.children, nodes)
    }
}

impl Writer {
    fn set(&self, element: &Element, name: &'static str, value: &str) {
        let mut names = self.names.borrow_mut();
        let index = names.iter().position(|(existing, _)| *existing == name).unwrap_or_else(|| {
            names.push((name, name.into()));
            names.len() - 1
        });
        element.unchecked_ref::<InternedElement>().set_attribute(&names[index].1, value);
    }
}

impl Mounted {
    fn new(VNode(mut node): VNode) -> Self {
        let shown = std::mem::take(&mut node.children).into_iter().map(Self::new).collect();
        let children = Children { shown, pool: Vec::new() };
        Self { node, element: OnceCell::new(), transform: None, children }
    }
}

/// Lazily looks up a parent element.
type Find<'a> = &'a dyn Fn() -> Result<&'a Element>;

fn patch_children(
    writer: &Writer,
    parent: Find<'_>,
    Children { shown: mounted, pool }: &mut Children,
    nodes: Vec<VNode>,
) -> Result {
    let has_same_key = |mounted: &Mounted, node: &VNode| {
        mounted.node.key == node.0.key && mounted.node.tag == node.0.tag
    };
    // After a seek, no key may match. Reusing elements of the same shape is then cheaper than
    // creating new ones.
    let are_all_new =
        !mounted.iter().any(|mounted| nodes.iter().any(|node| has_same_key(mounted, node)));
    let matches = |mounted: &Mounted, node: &VNode| {
        has_same_key(mounted, node) || (are_all_new && has_same_shape(mounted, node))
    };
    let moved = mounted.len() != nodes.len()
        || mounted.iter().zip(&nodes).any(|(mounted, node)| !matches(mounted, node));
    if !moved {
        // The common case: the same elements in the same order.
        for (index, (mounted, node)) in mounted.iter_mut().zip(nodes).enumerate() {
            patch(writer, parent, index, mounted, node)?;
        }
        return Ok(());
    }
    let parent = parent()?;
    for (index, mounted) in mounted.iter().enumerate() {
        child(&mounted.element, &|| Ok(parent), index)?;
    }
    let mut old = std::mem::take(mounted);
    let mut new = String::new();
    // New elements are appended. Usually that is their position, and nothing needs to be reordered.
    let (mut is_in_order, mut last) = (true, 0);
    for node in nodes {
        // This search is short, because nearly all siblings keep their order.
        let existing = old.iter().position(|mounted| matches(mounted, &node));
        // Moving elements appear one at a time, and patching a pooled one is cheaper than starting
        // the browser's parser.
        let previous = mounted
            .last()
            .filter(|_| existing.is_none() && new.is_empty())
            .and_then(|last| last.element.get());
        let pooled =
            previous.and_then(|_| pool.iter().rposition(|pooled| has_same_shape(pooled, &node)));
        mounted.push(match (existing, pooled.zip(previous)) {
            (Some(index), _) => {
                is_in_order &= index >= last && new.is_empty();
                last = index;
                let mut existing = old.remove(index);
                patch(writer, &|| Ok(parent), index, &mut existing, node)?;
                existing
            }
            (None, Some((pooled, previous))) => {
                let mut pooled = pool.remove(pooled);
                patch(writer, &|| Ok(parent), 0, &mut pooled, node)?;
                previous.after_with_node_1(
                    pooled.element.get().ok_or("a pooled node has no element")?,
                )?;
                pooled
            }
            (None, None) => {
                node.print_to(&mut new);
                Mounted::new(node)
            }
        });
    }
    let focused = old.first().and_then(|_| writer.document.active_element());
    let mut loses_focus = false;
    for element in old.iter().filter_map(|mounted| mounted.element.get()) {
        loses_focus |= element.contains(focused.as_deref());
        element.remove();
    }
    pool.extend(old.into_iter().filter(|mounted| mounted.node.at.is_some()));
    pool.truncate(POOL_MAX);
    if !new.is_empty() {
        let before = parent.child_element_count() as usize;
        parent.insert_adjacent_html("beforeend", &new)?;
        let fresh = mounted.iter().filter(|mounted| mounted.element.get().is_none());
        for (index, mounted) in (before..).zip(fresh) {
            child(&mounted.element, &|| Ok(parent), index)?;
        }
    }
    if !is_in_order {
        reorder(parent, &mut mounted.iter().filter_map(|mounted| mounted.element.get()))?;
    }
    if loses_focus { focus_near(parent) } else { Ok(()) }
}

/// Whether two elements have the same tag, and children with the same tags.
fn has_same_shape(mounted: &Mounted, VNode(node): &VNode) -> bool {
    let tags = mounted.children.shown.iter().map(|child| child.node.tag);
    mounted.node.tag == node.tag && tags.eq(node.children.iter().map(|VNode(child)| child.tag))
}

/// Translates an element. Updating its `SVGTransform` is cheaper than setting the attribute.
fn translate(element: &Element, transform: &mut Option<SvgTransform>, at: Option<Point>) -> Result {
    let Some(at) = at else {
        *transform = None;
        return element.remove_attribute("transform");
    };
    if let Some(transform) = transform {
        return transform.set_translate(at.x as f32, at.y as f32);
    }
    element.set_attribute("transform", &format!("translate({})", vnode::points(&[at])))?;
    let moved = element.unchecked_ref::<SvgGraphicsElement>().transform().base_val();
    *transform = Some(moved.get_item(0)?);
    Ok(())
}

/// Returns the child at `index`, and caches it in `element`.
fn child<'a>(
    element: &'a OnceCell<Element>,
    parent: Find<'_>,
    index: usize,
) -> Result<&'a Element> {
    if let Some(element) = element.get() {
        return Ok(element);
    }
    let found = parent()?
        .children()
        .item(index as u32)
        .ok_or("a rendered element was removed from its region")?;
    Ok(element.get_or_init(|| found))
}

/// Moves the focus to the nearest control, after the focused element was removed.
fn focus_near(parent: &Element) -> Result {
    for ancestor in std::iter::successors(Some(parent.clone()), |it| it.parent_element()) {
        if let Some(control) = ancestor.query_selector("button, [tabindex]")? {
            return dom::focus(&control);
        }
    }
    Ok(())
}

/// Moves only the elements that are out of order, because a moved element loses the focus.
fn reorder(parent: &Element, children: &mut dyn Iterator<Item = &Element>) -> Result {
    let mut next = parent.first_element_child();
    for child in children {
        match &next {
            Some(current) if current == child => next = current.next_element_sibling(),
            current => {
                parent.insert_before(child, current.as_deref())?;
            }
        }
    }
    Ok(())
}

fn patch(
    writer: &Writer,
    parent: Find<'_>,
    index: usize,
    mounted: &mut Mounted,
    VNode(mut node): VNode,
) -> Result {
    let Mounted { node: old, element, transform, children } = mounted;
    let element = || child(element, parent, index);
    if old.at != node.at && (node.at.is_some() || !node.stays) {
        translate(element()?, transform, node.at)?;
        old.at = node.at;
    }
    if node.stays {
        return Ok(());
    }
    if old.attributes != node.attributes {
        for (name, value) in &node.attributes {
            if !old.attributes.iter().any(|old| old.0 == *name && old.1 == *value) {
                writer.set(element()?, name, &value.text());
            }
        }
        for (name, _) in &old.attributes {
            if !node.attributes.iter().any(|new| new.0 == *name) {
                element()?.remove_attribute(name)?;
            }
        }
    }
    if old.text != node.text {
        dom::set_text(element()?, &node.text);
        // Setting the text has removed any children.
        children.shown.clear();
    }
    if !(children.shown.is_empty() && node.children.is_empty()) {
        patch_children(writer, &element, children, std::mem::take(&mut node.children))?;
    }
    *old = node;
    Ok(())
}
