//! Puts a link to a run into its saved picture, so that the page can open the picture again.

/// Precedes the link. An attribute's name in SVG, and the keyword of a text chunk in PNG.
pub const KEYWORD: &str = "data-raft-kv-run";

/// The length of a PNG file's last chunk, `IEND`.
const PNG_END_BYTES: usize = 12;

/// Adds a `tEXt` chunk with `link` to a PNG file.
pub fn add_to_png(png: &mut Vec<u8>, link: &str) {
    // The quotes make the chunk look like SVG's attribute to `link_in`.
    let chunk = format!("tEXt{KEYWORD}\0\"{link}\"").into_bytes();
    let end = png.split_off(png.len().saturating_sub(PNG_END_BYTES));
    png.extend((chunk.len() as u32 - 4).to_be_bytes());
    png.extend(&chunk);
    png.extend(crc32fast::hash(&chunk).to_be_bytes());
    png.extend(end);
}

/// Whether a file, read as text, is an SVG or a PNG picture.
pub fn is_picture(text: &str) -> bool {
    text.starts_with("<svg") || text.starts_with("\u{fffd}PNG")
}

/// The link in a picture that was read as text. It is outside input.
pub fn link_in(text: &str) -> Option<&str> {
    text.split_once(KEYWORD).filter(|_| is_picture(text))?.1.split('"').nth(1)
}
