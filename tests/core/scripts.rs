//! Golden scripts: one claim about the protocol per file, grouped by topic in `scripts/`.
//!
//! A script is a list of commands, each followed by its expected output (the indented lines). It
//! drives a cluster of real replicas step by step: no timer fires and no message arrives unless a
//! command causes it. The test fails if the output differs from the file.
//!
//! To regenerate the expected output, run the following. Always review the diff, because
//! regenerating accepts a regression as readily as a fix.
//!
//! ```text
//! RAFT_REWRITE=1 cargo test -p raft-kv-core-tests scripts::
//! ```
//!
//! # Commands
//!
//! ```text
//! Setup
//!   cluster nodes=3 leader=1     creates a cluster; `leader=` also elects that node. Options:
//!     sessions_max=2             overrides a field of `Limits` (see `Args::limits`)
//!     history_age=500ms          overrides the retention of history; also `history_bytes`
//!     request_timeout=500ms      overrides the request timeout
//!     batch_delay=8ms            enables batching of entries for lagging followers
//!     read_lease_drift=10        enables read leases, assuming this clock drift in percent
//!     bootstrap                  nodes start without knowing each other's incarnations
//!     no_duplicates              nodes assume that the network never duplicates messages
//!     no_pre_vote                turns pre-vote off; likewise `no_check_quorum`
//!     testimonies                nodes compare their histories, and a start brings new links
//!   node 1 log=1,1,4 term=5      sets the initial log (entry terms), term and vote (`vote=2`)
//!
//! Time
//!   timeout 1                    advances to the node's election timeout and wakes it
//!   heartbeat 1                  advances to the leader's next deadline and wakes it
//!   lead 1 500ms                 repeats `heartbeat 1; stabilize` for that long
//!   time 100ms                   advances the clock without waking any node
//!   wake 1                       wakes the node at the current time
//!
//! Network (messages are selected by link, `1->2`, `1->` or `->2`; the default is all links)
//!   deliver 1->2 n=1             delivers in-flight messages, at most the first `n`
//!   drop, duplicate              drops or duplicates in-flight messages
//!   hold, release                delays messages; puts delayed messages back in flight
//!   stabilize                    delivers messages until none is in flight
//!   partition 1 2 | 3            cuts the links across the bar, for in-flight messages too
//!   gone 2 1                     tells node 2 that the process of node 1 has ended
//!   linked 2 1                   tells node 2 that it has a new link to node 1
//!   busy 2 1                     tells node 2 that a large message holds up its link to node 1
//!   outpaced 1 2                 tells node 1 that node 2 has a much faster network
//!   heal                         restores all links
//!
//! Disks and processes
//!   disk 1 manual, disk 1 auto   writes wait for `sync`; writes complete at once (the default)
//!   disk 1 full, disk 1 free     reports that the disk is full, or has free space again
//!   sync 1 n=1                   completes all pending writes, or the oldest `n`
//!   sync 1 unreported            completes them without notifying the node
//!   keep 1                       the node serves entries from its disk once they leave memory
//!   read 1                       completes its oldest such read, which waits on a manual disk
//!   corruption 1                     overwrites its oldest retired segment with zeros
//!   crash 1                      stops the node, which loses its memory and unsynced writes
//!   configure 1                  sets `election_timeout=` and `read_lease_drift=` (default: off)
//!                                for the node's next start
//!   restart 1                    starts the node from its disk
//!   restart 1 unloaded, load 1   starts the node without loading its snapshot; loads it
//!   restart 1 unconfirmed        starts the node as if its disk had been copied
//!   confirm 1                    confirms it, as an operator would
//!   wipe 1                       erases a stopped node's disk; it restarts as if bootstrapping
//!   corrupt 1                    like `wipe`, but the node detects the loss and waits to rejoin
//!   backup 1, restore 1          copies the disk; puts the copy back into the stopped node
//!   finish 1                     runs the node's oldest job, which waits for this command
//!   capacity 1 9000 disk=5000    announces the node's memory; `disk=` is what its disk allows,
//!                                and `exhausted` says that it has no free space
//!     size=8000                  what the disk would allow if it were empty (default: the memory)
//!   quota 1 bytes=900            gives the node a quota, or none without `bytes=`
//!   supports 1 2                 announces the highest cluster version that node 1 supports
//!   join 4                       starts a new node that waits to be added
//!
//! Client requests (the first argument is the node that receives the request)
//!   set 1 x 5, delete 1 x        writes. Options:
//!     if=absent                  a condition; also `if=value:5` and `if=revision:3`
//!     session=7#1 opened=0       client#sequence, and the index at which the session opened
//!     replicas=true              reports how many replicas have the write
//!     times=1000                 repeats the value (`set` only)
//!   get 1 x, get 1 x local       a linearizable read; a local read
//!   list 1 prefix limit=2 after=x
//!   range 1 k* revision=3 local  reads a key, or with `*` a prefix; the rest is optional
//!   txn 1 put:x:5 delete:k* else get:x
//!                                a transaction. `if=x:4` compares a value; `lease=7` is for puts
//!   compact 1 5                  compacts the history to revision 5
//!   grant 1 7 ttl=2, renew 1 7, revoke 1 7, lease 1 7
//!                                creates, renews, ends and reads lease 7
//!   add 1 4, add 1 4 learner     adds node 4, to be promoted automatically or to stay a
//!                                learner. Defaults: `at=n4:8000 incarnation=4`
//!   promote 1 4, remove 1 3, replace 1 3 4
//!                                the other membership changes; all accept a final `dry_run`
//!   transfer 1 2                 transfers leadership; the target is optional
//!   finalize 1 2                 raises the cluster version to 2
//!   set 1 x 5 call=true          the node retries the request, as for etcd's clients
//!   done 1 3                     cancels the script's third request
//!   memory 1 [bytes=N]           limits each reservation, and wakes those that wait
//!   refuse 1                     lifts that limit, and refuses those that wait
//!   tenant=2 connection=3        the flow of a request
//!
//! Watches (on the node's stream 1, or on `stream=2`)
//!   watch 1 k* id=2 from=3       creates a watch; by default watch 1, from the next revision
//!   progress 1 id=2              requests a progress report; by default for the whole stream
//!   acknowledge 1                acknowledges all responses so far
//!
//! Inspection (of the listed nodes, or of all)
//!   status                       role, term, leader and indexes
//!   availability                 whether the node keeps its clients
//!   logs                         entry terms as in Figure 7: `|` is the commit index, `(2)` is
//!                                not yet durable, `[5]` is compacted up to index 5
//!   log, store, members          the entries; the keys; the configuration
//!   history                      the store's revisions and size, and the snapshot's index
//!   space                        the store's memory, with garbage, and its limits
//!   alarms                       the raised alarms
//!   version                      the cluster version
//!   incarnations                 the admitted incarnations as id:incarnation. A node's first
//!                                incarnation equals its id, and each data loss adds 100
//!   ready                        whether the node is ready, or why not
//!   deadline                     time until the node must be woken
//!   freed 1                      number of entries that the node has given its driver to free
//!   messages                     all in-flight messages (takes no nodes)
//!
//! Combining commands
//!   a; b                         runs them in sequence
//!   a & b                        steps both inputs before collecting any effects
//!   quietly a; b                 suppresses the output of the line
//! ```
//!
//! In the output, `n1 -> n2 n3: ...` is a sent message and `n1 -x n3: ...` is one lost to a
//! partition. `[7#1]` marks a write in a client's session. `[node session]` marks a write in a
//! session that a node opened in order to forward it.

