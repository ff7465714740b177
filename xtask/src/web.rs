//! `cargo xtask web`: the page as static files in web/dist.

mod locals;
mod order;

use crate::run::{self, Result, cargo};
use crate::tools;
use std::collections::HashMap;
use std::fmt::Display;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::Duration;

pub(crate) const HELP: &str = "\
usage: cargo xtask web [--size | --budget | --screenshots | --serve [PORT]]

Builds the page into web/dist: static files, each with a compressed copy beside it. Any web server
will do, and nodes built afterwards carry them inside.

  cargo xtask web                 build
  cargo xtask web --size          and measure it, compressed, against web/size.txt: 5 % more is an error
  cargo xtask web --budget        and measure frames, seeks, memory and searches in Chromium, beside what they are to be
  cargo xtask web --screenshots   and take the README's pictures, and of everything into target/pictures
  cargo xtask web --serve         and serve it on http://localhost:8080/
  cargo xtask web --serve 9000    the same on another port
";

const DIST: &str = "web/dist";

/// How large the page was when somebody last looked, compressed: `wasm` and `all`, in bytes.
const SIZE: &str = "web/size.txt";

/// How much larger than that it may be, in percent, before somebody has to look again.
const GROWTH_PERCENT_MAX: u64 = 5;

/// How the page's module is compiled, beyond the profile `web`: all of it from source, the standard library too, and
/// without the words of panics. What is longer than a number is copied by one instruction, not a number at a time, and
/// loops are left as they are written, where LLVM would count in several ways at once. Nor is code moved to where it
/// runs less often: that takes more branches and locals, and the browser's compiler can do it. What is marked `#[inline]` is
/// inlined no sooner than anything else. Rust promises none of these options, but the toolchain is pinned, and
/// `RUSTC_BOOTSTRAP` lets it take them. The page's tests are built as everything else is.
const SMALL: &[&str] = &[
    "-Zbuild-std=std,panic_abort",
    "-Zbuild-std-features=optimize_for_size",
    "--config",
    "target.wasm32-unknown-unknown.rustflags = [\
     '-Zunstable-options', '-Cpanic=immediate-abort', '-Zlocation-detail=none', '-Zfmt-debug=none', \
     '-Cllvm-args=-disable-lsr -max-store-memcpy=1 -max-store-memmove=1', \
     '-Cllvm-args=-enable-pre=false -machine-sink-split=false -disable-machine-licm', \
     '-Cllvm-args=-inlinehint-threshold=50']",
];

/// When Rust optimises for size it inlines nothing before LLVM does. That suits what draws, but not the simulator, of
/// which seeks and searches take many steps: so all but the page's own crate is inlined as in a build for speed. In
/// that one only the shortest functions are: 15, found by trying, makes the module smallest.
const QUICK: &[&str] = &[
    "-Zprofile-rustflags",
    "--config",
    "profile.web.rustflags = ['-Zinline-mir=yes']",
    "--config",
    "profile.web.package.raft-web.rustflags = [\
     '-Zinline-mir-threshold=15', '-Zinline-mir-hint-threshold=15', '-Zinline-mir=yes']",
];

/// Where `--serve` shows the page, if it is not told.
const PORT: u16 = 8080;

pub(crate) fn run(arguments: &[&str]) -> Result {
    let then: Box<dyn Fn() -> Result> = match arguments {
        [] => Box::new(|| Ok(())),
        ["--size"] => Box::new(size),
        ["--budget"] => Box::new(budget),
        ["--screenshots"] => Box::new(screenshots),
        ["--serve"] => Box::new(|| serve(PORT)),
        ["--serve", port] => {
            let port = port.parse().map_err(|_| format!("`{port}` is not a port"))?;
            Box::new(move || serve(port))
        }
        other => return Err(run::senseless(other)),
    };
    build()?;
    then()
}

