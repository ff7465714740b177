//! Turns the page's compiled module into the static files of the page. `cargo xtask web` runs it in
//! the root of the repository.

mod single_file;

use flate2::{Compression, write::GzEncoder};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::num::NonZeroU64;
use std::path::Path;
use std::process::ExitCode;
use std::{env, fs};
use wasm_bindgen_cli_support::Bindgen;

/// Errors are messages for the user.
type Result<T = ()> = std::result::Result<T, String>;

/// The whole page as one file. `native/build.rs` names it too, to leave it out.
const SINGLE_FILE: &str = "raft-kv.html";

fn main() -> ExitCode {
    let arguments = Vec::from_iter(env::args_os().skip(1));
    let result = match &arguments[..] {
        [module, dir] => bundle(module.as_ref(), dir.as_ref(), false),
        [module, dir, flag] if flag == "--release" => bundle(module.as_ref(), dir.as_ref(), true),
        _ => Err("usage: raft-kv-bundler MODULE DIR [--release]".to_owned()),
    };
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

/// Writes the module, its JavaScript bindings and the static files to `dir`.
fn bundle(module: &Path, dir: &Path, is_release: bool) -> Result {
    let mut files = BTreeMap::new();
    let bindings = module.with_extension("bindings");
    generate_bindings(module, &bindings)?;
    for name in file_names(&bindings)? {
        files.insert(name.clone(), read(&bindings.join(name))?);
    }
    for name in ["boot.js", "search.js", "theme.js"] {
        files.insert(name.to_owned(), read(&Path::new("web").join(name))?);
    }
    let (html, css) = bundle_style_sheets()?;
    files.insert("index.html".to_owned(), html);
    files.insert("style.css".to_owned(), css);

    let mut gzipped_bytes = 0;
    for (name, content) in files.clone() {
        let gzipped = gzip(&content, is_release);
        gzipped_bytes += gzipped.len();
        files.insert(format!("{name}.gz"), gzipped);
    }
    let single_file = single_file::build(&files)?;
    let (gzipped_kb, single_kb) = (gzipped_bytes / 1000, single_file.len() / 1000);
    files.insert(SINGLE_FILE.to_owned(), single_file.into_bytes());
    write_files(&files, dir)?;

    let dir = dir.display();
    println!("The page is in {dir}: {gzipped_kb} KB gzipped, or {single_kb} KB as {SINGLE_FILE}.");
    Ok(())
}

fn generate_bindings(module: &Path, dir: &Path) -> Result {
    let failed = |error| format!("wasm-bindgen cannot process {}: {error:#}", module.display());
    let _ = fs::remove_dir_all(dir);
    let mut bindgen = Bindgen::new();
    // Unlike an ES module, a plain script can be inlined into both the page and its worker.
    bindgen.input_path(module).no_modules(true).map_err(failed)?;
    bindgen.typescript(false).remove_name_section(true).omit_default_module_path(false);
    bindgen.generate(dir).map_err(failed)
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

fn gzip(content: &[u8], is_release: bool) -> Vec<u8> {
    let mut gzipped = Vec::new();
    let written = if is_release {
        let options = zopfli::Options {
            iteration_count: NonZeroU64::new(3).expect("it is above zero"),
            // The module's functions differ so much that the default of 15 costs 11 KB.
            maximum_block_splits: 200,
            ..Default::default()
        };
        zopfli::compress(options, zopfli::Format::Gzip, content, &mut gzipped)
    } else {
        let mut encoder = GzEncoder::new(&mut gzipped, Compression::fast());
        encoder.write_all(content).and_then(|()| encoder.try_finish())
    };
    written.expect("writing to memory cannot fail");
    gzipped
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

/// Returns a function for `map_err` that names the file on which an I/O operation failed.
fn file_error(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("cannot access {}: {error}", path.display())
}
