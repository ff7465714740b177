//! Formats values for script output, using the core's `Display` implementations where they exist.

use raft_kv_consensus::{Change, DiskHealth, Durable, Entry, Log, Member, Payload};
use raft_kv_log::wal;
use raft_kv_protocol::api::{
    Command, Condition, Item, KeyRange, KeyWrite, Op, OpResult, Outcome, Read, Receipt,
    ReplicaCount, Target, Txn, TxnResult, WatchEvent, WatchResponse, Write, Written,
};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{EntryId, Incarnation, Index, Term};
use raft_kv_protocol::request::{Applied, Consistency, Reply, Request, Response};
use raft_kv_protocol::text::display;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{PeerBody, Replica, Stop};

/// Formats a node's role, term, leader and indexes on one line.
pub(crate) fn status(replica: &Replica) -> String {
    let status = replica.status();
    let leader = status.leader.map_or_else(|| "-".to_owned(), |leader| format!("n{leader}"));
    let hung = if status.disk == DiskHealth::Hung { "  hung disk" } else { "" };
    format!(
        "{:<13} term {}  leader {leader:<2}  log {}  commit {}  applied {}{hung}",
        status.role.to_string(),
        status.term,
        status.last_index,
        status.commit_index,
        status.applied_index
    )
}

/// Formats the time until a node must be woken.
pub(crate) fn deadline(replica: &Replica, now: Instant) -> String {
    match replica.deadline() {
        due if due <= now => "has work pending".to_owned(),
        due => format!("sleeps for {} ms", (due - now).as_millis()),
    }
}

/// Formats a log as a row of entry terms, as in Figure 7. `|` marks the commit index, parentheses
/// mark entries that are not yet durable, and `[n]` stands for entries compacted up to index n.
pub(crate) fn terms(replica: &Replica) -> String {
    let (log, commit) = (replica.raft().log(), replica.raft().commit_index());
    let mut row = Vec::new();
    if log.base().index > Index(0) {
        row.push(format!("[{}]", log.base().index));
    }
    for index in log.base().index.0..=log.last_index().0 {
        let index = Index(index);
        if let Some(Entry { term, .. }) = log.entry(index) {
            let is_durable = index <= log.durable();
            row.push(if is_durable { term.to_string() } else { format!("({term})") });
        }
        if index == commit {
            row.push("|".to_owned());
        }
    }
    row.join(" ")
}

/// Formats a log with one entry per line.
pub(crate) fn entries(log: &Log) -> Vec<String> {
    let first = log.base().index.next();
    let held = (first.0..=log.last_index().0).map_while(|index| log.entry(Index(index)).cloned());
    list(first, &held.collect::<Vec<_>>())
}

/// Formats the incarnations that a node's configuration admits, as `id:incarnation`. An unknown
/// incarnation is shown as `?`.
pub(crate) fn incarnations(replica: &Replica) -> String {
    let members = replica.raft().configuration().members.values();
    let describe = |member: &Member| match member.incarnation {
        Incarnation::UNKNOWN => format!("{}:?", member.id),
        Incarnation(incarnation) => format!("{}:{incarnation}", member.id),
    };
    format!("admits {}", members.map(describe).collect::<Vec<_>>().join(" "))
}

/// Formats the contents of a disk write.
pub(crate) fn write(write: &wal::DiskWrite) -> String {
    let mut parts = Vec::new();
    if let Some(hard_state) = write.hard_state {
        let vote = hard_state.vote.map(|vote| format!(", vote n{vote}")).unwrap_or_default();
        parts.push(format!("term {}{vote}", hard_state.term));
    }
    if let Some(meta) = write.snapshot_meta() {
        parts.push(format!("snapshot {}", meta.last));
    } else {
        let chunks = write.received.iter();
        parts.extend(
            chunks.map(|(offset, bytes)| format!("{} received bytes at {offset}", bytes.len())),
        );
    }
    parts.extend(list(write.first, &write.entries));
    parts.join(", ")
}

fn list(first: Index, entries: &[Entry]) -> Vec<String> {
    let indexes = first.0..;
    indexes.zip(entries).map(|(index, e)| entry(EntryId::new(e.term.0, index), e)).collect()
}

fn entry(id: EntryId, entry: &Entry) -> String {
    match &entry.payload {
        Payload::Noop => format!("{id} noop"),
        Payload::Configuration(configuration) => format!("{id} {configuration}"),
        Payload::Command(bytes) => match Command::decode_all(bytes) {
            Some(commands) => {
                let changes = Vec::from_iter(commands.iter().map(|command| change(&command.write)));
                format!("{id} {}", changes.join(" + "))
            }
            None => format!("{id} unreadable"),
        },
    }
}

