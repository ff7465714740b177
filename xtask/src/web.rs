//! `cargo xtask web`: builds the page as static files in web/dist.

use crate::run::{self, Result, cargo, file_error};
use crate::tools;
use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::num::NonZeroU64;
use std::path::Path;
use std::time::Duration;

pub(crate) const HELP: &str = "\
usage: cargo xtask web [--budget | --screenshots | --serve [PORT]]

Builds the page into web/dist: static files, each with a gzipped copy. Any web
server can serve them, and nodes built afterwards embed them.

  cargo xtask web                 build
  cargo xtask web --serve         also serve it at http://localhost:8080/
  cargo xtask web --serve 9000    the same on another port
  cargo xtask web --budget        also measure frame times, seeks and memory
  cargo xtask web --screenshots   also make the README's pictures and animation,
                                  and a picture of each state in target/pictures
";

const DIST: &str = "web/dist";

/// The limit on the gzipped size of all files of the page together.
const GZIPPED_BYTES_MAX: u64 = 1_000_000;

const DEFAULT_PORT: u16 = 8080;

pub(crate) fn run(arguments: &[&str]) -> Result {
    let after_build: Box<dyn Fn() -> Result> = match arguments {
        [] => Box::new(check_size),
        ["--budget"] => Box::new(|| end_to_end(&["--ignored", "budget"])),
        ["--screenshots"] => Box::new(screenshots),
        ["--serve"] => Box::new(|| serve(DEFAULT_PORT)),
        ["--serve", port] => {
            let port = port.parse().map_err(|_| format!("`{port}` is not a port number"))?;
            Box::new(move || serve(port))
        }
        other => return Err(run::bad_arguments(other)),
    };
    build()?;
    after_build()
}

/// Builds the page into web/dist.
pub(crate) fn build() -> Result {
    tools::wasm_target()?;
    tools::wasm_bindgen()?;
    // Link-time optimization applies only if `cdylib` is the sole crate type.
    run::run(cargo(["rustc", "--package", "raft-web", "--lib", "--crate-type", "cdylib"]).args([
        "--target",
        tools::WASM,
        "--profile",
        "web",
    ]))?;

    let target = run::target_dir()?;
    let bindings = target.join("page");
    let _ = fs::remove_dir_all(&bindings);
    run::run(
        tools::tool(
            "wasm-bindgen",
            ["--target", "web", "--no-typescript", "--remove-name-section"],
        )?
        .arg("--out-dir")
        .arg(&bindings)
        .arg(target.join(tools::WASM).join("web/raft_web.wasm")),
    )?;

    let mut files = BTreeMap::new();
    for name in file_names(&bindings)? {
        files.insert(name.clone(), read(&bindings.join(name))?);
    }
    for name in ["boot.js", "search.js", "theme.js"] {
        files.insert(name.to_owned(), read(&Path::new("web").join(name))?);
    }
    let (html, css) = bundle_style_sheets()?;
    files.insert("index.html".to_owned(), html);
    files.insert("style.css".to_owned(), css);
    write_dist(&files)
}

/// Concatenates the style sheets that index.html links to, so that they load in one request.
/// Returns the rewritten HTML and the combined CSS.
fn bundle_style_sheets() -> Result<(Vec<u8>, Vec<u8>)> {
    const LINK: &str = r#"<link rel="stylesheet" href=""#;
    let (mut html, mut css) = (String::new(), Vec::new());
    for line in String::from_utf8_lossy(&read(Path::new("web/index.html"))?).lines() {
        match line.strip_prefix(LINK).and_then(|rest| rest.strip_suffix("\">")) {
            Some(name) => {
                if css.is_empty() {
                    html += &format!("{LINK}style.css\">\n");
                }
                css.extend(read(&Path::new("web").join(name))?);
            }
            None => html += &format!("{line}\n"),
        }
    }
    Ok((html.into_bytes(), css))
}

