//! The files of the web page.

use crate::api::http;
use axum::body::Body;
use hyper::body::Bytes;
use hyper::{Request, Response};
use std::fmt;

/// The opening tag of `index.html`, and its replacement. The attribute tells the page that a node
/// is serving it, so that it shows the live cluster by default.
const HTML_TAG: &str = "<html lang=\"en\">";
const SERVED_HTML_TAG: &str = "<html lang=\"en\" data-served-by-node>";

/// The same for `raft-cli ui`, which logs in by itself and asks the page for a key.
const CLI_HTML_TAG: &str = "<html lang=\"en\" data-served-by-node data-served-by-cli>";

/// A file of the page.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct File {
    /// The value of the `Content-Type` header.
    pub content_type: &'static str,
    /// The response body.
    pub bytes: Bytes,
    /// Whether `bytes` is gzipped. Compression happens when the page is built.
    pub is_gzipped: bool,
}

/// The name and content of each file that `cargo xtask web` writes. The default has no files.
#[derive(Clone, Copy, Default)]
pub struct Page(pub &'static [(&'static str, &'static [u8])]);

impl Page {
    /// Responds to a request for one of the files, for `raft-cli ui`.
    pub async fn serve_for_cli<B>(self, request: Request<B>) -> Response<Body> {
        let is_index = matches!(request.uri().path(), "/" | "/index.html");
        let response = http::fallback(self, request).await;
        match self.content("index.html").filter(|_| is_index && response.status().is_success()) {
            Some(index) => response.map(|_| mark(index, CLI_HTML_TAG).into()),
            None => response,
        }
    }

    /// Looks up a file by URL path; `/` is `index.html`. Returns the gzipped variant if there is
    /// one and the client accepts it.
    pub(crate) fn file(self, path: &str, accepts_gzip: bool) -> Option<File> {
        let name = if path == "/" { "index.html" } else { path.strip_prefix('/')? };
        let plain = self.content(name)?;
        let content_type = match name.rsplit_once('.')?.1 {
            "html" => "text/html; charset=utf-8",
            "css" => "text/css; charset=utf-8",
            "js" => "text/javascript; charset=utf-8",
            "wasm" => "application/wasm",
            "svg" => "image/svg+xml",
            "gz" => return None,
            _ => "application/octet-stream",
        };
        // The index is patched at run time, so its gzipped variant is unusable. It is small anyway.
        if name == "index.html" {
            let index = mark(plain, SERVED_HTML_TAG);
            return Some(File { content_type, bytes: index.into(), is_gzipped: false });
        }
        let gzipped = self.content(&format!("{name}.gz")).filter(|_| accepts_gzip);
        let bytes = Bytes::from_static(gzipped.unwrap_or(plain));
        Some(File { content_type, bytes, is_gzipped: gzipped.is_some() })
    }

    /// Whether a URL path names one of the files.
    pub(crate) fn has_file(self, path: &str) -> bool {
        self.file(path, false).is_some()
    }

    fn content(self, name: &str) -> Option<&'static [u8]> {
        self.0.iter().find(|(file, _)| *file == name).map(|(_, bytes)| *bytes)
    }
}

fn mark(index: &[u8], tag: &str) -> String {
    String::from_utf8_lossy(index).replacen(HTML_TAG, tag, 1)
}

impl fmt::Debug for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(name, _)| name)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: Page = Page(&[
        ("boot.js", b"plain"),
        ("boot.js.gz", b"gzipped"),
        ("index.html", include_bytes!("../../../../web/index.html")),
        ("index.html.gz", b"gzipped"),
    ]);

    #[test]
    fn root_serves_the_index() {
        let index = PAGE.file("/", true).unwrap();
        assert_eq!(index.content_type, "text/html; charset=utf-8");
        assert!(index.bytes.starts_with(b"<!doctype html>"));
        assert_eq!(PAGE.file("/index.html", true), Some(index));
    }

    #[test]
    fn index_is_marked_as_served_by_a_node() {
        let index = PAGE.file("/", false).unwrap();
        assert!(String::from_utf8_lossy(&index.bytes).contains(SERVED_HTML_TAG));
    }

    #[test]
    fn gzipped_files_are_served_only_if_accepted() {
        for (is_gzipped, content) in [(false, "plain"), (true, "gzipped")] {
            let content_type = "text/javascript; charset=utf-8";
            let expected = File { content_type, bytes: content.into(), is_gzipped };
            assert_eq!(PAGE.file("/boot.js", is_gzipped), Some(expected));
        }
    }

    #[test]
    fn other_paths_are_not_found() {
        for path in
            ["", "//", "/../Cargo.toml", "/index", "index.html", "/nothing.js", "/boot.js.gz"]
        {
            assert_eq!(PAGE.file(path, true), None, "{path}");
        }
    }
}
