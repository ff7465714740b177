//! Translates calls into the command lines of `raft-cli` and `etcdctl`.

use super::translate::{self, text};
use crate::cluster::System;
use crate::matrix::call::Tally::{self, Follow, Matches, NumberAfter, Says};
use crate::matrix::call::{Call, Command, ELECTION, LOCK, PASSWORD};
use crate::matrix::data::MARK;
use crate::matrix::rpc::Rpc;
use bytes::Bytes;
use raft_kv_client::{Compare, KeyRange, Op, Relation, Target, Txn};

const LINES: Tally = Matches("\n");

/// The command that does the same as `call`, if `system` has one.
pub(in crate::matrix) fn command(system: System, call: &Call) -> Option<Command> {
    let words = Words(system);
    let (tally, line) = match call {
        Call::Tool { ours, etcd } => return words.pick(Some(ours), etcd.as_ref()).cloned(),
        Call::Rpc(rpc) => return words.rpc(rpc),
        Call::Lock(_) => (Matches("held"), format!("lock {LOCK} -- echo held")),
        // etcdctl cannot resign by itself.
        Call::Campaign(_) if system == System::RaftKv => {
            (Matches("won"), format!("elect {ELECTION} 1 -- echo won"))
        }
        Call::Observe => {
            (Follow(MARK), format!("elect {ELECTION} {}", words.pick("--observe", "--listen")))
        }
        Call::Watch(watches) if watches.len() == 1 && !watches[0].prev_kv => {
            let (watch, from) = (translate::watch(&watches[0]), words.pick("from-revision", "rev"));
            (
                Follow(MARK),
                format!("watch {} --{from} {}", keys(&watch.keys)?, watch.from_revision?),
            )
        }
        _ => return None,
    };
    Some(words.command(tally, &line, Bytes::new()))
}

/// Chooses between the words of the two programs.
#[derive(Clone, Copy)]
struct Words(System);

impl Words {
    fn pick<T>(self, ours: T, etcd: T) -> T {
        if self.0 == System::RaftKv { ours } else { etcd }
    }

    fn command(self, tally: Tally, line: &str, input: Bytes) -> Command {
        Command { line: format!("{} {line}", self.pick("raft-cli", "etcdctl")), input, tally }
    }

