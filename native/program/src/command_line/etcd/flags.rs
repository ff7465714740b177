//! What happens to each flag of etcd 3.5 and 3.6. The parser and `--help` both come from this
//! table.
//!
//! A flag that restricts access or concerns durability must never be [`Ignored`], unless what it
//! asks for is always on.

use Treatment::{Applied, Ignored, Refused};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Treatment {
    Applied,
    /// The node logs a notice.
    Ignored,
    /// The node does not start, unless the value turns the feature off.
    Refused,
}

/// Flags that are treated alike.
#[derive(Debug)]
pub(super) struct Row {
    /// Their names, without `experimental-`. One that takes a value ends in `=`.
    flags: &'static str,
    pub(super) treatment: Treatment,
    /// How they differ from etcd's, why they are ignored, or what to do instead.
    pub(super) note: &'static str,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Flag {
    pub(super) name: &'static str,
    pub(super) takes_value: bool,
    pub(super) row: &'static Row,
}

impl Row {
    pub(super) fn flags(&'static self) -> impl Iterator<Item = Flag> {
        self.flags.split(' ').map(move |text| Flag {
            name: text.trim_end_matches('='),
            takes_value: text.ends_with('='),
            row: self,
        })
    }
}

/// Finds a flag by its name in any version. etcd 3.6 dropped the prefix `experimental-`.
pub(super) fn find(name: &str) -> Option<Flag> {
    let name = name.strip_prefix("experimental-").unwrap_or(name);
    TABLE.iter().flat_map(Row::flags).find(|flag| flag.name == name)
}