/// Builds the page. Files that come out the same are left alone, so that the nodes, which carry the
/// page inside, are not built again for nothing.
pub(crate) fn build() -> Result {
    tools::wasm_target()?;
    tools::rust_source()?;
    tools::wasm_bindgen()?;
    // Only a `cdylib` by itself is optimised across crates.
    let module = ["rustc", "--package", "raft-web", "--lib", "--crate-type", "cdylib"];
    run::run(
        cargo(module)
            .args(["--target", tools::WASM, "--profile", "web"])
            .args(SMALL)
            .args(QUICK)
            .env("RUSTC_BOOTSTRAP", "1"),
    )?;

    let target = run::target_dir()?;
    let fresh = target.join("page");
    let _ = fs::remove_dir_all(&fresh);
    run::run(
        tools::tool(
            "wasm-bindgen",
            [
                "--target",
                "web",
                "--no-typescript",
                "--remove-name-section",
                "--remove-producers-section",
                "--out-dir",
            ],
        )?
        .arg(&fresh)
        .arg(target.join(tools::WASM).join("web/raft_web.wasm")),
    )?;
    join_styles(&fresh).map_err(|error| format!("cannot join the style sheets: {error}"))?;
    for name in ["boot.js", "hunt.js"] {
        copy(&Path::new("web").join(name), &fresh.join(name))?;
    }
    strip(&fresh)?;
    number(&fresh)?;
    reorder(&fresh.join("raft_web_bg.wasm"))?;
    compress(&fresh)?;
    replace(&fresh, Path::new(DIST))
}

/// Writes index.html with one style sheet for all that it names, in their order: together they compress by a sixth
/// better, and are one request.
fn join_styles(folder: &Path) -> std::io::Result<()> {
    const LINK: &str = r#"<link rel="stylesheet" href=""#;
    let (mut page, mut styles) = (String::new(), String::new());
    for line in fs::read_to_string("web/index.html")?.lines() {
        match line.strip_prefix(LINK).and_then(|rest| rest.strip_suffix("\">")) {
            Some(name) => {
                if styles.is_empty() {
                    page += &format!("{LINK}style.css\">\n");
                }
                styles += &fs::read_to_string(Path::new("web").join(name))?;
            }
            None => page += &format!("{line}\n"),
        }
    }
    fs::write(folder.join("index.html"), page)?;
    fs::write(folder.join("style.css"), styles)
}

/// Takes out what only we read: the comments of style sheets, and what lines begin with.
fn strip(folder: &Path) -> Result {
    for name in names(folder)?.iter().filter(|name| name.ends_with(".css") || name.ends_with(".js"))
    {
        let path = folder.join(name);
        let failed = |error| format!("cannot strip {name}: {error}");
        let text = fs::read_to_string(&path).map_err(failed)?;
        let parts = text.split("/*").enumerate().map(|(place, part)| match place {
            0 => part,
            _ => part.split_once("*/").map_or("", |(_, after)| after),
        });
        let bare: String = parts.collect();
        let lines = bare.lines().map(str::trim_start).filter(|line| !line.is_empty());
        fs::write(path, lines.collect::<Vec<_>>().join("\n")).map_err(failed)?;
    }
    Ok(())
}