/// Formats a message between nodes.
pub(crate) fn body(body: &PeerBody) -> String {
    match body {
        PeerBody::Raft(message) => message.to_string(),
        PeerBody::Forward { request: inner, .. } => format!("Forward {}", request(inner)),
        PeerBody::Forwarded { response: Err(error), .. } => format!("Forwarded error: {error}"),
        PeerBody::Forwarded { response: Ok(Applied { index, outcome, replicas }), .. } => {
            let has_failed = matches!(outcome, Outcome::Txn(txn) if txn.path & 1 == 0);
            let failed = if has_failed { ", comparison failed" } else { "" };
            format!("Forwarded applied at index {index}{failed}{}", replica_count(*replicas))
        }
        PeerBody::Inquire { tickets, .. } => format!("Inquire writes={}", tickets.len()),
        PeerBody::Withdraw { .. } => "Withdraw".to_owned(),
        PeerBody::Subscribe => "Subscribe".to_owned(),
        PeerBody::RequestTick => "RequestTick".to_owned(),
        PeerBody::Profile(profile) => format!("Profile {}", profile.name),
        PeerBody::Testimony(testimony) => format!(
            "Testimony t{} commit={}{}{}{}",
            testimony.term,
            testimony.commit,
            testimony.current.map_or(String::new(), |own| format!(" leads from {}", own.first)),
            if testimony.has_quorum { " with a quorum" } else { "" },
            if testimony.is_question { ", and asks" } else { "" },
        ),
        PeerBody::Repair(_) => "Repair".to_owned(),
        PeerBody::Speed(_) => "Speed".to_owned(),
        PeerBody::Clock(_) => "Clock".to_owned(),
        PeerBody::Backfill(_) => "Backfill".to_owned(),
        PeerBody::Quota(message) => format!("Quota {message:?}"),
        PeerBody::StateCheck(message) => format!("StateCheck {message:?}"),
    }
}

/// Formats a client request.
pub(crate) fn request(request: &Request) -> String {
    match request {
        Request::Status => "status".to_owned(),
        Request::LogExcerpt { first } => format!("log from entry {first}"),
        Request::Read { read: Read::Range(range), .. } if range.skip_count => match &range.keys {
            KeyRange::Prefix(prefix) => format!("list {}", display(prefix)).trim_end().to_owned(),
            keys => format!("list from {}", keys.start().escape_ascii()),
        },
        Request::Read { read: read @ Read::Range(range), consistency } => {
            let name = if read.as_get().is_some() { "get" } else { "range" };
            let at = range.revision.map(|revision| format!(" at revision {revision}"));
            let local = if *consistency == Consistency::Local { " locally" } else { "" };
            format!("{name} {}{}{local}", keys(&range.keys), at.unwrap_or_default())
        }
        Request::Read { read: Read::Lease { id, .. }, .. } => format!("lease {}", id.0),
        Request::Read { read, .. } => format!("{read:?}"),
        Request::Change { change, dry_run } => {
            let dry = if *dry_run { " (dry run)" } else { "" };
            let what = match change {
                Change::Add { member, .. } => format!("add n{}", member.id),
                Change::Update { node, address } => format!("update n{node} to {address}"),
                Change::Promote(node) => format!("promote n{node}"),
                Change::Remove(node) => format!("remove n{node}"),
                Change::Replace { node, by } => format!("replace n{node} by n{}", by.id),
            };
            format!("{what}{dry}")
        }
        Request::Transfer { to } => {
            format!("transfer{}", to.map(|to| format!(" to n{to}")).unwrap_or_default())
        }
        Request::Finalize { version } => format!("finalize version {version}"),
        Request::Write { session: None, write, .. } => change(write),
        Request::Write { session: Some(session), write, .. } => match session.client.0 {
            ..1_000 => format!("{} [{}#{}]", change(write), session.client.0, session.sequence),
            _ if session.sequence.0 == 1 => format!("{} [node session]", change(write)),
            _ => format!("{} [node session, write {}]", change(write), session.sequence),
        },
    }
}

