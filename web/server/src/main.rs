//! `raft-kv-site HOST:PORT` serves the built page. `cargo xtask web --serve` runs it.

use std::net::TcpListener;
use std::process::ExitCode;

fn main() -> ExitCode {
    let address = std::env::args().nth(1).unwrap_or_default();
    let Err(error) = TcpListener::bind(&address).and_then(|listener| {
        eprintln!("Serving the page at http://{address}/ until Ctrl-C");
        raft_kv_site::serve(listener)
    });
    eprintln!("error: cannot serve at `{address}`: {error}; choose another port");
    ExitCode::FAILURE
}
