//! Joins the page's files into one HTML file, which a browser can open without a server.
//!
//! A page at a `file:` address may not fetch its neighbours. So the styles and scripts are inlined,
//! and the WebAssembly module and the worker's script become data blocks, which `boot.js` loads.

use crate::Result;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

/// Builds the file from the contents of web/dist, by name.
pub(super) fn build(files: &BTreeMap<String, Vec<u8>>) -> Result<String> {
    let bytes = |name: &str| files.get(name).ok_or_else(|| format!("the page has no {name}"));
    let inline = |name: &str| {
        let text = String::from_utf8_lossy(bytes(name)?).replace("\r\n", "\n");
        let markup = ["<!--", "</script", "</style"];
        match markup.into_iter().find(|it| text.to_ascii_lowercase().contains(it)) {
            Some(markup) => Err(format!("{name} cannot be inlined; remove `{markup}` from it")),
            None => Ok(text),
        }
    };
    let (style, theme, boot) = (inline("style.css")?, inline("theme.js")?, inline("boot.js")?);
    let (bindings, search) = (inline("raft_web.js")?, inline("search.js")?);
    let module = BASE64_STANDARD.encode(bytes("raft_web_bg.wasm.gz")?);
    let scripts = [&theme, &bindings, &boot].map(|script| csp_source(script)).join(" ");
    let replacements = [
        ("default-src 'self'", format!("default-src 'none'; style-src {}", csp_source(&style))),
        ("script-src 'self'", format!("script-src {scripts}")),
        ("worker-src 'self'", "worker-src blob:".to_owned()),
        (r#"<link rel="stylesheet" href="style.css">"#, format!("<style>{style}</style>")),
        (r#"<script src="theme.js"></script>"#, format!("<script>{theme}</script>")),
        (
            r#"<script defer src="raft_web.js"></script>"#,
            format!(r#"<script id="inline-bindings">{bindings}</script>"#),
        ),
        (
            r#"<script type="module" src="boot.js"></script>"#,
            format!(
                "<script type=\"text/plain\" id=\"inline-search\">{search}</script>\n\
                 <script type=\"text/plain\" id=\"inline-module\">{module}</script>\n\
                 <script type=\"module\">{boot}</script>"
            ),
        ),
    ];
    let index = String::from_utf8_lossy(bytes("index.html")?).into_owned();
    replacements.iter().try_fold(index, |html, (old, new)| match html.split_once(old) {
        Some((before, after)) => Ok([before, new, after].concat()),
        None => Err(format!("web/index.html lacks `{old}`; update {}", file!())),
    })
}

/// The source in a Content-Security-Policy that permits exactly this inline script or style.
fn csp_source(text: &str) -> String {
    format!("'sha256-{}'", BASE64_STANDARD.encode(Sha256::digest(text)))
}
