//! `cargo xtask demo`: builds everything, and runs `raft-kv demo`.

use crate::run::{self, Result, file_error};
use crate::web::{self, Profile};
use std::fs;
use std::net::TcpStream;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask demo [--keep]

Builds the page and the binaries, and runs `raft-kv demo`: three nodes on
localhost:8001, 8002 and 8003, each of which serves the page. Ctrl-C stops them.
The binaries are in target/debug, and `cargo xtask test` uses the same build.

  cargo xtask demo           start a new cluster in target/demo
  cargo xtask demo --keep    restart the previous cluster with its data
";

pub(crate) fn run(arguments: &[&str]) -> Result {
    let keep_data = match arguments {
        [] => false,
        ["--keep"] => true,
        other => return Err(run::bad_arguments(other)),
    };
    // `raft-kv demo` checks this too, but only after the build, and after the data is deleted.
    if let Some(port) = (8001..=8003).find(|port| TcpStream::connect(("localhost", *port)).is_ok())
    {
        return Err(format!(
            "port {port} is in use; stop the process that listens there, perhaps another demo"
        ));
    }
    println!("The first build takes about 10 minutes on two cores, and later ones seconds.");
    println!("[1/3] Building raft-kv, raft-cli and the page");
    run::both(
        // Two progress bars would overwrite each other.
        || run::run(run::build_binaries().env("CARGO_TERM_PROGRESS_WHEN", "never")),
        || web::compile(Profile::Quick),
    )?;
    println!("[2/3] Embedding the page");
    web::bundle(Profile::Quick)?;
    run::run(&mut run::build_binaries())?;

    println!("[3/3] Starting three nodes");
    let target = run::target_dir()?;
    let dir = target.join("demo");
    if !keep_data && dir.exists() {
        fs::remove_dir_all(&dir).map_err(file_error(&dir))?;
    }
    let mut demo = Command::new(target.join("debug/raft-kv"));
    // The demo replaces this process, so that it receives the signals.
    let error = demo.args(["demo", "--dir"]).arg(dir).exec();
    Err(run::spawn_error(&run::command_line(&demo), &error))
}
