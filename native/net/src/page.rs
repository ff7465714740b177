//! Serves the files of the web page, for a node and for `raft-cli ui`.

use serde_json::json;
use std::fmt;
use tokio_tungstenite::tungstenite::Bytes;
use tokio_tungstenite::tungstenite::http::{
    HeaderMap, Method, Request, Response, StatusCode, header,
};

/// The opening tag of `index.html`, and its replacement. The attribute tells the page that a node
/// is serving it, so that it shows the live cluster by default.
const HTML_TAG: &str = "<html lang=\"en\">";
const SERVED_HTML_TAG: &str = "<html lang=\"en\" data-served-by-node>";

/// The same for `raft-cli ui`, which logs in by itself and asks the page for a key.
const CLI_HTML_TAG: &str = "<html lang=\"en\" data-served-by-node data-served-by-cli>";

/// The Content-Security-Policy of the page. It may run its own code and connect to any host, since
/// nodes can join after it was loaded. It uses HTTP to poll whether a node is back.
const PAGE_CSP: &str = "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; \
     style-src 'self' 'unsafe-inline'; img-src 'self' data:; \
     connect-src 'self' ws: wss: http: https:; base-uri 'none'; form-action 'none'; \
     frame-ancestors 'none'";

/// The program that serves the page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    /// A node.
    Node,
    /// `raft-cli ui`.
    Cli,
}

/// The name and content of each file that `cargo xtask web` writes.
pub type PageFiles = &'static [(&'static str, &'static [u8])];

/// Provides the files of the page. The function is called for each request, so its files may change
/// while a node runs. The default has no files.
#[derive(Clone, Copy)]
pub struct Page(pub fn() -> PageFiles);

impl Default for Page {
    fn default() -> Self {
        Self(|| &[])
    }
}

impl Page {
    /// Responds with a file, or with an error in the format of a node's HTTP API.
    pub fn respond<B>(self, request: &Request<B>, by: ServedBy) -> Response<Bytes> {
        let head = |content_type| {
            Response::builder()
                .header(header::CONTENT_TYPE, content_type)
                .header(header::CACHE_CONTROL, "no-cache")
        };
        let error = |code, message| {
            json!({ "error": { "code": code, "message": message } }).to_string().into()
        };
        let response = match (self.file(request.uri().path()), request.method()) {
            (None, _) => {
                let message = "no such page; try /, /v1/kv/KEY, /v1/watch/KEY, /v1/status, \
                               /metrics, /livez or /readyz";
                head("application/json")
                    .status(StatusCode::NOT_FOUND)
                    .body(error("no_such_page", message))
            }
            (Some((name, content_type, plain)), &Method::GET | &Method::HEAD) => {
                let head = head(content_type)
                    .header(header::VARY, "accept-encoding")
                    .header(header::CONTENT_SECURITY_POLICY, PAGE_CSP);
                match self.content(&format!("{name}.gz")) {
                    // The index is patched here, so its gzipped variant is unusable. It is small.
                    _ if name == "index.html" => head.body(mark(plain, by).into()),
                    Some(gzipped) if accepts_gzip(request.headers()) => {
                        head.header(header::CONTENT_ENCODING, "gzip").body(gzipped.into())
                    }
                    _ => head.body(plain.into()),
                }
            }
            (Some(_), _) => {
                let message = "method not allowed on this path; use GET, HEAD";
                let head = head("application/json").status(StatusCode::METHOD_NOT_ALLOWED);
                head.header(header::ALLOW, "GET, HEAD").body(error("method_not_allowed", message))
            }
        };
        response.expect("the headers are valid")
    }

    /// The name, the content type and the content of the file at a URL path.
    fn file(self, path: &str) -> Option<(&str, &'static str, &'static [u8])> {
        let name = if path == "/" { "index.html" } else { path.strip_prefix('/')? };
        let content_type = match name.rsplit_once('.')?.1 {
            "html" => "text/html; charset=utf-8",
            "css" => "text/css; charset=utf-8",
            "js" => "text/javascript; charset=utf-8",
            "wasm" => "application/wasm",
            "svg" => "image/svg+xml",
            "gz" => return None,
            _ => "application/octet-stream",
        };
        Some((name, content_type, self.content(name)?))
    }

    /// Whether a URL path names one of the files.
    pub fn has_file(self, path: &str) -> bool {
        self.file(path).is_some()
    }

    fn content(self, name: &str) -> Option<&'static [u8]> {
        self.0().iter().find(|(file, _)| *file == name).map(|(_, bytes)| *bytes)
    }
}

/// Whether `Accept-Encoding` lists gzip with a non-zero weight (RFC 9110 §12.5.3).
fn accepts_gzip(headers: &HeaderMap) -> bool {
    let values =
        headers.get_all(header::ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    let mut codings = values.flat_map(|value| value.split(','));
    codings.any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let weight = weight.trim().strip_prefix("q=").and_then(|weight| weight.parse::<f32>().ok());
        name.trim().eq_ignore_ascii_case("gzip") && weight.is_some_and(|weight| weight > 0.0)
    })
}

fn mark(index: &[u8], by: ServedBy) -> String {
    let tag = if by == ServedBy::Cli { CLI_HTML_TAG } else { SERVED_HTML_TAG };
    String::from_utf8_lossy(index).replacen(HTML_TAG, tag, 1)
}

impl fmt::Debug for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0().iter().map(|(name, _)| name)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: PageFiles = &[
        ("boot.js", b"plain"),
        ("boot.js.gz", b"gzipped"),
        ("index.html", HTML_TAG.as_bytes()),
        ("index.html.gz", b"gzipped"),
    ];
    const PAGE: Page = Page(|| FILES);

    fn get(path: &str, encodings: &str) -> Response<Bytes> {
        let request = Request::get(path).header(header::ACCEPT_ENCODING, encodings);
        PAGE.respond(&request.body(()).unwrap(), ServedBy::Node)
    }

    #[test]
    fn root_serves_the_index_marked_as_served_by_a_node() {
        let index = get("/", "gzip");
        assert_eq!(index.headers()[header::CONTENT_TYPE], "text/html; charset=utf-8");
        assert!(String::from_utf8_lossy(index.body()).contains(SERVED_HTML_TAG));
        assert_eq!(get("/index.html", "").body(), index.body());
    }

    #[test]
    fn gzip_is_served_if_accepted_with_a_weight_above_zero() {
        for value in ["gzip", "gzip, deflate, br, zstd", "br;q=1, GZIP ; q=0.5", "br,gzip;q=1.0"] {
            let response = get("/boot.js", value);
            assert_eq!(response.headers()[header::CONTENT_ENCODING], "gzip");
            assert_eq!(response.body(), "gzipped", "{value}");
        }
        for value in ["", "br", "identity", "gzip;q=0", "gzip; q=0.000", "xgzip", "gzip;q=x"] {
            assert_eq!(get("/boot.js", value).body(), "plain", "{value}");
        }
    }

    #[test]
    fn other_paths_are_not_found() {
        for path in
            ["", "//", "/../Cargo.toml", "/index", "index.html", "/nothing.js", "/boot.js.gz"]
        {
            assert!(!PAGE.has_file(path), "{path}");
        }
    }
}