/// Gives what the module takes from its script numbers for names. They have words and hashes in them, which
/// compression shortens little; a number of as many digits is nearly nothing.
fn number(folder: &Path) -> Result {
    const DIGITS: usize = 16;
    const PREFIX: &[u8] = b"__wbg_";
    let mut numbers: HashMap<Vec<u8>, usize> = HashMap::new();
    for name in ["raft_web.js", "raft_web_bg.wasm"] {
        let path = folder.join(name);
        let failed = |error| format!("cannot number the names in {name}: {error}");
        let mut bytes = fs::read(&path).map_err(failed)?;
        for place in 1..bytes.len().saturating_sub(DIGITS) {
            let digits = &bytes[place..place + DIGITS];
            if bytes[place - 1] != b'_' || !digits.iter().all(u8::is_ascii_hexdigit) {
                continue;
            }
            // The script comes first, and has all of them.
            if name.ends_with(".js") {
                let next = numbers.len();
                numbers.entry(digits.to_vec()).or_insert(next);
            }
            if let Some(number) = numbers.get(digits) {
                let number = format!("{number:0DIGITS$}");
                bytes[place..place + DIGITS].copy_from_slice(number.as_bytes());
                let is_of_name = |byte: &&u8| byte.is_ascii_alphanumeric() || **byte == b'_';
                let length = bytes[..place].iter().rev().take_while(is_of_name).count();
                let name = &mut bytes[place - length..place];
                if let Some(start) = name.windows(PREFIX.len()).position(|part| part == PREFIX) {
                    name[start + PREFIX.len()..].fill(b'0');
                }
            }
        }
        // The module's names keep their lengths until `reorder` writes it anew.
        if name.ends_with(".js") {
            bytes = unpadded(&String::from_utf8_lossy(&bytes)).into_bytes();
        }
        fs::write(path, bytes).map_err(failed)?;
    }
    Ok(())
}

/// The text without the zeros that [`number`] has filled names with.
fn unpadded(text: &str) -> String {
    let parts = text.split("__wbg_0").map(|part| part.trim_start_matches('0'));
    parts.collect::<Vec<_>>().join("__wbg_0")
}

/// Rewrites the module so that gzip finds more in it twice. That it plays as before is held by `tests/e2e/parity.rs`.
fn reorder(module: &Path) -> Result {
    let failed = |error: &dyn Display| format!("cannot reorder {}: {error}", module.display());
    let before = fs::read(module).map_err(|error| failed(&error))?;
    let after = locals::by_use(&before).and_then(|module| order::by_likeness(&module));
    let after = after.map_err(|error| failed(&error))?;
    fs::write(module, after).map_err(|error| failed(&error))
}

/// Puts a compressed copy beside each file: nodes hand it out, and servers such as nginx with `gzip_static` too.
fn compress(folder: &Path) -> Result {
    // The module is a megabyte of unlike parts, for which the usual 15 blocks are too few.
    let options = zopfli::Options { maximum_block_splits: 64, ..Default::default() };
    for name in names(folder)? {
        let path = folder.join(&name);
        let failed = |error| format!("cannot compress {name}: {error}");
        let plain = fs::read(&path).map_err(failed)?;
        let mut packed = Vec::new();
        zopfli::compress(options, zopfli::Format::Gzip, &plain[..], &mut packed).map_err(failed)?;
        fs::write(folder.join(format!("{name}.gz")), packed).map_err(failed)?;
    }
    Ok(())
}

/// Fails if the page in web/dist has grown by more than [`GROWTH_PERCENT_MAX`] beyond what web/size.txt says.
pub(crate) fn size() -> Result {
    let mut sizes = [("wasm", 0), ("all", 0)];
    for name in names(Path::new(DIST))?.iter().filter(|name| name.ends_with(".gz")) {
        let file = fs::metadata(Path::new(DIST).join(name));
        let bytes = file.map_err(|error| format!("cannot measure {name}: {error}"))?.len();
        sizes[0].1 += if name.ends_with(".wasm.gz") { bytes } else { 0 };
        sizes[1].1 += bytes;
    }
    let known = fs::read_to_string(SIZE).map_err(|error| format!("cannot read {SIZE}: {error}"))?;
    for (what, bytes) in sizes {
        let line =
            known.lines().find_map(|line| line.strip_prefix(what)?.trim().parse::<u64>().ok());
        let before = line.ok_or_else(|| format!("{SIZE} has no line `{what} BYTES`"))?;
        println!("{what}: {bytes} bytes compressed, {before} when last looked at");
        if bytes * 100 > before * (100 + GROWTH_PERCENT_MAX) {
            return Err(format!(
                "the page has grown by more than {GROWTH_PERCENT_MAX} %: make it smaller, or write \
                 `{what} {bytes}` into {SIZE} and say in the commit what it is worth"
            ));
        }
    }
    Ok(())
}