    fn rpc(self, rpc: &Rpc) -> Option<Command> {
        let (show, mut input) = (self.pick("show", "get"), Bytes::new());
        let done = |etcd| Says(self.pick("OK", etcd));
        let password = || Bytes::from(format!("{PASSWORD}\n"));
        let from_input = self.pick("--password-stdin", "--interactive=false");
        let (tally, line) = match rpc {
            Rpc::Range(it) => {
                let range = translate::plain_range(it)?;
                let is_one = matches!(range.keys, KeyRange::Key(_));
                let flags = [
                    range.revision.map(|revision| format!("--rev {revision}")),
                    range.limit.map(|limit| format!("--limit {limit}")),
                    range.keys_only.then(|| "--keys-only".to_owned()),
                    it.serializable.then(|| self.pick("--local", "--consistency=s").to_owned()),
                ];
                let flags = Vec::from_iter(flags.into_iter().flatten()).join(" ");
                // Of a single key, raft-cli prints only the value.
                let tally = if is_one { self.pick(LINES, Matches(MARK)) } else { Matches(MARK) };
                (tally, format!("get {} {flags}", keys(&range.keys)?))
            }
            Rpc::Put(it) => {
                input = it.value.clone();
                let lease = (it.lease != 0).then(|| format!("--lease {:x}", it.lease));
                let (verb, key) = (self.pick("set --stdin", "put"), text(&it.key));
                (Says("OK"), format!("{verb} {key} {}", lease.unwrap_or_default()))
            }
            Rpc::DeleteRange(it) if !it.prev_kv => {
                let range = translate::keys(&it.key, &it.range_end);
                let ours =
                    if it.range_end.is_empty() { Says("OK") } else { NumberAfter("deleted") };
                let line = format!("{} {}", self.pick("delete", "del"), keys(&range)?);
                (self.pick(ours, NumberAfter("")), line)
            }
            Rpc::Txn(it) => {
                let txn = translate::txn(it)?;
                input = self.pick(serde_json::to_string(&txn).ok(), etcdctl_txn(&txn))?.into();
                // raft-cli fails if a comparison does.
                (Says(self.pick("", "SUCCESS")), "txn".to_owned())
            }
            Rpc::Compact(it) => {
                let verb = self.pick("compact", "compaction --physical");
                (done("compacted"), format!("{verb} {}", it.revision))
            }
            Rpc::LeaseGrant(it) => (LINES, format!("lease grant {}", it.ttl)),
            Rpc::LeaseRevoke(it) => (done("revoked"), format!("lease revoke {:x}", it.id)),
            Rpc::LeaseKeepAlive(it) => (LINES, format!("lease keep-alive --once {:x}", it.id)),
            Rpc::LeaseTimeToLive(it) => {
                let verb = self.pick("show", "timetolive --keys");
                (Matches(MARK), format!("lease {verb} {:x}", it.id))
            }
            Rpc::LeaseLeases(_) => (self.pick(LINES, NumberAfter("found")), "lease list".into()),
            Rpc::Status(_) => {
                let line = self.pick("status", "endpoint status --cluster");
                (Says(self.pick("LEADER", "true")), line.to_owned())
            }
            Rpc::MemberList(_) => (Matches(self.pick("VOTER", "started")), "member list".into()),
            Rpc::Alarm(_) => (LINES, "alarm list".to_owned()),
            Rpc::MoveLeader(it) => {
                let id = it.target_id;
                let line = self.pick(format!("transfer {id}"), format!("move-leader {id:x}"));
                (done("transferred"), line)
            }
            Rpc::AuthStatus(_) => (Says("Authentication"), "auth status".to_owned()),
            Rpc::UserAdd(it) if it.password.is_empty() => {
                (done("created"), format!("user add {} --no-password", it.name))
            }
            Rpc::UserChangePassword(it) => {
                input = password();
                (done("updated"), format!("user passwd {} {from_input}", it.name))
            }
            Rpc::UserDelete(it) => (done("deleted"), format!("user delete {}", it.name)),
            Rpc::UserGet(it) => (Matches("role-"), format!("user {show} {}", it.name)),
            Rpc::UserList(_) => (LINES, "user list".to_owned()),
            Rpc::UserGrantRole(it) => {
                (done("granted"), format!("user grant-role {} {}", it.user, it.role))
            }
            Rpc::UserRevokeRole(it) => {
                (done("revoked"), format!("user revoke-role {} {}", it.name, it.role))
            }
            Rpc::RoleAdd(it) => (done("created"), format!("role add {}", it.name)),
            Rpc::RoleDelete(it) => (done("deleted"), format!("role delete {}", it.role)),
            Rpc::RoleGet(it) => (Says("folder-"), format!("role {show} {}", it.role)),
            Rpc::RoleList(_) => (LINES, "role list".to_owned()),
            Rpc::RoleGrantPermission(it) => {
                let range = it.perm.as_ref().map(|it| translate::keys(&it.key, &it.range_end))?;
                let verb = self.pick("grant", "grant-permission");
                (done("updated"), format!("role {verb} {} readwrite {}", it.name, keys(&range)?))
            }
            Rpc::RoleRevokePermission(it) => {
                let range = translate::keys(&it.key, &it.range_end);
                let verb = self.pick("revoke", "revoke-permission");
                (done("revoked"), format!("role {verb} {} {}", it.role, keys(&range)?))
            }
            _ => return None,
        };
        Some(self.command(tally, &line, input))
    }
}

fn keys(keys: &KeyRange) -> Option<String> {
    match keys {
        KeyRange::Key(key) => Some(text(key).to_owned()),
        KeyRange::Prefix(prefix) => Some(format!("{} --prefix", text(prefix))),
        _ => None,
    }
}

/// The input of `etcdctl txn`, in which an empty line ends each of the three lists.
fn etcdctl_txn(txn: &Txn) -> Option<String> {
    let compare = |compare: &Compare| match compare {
        Compare { keys: KeyRange::Key(key), relation: Relation::Greater, target } => {
            let Target::Version(version) = target else { return None };
            Some(format!("version(\"{}\") > \"{version}\"\n", text(key)))
        }
        _ => None,
    };
    let operation = |operation: &Op| match operation {
        Op::Put(put) => Some(format!("put {} {}\n", text(&put.key), text(put.value.as_ref()?))),
        Op::Range(range) => Some(format!("get {}\n", keys(&range.keys)?)),
        _ => None,
    };
    let list = |operations: &[Op]| operations.iter().map(operation).collect::<Option<String>>();
    let comparisons = txn.compare.iter().map(compare).collect::<Option<String>>()?;
    Some(format!("{comparisons}\n{}\n{}\n", list(&txn.success)?, list(&txn.failure)?))
}
