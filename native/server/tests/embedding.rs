//! A node inside another program. There is one test, because it inspects the whole process.

#![cfg(target_os = "linux")]

use raft_kv_net::certificates::{self, NODE};
use raft_kv_net::tls::issue::Authority;
use raft_kv_server::{CertificatePaths, Console, Hooks, Node, NodeErrorKind, NodeOptions};
use std::fs;
use std::net::TcpListener;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The number of threads and open files, and the signals that have a handler.
fn footprint() -> (usize, usize, Option<String>) {
    let count = |dir| fs::read_dir(dir).unwrap().count();
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let signals = status.lines().find(|line| line.starts_with("SigCgt")).map(str::to_owned);
    (count("/proc/self/task"), count("/proc/self/fd"), signals)
}

#[test]
fn node_returns_its_errors_restarts_and_leaves_nothing_behind() {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let options = NodeOptions::initial_member(1, &[address], dir.path().join("data"));
    // The first thread and the first runtime set up state that stays until the process exits.
    runtime().block_on(async { tokio::task::spawn_blocking(|| ()).await.unwrap() });
    let (threads, files, signals) = footprint();

    runtime().block_on(async {
        refused_start(&options).await;
        panic_in_the_driver(&options).await;
        lost_directory(&options).await;
        with_tls(options).await;
    });

    // The kernel lists a thread for a moment after it was joined.
    let deadline = Instant::now() + TIMEOUT;
    while footprint().0 > threads {
        assert!(Instant::now() < deadline, "threads are left: {:?}", footprint());
        std::thread::yield_now();
    }
    assert_eq!((footprint().1, footprint().2), (files, signals));
}

async fn refused_start(options: &NodeOptions) {
    let outside = NodeOptions::initial_member(2, &[&options.address], &options.data_dir);
    let error = Node::start(outside).await.unwrap_err();
    assert_eq!(error.kind, NodeErrorKind::InvalidOptions);
    assert!(error.to_string().ends_with("(--listen is NodeOptions::address)"), "{error}");

    let node = Node::start(options.clone()).await.unwrap();
    let error = Node::start(options.clone()).await.unwrap_err();
    assert!(error.message.starts_with("port in use"), "{error}");
    node.shutdown().await.unwrap();
}

async fn panic_in_the_driver(options: &NodeOptions) {
    let console = Console::new(|line| assert!(!line.contains("Elected"), "an expected panic"));
    let node = Node::spawn(options.clone(), Hooks { console, ..Hooks::default() }).unwrap();
    let error = tokio::time::timeout(TIMEOUT, node.failed()).await.unwrap();
    assert!(error.message.starts_with("the node has stopped"), "{error}");
    assert_eq!(node.shutdown().await, Err(error));
}

async fn lost_directory(options: &NodeOptions) {
    let node = Node::start(options.clone()).await.unwrap();
    node.client(TIMEOUT).set("before", "1").await.unwrap();
    let moved = options.data_dir.with_extension("moved");
    fs::rename(&options.data_dir, &moved).unwrap();
    node.client(Duration::from_secs(1)).set("after", "2").await.unwrap_err();
    let error = node.failed().await;
    assert!(error.message.contains("was removed"), "{error}");
    assert_eq!(node.shutdown().await, Err(error));

    fs::rename(&moved, &options.data_dir).unwrap();
    let node = Node::start(options.clone()).await.unwrap();
    assert!(node.client(TIMEOUT).get("before").await.unwrap().is_some());
    node.shutdown().await.unwrap();
}

/// TLS adds a thread, which reloads the certificates.
async fn with_tls(mut options: NodeOptions) {
    let dir = options.data_dir.with_extension("certs");
    let (authority, ca) = Authority::generate().unwrap();
    let issued = authority.node(&["127.0.0.1".to_owned()], 30).unwrap();
    certificates::create_ca(&dir, &ca).unwrap();
    certificates::write_pair(&dir, NODE, &issued).unwrap();
    let paths = CertificatePaths::in_directory(dir);
    options.tls = Some(paths.into());
    Node::start(options).await.unwrap().shutdown().await.unwrap();
}