/// Makes web/dist contain exactly `files` and their gzipped copies. Unchanged files are not
/// rewritten, because the node binary embeds them and would be rebuilt.
fn write_dist(files: &BTreeMap<String, Vec<u8>>) -> Result {
    let dist = Path::new(DIST);
    fs::create_dir_all(dist).map_err(file_error(dist))?;
    for name in file_names(dist)? {
        if !files.contains_key(name.trim_end_matches(".gz")) {
            let path = dist.join(name);
            fs::remove_file(&path).map_err(file_error(&path))?;
        }
    }
    for (name, content) in files {
        let (path, gzip_path) = (dist.join(name), dist.join(format!("{name}.gz")));
        if gzip_path.exists() && fs::read(&path).is_ok_and(|old| old == *content) {
            continue;
        }
        let options = zopfli::Options { iteration_count: NonZeroU64::MIN, ..Default::default() };
        let mut gzipped = Vec::new();
        zopfli::compress(options, zopfli::Format::Gzip, &content[..], &mut gzipped)
            .and_then(|()| fs::write(&gzip_path, gzipped))
            .map_err(file_error(&gzip_path))?;
        fs::write(&path, content).map_err(file_error(&path))?;
    }
    Ok(())
}

/// Fails if the built page exceeds [`GZIPPED_BYTES_MAX`].
pub(crate) fn check_size() -> Result {
    let mut bytes = 0;
    for name in file_names(Path::new(DIST))?.iter().filter(|name| name.ends_with(".gz")) {
        let path = Path::new(DIST).join(name);
        bytes += fs::metadata(&path).map_err(file_error(&path))?.len();
    }
    let (size, limit) = (bytes / 1000, GZIPPED_BYTES_MAX / 1000);
    println!("The page is in {DIST}: {size} KB gzipped.");
    if bytes > GZIPPED_BYTES_MAX {
        return Err(format!("the page exceeds its limit of {limit} KB gzipped"));
    }
    Ok(())
}

/// Runs tests/e2e with these test harness arguments. The page must be built already.
pub(crate) fn end_to_end(arguments: &[&str]) -> Result {
    tools::browser()?;
    tools::axe()?;
    // Selecting a test of raft-native makes cargo build the node binaries, with the current page.
    run::run(&mut cargo(["test", "--workspace", "--no-run", "--test", "binaries"]))?;
    run::run(cargo(["test", "--workspace", "--test", "e2e", "--"]).args(arguments))
}

fn screenshots() -> Result {
    end_to_end(&["--ignored", "pictures"])?;
    let others = run::target_dir()?.join("pictures");
    println!("Wrote docs/images and {}", others.display());
    Ok(())
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).map_err(file_error(path))
}

fn file_names(dir: &Path) -> Result<Vec<String>> {
    let entries = fs::read_dir(dir)
        .and_then(Iterator::collect::<std::io::Result<Vec<_>>>)
        .map_err(file_error(dir))?;
    Ok(entries.iter().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
}

/// Serves web/dist on localhost, one request at a time, for development.
fn serve(port: u16) -> Result {
    let listener = TcpListener::bind(("localhost", port)).map_err(|error| {
        format!("cannot serve on port {port}: {error}; choose another with --serve PORT")
    })?;
    eprintln!("Serving the page at http://localhost:{port}/ until Ctrl-C");
    for stream in listener.incoming().flatten() {
        // An error here means that the browser closed the connection.
        let _ = respond(stream);
    }
    Ok(())
}

fn respond(mut stream: TcpStream) -> std::io::Result<()> {
    const REQUEST_BYTES_MAX: u64 = 16 << 10;
    // Browsers open spare connections. An idle one must not block the next request.
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    let mut request = BufReader::new(stream.try_clone()?.take(REQUEST_BYTES_MAX)).lines();
    let first = request.next().transpose()?.unwrap_or_default();
    // Read the headers, because closing a socket with unread data resets the connection.
    while request.next().transpose()?.is_some_and(|line| !line.is_empty()) {}

    let path = first.split(' ').nth(1).unwrap_or("/");
    let path = path.split('?').next().unwrap_or(path).trim_start_matches('/');
    let wanted = if path.is_empty() { "index.html" } else { path };
    // Opening only listed names rules out path traversal.
    let known = file_names(Path::new(DIST)).unwrap_or_default().iter().any(|name| name == wanted);
    let body = if known { fs::read(Path::new(DIST).join(wanted)).ok() } else { None };
    let (status, body) = match body {
        Some(body) => ("200 OK", body),
        None => ("404 Not Found", b"no such file\n".to_vec()),
    };
    let kind = match wanted.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css",
        Some("js") => "text/javascript",
        Some("wasm") => "application/wasm",
        _ => "application/octet-stream",
    };
    write!(
        stream,
        "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {}\r\n\
         Cache-Control: no-store\r\nConnection: close\r\n\r\n",
        body.len()
    )?;
    stream.write_all(&body)
}
