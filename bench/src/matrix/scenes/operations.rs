//! What operators do: monitoring, backups, restarts, undoing changes, and applying settings.

use crate::calls::BATCH;
use crate::cluster::{Layout, NODES};
use crate::matrix::call::Tally::{Follow, Matches, NumberAfter, Says};
use crate::matrix::call::{Action, Call, Command, Step};
use crate::matrix::data::*;
use crate::matrix::feature::Interface::Grpc;
use crate::matrix::feature::{Context, Scene, feature};
use crate::matrix::rpc::Rpc;
use raft_kv_etcd_api::etcdserverpb::*;
use raft_kv_etcd_api::health::HealthCheckRequest;

/// Questions about the cluster, whose cost should not depend on the store.
pub(super) fn cluster() -> Scene {
    const CALLS: usize = 60;
    let features = vec![
        feature("status", |_| vec![Rpc::Status(StatusRequest {}).into(); CALLS]),
        feature("members", |_| {
            vec![Call::Rpc(Rpc::MemberList(MemberListRequest::default())).expecting(NODES); CALLS]
        }),
        feature("alarms", |_| vec![Call::Rpc(Rpc::Alarm(Default::default())).expecting(0); CALLS]),
        feature("health-check", |_| vec![Rpc::Check(HealthCheckRequest::default()).into(); CALLS]),
        feature("health", |_| {
            vec![Call::Page { path: "/health", text: "true" }.expecting(1); CALLS]
        }),
        feature("metrics", |_| {
            vec![Call::Page { path: "/metrics", text: "# TYPE" }.expecting(1); 10]
        }),
        feature("doctor", |_| vec![ours(Says("quorum"), "raft-cli doctor", 1); 2]),
        feature("top", |_| vec![ours(Says("PREFIX"), "raft-cli top --interval 0.1", 1)]),
        feature("events", |_| vec![ours(Follow("leader in term"), "raft-cli events", 1)]),
        feature("bundle", |at| {
            vec![ours(NumberAfter(" of "), format!("raft-cli bundle {}.json", at.serial), NODES)]
        }),
        feature("upgrade-status", |_| {
            vec![ours(Matches("Node"), "raft-cli upgrade status", NODES)]
        }),
        feature("transfer", |at| {
            vec![Rpc::MoveLeader(MoveLeaderRequest { target_id: at.follower }).into()]
        }),
    ];
    let sizes = [500, 5_000];
    Scene { name: "cluster", layout: Layout::Plain, sizes, unit: "keys", setup: store, features }
}

/// Snapshots, backups, restarts and new members. Each system reads the file that it has written.
pub(super) fn files() -> Scene {
    fn save(file: &str) -> Step {
        let ours = Says("saved").of(format!("raft-cli backup {file}"));
        tools(ours, Says("saved").of(format!("etcdctl snapshot save {file}")), 1)
    }
    /// Restores the first node of a new cluster.
    fn restore(at: &Context, dir: &str) -> Step {
        let (members, peer) = (&at.members, &at.first_peer);
        let ours = format!("raft-kv restore saved --id 1 --cluster {members} --data-dir {dir}");
        let etcd = format!(
            "etcdutl snapshot restore saved --name node-0 --initial-cluster node-0={peer} \
             --initial-advertise-peer-urls {peer} --data-dir {dir}"
        );
        tools(NumberAfter("Restored").of(ours), Says("").of(etcd), at.size)
    }
    fn archive(at: &Context) -> Vec<Step> {
        vec![ours(Says("saved"), format!("raft-cli backup {}", archive_url(at)), at.size)]
    }
    fn archive_url(at: &Context) -> String {
        format!("file://{}/archive-{}", at.dir, at.serial)
    }
    fn wipe(_: &Context) -> Vec<Step> {
        vec![nodes(Action::Wipe, 0)]
    }
    let features = vec![
        // No format needs less than 32 bytes for a key and its random value.
        feature("snapshot", |at| {
            vec![Call::Rpc(Rpc::Snapshot(SnapshotRequest {})).expecting(32 * at.size)]
        }),
        feature("save", |at| vec![Step { expected: at.size, ..save("again") }]),
        feature("inspect", |at| {
            let etcd = Says("totalKey").of("etcdutl snapshot status saved --write-out json");
            vec![tools(NumberAfter("Keys:").of("raft-kv inspect saved"), etcd, at.size)]
        }),
        feature("export-to-etcd", |at| {
            let line = "raft-kv export --format etcd --from saved exported";
            vec![ours(NumberAfter("Keys:"), line, at.size)]
        }),
        feature("archive", archive),
        feature("verify-archive", |at| {
            let line = format!("raft-kv inspect {} --verify", archive_url(at));
            vec![ours(Says("is intact"), line, at.size)]
        })
        .prepare(archive),
        feature("restore-archive", |at| {
            let (url, members) = (archive_url(at), &at.members);
            let line =
                format!("raft-kv restore {url} --copy --id 1 --cluster {members} --data-dir copy");
            vec![ours(NumberAfter("Restored"), line, at.size)]
        })
        .prepare(archive),
        feature("restart", |_| vec![nodes(Action::Serve, 1)])
            .prepare(|_| vec![nodes(Action::Kill, 0)])
            .verify(has_all)
            .via(&[Grpc]),
        feature("new-member", |at| {
            let add =
                MemberAddRequest { peer_ur_ls: vec![at.spare_peer.clone()], is_learner: true };
            vec![Rpc::MemberAdd(add).into(), nodes(Action::Join, 1)]
        })
        .via(&[Grpc]),
        feature("restore", |at| vec![restore(at, "node-1")])
            .prepare(wipe)
            .verify(|at| vec![nodes(Action::Serve, 1), count(at.size)]),
        feature("restore-and-serve", |at| vec![restore(at, "node-1"), nodes(Action::Serve, 1)])
            .prepare(wipe)
            .verify(has_all),
        feature("first-start", |_| vec![nodes(Action::Serve, 0)]).prepare(wipe).via(&[Grpc]),
    ];
    let setup = |at: &Context| [store(at), vec![save("saved")]].concat();
    let sizes = [6_000, 60_000];
    Scene { name: "files", layout: Layout::Single, sizes, unit: "keys", setup, features }
}