fn change(write: &Write) -> String {
    let only = |condition: &Condition| match condition {
        Condition::Any => String::new(),
        Condition::Absent => " if absent".to_owned(),
        Condition::Value(value) => format!(" if it is {}", display(value)),
        Condition::Revision(revision) => format!(" if at revision {revision}"),
    };
    match write {
        Write::Txn(inner) => {
            let Some(KeyWrite { key, value, condition }) = write.as_key_write() else {
                return txn(inner);
            };
            let (key, only) = (display(key), only(&condition));
            match value {
                Some(value) if value.len() > 10_000 => {
                    format!("set {key} to {} bytes{only}", value.len())
                }
                Some(value) => format!("set {key}={}{only}", display(value)),
                None => format!("delete {key}{only}"),
            }
        }
        Write::Purge => "purge".to_owned(),
        Write::PurgeKeys(_) => "purge keys".to_owned(),
        Write::Compact { revision } => format!("compact to revision {revision}"),
        Write::Grant { id, ttl } => format!("grant lease {} for {ttl} s", id.map_or(0, |id| id.0)),
        Write::KeepAlive { id } => format!("renew lease {}", id.0),
        Write::Revoke { id } => format!("revoke lease {}", id.0),
        Write::Auth(change) => change.to_string(),
        Write::SetLimits { memory, disk } => format!("set_limits {memory} {disk}"),
        Write::SetQuota { bytes } => format!("set_quota {bytes:?}"),
        Write::Tick => "tick".to_owned(),
        Write::Raise(alarm) => format!("raise {}", alarm.kind),
        Write::Disarm(alarm) => format!("disarm {}", alarm.kind),
        Write::RecordBackup(_) => "record a backup".to_owned(),
        Write::KeepAliveBatch(batch) => format!("renew {} leases", batch.ids().len()),
        Write::RevokeOwned(_) => "revoke the leases of an owner".to_owned(),
        Write::RenewAll => "renew all leases".to_owned(),
        Write::Configure(settings) => format!("configure sessions_max={}", settings.sessions_max),
    }
}

fn txn(Txn { compare, success, failure }: &Txn) -> String {
    let op = |op: &Op| match op {
        Op::Range(range) => format!("get {}", keys(&range.keys)),
        Op::Put(put) => format!(
            "put {}={}",
            display(&put.key),
            display(put.value.as_deref().unwrap_or_default())
        ),
        Op::Claim { key, .. } => format!("claim {}", String::from_utf8_lossy(key)),
        Op::Delete(delete) => format!("delete {}", keys(&delete.keys)),
        Op::Txn(nested) => txn(nested),
    };
    let branch = |ops: &[Op]| ops.iter().map(op).collect::<Vec<_>>().join("; ");
    let conditions = compare.iter().map(|compare| match &compare.target {
        Target::Value(value) => format!(" if {}={}", keys(&compare.keys), display(value)),
        _ => format!(" if {compare:?}"),
    });
    let otherwise =
        if failure.is_empty() { String::new() } else { format!(" else [{}]", branch(failure)) };
    format!("txn{} [{}]{otherwise}", conditions.collect::<String>(), branch(success))
}

fn keys(keys: &KeyRange) -> String {
    let star = if matches!(keys, KeyRange::Key(_)) { "" } else { "*" };
    format!("{}{star}", display(keys.start()))
}

/// Formats a response to a client.
pub(crate) fn response(request: &Request, response: &Response) -> String {
    let is_get = matches!(request, Request::Read { read, .. } if read.as_get().is_some());
    let is_key_write =
        matches!(request, Request::Write { write, .. } if write.as_key_write().is_some());
    match response {
        Err(error) => format!("error: {error}"),
        Ok(Reply::Status(status)) => format!("{} in term {}", status.role, status.term),
        Ok(Reply::Changed(changed)) => {
            let at = changed.index.map(|index| format!(" (entry {index})")).unwrap_or_default();
            format!("{} to {}{at}", changed.before, changed.after)
        }
        Ok(Reply::Transferred { leader }) => format!("n{leader} leads"),
        Ok(Reply::Range(range)) if is_get && range.items.is_empty() => {
            format!("error: {}", Error::NotFound)
        }
        Ok(Reply::Range(range)) if range.more => {
            let last = range.items.last().expect("a page has an item");
            format!("{}, more after {}", items(&range.items), display(&last.key))
        }
        Ok(Reply::Txn(result)) if is_key_write => match result.written() {
            Err(error) => format!("error: {error}"),
            Ok(Written { revision, existed }) => {
                let Receipt { index, replicas, .. } =
                    result.receipt.expect("a write has a receipt");
                let key = if existed { "the key existed" } else { "the key did not exist" };
                format!(
                    "done at index {index}, revision {revision}, {key}{}",
                    replica_count(replicas)
                )
            }
        },
        Ok(Reply::Done { revision }) => format!("done at revision {revision}"),
        Ok(Reply::Txn(result)) => txn_result(result),
        Ok(Reply::Range(range)) => items(&range.items),
        Ok(Reply::Lease(lease)) => {
            let keys = lease.keys.iter().map(|key| format!(", holds {}", display(key)));
            format!("{} of {} s left{}", lease.remaining, lease.ttl, keys.collect::<String>())
        }
        Ok(Reply::Renewed(batch)) => format!("seconds left: {:?}", batch.remaining),
        Ok(reply) => format!("{reply:?}"),
    }
}

