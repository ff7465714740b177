//! Reads the user's files, and saves text and pictures as downloads.

use super::dom::{self, Result};
use super::{handle, notice};
use crate::simulation::picture;
use raft_kv_protocol::order::Order as _;
use wasm_bindgen::JsCast;
use web_sys::js_sys::{Array, Uint8Array, encode_uri_component};
use web_sys::{
    Blob, CanvasRenderingContext2d, CssStyleDeclaration, Element, File, FileList, FileReader,
    HtmlCanvasElement, HtmlElement, HtmlImageElement, Url, XmlSerializer,
};

/// The most bytes that are read at once. Only the trace of another Raft may be that large.
const TOTAL_BYTES_MAX: usize = 256 << 20;

/// The largest other file that is read or written, in bytes. Parsing it takes a second or two.
pub const BYTES_MAX: usize = 16 << 20;

/// PNG pixels per SVG unit.
const PNG_SCALE: u32 = 2;

/// The margin of a saved picture, in SVG units, because labels may overflow the view box.
const MARGIN: u32 = 20;

/// The CSS properties that a saved picture needs in order to look as it does on the page.
const PICTURE_STYLES: &str = "display visibility opacity fill fill-opacity stroke stroke-opacity \
    stroke-width stroke-dasharray stroke-dashoffset stroke-linecap stroke-linejoin paint-order \
    marker-mid marker-end font-family font-size font-weight text-anchor dominant-baseline";

/// The names and the contents of some files.
pub type Texts = Vec<(String, String)>;

/// Reads files as UTF-8 and passes them to `on_texts` in order of name, or tells the user why that
/// failed.
pub fn read_texts(list: &FileList, on_texts: Box<dyn FnOnce(Texts)>) -> Result {
    let mut files = Vec::from_iter((0..list.length()).filter_map(|index| list.get(index)));
    if files.iter().map(|file| file.size()).sum::<f64>() > TOTAL_BYTES_MAX as f64 {
        return notice::show(&format!("The page opens at most {} MiB.", TOTAL_BYTES_MAX >> 20));
    }
    files.order_by(|file| std::cmp::Reverse(file.name()));
    read_rest(files, Vec::new(), on_texts)
}

fn read_rest(mut files: Vec<File>, mut texts: Texts, on_texts: Box<dyn FnOnce(Texts)>) -> Result {
    let Some(file) = files.pop() else {
        on_texts(texts);
        return Ok(());
    };
    let reader = FileReader::new()?;
    let (finished, name) = (reader.clone(), file.name());
    reader.set_onloadend(Some(&handle::once(Box::new(move || {
        dom::report(match finished.result().ok().and_then(|text| text.as_string()) {
            Some(text) => {
                texts.push((name, text));
                read_rest(files, texts, on_texts)
            }
            None => notice::show("The browser cannot read this file."),
        });
    }))));
    reader.read_as_text(&file)
}

/// Downloads `text` as a file.
pub fn save_text(name: &str, text: &str) -> Result {
    save_blob(name, &Blob::new_with_str_sequence(&Array::of1(&text.into()))?)
}

/// Downloads an `<svg>` element of the page as a standalone SVG file, with a link to its run.
pub fn save_svg(name: &str, svg: &Element, link: &str) -> Result {
    save_text(name, &standalone_svg(svg, link)?)
}

/// Downloads an `<svg>` element of the page as a PNG file, with a link to its run.
pub fn save_png(name: &'static str, svg: &Element, link: &str) -> Result {
    let image = HtmlImageElement::new()?;
    let encoded = String::from(encode_uri_component(&standalone_svg(svg, link)?));
    let (loaded, link) = (image.clone(), link.to_owned());
    image.set_onload(Some(&handle::once(Box::new(move || {
        dom::report(png(&loaded, &link).and_then(|blob| save_blob(name, &blob)));
    }))));
    image.set_src(&format!("data:image/svg+xml,{encoded}"));
    Ok(())
}

fn png(image: &HtmlImageElement, link: &str) -> Result<Blob> {
    let canvas: HtmlCanvasElement = dom::document().create_element("canvas")?.unchecked_into();
    canvas.set_width(image.width() * PNG_SCALE);
    canvas.set_height(image.height() * PNG_SCALE);
    let context: CanvasRenderingContext2d =
        canvas.get_context("2d")?.ok_or("the canvas has no 2D context")?.unchecked_into();
    context.scale(PNG_SCALE.into(), PNG_SCALE.into())?;
    context.draw_image_with_html_image_element(image, 0.0, 0.0)?;
    let url = canvas.to_data_url_with_type("image/png")?;
    let (_, base64) = url.split_once(',').ok_or("the canvas gives no data")?;
    let mut bytes = Vec::from_iter(dom::window().atob(base64)?.chars().map(|byte| byte as u8));
    picture::add_to_png(&mut bytes, link);
    Blob::new_with_u8_array_sequence(&Array::of1(&Uint8Array::from(&*bytes)))
}

fn standalone_svg(svg: &Element, link: &str) -> Result<String> {
    let view_box = svg.get_attribute("viewBox").unwrap_or_default();
    let with_margins = |side: &str| Some(side.split('.').next()?.parse::<u32>().ok()? + 2 * MARGIN);
    let sides: Vec<u32> = view_box.split(' ').filter_map(with_margins).collect();
    let &[_, _, width, height] = &*sides else { return Err("the picture has no view box".into()) };
    let copy: Element = svg.clone_node_with_deep(true)?.unchecked_into();
    inline_styles(svg, &copy)?;
    let card = svg.closest(".card")?.unwrap_or_else(dom::html);
    let background = computed_style(&card)?.get_property_value("background-color")?;
    copy.unchecked_ref::<HtmlElement>().style().set_property("background", &background)?;
    copy.set_attribute("viewBox", &format!("-{MARGIN} -{MARGIN} {width} {height}"))?;
    copy.set_attribute("width", &width.to_string())?;
    copy.set_attribute("height", &height.to_string())?;
    copy.set_attribute(picture::KEYWORD, link)?;
    XmlSerializer::new()?.serialize_to_string(&copy)
}

/// Copies the computed styles of a tree to the presentation attributes of its copy.
fn inline_styles(original: &Element, copy: &Element) -> Result {
    let style = computed_style(original)?;
    for name in PICTURE_STYLES.split(' ') {
        copy.set_attribute(name, &style.get_property_value(name)?)?;
    }
    let children = |parent: &Element| {
        std::iter::successors(parent.first_element_child(), Element::next_element_sibling)
    };
    children(original).zip(children(copy)).try_for_each(|(from, to)| inline_styles(&from, &to))
}

fn computed_style(element: &Element) -> Result<CssStyleDeclaration> {
    Ok(dom::window().get_computed_style(element)?.ok_or("the element has no computed style")?)
}

fn save_blob(name: &str, blob: &Blob) -> Result {
    let url = Url::create_object_url_with_blob(blob)?;
    let link: HtmlElement = dom::document().create_element("a")?.unchecked_into();
    link.set_attribute("href", &url)?;
    link.set_attribute("download", name)?;
    link.click();
    Url::revoke_object_url(&url)
}
