//! `cargo xtask web`: builds the page as static files in web/dist.

mod single_file;

use crate::run::{self, Result, cargo, file_error};
use crate::tools;
use flate2::{Compression, write::GzEncoder};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::num::NonZeroU64;
use std::path::Path;

pub(crate) const HELP: &str = "\
usage: cargo xtask web [--dist | --into DIR | --budget | --screenshots | --serve [PORT]]

Builds the page into web/dist: static files, each with a gzipped copy. Any web
server can serve them, and nodes built afterwards embed them. raft-kv.html beside
them is the whole page as one file, which a browser opens without a server.

  cargo xtask web                 build quickly
  cargo xtask web --dist          build it as released, at most 2.3 MB gzipped
  cargo xtask web --into DIR      the same elsewhere, as a release build of raft-kv does
  cargo xtask web --serve         build quickly, serve at http://localhost:8080/
  cargo xtask web --serve 9000    the same on another port
  cargo xtask web --budget        measure the released page's speed and memory
  cargo xtask web --screenshots   make the README's pictures and animation,
                                  and a picture of each state in target/pictures
";

pub(crate) const DIST: &str = "web/dist";

/// The whole page as one file in [`DIST`]. `native/build.rs` names it too, to leave it out.
pub(crate) const SINGLE_FILE: &str = "raft-kv.html";

/// The limit on the gzipped size of all files that a browser loads from a server.
const GZIPPED_BYTES_MAX: usize = 2_300_000;

const DEFAULT_PORT: u16 = 8080;

/// What a build of the page is optimized for.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Profile {
    /// Build time.
    Quick,
    /// Download size.
    Dist,
}

impl Profile {
    /// The name in Cargo.toml.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Quick => "web",
            Self::Dist => "web-dist",
        }
    }
}

pub(crate) fn run(arguments: &[&str]) -> Result {
    match arguments {
        [] => build(Profile::Quick),
        ["--dist"] => build(Profile::Dist),
        ["--into", dir] => build_into(Profile::Dist, Path::new(dir)).map(drop),
        ["--budget"] => end_to_end(Profile::Dist, &["--ignored", "budget"]),
        ["--screenshots"] => screenshots(),
        ["--serve"] => serve(DEFAULT_PORT),
        ["--serve", port] => {
            serve(port.parse().map_err(|_| format!("`{port}` is not a port number"))?)
        }
        other => Err(run::bad_arguments(other)),
    }
}

/// Builds the page into web/dist. With [`Profile::Dist`], fails if the page is too large.
pub(crate) fn build(profile: Profile) -> Result {
    let gzipped_bytes = build_into(profile, Path::new(DIST))?;
    if profile == Profile::Dist && gzipped_bytes > GZIPPED_BYTES_MAX {
        let limit = GZIPPED_BYTES_MAX / 1000;
        return Err(format!("the page exceeds its limit of {limit} KB gzipped"));
    }
    Ok(())
}

/// Builds the page into `dir`, and returns its gzipped size in bytes.
fn build_into(profile: Profile, dir: &Path) -> Result<usize> {
    compile(profile)?;
    bundle(profile, dir)
}

/// The slow part of [`build`], which leaves web/dist untouched.
fn compile(profile: Profile) -> Result {
    tools::rust_target(tools::WASM).map_err(|error| {
        format!("Rust's target {} is missing, and rustup cannot add it ({error})", tools::WASM)
    })?;
    let mut command = match profile {
        Profile::Quick => cargo(["build"]),
        // Link-time optimization applies only if `cdylib` is the sole crate type.
        Profile::Dist => cargo(["rustc", "--crate-type", "cdylib"]),
    };
    command.args(["--package", "raft-kv-web", "--lib", "--target", tools::WASM]);
    run::both(tools::wasm_bindgen, || run::run(command.args(["--profile", profile.name()])))
}

