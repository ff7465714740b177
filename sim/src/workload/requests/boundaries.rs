//! Requests just below, at and just above each bound on their form, and those that no client
//! should send.

use super::Generator;
use crate::model::validity::{DEPTH_MAX, OVERLAP_MAX, TTL_MAX, TXNS_MAX};
use crate::workload::access;
use raft_kv_consensus::{Change, Goal, Member};
use raft_kv_protocol::api::{
    Compare, Delete, KeyRange, Op, Put, Range, Read, Settings, Target, Txn, Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{Incarnation, NodeId};
use raft_kv_protocol::request::Request;

/// A higher limit on the size of a request is not approached, because that would be slow.
const PADDING_BYTES_MAX: usize = 4 << 10;

impl Generator<'_> {
    fn near(&mut self, bound: usize) -> usize {
        self.random.pick(&[bound.saturating_sub(1), bound, bound, bound + 1, bound + 1])
    }

    /// A key that brings a request with `used` other bytes close to the size limit.
    fn padding(&mut self, limits: &Limits, used: usize) -> Bytes {
        let bytes = self.near(limits.request_bytes_max.min(PADDING_BYTES_MAX));
        vec![b'c'; bytes.saturating_sub(used)].into()
    }

    pub(in crate::workload) fn long_keys(&mut self, limits: &Limits) -> KeyRange {
        match self.random.below(3) {
            0 => KeyRange::Key(self.padding(limits, 0)),
            1 => KeyRange::Prefix(self.padding(limits, 0)),
            _ => KeyRange::Between { start: "a".into(), end: self.padding(limits, 1) },
        }
    }

    pub(in crate::workload) fn boundary_write(&mut self, limits: &Limits) -> Write {
        match self.random.below(8) {
            0 => self.random.pick(&[
                Write::Tick,
                Write::RenewAll,
                Write::Configure(Settings::default()),
                Write::SetLimits { memory: 0, disk: 0 },
            ]),
            1 => Write::Grant {
                id: self.one_in(2).then(|| self.lease()),
                ttl: self.random.pick(&[0, TTL_MAX, TTL_MAX + 1, u64::MAX]),
            },
            2 => Write::KeepAlive { id: self.lease() },
            _ => Write::Txn(self.boundary_txn(limits)),
        }
    }

    pub(in crate::workload) fn boundary_read(&mut self, limits: &Limits) -> Read {
        match self.random.below(6) {
            0 => Read::Range(Range { keys: self.long_keys(limits), ..self.range() }),
            1 => Read::History { key: self.padding(limits, 0), before: None },
            2 => Read::Auth(access::query(self.random)),
            3 => Read::Txn(self.txn(0, true)),
            _ => Read::Txn(self.boundary_txn(limits)),
        }
    }

    /// A request that does not concern the store and changes nothing.
    pub(in crate::workload) fn cluster_request(&mut self, limits: &Limits) -> Request {
        let long = "h".repeat(self.near(limits.address_bytes_max));
        let address = self.random.pick(&["", "!:~", "a b:1", "é:1", "\x7f", &long, &long]).into();
        let [id, node] = [(); 2].map(|()| NodeId(self.random.pick(&[0, 1, 2, 99, u64::MAX])));
        let member = Member { id, address, incarnation: Incarnation(self.extreme()) };
        let change = match self.random.below(6) {
            0 => return Request::Status,
            1 => self.random.pick(&[Change::Promote(node), Change::Remove(node)]),
            2 => Change::Replace { node, by: member },
            3 => Change::Update { node, address: member.address },
            _ => Change::Add { member, goal: self.random.pick(&[Goal::Stay, Goal::Replace(node)]) },
        };
        Request::Change { change, dry_run: true }
    }

    fn boundary_txn(&mut self, limits: &Limits) -> Txn {
        // Among so many parts, an unusual one would nearly always add a second flaw.
        let unusual_ppm = std::mem::take(&mut self.options.unusual_ppm);
        let txn = match self.random.below(6) {
            0 => self.long_lists(limits),
            1 => self.deep_nesting(),
            2 => self.many_txns(),
            3 => self.overlapping_scans(),
            4 => self.many_bytes(limits),
            _ => {
                let all = Op::Range(Range::new(KeyRange::From(Bytes::new())));
                let mut operations = vec![all; self.random.between(2, 4) as usize];
                operations.extend(self.one_in(2).then(|| Op::Put(self.put())));
                self.branch(operations)
            }
        };
        self.options.unusual_ppm = unusual_ppm;
        txn
    }

    /// A transaction that executes `operations`, as either of its branches.
    fn branch(&mut self, operations: Vec<Op>) -> Txn {
        if self.one_in(2) {
            return Txn { success: operations, ..Txn::default() };
        }
        let (keys, target) = (KeyRange::Key("d".into()), Target::Value(Bytes::new()));
        let never = Compare { keys, target, ..self.compare() };
        Txn { compare: vec![never], success: Vec::new(), failure: operations }
    }

    fn gets(&mut self, count: usize) -> Vec<Op> {
        (0..count).map(|_| Op::Range(Range::new(KeyRange::Key(self.key())))).collect()
    }

    /// One long list, or a nested one that shares the bound with its parent's.
    fn long_lists(&mut self, limits: &Limits) -> Txn {
        let outer = self.random.pick(&[0, 0, 1, 100]);
        let inner = self.near(limits.txn_ops_max) - outer;
        let txn = if self.one_in(3) {
            let compare = Compare { keys: KeyRange::Key(self.key()), ..self.compare() };
            Txn { compare: vec![compare; inner], ..Op::Put(self.put()).into() }
        } else {
            let gets = self.gets(inner);
            self.branch(gets)
        };
        let mut operations = self.gets(outer);
        let Some(last) = operations.last_mut() else { return txn };
        *last = Op::Txn(txn);
        self.branch(operations)
    }

    fn deep_nesting(&mut self) -> Txn {
        let innermost = if self.one_in(2) { Op::Put(self.put()) } else { Op::Range(self.range()) };
        (0..self.near(DEPTH_MAX)).fold(innermost.into(), |txn, _| self.branch(vec![Op::Txn(txn)]))
    }

    /// All the transactions are on the executed path, in two groups so that no list is too long.
    fn many_txns(&mut self) -> Txn {
        let leaves = self.near(TXNS_MAX) - 3;
        let groups = [leaves / 2, leaves.div_ceil(2)].map(|count| {
            let group = (0..count).map(|_| Op::Txn(self.branch(Vec::new()))).collect();
            Op::Txn(self.branch(group))
        });
        self.branch(groups.into())
    }

    /// Ranges that all cover one key, and a few that may only touch them.
    fn overlapping_scans(&mut self) -> Txn {
        let covering = [
            KeyRange::Prefix("a".into()),
            KeyRange::Prefix("a/1".into()),
            KeyRange::Between { start: Bytes::new(), end: "a/2".into() },
        ];
        let (mut txn, mut nested) = (Txn::default(), Txn::default());
        for number in 0..self.near(OVERLAP_MAX) + 2 {
            let keys = if number < 2 { self.writable_keys() } else { self.random.pick(&covering) };
            let owner = if self.one_in(4) { &mut nested } else { &mut txn };
            match self.random.below(3) {
                0 => owner.compare.push(Compare { keys, ..self.compare() }),
                1 => owner.success.push(Op::Delete(Delete { keys, previous: true })),
                _ => owner.failure.push(Op::Delete(Delete { keys, previous: true })),
            }
        }
        txn.failure.push(Op::Txn(nested));
        txn
    }

    fn many_bytes(&mut self, limits: &Limits) -> Txn {
        let (short, long) = (Bytes::from("c"), self.padding(limits, 1));
        let txn = match self.random.below(4) {
            0 => Op::Put(Put::new(short, long)).into(),
            1 => Op::Put(Put::new(long, short)).into(),
            2 => Op::Delete(Delete { keys: self.long_keys(limits), previous: false }).into(),
            _ => {
                let (keys, target) = (KeyRange::Key(short), Target::Value(long));
                Txn { compare: vec![Compare { keys, target, ..self.compare() }], ..Txn::default() }
            }
        };
        if self.one_in(3) { Op::Txn(txn).into() } else { txn }
    }
}