/// Prints what web/dist costs a browser, beside what it may cost.
pub(crate) fn budget() -> Result {
    in_browser("budget")
}

/// Takes pictures of web/dist: those of the README into web, and of everything into target/pictures.
pub(crate) fn screenshots() -> Result {
    // Some show a real cluster.
    run::run(&mut cargo(["build", "--package", "raft-native"]))?;
    in_browser("pictures")?;
    println!(
        "web/screenshot.png, web/lesson.png and {}",
        run::target_dir()?.join("pictures").display()
    );
    Ok(())
}

/// Plays what tests/e2e does with web/dist only when it is told to.
fn in_browser(scene: &str) -> Result {
    tools::browser()?;
    let test = ["test", "--package", "raft-tests", "--test", "e2e", "--", "--ignored", scene];
    run::run(&mut cargo(test))
}

/// Makes `dist` the same as `fresh` and touches only what differs.
fn replace(fresh: &Path, dist: &Path) -> Result {
    fs::create_dir_all(dist).map_err(|error| format!("cannot make {}: {error}", dist.display()))?;
    for name in names(dist)? {
        if !fresh.join(&name).exists() {
            fs::remove_file(dist.join(&name))
                .map_err(|error| format!("cannot remove {name}: {error}"))?;
        }
    }
    let mut bytes = 0;
    for name in names(fresh)? {
        let (from, to) = (fresh.join(&name), dist.join(&name));
        let new = fs::read(&from).map_err(|error| format!("cannot read {name}: {error}"))?;
        bytes += new.len();
        if fs::read(&to).is_ok_and(|old| old == new) {
            continue;
        }
        copy(&from, &to)?;
    }
    eprintln!("{} holds the page: {} KiB", dist.display(), bytes.div_ceil(1024));
    Ok(())
}

fn copy(from: &Path, to: &Path) -> Result {
    fs::copy(from, to)
        .map(drop)
        .map_err(|error| format!("cannot copy {} to {}: {error}", from.display(), to.display()))
}

fn names(folder: &Path) -> Result<Vec<String>> {
    let listed = fs::read_dir(folder)
        .and_then(Iterator::collect::<std::io::Result<Vec<_>>>)
        .map_err(|error| format!("cannot list {}: {error}", folder.display()))?;
    Ok(listed.iter().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
}

/// Serves web/dist to this machine, one request at a time: enough for one person at work on the page.
pub(crate) fn serve(port: u16) -> Result {
    let listener = TcpListener::bind(("localhost", port)).map_err(|error| {
        format!("cannot serve on port {port}: {error}; choose another with --serve PORT")
    })?;
    eprintln!("http://localhost:{port}/ until Ctrl-C");
    for stream in listener.incoming().flatten() {
        // A browser that goes away in the middle is no concern of ours.
        let _ = answer(stream);
    }
    Ok(())
}

fn answer(mut stream: TcpStream) -> std::io::Result<()> {
    const REQUEST_BYTES_MAX: u64 = 16 << 10;
    // Browsers open connections ahead of need; a silent one must not keep the others waiting.
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    let mut request = BufReader::new(stream.try_clone()?.take(REQUEST_BYTES_MAX)).lines();
    let first = request.next().transpose()?.unwrap_or_default();
    // The rest is read so that closing the connection does not reset it.
    while request.next().transpose()?.is_some_and(|line| !line.is_empty()) {}

    let path = first.split(' ').nth(1).unwrap_or("/");
    let path = path.split('?').next().unwrap_or(path).trim_start_matches('/');
    let wanted = if path.is_empty() { "index.html" } else { path };
    // Only a name that the folder lists is ever opened.
    let known = names(Path::new(DIST)).unwrap_or_default().iter().any(|name| name == wanted);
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
