//! A static file server for the built page.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// Serves one directory on a free local port until it is dropped.
pub(crate) struct Site {
    port: u16,
    closed: Arc<AtomicBool>,
}

impl Site {
    /// Serves `directory`, which must contain the built page.
    pub(crate) fn serve(directory: &Path) -> Self {
        assert!(
            directory.join("raft_web_bg.wasm").is_file(),
            "{} does not contain the page; run `cargo xtask web`",
            directory.display()
        );
        let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a free port");
        let port = listener.local_addr().expect("its address").port();
        let closed = Arc::new(AtomicBool::new(false));
        let (directory, is_closed) = (directory.to_owned(), closed.clone());
        thread::spawn(move || {
            for connection in listener.incoming() {
                if is_closed.load(Ordering::Relaxed) {
                    return;
                }
                // The browser may open idle connections, so each connection gets its own thread.
                let directory = directory.clone();
                thread::spawn(move || connection.map(|stream| respond(stream, &directory)));
            }
        });
        Self { port, closed }
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.port)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.closed.store(true, Ordering::Relaxed);
        // Unblock the accept loop.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

fn respond(mut stream: TcpStream, directory: &Path) -> std::io::Result<()> {
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    let request = lines.next().unwrap_or(Ok(String::new()))?;
    // Skip the request headers.
    lines.map_while(Result::ok).find(String::is_empty);
    let target = request.split(' ').nth(1).unwrap_or_default();
    let name = target.split('?').next().unwrap_or_default().trim_start_matches('/');
    let name = if name.is_empty() { "index.html" } else { name };
    let path: PathBuf = directory.join(name);
    let content_type = match path.extension().and_then(|extension| extension.to_str()) {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css",
        Some("js") => "text/javascript",
        Some("wasm") => "application/wasm",
        _ => "application/octet-stream",
    };
    let found = if name.contains("..") { None } else { std::fs::read(&path).ok() };
    let (status, body) = found.map_or(("404 Not Found", Vec::new()), |body| ("200 OK", body));
    write!(
        stream,
        "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n",
        body.len()
    )?;
    stream.write_all(&body)
}