pub(super) static TABLE: &[Row] = &[
    Row {
        flags: "config-file=",
        treatment: Applied,
        note: "As in etcd, the file replaces all flags and variables",
    },
    Row {
        flags: "name= data-dir= heartbeat-interval= election-timeout= max-txn-ops= \
                max-request-bytes= max-concurrent-streams= enable-grpc-gateway \
                grpc-keepalive-interval= grpc-keepalive-timeout=",
        treatment: Applied,
        note: "As in etcd",
    },
    Row {
        flags: "listen-client-urls= listen-client-http-urls= listen-peer-urls= \
                listen-metrics-urls= advertise-client-urls=",
        treatment: Applied,
        note: "As in etcd, but only a sole member can have a Unix socket for peers",
    },
    Row {
        flags: "initial-cluster= initial-advertise-peer-urls= initial-cluster-state= \
                initial-cluster-token=",
        treatment: Applied,
        note: "Each member has one peer URL. A data directory refuses another token or --name",
    },
    Row {
        flags: "force-new-cluster",
        treatment: Applied,
        note: "Only at the first start that has it. The cluster ID and the revision change",
    },
    Row {
        flags: "wal-dir=",
        treatment: Applied,
        note: "The log is in a folder there, to which member/wal-dir links",
    },
    Row {
        flags: "quota-backend-bytes=",
        treatment: Applied,
        note: "Counts keys and values, but no history. The nodes' capacity applies as well",
    },
    Row {
        flags: "auto-compaction-mode= auto-compaction-retention=",
        treatment: Applied,
        note: "Mode revision compacts continually, but keeps the last 10 seconds",
    },
    Row { flags: "watch-progress-notify-interval=", treatment: Applied, note: "The default is 5s" },
    Row {
        flags: "corrupt-check-time=",
        treatment: Applied,
        note: "The time between comparisons of the members' states. The default, and 0, mean 5m",
    },
    Row {
        flags: "cert-file= key-file= trusted-ca-file= client-crl-file= \
                client-cert-allowed-cn= client-cert-allowed-hostname= client-cert-auth",
        treatment: Applied,
        note: "As in etcd, but the system's CAs are never used",
    },
    Row {
        flags: "peer-cert-file= peer-key-file= peer-client-cert-file= peer-client-key-file= \
                peer-trusted-ca-file= peer-crl-file= peer-cert-allowed-cn= \
                peer-cert-allowed-hostname= peer-client-cert-auth",
        treatment: Applied,
        note: "Peers with TLS always need a CA and a certificate",
    },
    Row {
        flags: "auto-tls peer-auto-tls",
        treatment: Applied,
        note: "It encrypts, but authenticates nobody. The files are in the folder fixtures",
    },
    Row {
        flags: "peer-skip-client-san-verification",
        treatment: Applied,
        note: "Without it, a peer's certificate must be valid for the host of its peer URL",
    },
    Row {
        flags: "cipher-suites= tls-min-version= tls-max-version=",
        treatment: Applied,
        note: "Only suites with ECDHE and either AES-GCM or ChaCha20 are ever offered",
    },
    Row {
        flags: "host-whitelist=",
        treatment: Applied,
        note: "Even with *, a request that could be a browser's must name the node",
    },
    Row {
        flags: "cors=",
        treatment: Applied,
        note: "Stricter than any value: only the cluster's own pages may make requests",
    },
    Row {
        flags: "auth-token= auth-token-ttl=",
        treatment: Applied,
        note: "Tokens are raft-kv's own, with the given lifetime. jwt without priv-key is refused",
    },
    Row {
        flags: "bcrypt-cost=",
        treatment: Applied,
        note: "New passwords are hashed with bcrypt, so that etcd can verify them",
    },
    Row {
        flags: "log-level= log-format= warning-unary-request-duration=",
        treatment: Applied,
        note: "The messages are raft-kv's own, in etcd's fields level, ts, caller and msg",
    },
    Row {
        flags: "undo-retention=",
        treatment: Applied,
        note: "Only in raft-kv: how long compacted changes stay on disk. The default is 24h",
    },
    Row {
        flags: "undo-size=",
        treatment: Applied,
        note: "Only in raft-kv: how much disk space they may take. The default is the quota if one \
               is set. They always leave a fifth of the disk free",
    },
    Row {
        flags: "cache-size=",
        treatment: Applied,
        note: "Only in raft-kv: the memory for caching values. The default grows with the memory",
    },
    Row {
        flags: "etcd-version=",
        treatment: Applied,
        note: "Only in raft-kv: the version that the node reports",
    },
    Row {
        flags: "archive=",
        treatment: Applied,
        note: "Only in raft-kv: the archive's URL. Empty members then wait for a restore or init",
    },
    Row {
        flags: "pre-vote strict-reconfig-check socket-reuse-address",
        treatment: Ignored,
        note: "This is always on",
    },
    Row {
        flags: "compact-hash-check-time= initial-corrupt-check compact-hash-check-enabled",
        treatment: Ignored,
        note: "Checksums are always verified at startup, and states are always compared",
    },
    Row {
        flags: "enable-lease-checkpoint enable-lease-checkpoint-persist",
        treatment: Ignored,
        note: "The time of leases is always replicated",
    },
    Row {
        flags: "feature-gates=",
        treatment: Ignored,
        note: "Integrity checks and lease checkpoints are always on, and other gates do not apply",
    },
    Row {
        flags: "snapshot-count= snapshot-catchup-entries= max-snapshots= max-wals=",
        treatment: Ignored,
        note: "The node sizes its log and its snapshots by itself",
    },
    Row {
        flags: "backend-bbolt-freelist-type= backend-batch-interval= backend-batch-limit= \
                bootstrap-defrag-threshold-megabytes= compaction-batch-limit= \
                compaction-sleep-interval= memory-mlock txn-mode-write-with-shared-buffer \
                stop-grpc-service-on-defrag",
        treatment: Ignored,
        note: "There is no bbolt database to tune",
    },
    Row {
        flags: "grpc-keepalive-min-time=",
        treatment: Ignored,
        note: "No client is disconnected for the rate of its keepalive pings",
    },
    Row {
        flags: "raft-read-timeout= raft-write-timeout= socket-reuse-port set-member-localaddr",
        treatment: Ignored,
        note: "Connections have fixed options and keepalives",
    },
    Row {
        flags: "initial-election-tick-advance",
        treatment: Ignored,
        note: "A starting node chooses its own first timeout",
    },
    Row {
        flags: "max-learners=",
        treatment: Ignored,
        note: "The only limit is that of 16 members",
    },
    Row { flags: "downgrade-check-time=", treatment: Ignored, note: "There is no Downgrade call" },
    Row {
        flags: "client-cert-file= client-key-file=",
        treatment: Ignored,
        note: "A node never connects to a client port",
    },
    Row {
        flags: "logger= log-outputs= log-output= log-package-levels= log-rotation-config-json= \
                warning-apply-duration= enable-log-rotation debug",
        treatment: Ignored,
        note: "Diagnostics always go to standard error, at --log-level",
    },
    Row {
        flags: "test.coverprofile= test.outputdir=",
        treatment: Ignored,
        note: "These are for Go",
    },
    Row { flags: "metrics=", treatment: Ignored, note: "All metrics are always exported" },
    Row {
        flags: "distributed-tracing-address= distributed-tracing-service-name= \
                distributed-tracing-instance-id= distributed-tracing-sampling-rate= \
                enable-distributed-tracing enable-pprof",
        treatment: Ignored,
        note: "There is no tracing or profiling endpoint",
    },
    Row {
        flags: "self-signed-cert-validity= v2-deprecation= proxy-failure-wait= \
                proxy-refresh-interval= proxy-dial-timeout= proxy-write-timeout= \
                proxy-read-timeout= discovery-fallback= discovery-proxy= discovery-srv-name= \
                discovery-dial-timeout= discovery-request-timeout= discovery-keepalive-time= \
                discovery-keepalive-timeout= discovery-cert= discovery-key= discovery-cacert= \
                discovery-user= discovery-password= discovery-insecure-transport \
                discovery-insecure-skip-tls-verify",
        treatment: Ignored,
        note: "It belongs to a feature that raft-kv lacks",
    },
    Row {
        flags: "enable-v2v3= enable-v2",
        treatment: Ignored,
        note: "There is no v2 API, so all clients must use v3",
    },
    Row {
        flags: "cluster-active-size cluster-remove-delay cluster-sync-interval config force \
                max-result-buffer max-retry-attempts peer-heartbeat-interval \
                peer-election-timeout retry-interval snapshot v vv",
        treatment: Ignored,
        note: "etcd ignores it too",
    },
    Row { flags: "unsafe-no-fsync", treatment: Ignored, note: "Every write is synced" },
    Row {
        flags: "discovery= discovery-srv= discovery-token= discovery-endpoints=",
        treatment: Refused,
        note: "List the members in --initial-cluster instead",
    },
    Row {
        flags: "proxy=",
        treatment: Refused,
        note: "Move all clients to the v3 API, and remove the flag",
    },
];