/// A restore into running nodes, which requires TLS.
pub(super) fn recovery() -> Scene {
    let restore = feature("restore", |at| {
        let line = format!("raft-cli restore saved --cluster {}", at.members);
        vec![ours(Says(""), line, at.size), nodes(Action::Serve, 1)]
    })
    .prepare(|_| {
        let save = ours(Says("saved"), "raft-cli backup saved", 1);
        vec![save, nodes(Action::Wipe, 0), nodes(Action::StartEmpty, 0)]
    });
    let (sizes, features) = ([2_000, 20_000], vec![restore.verify(has_all)]);
    Scene { name: "recovery", layout: Layout::Tls, sizes, unit: "keys", setup: store, features }
}

/// Looking at a delete of all keys, and taking it back.
pub(super) fn history() -> Scene {
    /// The revision of the delete.
    fn deleted(at: &Context) -> usize {
        2 + at.size / BATCH
    }
    fn listed(arguments: &str, keys: usize) -> Vec<Step> {
        vec![ours(Matches(MARK), format!("raft-cli {arguments}"), keys)]
    }
    fn delete_again(at: &Context) -> Vec<Step> {
        [store(at), vec![delete(all(), false, at.size)]].concat()
    }
    let features = vec![
        feature("of-key", |_| {
            vec![listed(&format!("history {}{MARK}00000000", folder(0)), 2); 4].concat()
        }),
        feature("of-prefix", |at| listed(&format!("history {ITEMS} --prefix"), 2 * at.size)),
        feature("summary", |at| {
            vec![ours(NumberAfter("Deleted"), "raft-cli history --deletes", at.size)]
        }),
        feature("diff", |at| {
            listed(&format!("diff {ITEMS} --prefix --revision {}", deleted(at) - 1), at.size)
        }),
        feature("undo-preview", |at| listed(&format!("undo {} --dry-run", deleted(at)), at.size)),
        feature("undo", |at| {
            vec![ours(Says("OK"), format!("raft-cli undo {} --yes", deleted(at)), at.size)]
        })
        .verify(has_all),
        feature("revert", |at| {
            let line =
                format!("raft-cli revert {ITEMS} --prefix -y --revision {}", at.revision - 1);
            vec![ours(Says("OK"), line, at.size)]
        })
        .prepare(delete_again)
        .verify(has_all),
        feature("purge-key", |_| {
            vec![ours(Says("OK"), format!("raft-cli purge {}{MARK}00000000 --yes", folder(0)), 1)]
        }),
        feature("purge", |at| vec![ours(Says("OK"), "raft-cli purge --all --yes", at.size)]),
    ];
    let (sizes, setup) = ([2_000, 20_000], delete_again);
    Scene { name: "history", layout: Layout::Single, sizes, unit: "keys", setup, features }
}

/// Keys as the settings of a service.
pub(super) fn settings() -> Scene {
    fn with_input(command: Command, input: String, expected: usize) -> Step {
        let ours = Command { input: input.into(), ..command };
        Call::Tool { ours, etcd: None }.expecting(expected)
    }
    fn apply(at: &Context, prefix: &str) -> Vec<Step> {
        let settings = (0..at.size).map(|i| (format!("name{i}"), format!("{MARK}{i}").into()));
        let json = serde_json::Value::Object(settings.collect()).to_string();
        let command = NumberAfter("created").of(format!("raft-cli apply {prefix} - --yes"));
        vec![with_input(command, json, at.size)]
    }
    let features = vec![
        feature("export", |at| vec![ours(Matches(MARK), "raft-cli export app/", at.size); 2]),
        feature("exec", |at| vec![ours(Matches(MARK), "raft-cli exec app/ -- env", at.size); 2]),
        feature("render", |at| {
            let line = "raft-cli render app/ /dev/stdin:rendered --once -- cat rendered";
            let template = "{% for name, value in keys.items() %}{{ value }}\n{% endfor %}";
            vec![with_input(Matches(MARK).of(line), template.to_owned(), at.size)]
        }),
        feature("apply", |at| apply(at, "new/")),
    ];
    let (sizes, setup) = ([200, 2_000], |at: &Context| apply(at, "app/"));
    Scene { name: "settings", layout: Layout::Single, sizes, unit: "keys", setup, features }
}

fn store(at: &Context) -> Vec<Step> {
    fill(at.size, VALUE_BYTES)
}

fn has_all(at: &Context) -> Vec<Step> {
    vec![count(at.size)]
}

fn nodes(action: Action, expected: usize) -> Step {
    Call::Nodes(action).expecting(expected)
}