/// Writes the compiled module, its JavaScript bindings and the static files to `dir`.
fn bundle(profile: Profile, dir: &Path) -> Result<usize> {
    let target = run::target_dir()?;
    let bindings = target.join("page");
    let _ = fs::remove_dir_all(&bindings);
    // Unlike an ES module, a plain script can be inlined into both the page and its worker.
    run::run(
        tools::tool(
            "wasm-bindgen",
            ["--target", "no-modules", "--no-typescript", "--remove-name-section"],
        )?
        .arg("--out-dir")
        .arg(&bindings)
        .arg(target.join(tools::WASM).join(profile.name()).join("raft_web.wasm")),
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
    let gzipped: Vec<_> = files
        .iter()
        .map(|(name, content)| (format!("{name}.gz"), gzip(content, profile)))
        .collect();
    let gzipped_bytes: usize = gzipped.iter().map(|(_, content)| content.len()).sum();
    files.extend(gzipped);
    let single_file = single_file::build(&files)?;
    let (gzipped_kb, single_kb) = (gzipped_bytes / 1000, single_file.len() / 1000);
    files.insert(SINGLE_FILE.to_owned(), single_file.into_bytes());
    write_files(&files, dir)?;

    let dir = dir.display();
    println!("The page is in {dir}: {gzipped_kb} KB gzipped, or {single_kb} KB as {SINGLE_FILE}.");
    Ok(gzipped_bytes)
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

/// Makes `dist` contain exactly `files`. Unchanged files are not rewritten, because the node
/// binary embeds them and would be rebuilt.
fn write_files(files: &BTreeMap<String, Vec<u8>>, dist: &Path) -> Result {
    fs::create_dir_all(dist).map_err(file_error(dist))?;
    for name in file_names(dist)? {
        if !files.contains_key(&name) {
            let path = dist.join(name);
            fs::remove_file(&path).map_err(file_error(&path))?;
        }
    }
    for (name, content) in files {
        let path = dist.join(name);
        if !fs::read(&path).is_ok_and(|old| old == *content) {
            fs::write(&path, content).map_err(file_error(&path))?;
        }
    }
    Ok(())
}

fn gzip(content: &[u8], profile: Profile) -> Vec<u8> {
    let mut gzipped = Vec::new();
    let written = match profile {
        Profile::Quick => {
            let mut encoder = GzEncoder::new(&mut gzipped, Compression::default());
            encoder.write_all(content).and_then(|()| encoder.try_finish())
        }
        Profile::Dist => {
            let options = zopfli::Options {
                iteration_count: NonZeroU64::new(3).expect("it is above zero"),
                // The module's functions differ so much that the default of 15 costs 11 KB.
                maximum_block_splits: 200,
                ..Default::default()
            };
            zopfli::compress(options, zopfli::Format::Gzip, content, &mut gzipped)
        }
    };
    written.expect("writing to memory cannot fail");
    gzipped
}

/// Builds the page and runs web/e2e with these test harness arguments.
pub(crate) fn end_to_end(profile: Profile, arguments: &[&str]) -> Result {
    run::both(|| tools::browser().and_then(|()| tools::axe()), || build(profile))?;
    // The binaries embed the page.
    run::run(&mut run::build_binaries())?;
    run::run(cargo(["test", "--workspace", "--test", "e2e", "--"]).args(arguments))
}

fn screenshots() -> Result {
    end_to_end(Profile::Quick, &["--ignored", "pictures"])?;
    let others = run::target_dir()?.join("pictures");
    println!("Wrote docs/images and {}", others.display());
    Ok(())
}

fn read(path: &Path) -> Result<Vec<u8>> {
    fs::read(path).map_err(file_error(path))
}

fn file_names(dir: &Path) -> Result<Vec<String>> {
    let entries = fs::read_dir(dir)
        .and_then(Iterator::collect::<io::Result<Vec<_>>>)
        .map_err(file_error(dir))?;
    Ok(entries.iter().map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
}

fn serve(port: u16) -> Result {
    build(Profile::Quick)?;
    run::run(&mut cargo(["run", "--package", "raft-kv-site", "--", &format!("localhost:{port}")]))
}
