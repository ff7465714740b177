//! `cargo xtask demo`: builds the binaries, runs `raft-kv demo`, and builds the page meanwhile.

use crate::run::{self, Result, file_error};
use crate::shared_build;
use crate::web::{self, Profile};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::{self, Path};
use std::process::{Command, Stdio};
use std::{env, fs};

pub(crate) const HELP: &str = "\
usage: cargo xtask demo [--keep]

Builds the binaries, and runs `raft-kv demo`: three nodes on localhost:8001, 8002
and 8003. Ctrl-C stops them. The page is built while they run, and each node
serves it as soon as it is ready. The binaries are in target/debug.

  cargo xtask demo           start a new cluster in target/demo
  cargo xtask demo --keep    restart the previous cluster with its data
";

/// The argument with which this command starts a second process of itself.
const BUILD_PAGE: &str = "--build-page";

/// The link to the finished page, in the target directory. The nodes wait for it to appear.
const PAGE_LINK: &str = "demo-page";

/// The output of the page's build, in the target directory.
const PAGE_LOG: &str = "demo-page.log";

pub(crate) fn run(arguments: &[&str]) -> Result {
    let keep_data = match arguments {
        [] => false,
        ["--keep"] => true,
        [BUILD_PAGE] => return build_page(),
        other => return Err(run::bad_arguments(other)),
    };
    // `raft-kv demo` checks this too, but only after the build, and after the data is deleted.
    if let Some(port) = (8001..=8003).find(|port| TcpStream::connect(("localhost", *port)).is_ok())
    {
        return Err(format!(
            "port {port} is in use; stop the process that listens there, perhaps another demo"
        ));
    }
    println!("Building raft-kv and raft-cli. The first build takes a few minutes.");
    run::run(&mut shared_build::binaries_without_lints())?;

    let target = path::absolute(run::target_dir()?).map_err(|error| error.to_string())?;
    let dir = target.join("demo");
    if !keep_data && dir.exists() {
        fs::remove_dir_all(&dir).map_err(file_error(&dir))?;
    }
    let page_link = target.join(PAGE_LINK);
    let _ = fs::remove_file(&page_link);
    start_building_page(&target.join(PAGE_LOG))?;

    let mut demo = Command::new(target.join("debug/raft-kv"));
    demo.args(["demo", "--dir"]).arg(dir).arg("--page-dir").arg(page_link);
    // The demo replaces this process, so that it receives the signals.
    let error = demo.exec();
    Err(run::spawn_error(&run::command_line(&demo), &error))
}

/// Starts a process that builds the page and reports the result. The compiler's output would bury
/// that of the nodes, so it goes to `log`. Ctrl-C reaches that process too.
fn start_building_page(log: &Path) -> Result {
    const SCRIPT: &str = r#"
        if "$1" demo "$2" > "$3" 2>&1
        then echo "The page is ready: http://localhost:8001/"
        else echo "The page cannot be built; see $3. The nodes work without it."
        fi"#;
    println!("Starting three nodes. The page is being built meanwhile; see {}.", log.display());
    let this_program = env::current_exe().map_err(|error| error.to_string())?;
    let mut command = Command::new("sh");
    command.args(["-c", SCRIPT, "sh"]).arg(this_program).arg(BUILD_PAGE).arg(log);
    let started = command.stdin(Stdio::null()).spawn();
    started.map(drop).map_err(|error| run::spawn_error("sh", &error))
}

/// Builds the page, embeds it for nodes that are started by hand, and shows it to the running ones.
fn build_page() -> Result {
    web::build(Profile::Quick)?;
    run::run(&mut shared_build::binaries_without_lints())?;
    let dist = path::absolute(web::DIST).map_err(|error| error.to_string())?;
    let page_link = run::target_dir()?.join(PAGE_LINK);
    symlink(dist, &page_link).map_err(file_error(&page_link))
}