fn replica_count(count: Option<ReplicaCount>) -> String {
    count.map(|it| format!(", on {}/{} replicas", it.durable, it.voters)).unwrap_or_default()
}

fn txn_result(txn: &TxnResult) -> String {
    let result = |result: &OpResult| match result {
        OpResult::Range(range) => items(&range.items),
        OpResult::Put { .. } => "put".to_owned(),
        OpResult::Claim => "claimed".to_owned(),
        OpResult::Delete { deleted, .. } => format!("deleted {deleted}"),
        OpResult::Txn(nested) => txn_result(nested),
    };
    let branch = if txn.succeeded { "succeeded" } else { "failed" };
    let results: Vec<String> = txn.results.iter().map(result).collect();
    format!("{branch} at revision {} [{}]", txn.revision, results.join("; "))
}

/// Formats a message from a node on a watch stream.
pub(crate) fn watched(WatchResponse { revision, event }: &WatchResponse) -> String {
    match event {
        WatchEvent::Created { id } => format!("watch {id} created at revision {revision}"),
        WatchEvent::Rejected { id, error } => format!("watch {id} rejected: {error}"),
        WatchEvent::Changes { id, changes, partial } => {
            let changed: Vec<Item> = changes.iter().map(|change| change.item.clone()).collect();
            let partial = if *partial { ", partial" } else { "" };
            format!("watch {id} sees {}{partial}", items(&changed))
        }
        WatchEvent::Progress { id: Some(id) } => format!("watch {id} is at revision {revision}"),
        WatchEvent::Progress { id: None } => format!("all watches are at revision {revision}"),
        WatchEvent::Compacted { id, compact_revision } => {
            format!("watch {id} ends, compacted to revision {compact_revision}")
        }
        WatchEvent::Ended { id, error } => format!("watch {id} ended: {error}"),
        WatchEvent::Canceled { id } => format!("watch {id} canceled"),
    }
}

fn items(items: &[Item]) -> String {
    let shown: Vec<String> = items.iter().map(item).collect();
    if shown.is_empty() { "nothing".to_owned() } else { shown.join(", ") }
}

fn item(item: &Item) -> String {
    let value = item.value.as_ref().map(|value| format!("={}", display(value)));
    let value = value.unwrap_or_else(|| " deleted".to_owned());
    format!("{}{value} (revision {})", display(&item.key), item.mod_revision)
}

/// Formats the state that a node recovers from its disk.
pub(crate) fn durable(durable: &Durable) -> String {
    let mut parts = vec![format!("term {}", durable.hard_state.term)];
    parts.extend(durable.hard_state.vote.map(|vote| format!("vote n{vote}")));
    let terms: Vec<Term> = durable.entries.iter().map(|entry| entry.term).collect();
    let mut log: Vec<String> =
        durable.snapshot.iter().map(|meta| format!("[{}]", meta.last.index)).collect();
    log.extend(terms.iter().map(Term::to_string));
    parts.push(if log.is_empty() {
        "empty log".to_owned()
    } else {
        format!("log {}", log.join(" "))
    });
    parts.join(", ")
}

/// Formats the revisions and sizes of a node's store, and the index of its snapshot.
pub(crate) fn history(replica: &Replica) -> String {
    let status = replica.status();
    let store = status.store;
    format!(
        "revision {}  compacted {}  keys {}  leases {}  bytes {}  snapshot {}",
        store.revision,
        store.compact_revision,
        status.keys,
        store.leases,
        replica.store().footprint().total_bytes(),
        status.snapshot_index
    )
}

/// Formats a node's keys and values on one line.
pub(crate) fn store(replica: &Replica) -> String {
    let items: Vec<String> = replica.store().items().map(|one| item(&one)).collect();
    if items.is_empty() { "empty".to_owned() } else { items.join(", ") }
}

/// The limits of the store, and the memory that it takes.
pub(crate) fn space(replica: &Replica) -> String {
    let store = replica.status().store;
    let quota = replica.store().quota().map(|it| format!(", quota {it}")).unwrap_or_default();
    match (replica.clone().effects().stop, store.capacity_bytes) {
        (Some(Stop::TooSmall { needed_bytes: capacity, .. }), _) => {
            format!("is too small for a capacity of {capacity}")
        }
        (_, None) => "has no capacity".to_owned(),
        (_, Some(capacity)) => format!(
            "holds {} bytes, capacity {capacity}{quota}, {} evictions",
            replica.store().footprint().total_bytes(),
            store.history_evictions
        ),
    }
}
