//! A static file server for the built page. Unlike a node, it allows the page to be framed.

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, http};
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::net::TcpListener;
use std::path::Path;
use std::{fs, io};

/// The directory to which `cargo xtask web` writes the page.
pub const DIST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../dist");

/// Serves [`DIST`] on the calling thread.
///
/// # Errors
/// The listener has failed. This function does not return otherwise.
pub fn serve(listener: TcpListener) -> io::Result<Infallible> {
    listener.set_nonblocking(true)?;
    tokio::runtime::Builder::new_current_thread().enable_io().build()?.block_on(async {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        loop {
            let stream = TokioIo::new(listener.accept().await?.0);
            tokio::spawn(http1::Builder::new().serve_connection(stream, service_fn(respond)));
        }
    })
}

async fn respond(request: Request<Incoming>) -> http::Result<Response<Full<Bytes>>> {
    let name = request.uri().path().trim_start_matches('/');
    let name = if name.is_empty() { "index.html" } else { name };
    let content_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css",
        Some("js") => "text/javascript",
        Some("wasm") => "application/wasm",
        _ => "application/octet-stream",
    };
    let response = Response::builder().header(CACHE_CONTROL, "no-store");
    // The page has no subdirectories, so refusing separators rules out path traversal.
    match (!name.contains(['/', '\\'])).then(|| fs::read(Path::new(DIST).join(name))) {
        Some(Ok(body)) => response.header(CONTENT_TYPE, content_type).body(body.into()),
        _ => response.status(StatusCode::NOT_FOUND).body("no such file\n".into()),
    }
}
