//! Embeds the web page in the binaries: the files of `web/dist`, or a placeholder if it is not
//! built. The server library does not embed it, so that a new page rebuilds only this package.

use std::path::Path;
use std::{env, fs, io};

const PLACEHOLDER: &str = "\
<!doctype html>
<html lang=\"en\">
<meta charset=\"utf-8\">
<title>raft-kv</title>
<p>This program was built without its page.
Run <code>cargo xtask web</code>, then build it again.</p>
</html>
";

fn main() -> io::Result<()> {
    let root = env::var("CARGO_MANIFEST_DIR").map_err(io::Error::other)?;
    let out = env::var("OUT_DIR").map_err(io::Error::other)?;
    let (web, out) = (Path::new(&root).join("../web"), Path::new(&out));
    let dist = web.join("dist");
    // Cargo reruns the script on every build if the path does not exist.
    let tracked = if dist.exists() { &dist } else { &web };
    println!("cargo::rerun-if-changed={}", tracked.display());

    let mut files = match fs::read_dir(&dist) {
        Ok(entries) => {
            entries.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<Vec<_>>>()?
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(error) => return Err(error),
    };
    // raft-kv.html is a copy of all the other files, for use without a server.
    files.retain(|file| file.is_file() && !file.ends_with("raft-kv.html"));
    files.sort();
    if !files.iter().any(|file| file.ends_with("index.html")) {
        let index = out.join("index.html");
        fs::write(&index, PLACEHOLDER)?;
        files = vec![index];
    }
    let lines = files.iter().map(|file| {
        let name = file.file_name().unwrap_or_default();
        format!("    ({name:?}, include_bytes!({file:?})),\n")
    });
    let table = lines.collect::<String>();
    fs::write(out.join("page.rs"), format!("static PAGE: &[(&str, &[u8])] = &[\n{table}];\n"))
}
