//! The web page, embedded from `web/dist` at build time, so that the binary needs no other files.

use hyper::body::Bytes;
use std::sync::LazyLock;

include!(concat!(env!("OUT_DIR"), "/page.rs"));

/// The opening tag of `index.html`, and its replacement. The attribute tells the page that a node
/// is serving it, so that it shows the live cluster by default.
const HTML_TAG: &str = "<html lang=\"en\">";
const SERVED_HTML_TAG: &str = "<html lang=\"en\" data-served-by-node>";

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

/// Looks up a file by URL path; `/` is `index.html`. Returns the gzipped variant if there is one
/// and the client accepts it.
pub(crate) fn file(path: &str, accepts_gzip: bool) -> Option<File> {
    let name = if path == "/" { "index.html" } else { path.strip_prefix('/')? };
    let plain = embedded(name)?;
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
        return Some(File { content_type, bytes: INDEX.clone(), is_gzipped: false });
    }
    let gzipped = embedded(&format!("{name}.gz")).filter(|_| accepts_gzip);
    let bytes = Bytes::from_static(gzipped.unwrap_or(plain));
    Some(File { content_type, bytes, is_gzipped: gzipped.is_some() })
}

fn embedded(name: &str) -> Option<&'static [u8]> {
    FILES.iter().find(|(file, _)| *file == name).map(|(_, bytes)| *bytes)
}

static INDEX: LazyLock<Bytes> = LazyLock::new(|| {
    let index = String::from_utf8_lossy(embedded("index.html").unwrap_or_default());
    index.replacen(HTML_TAG, SERVED_HTML_TAG, 1).into()
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_serves_the_index() {
        let index = file("/", true).unwrap();
        assert_eq!(index.content_type, "text/html; charset=utf-8");
        assert!(index.bytes.starts_with(b"<!doctype html>"));
        assert_eq!(file("/index.html", true), Some(index));
    }

    #[test]
    fn index_is_marked_as_served_by_a_node() {
        let index = file("/", false).unwrap();
        assert!(String::from_utf8_lossy(&index.bytes).contains(SERVED_HTML_TAG));
    }

    #[test]
    fn gzipped_files_are_served_only_if_accepted() {
        // This checks nothing if the page is not built; tests/e2e covers that case.
        for (name, bytes) in FILES {
            let Some(plain) = name.strip_suffix(".gz").filter(|plain| *plain != "index.html")
            else {
                continue;
            };
            let fetch = |accepts_gzip| file(&format!("/{plain}"), accepts_gzip).unwrap();
            assert!(
                fetch(true).is_gzipped
                    && fetch(true).bytes == bytes
                    && bytes.starts_with(&[0x1f, 0x8b])
            );
            assert!(!fetch(false).is_gzipped && fetch(false).bytes == embedded(plain).unwrap());
            assert_eq!(fetch(true).content_type, fetch(false).content_type);
        }
    }

    #[test]
    fn other_paths_are_not_found() {
        for path in
            ["", "//", "/../Cargo.toml", "/index", "index.html", "/nothing.js", "/boot.js.gz"]
        {
            assert_eq!(file(path, true), None, "{path}");
        }
    }
}