mod args;
mod cluster;
mod runner;
mod show;

use std::error::Error;
use std::fs;
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};

#[test]
fn every_script_prints_what_it_expects() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts");
    let scripts = find_scripts(&root);
    assert!(!scripts.is_empty(), "there are no scripts in {}", root.display());
    let mut failures = Vec::new();
    for path in &scripts {
        match catch_unwind(|| check(path)) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => failures.push(format!("{}: {error}", path.display())),
            Err(_) => failures.push(format!("{}: it panics; see above", path.display())),
        }
    }
    assert!(failures.is_empty(), "{} scripts fail:\n{}", failures.len(), failures.join("\n\n"));
}

fn find_scripts(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("failed to list the directory") {
        let path = entry.expect("failed to read a directory entry").path();
        if path.is_dir() {
            found.extend(find_scripts(&path));
        } else if path.extension().is_some_and(|kind| kind == "script") {
            found.push(path);
        }
    }
    found.sort();
    found
}

fn check(path: &Path) -> Result<(), Box<dyn Error>> {
    let expected = fs::read_to_string(path)?;
    if !expected.starts_with("# ") {
        return Err("a script must begin with a comment that states its claim".into());
    }
    let actual = runner::run(&expected)?;
    if actual == expected {
        return Ok(());
    }
    if std::env::var_os("RAFT_REWRITE").is_some() {
        return Ok(fs::write(path, actual)?);
    }
    let same = expected.lines().zip(actual.lines()).take_while(|(a, b)| a == b).count();
    let from = |text: &str| {
        let lines = text.lines().skip(same).take(5);
        lines.map(|line| format!("    {line}\n")).collect::<String>()
    };
    Err(format!(
        "line {}: expected\n{}but got\n{}\
         If the change is intended, run again with RAFT_REWRITE=1 and review the diff.",
        same + 1,
        from(&expected),
        from(&actual)
    )
    .into())
}
