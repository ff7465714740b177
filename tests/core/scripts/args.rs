//! Parses the arguments of a script command.

use raft_kv_consensus::{Change, Goal};
use raft_kv_protocol::api::{
    Compare, Condition, Delete, KeyRange, Op, Put, Range, Read, Relation, Session, Target, Txn,
    Watch, WatchRequest, Write,
};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{ClientId, Incarnation, Index, LeaseId, NodeId, Revision, Sequence};
use raft_kv_protocol::request::{Consistency, Request};
use raft_kv_replica::Envelope;
use raft_kv_testbed::member;
use std::collections::{BTreeMap, VecDeque};
use std::str::FromStr;
use std::time::Duration;

/// A command's remaining arguments: positional words and `name=value` options.
pub(crate) struct Args<'a> {
    words: VecDeque<&'a str>,
    named: BTreeMap<&'a str, &'a str>,
}

impl<'a> Args<'a> {
    pub(crate) fn new(command: &'a str) -> Self {
        let words = command.split_whitespace();
        let (named, words) = words.partition::<Vec<_>, _>(|word| word.contains('='));
        let named = named.into_iter().filter_map(|word| word.split_once('=')).collect();
        Self { words: words.into(), named }
    }

    /// Takes the next positional word. `what` describes it in the error if it is missing.
    pub(crate) fn word(&mut self, what: &str) -> Result<&'a str, String> {
        self.words.pop_front().ok_or_else(|| format!("{what} is missing"))
    }

    /// Takes the next positional word as a node ID.
    pub(crate) fn node(&mut self) -> Result<NodeId, String> {
        self.word("a node").and_then(parse).map(NodeId)
    }

    /// Takes all remaining positional words as node IDs.
    pub(crate) fn nodes(&mut self) -> Result<Vec<NodeId>, String> {
        self.words.drain(..).map(|word| parse(word).map(NodeId)).collect()
    }

    /// Takes all remaining positional words as the sides of a partition, such as `1 2 | 3`.
    pub(crate) fn sides(&mut self) -> Result<Vec<Vec<NodeId>>, String> {
        let words: Vec<&str> = self.words.drain(..).collect();
        let side = |side: &[&str]| side.iter().map(|id| parse(id).map(NodeId)).collect();
        words.split(|word| *word == "|").map(side).collect()
    }

    /// Takes the next positional word if it equals `word`, and returns whether it did.
    pub(crate) fn flag(&mut self, word: &str) -> bool {
        self.words.pop_front_if(|next| *next == word).is_some()
    }

    /// Takes the option `name` as text.
    pub(crate) fn text(&mut self, name: &str) -> Option<&'a str> {
        self.named.remove(name)
    }

    /// Takes the option `name` and parses it.
    pub(crate) fn named<T: FromStr>(&mut self, name: &str) -> Result<Option<T>, String> {
        self.text(name).map(parse).transpose()
    }

    /// Fails if any argument is unused, so that a typo cannot silently change what a script tests.
    pub(crate) fn end(self) -> Result<(), String> {
        let unused = self.words.into_iter().chain(self.named.into_keys());
        match unused.collect::<Vec<_>>().as_slice() {
            [] => Ok(()),
            unused => Err(format!("unexpected arguments: {}", unused.join(", "))),
        }
    }

    /// Removes and returns the messages in `from` on the selected link (`1->2`, `1->` or `->2`; all
    /// links by default), at most `n=` of them. An empty selection is an error, because the script
    /// would no longer test what it claims.
    pub(crate) fn take(&mut self, from: &mut Vec<Envelope>) -> Result<Vec<Envelope>, String> {
        let link = self.words.pop_front().unwrap_or("->");
        let (source, target) = link
            .split_once("->")
            .ok_or_else(|| format!("expected a link like 1->2, got {link}"))?;
        let side = |text: &str| match text {
            "" => Ok(None),
            text => parse(text).map(NodeId).map(Some),
        };
        let (source, target) = (side(source)?, side(target)?);
        let limit = self.named("n")?.unwrap_or(usize::MAX);
        let wanted = |envelope: &Envelope| {
            source.is_none_or(|id| envelope.from == id) && target.is_none_or(|id| envelope.to == id)
        };
        let mut taken = Vec::new();
        let mut left = Vec::new();
        for envelope in from.drain(..) {
            if wanted(&envelope) && taken.len() < limit {
                taken.push(envelope);
            } else {
                left.push(envelope);
            }
        }
        *from = left;
        if taken.is_empty() { Err(format!("no message matches {link}")) } else { Ok(taken) }
    }

    /// Parses the client request for the command `name`.
    pub(crate) fn request(&mut self, name: &str) -> Result<Request, String> {
        match name {
            "get" => {
                let key = self.word("a key")?.to_owned().into();
                Ok(self.read(Read::get(key)))
            }
            "range" => {
                let revision = self.named("revision")?.map(Revision);
                let range = Range { revision, ..Range::new(keys(self.word("a key range")?)) };
                Ok(self.read(Read::Range(range)))
            }
            "txn" => {
                let txn = self.txn()?;
                self.write(Write::Txn(txn))
            }
            "compact" => {
                let revision = Revision(parse(self.word("a revision")?)?);
                self.write(Write::Compact { revision })
            }
            "grant" | "renew" | "revoke" | "lease" => {
                let id = LeaseId(parse(self.word("a lease")?)?);
                let write = match name {
                    "grant" => Write::Grant {
                        id: Some(id),
                        ttl: self.named("ttl")?.ok_or("ttl is missing")?,
                    },
                    "renew" => Write::KeepAlive { id },
                    "revoke" => Write::Revoke { id },
                    _ => return Ok(self.read(Read::Lease { id, keys: true })),
                };
                self.write(write)
            }
            "list" => {
                let prefix = self.words.pop_front().unwrap_or_default().to_owned().into();
                let keys = KeyRange::Prefix(prefix);
                let keys =
                    self.text("after").map(|last| keys.after(last.as_bytes())).unwrap_or(keys);
                let page =
                    Range::page(keys, self.named("limit")?.unwrap_or(100), &Limits::default());
                let read = Read::Range(Range { bytes_max: self.named("bytes_max")?, ..page });
                Ok(Request::Read { read, consistency: Consistency::Linearizable })
            }
            "set" => {
                let key = self.word("a key")?.to_owned().into();
                let value = self.word("a value")?.repeat(self.named("times")?.unwrap_or(1)).into();
                let condition = self.condition()?;
                self.write(Write::set(key, value, condition))
            }
            "delete" => {
                let key = self.word("a key")?.to_owned().into();
                let condition = self.condition()?;
                self.write(Write::delete(key, condition))
            }
            "finalize" => Ok(Request::Finalize { version: parse(self.word("a version")?)? }),
            "transfer" => {
                let to = self.words.pop_front().map(parse).transpose()?;
                Ok(Request::Transfer { to: to.map(NodeId) })
            }
            _ => {
                let node = self.node()?;
                let change = match name {
                    "add" => {
                        let goal = if self.flag("learner") { Goal::Stay } else { Goal::Vote };
                        let mut member = member(node);
                        member.address = self.text("at").map_or(member.address, str::to_owned);
                        let incarnation = self.named("incarnation")?.map(Incarnation);
                        member.incarnation = incarnation.unwrap_or(member.incarnation);
                        Change::Add { member, goal }
                    }
                    "update" => Change::Update { node, address: self.word("an address")?.into() },
                    "promote" => Change::Promote(node),
                    "remove" => Change::Remove(node),
                    _ => Change::Replace { node, by: member(self.node()?) },
                };
                Ok(Request::Change { change, dry_run: self.flag("dry_run") })
            }
        }
    }

    /// Parses the message that the command `name` sends on a watch stream.
    pub(crate) fn watch_request(&mut self, name: &str) -> Result<WatchRequest, String> {
        let id = self.named("id")?;
        if name == "progress" {
            return Ok(WatchRequest::Progress { id });
        }
        let from_revision = self.named("from")?.map(Revision);
        let watch = Watch { from_revision, ..Watch::new(keys(self.word("a key range")?)) };
        Ok(WatchRequest::Create { id: id.unwrap_or(1), watch })
    }

    /// Takes all remaining positional words as the operations of a transaction.
    fn txn(&mut self) -> Result<Txn, String> {
        let mut txn = Txn::default();
        if let Some(text) = self.text("if") {
            let (key, value) = text.split_once(':').ok_or("expected a comparison like x:5")?;
            let target = Target::Value(value.to_owned().into());
            txn.compare.push(Compare { keys: keys(key), relation: Relation::Equal, target });
        }
        let (lease, mut branch) = (self.named("lease")?.map(LeaseId), &mut txn.success);
        for word in self.words.drain(..) {
            match word.split(':').collect::<Vec<_>>()[..] {
                ["else"] => branch = &mut txn.failure,
                ["get", range] => branch.push(Op::Range(Range::new(keys(range)))),
                ["delete", range] => {
                    branch.push(Op::Delete(Delete { keys: keys(range), previous: false }));
                }
                ["put", key, value] => {
                    let put = Put::new(key.to_owned().into(), value.to_owned().into());
                    branch.push(Op::Put(Put { lease, ..put }));
                }
                _ => return Err(format!("unknown operation: {word}")),
            }
        }
        Ok(txn)
    }

    fn read(&mut self, read: Read) -> Request {
        let consistency =
            if self.flag("local") { Consistency::Local } else { Consistency::Linearizable };
        Request::Read { read, consistency }
    }

    fn write(&mut self, write: Write) -> Result<Request, String> {
        let opened = Index(self.named("opened")?.unwrap_or_default());
        let session = match self.text("session") {
            None => None,
            Some(text) => {
                let (client, sequence) =
                    text.split_once('#').ok_or("expected a session like 7#1")?;
                let (client, sequence) = (ClientId(parse(client)?), Sequence(parse(sequence)?));
                Some(Session { client, opened, sequence })
            }
        };
        let count_replicas = self.named("replicas")?.unwrap_or(false);
        Ok(Request::Write { session, write, count_replicas })
    }

    fn condition(&mut self) -> Result<Condition, String> {
        let Some(text) = self.text("if") else { return Ok(Condition::Any) };
        match text.split_once(':') {
            None if text == "absent" => Ok(Condition::Absent),
            Some(("value", value)) => Ok(Condition::Value(value.to_owned().into())),
            Some(("revision", at)) => Ok(Condition::Revision(Revision(parse(at)?))),
            _ => Err(format!("unknown condition: {text}")),
        }
    }

    /// Returns the default limits, overridden by any options that name a field.
    pub(crate) fn limits(&mut self) -> Result<Limits, String> {
        let mut limits = Limits::default();
        for (name, limit) in [
            ("append_entries_max", &mut limits.append_entries_max),
            ("inflight_messages_max", &mut limits.inflight_messages_max),
            ("sessions_max", &mut limits.sessions_max),
            ("snapshot_chunk_bytes", &mut limits.snapshot_chunk_bytes),
            ("write_window_bytes", &mut limits.write_window_bytes),
            ("request_bytes_max", &mut limits.request_bytes_max),
            ("requests_max", &mut limits.requests_max),
            ("members_max", &mut limits.members_max),
            ("append_bytes_max", &mut limits.append_bytes_max),
            ("apply_entries_max", &mut limits.apply_entries_max),
            ("inflight_bytes_max", &mut limits.inflight_bytes_max),
            ("writes_max", &mut limits.writes_max),
            ("write_bytes_max", &mut limits.write_bytes_max),
            ("log_bytes_max", &mut limits.log_bytes_max),
            ("log_keep_bytes", &mut limits.log_keep_bytes),
            ("snapshot_log_bytes", &mut limits.snapshot_log_bytes),
            ("inline_work_max", &mut limits.inline_work_max),
            ("watch_window_bytes", &mut limits.watch_window_bytes),
            ("small_reply_bytes_max", &mut limits.small_reply_bytes_max),
            ("reply_bytes_max", &mut limits.reply_bytes_max),
        ] {
            *limit = self.named(name)?.unwrap_or(*limit);
        }
        for (name, limit) in [
            ("snapshot_log_entries", &mut limits.snapshot_log_entries),
            ("log_keep_entries", &mut limits.log_keep_entries),
            ("backlog_bytes_min", &mut limits.backlog_bytes_min),
            ("promotion_lag_max", &mut limits.promotion_lag_max),
        ] {
            *limit = self.named(name)?.unwrap_or(*limit);
        }
        let retention = &mut limits.history_retention;
        retention.age = self.text("history_age").map(duration).transpose()?.or(retention.age);
        retention.bytes = self.named("history_bytes")?.or(retention.bytes);
        retention.age_min = None;
        Ok(limits)
    }
}

/// Parses one key, or a prefix that ends with `*`.
fn keys(text: &str) -> KeyRange {
    match text.strip_suffix('*') {
        Some(prefix) => KeyRange::Prefix(prefix.to_owned().into()),
        None => KeyRange::Key(text.to_owned().into()),
    }
}

/// Parses a duration such as `100ms`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let millis = text
        .strip_suffix("ms")
        .ok_or_else(|| format!("expected a duration like 100ms, got {text}"))?;
    parse(millis).map(Duration::from_millis)
}

/// Parses a single word, usually a number.
pub(crate) fn parse<T: FromStr>(text: &str) -> Result<T, String> {
    text.parse().map_err(|_| format!("invalid value: {text}"))
}
