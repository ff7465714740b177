//! Any command that decodes and is valid can be applied and read back. A store that collects its
//! garbage and is restored from snapshots gives the same results as one that does neither.

use crate::edit::{edit, rest};
use crate::samples;
use crate::tape::Tape;
use raft_kv_log::wal::snapshot::{decode, encode};
use raft_kv_protocol::api::{
    ChangeQuery, Command, Compare, Condition, DEPTH_MAX, Delete, KeyRange, Moment, Op, Outcome,
    Put, Range, Read, Relation, Session, Settings, SortBy, Target, Txn, Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{ClientId, Index, LeaseId, Revision, Sequence};
use raft_kv_protocol::time::{ClusterTime, UnixTime};
use raft_kv_store::{Store, WorkBudget};

/// The most commands in one check, because each is followed by work on the whole store.
const COMMANDS_MAX: u64 = 64;

/// Applies generated, mutated and raw commands to both stores.
pub(crate) fn check(bytes: &[u8]) {
    let mut tape = Tape::new(bytes);
    let (mut store, mut other) = (Store::default(), Store::default());
    for index in (1..=COMMANDS_MAX).map(Index) {
        if tape.is_empty() {
            break;
        }
        let Some(command) = valid_command(&mut tape) else { continue };
        apply_to_both(&mut store, &mut other, index, &command);
        match tape.below(4) {
            0 => other = restored(&other),
            1 => other.collect_garbage(Revision(u64::MAX), tape.below(8)),
            _ => {}
        }
        let (read, limits) = (read(&mut tape), Limits::default());
        let run =
            |store: &Store| WorkBudget::unlimited(|budget| store.read(&read, &limits, budget));
        if read.validate().is_ok() {
            assert_eq!(run(&store), run(&other), "{read:?}");
        }
    }
    assert_eq!(restored(&other), store);
    assert_eq!((store.len(), other.len()), (store.items().count(), store.len()));
}

fn apply_to_both(store: &mut Store, other: &mut Store, index: Index, command: &Command) {
    let (before, time) = (store.clone(), time(index));
    let charged = WorkBudget::unlimited(|budget| store.charge(&command.write, time, budget));
    let (executed_at, result) = store.apply(index, time, command);
    assert_eq!(other.apply(index, time, command), (executed_at, result.clone()), "{command:?}");
    assert_eq!(charged, Ok(()));
    match (&command.write, result) {
        (_, Err(_)) => {
            assert!(store.items().eq(before.items()), "half applied: {command:?}");
            assert_eq!(store.revision(), before.revision());
            assert_eq!(store.lease_count(), before.lease_count());
        }
        (Write::Txn(txn), Ok(Outcome::Txn(outcome))) => {
            let run = |store: &Store| {
                WorkBudget::unlimited(|budget| store.txn_result(txn, outcome, budget))
            };
            let (result, other_result) = (run(store), run(other));
            // A retry may have the outcome of another transaction, or need freed history.
            if executed_at == index {
                assert_eq!(result.as_ref().map(|it| it.revision), Ok(store.revision()));
                assert_eq!(result, other_result, "{txn:?}");
            }
        }
        _ => {}
    }
}

fn restored(store: &Store) -> Store {
    decode(&encode(&samples::meta(), store)).expect("a store's own snapshot is valid").store
}

/// Returns a command as a node would find it in its log, or `None` if the leader would reject it.
fn valid_command(tape: &mut Tape) -> Option<Command> {
    let bytes = match tape.below(32) {
        0 => rest(tape),
        1 => {
            let depth = *tape.pick(&[DEPTH_MAX, DEPTH_MAX + 1, 20_000]);
            let decoded = Command::decode(&nested(depth).into());
            assert_eq!(decoded.is_some(), depth <= DEPTH_MAX, "{depth} levels");
            nested(DEPTH_MAX)
        }
        kind => {
            let mut bytes = command(tape).encode().to_vec();
            for _ in kind..8 {
                edit(&mut bytes, tape);
            }
            bytes
        }
    };
    let command = Command::decode(&bytes.into())?;
    assert_eq!(Command::decode(&command.encode()).as_ref(), Some(&command));
    let is_leaders = matches!(
        command.write,
        Write::Tick
            | Write::RenewAll
            | Write::Configure(_)
            | Write::SetLimits { .. }
            | Write::SetQuota { .. }
    );
    (is_leaders || command.write.validate().is_ok()).then_some(command)
}

/// Encodes a transaction with `depth` levels inside it, each the only operation of its parent.
fn nested(depth: usize) -> Vec<u8> {
    [vec![0, 3, 0], [0, 1, 3].repeat(depth), vec![0; 3 + depth]].concat()
}

/// The timestamp of entry `index`. A short lease lasts for a few entries.
pub(crate) fn time(index: Index) -> ClusterTime {
    ClusterTime(index.0 * 400_000)
}

/// Generates a command over so few keys, leases and sessions that commands interact.
pub(crate) fn command(tape: &mut Tape) -> Command {
    let condition = tape.pick(&[Condition::Any, Condition::Any, Condition::Absent]).clone();
    let write = match tape.below(16) {
        0..=2 => Write::set(key(tape), key(tape), condition),
        3 => Write::delete(key(tape), condition),
        4 | 5 => Write::Compact { revision: revision(tape) },
        6 | 7 => Write::Grant { id: Some(lease(tape)), ttl: tape.below(4) as u64 },
        8 => {
            let id = lease(tape);
            tape.pick(&[Write::KeepAlive { id }, Write::Revoke { id }]).clone()
        }
        9 => Write::Tick,
        10 => Write::Configure(Settings { sessions_max: 1, ..Settings::default() }),
        11 | 12 => Write::Txn(Op::Put(put(tape)).into()),
        _ => Write::Txn(txn(tape, 2)),
    };
    let (client, sequence) = (ClientId(tape.below(8) as u64), Sequence(tape.below(4) as u64));
    let session = Session { client, opened: Index(0), sequence };
    Command::new((client.0 > 5).then_some(session), write)
}

fn txn(tape: &mut Tape, depth: usize) -> Txn {
    let compare = (0..tape.below(2)).map(|_| compare(tape)).collect();
    let mut branch = || (0..tape.below(4)).map(|_| op(tape, depth)).collect();
    Txn { compare, success: branch(), failure: branch() }
}

fn compare(tape: &mut Tape) -> Compare {
    let number = tape.below(4) as i64;
    let target = match tape.below(5) {
        0 => Target::Version(number),
        1 => Target::CreateRevision(number),
        2 => Target::ModRevision(number),
        3 => Target::Value(key(tape)),
        _ => Target::Lease(lease(tape)),
    };
    let relations = [Relation::Equal, Relation::NotEqual, Relation::Greater, Relation::Less];
    Compare { keys: keys(tape), relation: *tape.pick(&relations), target }
}

fn op(tape: &mut Tape, depth: usize) -> Op {
    match tape.below(5) {
        0 => Op::Range(range(tape)),
        1 => Op::Delete(Delete { keys: keys(tape), previous: tape.below(2) == 0 }),
        2 if depth > 0 => Op::Txn(txn(tape, depth - 1)),
        _ => Op::Put(put(tape)),
    }
}

fn put(tape: &mut Tape) -> Put {
    let put = Put { previous: tape.below(2) == 0, ..Put::new(key(tape), "value".into()) };
    match tape.below(8) {
        0 => Put { value: None, ..put },
        1 => Put { keep_lease: true, ..put },
        2 | 3 => Put { lease: Some(lease(tape)), ..put },
        _ => put,
    }
}

fn read(tape: &mut Tape) -> Read {
    let revision = (tape.below(2) == 0).then(|| revision(tape));
    let time = UnixTime(*tape.pick(&[0, 1, u64::MAX]));
    match tape.below(9) {
        7 => Read::Usage { prefix: key(tape), since: time },
        8 => Read::Changes(ChangeQuery {
            keys: keys(tape),
            since: *tape.pick(&[None, revision.map(Moment::Revision), Some(Moment::Time(time))]),
            skip: *tape.pick(&[0, 1, u64::MAX]),
            until: revision,
            previous: true,
        }),
        0 => Read::History { key: key(tape), before: revision },
        1 => Read::Lease { id: lease(tape), keys: true },
        2 => Read::Hash { revision },
        3 => Read::Txn(txn(tape, 0)),
        4 => Read::Range(Range { bytes_max: Some(3), skip_count: true, ..range(tape) }),
        _ => Read::Range(range(tape)),
    }
}

fn range(tape: &mut Tape) -> Range {
    Range {
        revision: (tape.below(3) == 0).then(|| revision(tape)),
        limit: *tape.pick(&[None, Some(1), Some(u64::MAX)]),
        sort_by: *tape.pick(&[SortBy::Key, SortBy::ModRevision]),
        ..Range::new(keys(tape))
    }
}

fn keys(tape: &mut Tape) -> KeyRange {
    match tape.below(4) {
        0 => KeyRange::Key(key(tape)),
        1 => KeyRange::Prefix(key(tape)),
        2 => KeyRange::From(key(tape)),
        _ => KeyRange::Between { start: key(tape), end: key(tape) },
    }
}

fn key(tape: &mut Tape) -> Bytes {
    tape.pick::<&[u8]>(&[b"a", b"aa", b"b", b"\xff", &[b'b'; 30]]).to_vec().into()
}

fn lease(tape: &mut Tape) -> LeaseId {
    LeaseId(tape.below(3) as u64)
}

fn revision(tape: &mut Tape) -> Revision {
    Revision(tape.below(10) as u64)
}

/// A store after a few commands.
pub(crate) fn store(tape: &mut Tape) -> Store {
    let mut store = Store::default();
    for index in (1..1 + tape.below(16) as u64).map(Index) {
        let command = command(tape);
        if command.write.validate().is_ok() {
            // Errors are fine: sessions cache them too.
            let _ = store.apply(index, time(index), &command);
        }
    }
    store
}
