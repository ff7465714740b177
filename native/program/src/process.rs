//! Runs the command, and connects a node to the signals and the output of its process.

use crate::command_line::{AutoCertificate, Parsed, parse_with_environment};
use crate::console::{Console, print_fatal};
use crate::error::ExitError;
use crate::signals::StopSignals;
use crate::{demo, page};
use raft_kv_allocator::Gauge;
use raft_kv_server::{Hooks, Node, NodeOptions, Page};
use std::env;
use std::process::ExitCode;
use std::sync::Arc;
use tokio::runtime;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

/// Runs `raft-kv` with the arguments of this process. A node serves the `embedded` page.
///
/// The global allocator must be [`raft_kv_allocator::Allocator`].
pub fn main(embedded: Page) -> ExitCode {
    let runtime = runtime::Builder::new_current_thread().enable_io().build();
    match runtime.map_err(ExitError::cannot_start).and_then(|it| it.block_on(run(embedded))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            print_fatal(format!("error: {}", error.message));
            ExitCode::from(error.exit)
        }
    }
}

async fn run(embedded: Page) -> Result<(), ExitError> {
    // A closed terminal, log rotation or a request to reload must not kill the process. Tokio's
    // handlers stay installed until it exits, and the Rust runtime already ignores SIGPIPE.
    for kind in [SignalKind::hangup(), SignalKind::user_defined1(), SignalKind::user_defined2()] {
        let _ = signal(kind);
    }
    match parse_with_environment(env::args_os(), env::vars_os())? {
        Parsed::Print(text) => {
            // The reader may have closed the pipe.
            let _ = text.print();
            Ok(())
        }
        Parsed::Task(task) => task.run(),
        Parsed::Demo(arguments) => demo::run(arguments).await,
        Parsed::Run { options, logging, certificates, demo_lock, demo_page } => {
            certificates.iter().try_for_each(AutoCertificate::create)?;
            let demo_end = demo_lock.as_deref().map(demo::wait_for_end).transpose()?;
            let console = Console::start(&logging).map_err(ExitError::cannot_start)?;
            let page = demo_page.map_or(embedded, page::in_directory);
            let result = serve(*options, page, console.clone(), demo_end).await;
            console.flush();
            result
        }
    }
}

/// Runs a node until a signal, an error or the end of its demo stops it.
async fn serve(
    options: NodeOptions,
    page: Page,
    console: Console,
    mut demo_end: Option<oneshot::Receiver<()>>,
) -> Result<(), ExitError> {
    let mut stop = StopSignals::new().map_err(ExitError::cannot_start)?;
    let mut hangup = signal(SignalKind::hangup()).map_err(ExitError::cannot_start)?;
    let hooks = Hooks {
        console: raft_kv_server::Console::new(move |line| console.print(line)),
        notifies_systemd: true,
        page,
        memory: Some(Arc::new(Gauge::open())),
    };
    let node = Node::spawn(options, hooks)?;
    loop {
        tokio::select! {
            () = stop.received() => break,
            // All nodes stop, so there is none to which a leader could hand over.
            Some(_) = async { Some(demo_end.as_mut()?.await) } => return Ok(()),
            _ = hangup.recv() => node.reload_certificates(),
            // Do not wait for the node's threads, which a failed disk may block.
            error = node.failed() => return Err(error.into()),
        }
    }
    // The writer may be writing a large checkpoint. A second signal ends the wait for it.
    tokio::select! {
        result = node.shutdown() => Ok(result?),
        () = stop.received() => Ok(()),
    }
}
