//! Sample values of every wire type, with at least one for each enum variant.

use raft_kv_consensus::{
    AppendResult, Body, Change, Configuration, DiskHealth, Entry, Event, Goal, Member, Message,
    NotReady, Payload, Profile, RoleName, SnapshotMeta, StepDownReason, VoteRejection,
};
use raft_kv_protocol::announcement::{
    self, Announcement, ForeignNode, Intent, LastWrite, Succession,
};
use raft_kv_protocol::api::{
    self, Access, AuthChange, AuthInfo, AuthQuery, Author, BackupRecord, Backups, Bump, Caller,
    ChangePage, ChangeQuery, Command, Compare, Condition, Delete, Item, KeyChange, KeyHistory,
    KeyRange, LeaseBatch, LeaseInfo, LeaseList, LeasePage, LeaseUsage, Lineage, ListedLease,
    LogPage, Moment, Op, OpResult, Outcome, OwnedLeases, OwnerFilter, OwnerUsage, Permission,
    Point, PrefixUsage, Put, Range, RangeResult, Read, Receipt, Relation, Renewed, ReplicaCount,
    RevisionBounds, Secret, Segment, Session, Settings, SortBy, Stamp, StampedChange, StoreHash,
    Target, Txn, TxnOutcome, TxnResult, Usage, Watch, WatchEvent, WatchRequest, WatchResponse,
    Write,
};
use raft_kv_protocol::error::{AlarmKind, AuthError, ConfChangeError, Error, Limit};
use raft_kv_protocol::id::{
    ClientId, ClusterId, EntryId, Incarnation, Index, LeaseId, NodeId, Revision, Round, Sequence,
    StartId, StreamId, Term, Ticket,
};
use raft_kv_protocol::request::{
    Applied, Changed, Consistency, EntryContent, EntrySummary, FollowerProgress, FollowerStatus,
    LogExcerpt, Reply, Request, Resources, Response, Stall, StateCheckResult, StateCheckStatus,
    Status, StoreStatus, TxnLimits, ValueStatus, Wait, Waits,
};
use raft_kv_protocol::telemetry::bundle::{
    CertificateStatus, Diagnostics, NodeSettings, PeerStatus,
};
use raft_kv_protocol::telemetry::mass_delete::MassDelete;
use raft_kv_protocol::telemetry::node_history::{
    Alarm, Cursor, Latency, NodeEvent, NodeHistory, Recent, Record, Sample,
};
use raft_kv_protocol::telemetry::{
    ClientLoad, ClientUsage, Load, MessageKind, PrefixLoad, SentMessage, StatusReport,
};
use raft_kv_protocol::time::{ClusterTime, Instant, UnixTime};
use raft_kv_protocol::wire::{
    Credentials, Frame, Hello, PeerId, RestoreOrder, RestorePlan, RestoreRefusal, RestoreStep,
    VERSION, Welcome,
};
use raft_kv_replica::link::{Lane, Packet, Part, PeerFrame, Prefix};
use raft_kv_replica::storage::DiskCapacity;
use raft_kv_replica::{
    ClockMessage, Leadership, PeerBody, QuotaMessage, SpeedMessage, StateCheckId,
    StateCheckMessage, Testimony,
};
use raft_kv_store::fair::Flow;

const ALARM: api::Alarm = api::Alarm { kind: AlarmKind::NoSpace, node: NodeId(2) };

const LAST_WRITE: LastWrite = LastWrite { revision: Revision(701), time: POINT.time };

const LEASE: LeaseId = LeaseId(0x1ea5e);

/// Returns every sample frame of a client with its name, which labels it in the golden files.
pub(crate) fn frames() -> Vec<(String, Frame)> {
    let mut frames = vec![("hello of a client".to_owned(), hello(None)), peer_hello(), welcome()];
    for error in errors() {
        frames.push((format!("goodbye {error:?}"), Frame::Goodbye(error)));
    }
    for (name, request) in requests() {
        frames.push((format!("request {name}"), Frame::Request { id: 7, request }));
    }
    for (name, response) in responses() {
        frames.push((format!("response {name}"), Frame::Response { id: 7, response }));
    }
    frames.push(("observe".to_owned(), Frame::Observe));
    frames.push(("backup".to_owned(), Frame::Backup));
    let (point, lineage, data) = (POINT, LINEAGE, vec![0, 255].into());
    let chunk = Frame::BackupChunk { point, lineage, remaining_bytes: 300, data };
    frames.push(("backup chunk".to_owned(), chunk));
    frames.push(("status report".to_owned(), Frame::StatusReport(Box::new(status_report()))));
    for (name, request) in watch_requests() {
        frames.push((format!("watch {name}"), Frame::Watch(request)));
    }
    for (name, event) in watch_events() {
        let response = WatchResponse { revision: Revision(701), event };
        frames.push((format!("watched {name}"), Frame::Watched(response)));
    }
    let history = node_history();
    frames.push(("get history".to_owned(), Frame::GetHistory { since: Some(history.cursor) }));
    frames.push(("history".to_owned(), Frame::History(Box::new(history))));
    frames.push(("get diagnostics".to_owned(), Frame::GetDiagnostics));
    frames.push(("diagnostics".to_owned(), Frame::Diagnostics(Box::new(diagnostics()))));
    frames.push(("get clients".to_owned(), Frame::GetClients));
    let client = ClientUsage {
        user: Some("ann".to_owned()),
        needs_login: false,
        address: "10.0.0.9".to_owned(),
        requests: 1,
        received_bytes: 2,
        sent_bytes: 3,
        work: 4,
        refusals: 5,
        memory_bytes: 6,
        watches: 7,
    };
    frames.push(("clients".to_owned(), Frame::Clients(Ok(vec![client.clone()]))));
    let prefix =
        PrefixLoad { prefix: "n/".into(), reads: 1, writes: 2, read_bytes: 3, written_bytes: 4 };
    let load = Load {
        clients: vec![ClientLoad { usage: client, is_console: true, reads: 8, writes: 9 }],
        prefixes: vec![prefix],
        duration_ms: Some(5_000),
    };
    frames.push(("console".to_owned(), Frame::Console));
    frames.push(("get load".to_owned(), Frame::GetLoad));
    frames.push(("load".to_owned(), Frame::Load(Ok(load))));
    frames.extend(recover_frames());
    frames.push(("get metrics".to_owned(), Frame::GetMetrics));
    frames.push(("metrics".to_owned(), Frame::Metrics("raft_kv_ready 1\n".to_owned())));
    frames.push(("relay".to_owned(), Frame::Relay { to: NodeId(2) }));
    frames.push(("relayed".to_owned(), Frame::Relayed(Err("timed out".to_owned()))));
    frames.push(("permit bootstrap".to_owned(), Frame::PermitBootstrap));
    frames.push(("bootstrap permitted".to_owned(), Frame::BootstrapPermitted(Ok(()))));
    let upload = RestoreStep::Upload { offset: 512, data: "piece".into() };
    frames.push(("restore upload".to_owned(), Frame::Restore(upload)));
    frames.push(("restore accepted".to_owned(), Frame::RestoreAccepted(Ok(()))));
    frames.push(("permit empty bootstrap".to_owned(), Frame::PermitEmptyBootstrap));
    frames.extend(recovery_frames());
    frames.extend(auth_frames());
    frames.extend(reports_of_version_8());
    frames.extend(reports_of_version_9());
    frames
}

/// Returns every sample frame that has a binary encoding: those of [`frames`], and the packets.
pub(crate) fn binary_frames() -> Vec<(String, PeerFrame)> {
    let mut frames = Vec::from_iter(frames().into_iter().map(|(name, frame)| (name, frame.into())));
    let first_request = frames.iter().position(|(name, _)| name.starts_with("request "));
    let later = frames.split_off(first_request.expect("there are requests"));
    let packet = |parts| {
        PeerFrame::Packet(Packet {
            position: 300,
            acknowledged: 20,
            wants_acknowledgement: true,
            parts,
        })
    };
    for (name, body) in peer_bodies() {
        frames.push((format!("peer {name}"), packet(vec![Part::Message(body)])));
    }
    let piece = Part::Piece { lane: Lane::Bulk, remaining_bytes: 5, data: "abc".into() };
    frames.push(("peer piece".to_owned(), packet(vec![Part::Cancel(Lane::Clients), piece])));
    let start = Part::Start { process_checksum: 9, received: Prefix { bytes: 3, checksum: 7 } };
    frames.push(("peer start".to_owned(), packet(vec![start])));
    let trial = vec![Part::Trial { bytes: 4096 }, Part::Padding("abc".into()), Part::TrialWon];
    frames.push(("peer trial".to_owned(), packet(trial)));
    frames.push(("peer nothing".to_owned(), packet(Vec::new())));
    frames.extend(later);
    frames
}

fn recovery_frames() -> Vec<(String, Frame)> {
    let addresses = |host: &str| vec![format!("{host}:8001")];
    let plan = RestorePlan {
        needed_bytes: 1 << 30,
        cluster: ClusterId(7),
        members: vec![Member::new(NodeId(1), "db1:8001")],
        bump: Bump::ToClock(Revision(9)),
        intent: Intent::Replacement,
        source: ClusterId(6),
        source_members: addresses("db2"),
        abandoned: addresses("db3"),
    };
    let copy = RestorePlan { bump: Bump::By(9), intent: Intent::Copy, ..plan.clone() };
    let order = RestoreOrder { checksum: "sum".into(), plan: copy };
    let succession = Succession {
        intent: Intent::Replacement,
        source: Incarnation(3),
        source_cluster: ClusterId(6),
        source_addresses: addresses("db2"),
    };
    let announcement = Announcement {
        cluster: ClusterId(7),
        incarnation: Incarnation(4),
        node: NodeId(1),
        address: "db1:8001".to_owned(),
        has_data: true,
        has_quarantined_data: false,
        has_leader: true,
        members: addresses("db1"),
        succession: Some(succession),
        last_write: LAST_WRITE,
    };
    let refused = |refusal| Frame::RestoreAccepted(Err(refusal));
    let survivors = vec![(NodeId(4), "db4:8001".to_owned())];
    let frames = [
        ("restore check", Frame::Restore(RestoreStep::Check(plan.into()))),
        ("restore prepare", Frame::Restore(RestoreStep::Prepare(order.into()))),
        ("restore commit", Frame::Restore(RestoreStep::Commit(ClusterId(7)))),
        ("restore not yet", refused(RestoreRefusal::NotYet("silent".to_owned()))),
        ("restore has data", refused(RestoreRefusal::HasData(survivors))),
        ("restore impossible", refused(RestoreRefusal::Impossible("left out".to_owned()))),
        ("announce", Frame::Announce(announcement.into())),
    ];
    frames.map(|(name, frame)| (name.to_owned(), frame)).into()
}

/// Returns reports with what version 8 has added.
pub(crate) fn reports_of_version_8() -> Vec<(String, Frame)> {
    let status = Status {
        not_ready: vec![NotReady::Unconfirmed, NotReady::LostWrites],
        alarms: vec![ALARM, api::Alarm { kind: AlarmKind::LostWrites, node: NodeId(3) }],
        ..status()
    };
    let events = [Event::Confirmed, Event::HoldsLostWrites { leader: NodeId(2), commit: Index(9) }];
    let mut report = StatusReport { status: status.clone(), ..status_report() };
    report.events.extend(events.clone());
    let mut history = node_history();
    let first = history.events[0].clone();
    history.events.extend(events.map(|it| Record { event: NodeEvent::Raft(it), ..first.clone() }));
    let relations = [
        announcement::Relation::Source,
        announcement::Relation::Copy,
        announcement::Relation::Replacement,
        announcement::Relation::RivalReplacement,
        announcement::Relation::Other,
    ];
    let foreign_nodes = relations.map(|relation| ForeignNode {
        node: NodeId(4),
        address: "db4:8001".to_owned(),
        cluster: ClusterId(6),
        has_leader: false,
        relation,
        last_write: LAST_WRITE,
    });
    let diagnostics = Diagnostics { foreign_nodes: foreign_nodes.into(), ..diagnostics() };
    let response = Ok(Reply::Status(status.into()));
    let frames = [
        ("response status", Frame::Response { id: 7, response }),
        ("status report", Frame::StatusReport(report.into())),
        ("history", Frame::History(history.into())),
        ("diagnostics", Frame::Diagnostics(diagnostics.into())),
    ];
    frames.map(|(name, frame)| (format!("{name} of version 8"), frame)).into()
}

/// The reports with what only version 9 can express, named after those without it.
pub(crate) fn reports_of_version_9() -> Vec<(String, Frame)> {
    let undo = raft_kv_protocol::request::UndoStatus {
        retention_seconds: 86_400,
        reach_seconds: 3_000,
        is_cut_short: true,
        is_backfilling: false,
        spare_bytes: Some(4_096),
    };
    let status = Status { undo: Some(undo), ..status() };
    let report = StatusReport { status: status.clone(), ..status_report() };
    let frames = [
        ("response status", Frame::Response { id: 7, response: Ok(Reply::Status(status.into())) }),
        ("status report", Frame::StatusReport(report.into())),
    ];
    frames.map(|(name, frame)| (format!("{name} of version 9"), frame)).into()
}

fn auth_frames() -> Vec<(String, Frame)> {
    let (user, role, secret) = (|| "ann".into(), || "reader".into(), || Secret::new("secret"));
    let keys = KeyRange::Prefix("n".into());
    let permission = Permission { access: Access::ReadWrite, keys: keys.clone() };
    let changes = [
        AuthChange::Enable { token_key: secret() },
        AuthChange::Disable,
        AuthChange::AddUser { user: user(), password_hash: Some(secret()) },
        AuthChange::DeleteUser { user: user() },
        AuthChange::SetPassword { user: user(), password_hash: None },
        AuthChange::GrantRole { user: user(), role: role() },
        AuthChange::RevokeRole { user: user(), role: role() },
        AuthChange::AddRole { role: role() },
        AuthChange::DeleteRole { role: role() },
        AuthChange::GrantPermission { role: role(), permission: permission.clone() },
        AuthChange::RevokePermission { role: role(), keys },
        AuthChange::SupplyTokenKey { token_key: Secret::new("key") },
    ];
    let changes = changes.map(|change| {
        let write = Write::Auth(change);
        Frame::Request {
            id: 7,
            request: Request::Write { session: None, write, count_replicas: false },
        }
    });
    let queries = [
        AuthQuery::Status,
        AuthQuery::Users,
        AuthQuery::User(user()),
        AuthQuery::Roles,
        AuthQuery::Role(role()),
    ];
    let queries = queries.map(|query| {
        let (read, consistency) = (Read::Auth(query), Consistency::Linearizable);
        Frame::Request { id: 7, request: Request::Read { read, consistency } }
    });
    let answers = [
        AuthInfo::Status { enabled: true, revision: 9, bcrypt_cost: Some(10) },
        AuthInfo::Names(vec![user()]),
        AuthInfo::Permissions(vec![permission]),
    ];
    let answers = answers.map(|info| Frame::Response { id: 7, response: Ok(Reply::Auth(info)) });
    let event = WatchEvent::Ended { id: 3, error: AuthError::InvalidToken.into() };
    let others = [
        Frame::LogIn(Credentials::Password { user: user(), password: secret() }),
        Frame::LogIn(Credentials::Token(secret())),
        Frame::LoggedIn(Ok(secret())),
        Frame::LoggedIn(Err(AuthError::LoginFailed.into())),
        Frame::Watched(WatchResponse { revision: Revision(701), event }),
    ];
    let frames = changes.into_iter().chain(queries).chain(answers).chain(others);
    (1..).zip(frames).map(|(number, frame)| (format!("auth {number}"), frame)).collect()
}

fn hello(peer: Option<PeerId>) -> Frame {
    let cluster = peer.as_ref().map(|_| ClusterId(0x0123_4567_89ab_cdef));
    Frame::Hello(Hello { version: VERSION, cluster, peer })
}

fn peer_hello() -> (String, Frame) {
    let peer = PeerId {
        node: NodeId(1),
        to: NodeId(2),
        incarnation: Incarnation(0xa1b2_c3d4),
        start: StartId::new(7, 0x1234),
        address: "h1:8000".to_owned(),
        requires_tls: true,
        cluster_version_max: 1,
        capacity_bytes: Some(8192),
    };
    ("hello of a peer".to_owned(), hello(Some(peer)))
}

fn welcome() -> (String, Frame) {
    let welcome = Welcome {
        version: VERSION,
        cluster: ClusterId(0x0123_4567_89ab_cdef),
        node: NodeId(2),
        incarnation: Incarnation(0xa1b2_c3d4),
        term: Term(5),
        leader: Some(NodeId(1)),
        commit_index: Index(1000),
    };
    ("welcome".to_owned(), Frame::Welcome(welcome))
}

/// Returns a sample of every error.
pub(crate) fn errors() -> Vec<Error> {
    let mut errors = vec![
        Error::NotFound,
        Error::ConditionFailed { revision: Some(Revision(9)) },
        Error::ConditionFailed { revision: None },
        Error::NoQuorum,
        Error::NotLeader { hint: Some(NodeId(3)) },
        Error::NotLeader { hint: None },
        Error::OutcomeUnknown,
        Error::SessionExpired,
        Error::SequencePassed,
        Error::TooLarge { limit: 4096, actual: 5000 },
        Error::Overloaded { retry_after_ms: 50 },
        Error::DiskFull,
        Error::Denied { reason: "read only".to_owned() },
        Error::Invalid { reason: "the key is empty".to_owned() },
        Error::ClusterMismatch { have: ClusterId(1), want: ClusterId(2) },
        Error::VersionMismatch { have: 1, want: 2 },
        Error::NodeTaken { node: NodeId(3) },
        Error::OlderCopy { node: NodeId(3) },
        Error::Incomplete,
        Error::Compacted { compact_revision: Revision(500) },
        Error::FutureRevision { revision: Revision(701) },
        Error::LeaseNotFound,
        Error::LeaseExists,
        Error::DuplicateKey,
        Error::TooManyOperations,
        Error::ResultOmitted { revision: Revision(9), succeeded: true },
        Error::Auth { reason: AuthError::PermissionDenied },
        Error::Held,
        Error::CorruptValue,
        Error::LostChange { revision: Revision(7) },
        Error::QuotaExceeded { quota: 8192, limit: Limit::Quota },
        Error::Alarm { kind: AlarmKind::Corrupt },
    ];
    errors.extend(conf_change_errors().into_iter().map(|reason| Error::Refused { reason }));
    errors
}

/// Returns every reason for rejecting a membership change or a leadership transfer.
fn conf_change_errors() -> Vec<ConfChangeError> {
    let node = NodeId(3);
    vec![
        ConfChangeError::InProgress,
        ConfChangeError::TermNotCommitted,
        ConfChangeError::AlreadyAMember(node),
        ConfChangeError::AddressTaken { by: node },
        ConfChangeError::NotAMember(node),
        ConfChangeError::AlreadyAVoter(node),
        ConfChangeError::NotAVoter(node),
        ConfChangeError::Silent(node),
        ConfChangeError::Lagging { node, entries: 5000 },
        ConfChangeError::LosesQuorum { voters: 4, up: 2 },
        ConfChangeError::LastVoter,
        ConfChangeError::Full,
        ConfChangeError::NoOtherVoter,
        ConfChangeError::AlreadyLeader(node),
        ConfChangeError::TransferInProgress,
        ConfChangeError::TransferTimedOut(node),
        ConfChangeError::TooOld { node, supported: 1, required: 2 },
        ConfChangeError::NotUpgraded { node, supported: 1, required: 2 },
    ]
}

fn peer_bodies() -> Vec<(String, PeerBody)> {
    let raft = |(name, body): (&str, Body)| {
        let message = Message {
            term: Term(5),
            cluster_incarnation: Incarnation(1),
            recipient: Incarnation(2),
            body,
        };
        (name.to_owned(), PeerBody::Raft(message))
    };
    let mut bodies: Vec<(String, PeerBody)> = messages().into_iter().map(raft).collect();
    let request = write(set(Condition::Any), None);
    let forward = PeerBody::Forward {
        flow: Flow { tenant: 5, connection: 6 },
        ticket: Ticket(12),
        term: Term(3),
        caller: Caller::Anonymous,
        request: Box::new(request),
    };
    bodies.push(("forward".to_owned(), forward));
    let forwarded = PeerBody::Forwarded { ticket: Ticket(12), response: Err(Error::NoQuorum) };
    bodies.push(("forwarded".to_owned(), forwarded));
    let (revision, conflict) = (Revision(701), Some(Revision(700)));
    let txn = TxnOutcome { revision, changed: true, path: u128::MAX - 1, replaced: 2, conflict };
    for (name, outcome, replicas) in [
        ("txn", Outcome::Txn(txn), Some(ReplicaCount { durable: 2, voters: 3 })),
        ("grant", Outcome::Lease { revision, id: LEASE, ttl: 60 }, None),
        ("revoke", Outcome::Done { revision }, None),
    ] {
        let response = Ok(Applied { index: Index(901), outcome, replicas });
        bodies.push((
            format!("forwarded {name}"),
            PeerBody::Forwarded { ticket: Ticket(12), response },
        ));
    }
    let tickets = vec![Ticket(7), Ticket(9)];
    bodies.push(("inquire".to_owned(), PeerBody::Inquire { tickets }));
    bodies.push(("withdraw".to_owned(), PeerBody::Withdraw { ticket: Ticket(12) }));
    bodies.push(("subscribe".to_owned(), PeerBody::Subscribe));
    bodies.push(("request tick".to_owned(), PeerBody::RequestTick));
    let speed = SpeedMessage::Answer {
        applied: Index(901),
        read_time: std::time::Duration::from_micros(250),
        checkpoint_time: std::time::Duration::from_secs(2),
    };
    bodies.push(("speed question".to_owned(), PeerBody::Speed(SpeedMessage::Question)));
    bodies.push(("speed answer".to_owned(), PeerBody::Speed(speed)));
    bodies.push(("clock question".to_owned(), PeerBody::Clock(ClockMessage::Question(7))));
    bodies.push((
        "clock answer".to_owned(),
        PeerBody::Clock(ClockMessage::Answer(7, UnixTime(1 << 50))),
    ));
    let backfill = |json| PeerBody::Backfill(serde_json::from_str(json).expect("it is valid"));
    let request = r#"{"Request":{"after":1,"end":{"revision":9,"sub":0},"purge":4}}"#;
    let page = r#"{"Page":{"start":{"position":{"revision":8,"sub":2},"time":5,"made_at":6},
        "end":{"revision":9,"sub":0},"purge":4,"records":[1,2],"checksum":3}}"#;
    bodies.push(("backfill request".to_owned(), backfill(request)));
    bodies.push(("backfill page".to_owned(), backfill(page)));
    bodies.push(("profile".to_owned(), PeerBody::Profile(profile())));
    let space =
        QuotaMessage::Disk(DiskCapacity { size: 8192, available: 4096, is_exhausted: false });
    bodies.push(("disk space".to_owned(), PeerBody::Quota(space)));
    bodies.push(("memory report".to_owned(), PeerBody::Quota(QuotaMessage::Memory(8192))));
    bodies.push(("disk refusal".to_owned(), PeerBody::Quota(QuotaMessage::RefusedDisk(8192))));
    bodies.push(("own quota".to_owned(), PeerBody::Quota(QuotaMessage::Quota(Some(8192)))));
    bodies.push(("quota refusal".to_owned(), PeerBody::Quota(QuotaMessage::Refused(8192))));
    let check = StateCheckId { index: Index(901), time: ClusterTime(7) };
    for (name, message) in [
        ("request", StateCheckMessage::Request),
        ("start", StateCheckMessage::Start(check)),
        ("hash", StateCheckMessage::Hash { check, hash: 0x1234_5678 }),
        ("hash of copy", StateCheckMessage::HashOfCopy { check, hash: 0x1234_5678 }),
    ] {
        bodies.push((format!("state check {name}"), PeerBody::StateCheck(message)));
    }
    let past = Leadership { term: Term(4), first: Index(700), previous_term: Term(2), nonce: 8 };
    let testimony = Testimony {
        cluster: Incarnation(1),
        term: Term(5),
        commit: EntryId::new(4, 899),
        leaderships: vec![past],
        current: Some(Leadership {
            term: Term(5),
            first: Index(901),
            previous_term: Term(4),
            ..past
        }),
        has_quorum: true,
        is_question: false,
    };
    bodies.push(("testimony".to_owned(), PeerBody::Testimony(testimony.into())));
    bodies
}

fn messages() -> Vec<(&'static str, Body)> {
    let (election_term, last) = (Term(6), EntryId::new(5, 900));
    let (stream, round) = (StreamId(1), Round(77));
    let request =
        |pre_vote, transfer| Body::RequestVote { election_term, pre_vote, transfer, last };
    let incarnation = Incarnation(7);
    let reply = |pre_vote, rejection| Body::RequestVoteReply {
        election_term,
        pre_vote,
        incarnation,
        rejection,
    };
    let appended =
        |result| Body::AppendEntriesReply { stream, round, result, lease_promise_ms: 300 };
    let candidate = NodeId(2);
    let data = "piece".into();
    vec![
        ("RequestVote", request(false, false)),
        ("RequestVote pre-vote", request(true, false)),
        ("RequestVote transfer", request(false, true)),
        ("RequestVoteReply granted", reply(false, None)),
        ("RequestVoteReply stale term", reply(true, Some(VoteRejection::StaleTerm))),
        ("RequestVoteReply voted", reply(false, Some(VoteRejection::AlreadyVoted { candidate }))),
        ("RequestVoteReply log", reply(true, Some(VoteRejection::LogBehind { voter_last: last }))),
        (
            "RequestVoteReply leader",
            reply(true, Some(VoteRejection::LeaderAlive { leader: candidate })),
        ),
        (
            "RequestVoteReply not admitted",
            reply(true, Some(VoteRejection::NotAdmitted { configuration: Index(890) })),
        ),
        ("RequestVoteReply read lease", reply(true, Some(VoteRejection::ReadLeaseActive))),
        (
            "RequestVoteReply voter not admitted",
            reply(false, Some(VoteRejection::VoterNotAdmitted)),
        ),
        ("RequestVoteReply other log", reply(false, Some(VoteRejection::LacksCommitted))),
        ("RequestVoteReply unconfirmed", reply(false, Some(VoteRejection::Unconfirmed))),
        (
            "AppendEntries heartbeat",
            Body::AppendEntries {
                stream,
                round,
                prev: last,
                commit: Index(899),
                needed_after: Index(850),
                entries: Vec::new(),
            },
        ),
        (
            "AppendEntries",
            Body::AppendEntries {
                stream,
                round,
                prev: last,
                commit: Index(899),
                needed_after: Index(850),
                entries: entries(),
            },
        ),
        ("AppendEntriesReply matched", appended(AppendResult::Matched { match_index: Index(903) })),
        (
            "AppendEntriesReply mismatch",
            appended(AppendResult::Mismatch { rejected: Index(900), hint: EntryId::new(3, 800) }),
        ),
        ("AppendEntriesReply stale term", appended(AppendResult::StaleTerm)),
        ("AppendEntriesReply full", appended(AppendResult::Full { match_index: Index(903) })),
        (
            "InstallSnapshot",
            Body::InstallSnapshot {
                stream,
                round,
                meta: Box::new(meta()),
                offset: 512,
                data,
                done: true,
            },
        ),
        (
            "InstallSnapshotReply",
            Body::InstallSnapshotReply { stream, round, last, next_offset: 517 },
        ),
        ("TimeoutNow", Body::TimeoutNow),
        ("ReadIndex", Body::ReadIndex { number: 1000 }),
        ("ReadIndexReply", Body::ReadIndexReply { number: 1000, index: Index(903) }),
    ]
}

/// Returns an entry of every kind.
pub(crate) fn entries() -> Vec<Entry> {
    let entry = |payload| Entry { term: Term(5), time: ClusterTime(1_000_000), payload };
    let command = Command::new(Some(session()), set(Condition::Absent));
    vec![
        entry(Payload::Noop),
        entry(Payload::Command(command.encode())),
        entry(Payload::Configuration(Box::new(configuration()))),
    ]
}

/// Returns sample snapshot metadata.
pub(crate) fn meta() -> SnapshotMeta {
    let (last, time) = (EntryId::new(5, 900), ClusterTime(2_000_000));
    SnapshotMeta { last, time, configuration: configuration() }
}

/// Returns a joint configuration that uses every field and has a learner for every goal.
pub(crate) fn configuration() -> Configuration {
    let node = |id: u64| (NodeId(id), member(id));
    let goals = [Goal::Stay, Goal::Vote, Goal::Replace(NodeId(2))];
    Configuration {
        voters: [NodeId(1), NodeId(2)].into(),
        outgoing: [NodeId(1)].into(),
        learners: (3..).map(NodeId).zip(goals).collect(),
        members: [1, 2, 3, 4, 5].map(node).into(),
        cluster_incarnation: Incarnation(1),
        initial_incarnations: [Incarnation(1), Incarnation(2)].into(),
        profiles: [(NodeId(1), profile())].into(),
        highest_id: NodeId(9),
    }
}

fn profile() -> Profile {
    Profile { name: "a".to_owned(), client_urls: vec!["http://h1:2379".to_owned()] }
}

fn member(id: u64) -> Member {
    Member { id: NodeId(id), address: format!("h{id}:8000"), incarnation: Incarnation(id) }
}

fn session() -> Session {
    Session { client: ClientId(0xdead_beef), opened: Index(800), sequence: Sequence(3) }
}

fn set(condition: Condition) -> Write {
    Write::set("name".into(), "Alice".into(), condition)
}

fn write(write: Write, session: Option<Session>) -> Request {
    Request::Write { session, write, count_replicas: false }
}

/// Returns a request of every kind.
pub(crate) fn requests() -> Vec<(&'static str, Request)> {
    let read = |read| Request::Read { read, consistency: Consistency::Linearizable };
    let delete = Write::delete(vec![0xff, 0].into(), Condition::Any);
    let change = |change| Request::Change { change, dry_run: false };
    let node = NodeId(4);
    let sorted = [SortBy::Version, SortBy::CreateRevision, SortBy::ModRevision]
        .map(|sort_by| Op::Range(range(sort_by)));
    vec![
        ("set", write(set(Condition::Any), None)),
        ("set if absent, in a session", write(set(Condition::Absent), Some(session()))),
        ("set if value", write(set(Condition::Value("Bob".into())), None)),
        ("set if revision", write(set(Condition::Revision(Revision(5))), None)),
        (
            "delete, and count replicas",
            Request::Write { session: None, write: delete, count_replicas: true },
        ),
        ("get", read(Read::get("name".into()))),
        (
            "get locally",
            Request::Read { read: Read::get("name".into()), consistency: Consistency::Local },
        ),
        ("status", Request::Status),
        ("add", change(Change::Add { member: member(4), goal: Goal::Vote })),
        ("add a learner", change(Change::Add { member: member(4), goal: Goal::Stay })),
        ("update", change(Change::Update { node, address: "h:1".to_owned() })),
        ("promote", change(Change::Promote(node))),
        ("remove", change(Change::Remove(node))),
        ("replace", change(Change::Replace { node: NodeId(2), by: member(4) })),
        ("remove, dry run", Request::Change { change: Change::Remove(node), dry_run: true }),
        ("transfer", Request::Transfer { to: None }),
        ("transfer to a node", Request::Transfer { to: Some(node) }),
        ("finalize", Request::Finalize { version: 3 }),
        ("log excerpt", Request::LogExcerpt { first: Index(898) }),
        ("txn", write(Write::Txn(txn()), None)),
        ("put", write(Write::Txn(Op::Put(Put::new("name".into(), "Alice".into())).into()), None)),
        ("compact", write(Write::Compact { revision: Revision(500) }, None)),
        ("grant", write(Write::Grant { id: None, ttl: 60 }, None)),
        ("grant with an ID", write(Write::Grant { id: Some(LEASE), ttl: 60 }, None)),
        ("keep alive", write(Write::KeepAlive { id: LEASE }, None)),
        ("revoke", write(Write::Revoke { id: LEASE }, None)),
        ("set limits", write(Write::SetLimits { memory: 4096, disk: 8192 }, None)),
        ("purge", write(Write::Purge, None)),
        ("purge keys", write(Write::PurgeKeys(KeyRange::Prefix("a".into())), None)),
        ("set quota", write(Write::SetQuota { bytes: Some(8192) }, None)),
        ("tick", write(Write::Tick, None)),
        (
            "revoke by owner",
            write(
                Write::RevokeOwned(OwnedLeases {
                    owner: Some("ann".into()),
                    first: LeaseId(1),
                    last: LEASE,
                }),
                None,
            ),
        ),
        (
            "renew a batch",
            write(Write::KeepAliveBatch(LeaseBatch::new(vec![LeaseId(1), LEASE]).unwrap()), None),
        ),
        ("renew all", write(Write::RenewAll, None)),
        ("raise", write(Write::Raise(ALARM), None)),
        ("disarm", write(Write::Disarm(ALARM), None)),
        (
            "configure",
            write(Write::Configure(Settings { cluster_version: 1, sessions_max: 9 }), None),
        ),
        ("range", read(Read::Range(Range::new(KeyRange::Prefix("n".into()))))),
        ("range with every option", read(Read::Range(range(SortBy::Value)))),
        ("read-only txn", read(Read::Txn(Txn { success: sorted.into(), ..Txn::default() }))),
        ("history", read(Read::History { key: "name".into(), before: Some(Revision(701)) })),
        ("lease", read(Read::Lease { id: LEASE, keys: true })),
        ("leases", read(Read::Leases)),
        ("hash", read(Read::Hash { revision: Some(Revision(600)) })),
        ("record backup", write(Write::RecordBackup(BACKUP), None)),
        ("changes", read(Read::Changes(changes(Moment::Revision(Revision(600)))))),
        ("changes since a time", read(Read::Changes(changes(Moment::Time(POINT.time))))),
        (
            "lease page",
            read(Read::LeasePage {
                owner: OwnerFilter::Only(Some("ann".into())),
                after: Some(LEASE),
            }),
        ),
        ("lease usage", read(Read::LeaseUsage)),
        ("usage", read(Read::Usage { prefix: "n".into(), since: POINT.time })),
        ("log", read(Read::Log { after: Some(Index(900)) })),
    ]
}

const POINT: Point = Point {
    index: Index(901),
    revision: Revision(701),
    time: UnixTime(1_800_000_000_000_000),
    mark: 7,
};

const LINEAGE: Lineage = Lineage { cluster: Incarnation(0xb), first_cluster: Incarnation(0xa) };

const BACKUP: BackupRecord = BackupRecord {
    index: POINT.index,
    revision: POINT.revision,
    time: POINT.time,
    is_continuous: true,
};

const MASS_DELETE: MassDelete = MassDelete { since: Revision(600), before: 301, lost: 300 };

fn changes(since: Moment) -> ChangeQuery {
    let query = ChangeQuery::new(KeyRange::Prefix("n".into()), Some(since));
    ChangeQuery { skip: 2, until: Some(Revision(701)), previous: true, ..query }
}

fn stamp(author: Author) -> Stamp {
    Stamp { time: POINT.time, author: Some(author.into()) }
}

/// The replies to reads of the past.
fn past_replies() -> [(&'static str, Response); 7] {
    let Point { revision, time, .. } = POINT;
    let (previous, stamp) = (Some(item(Some("Bob"))), stamp(Author::LeaseExpiry));
    let changes = ChangePage {
        oldest: Revision(300),
        since: Revision(600),
        since_time: UnixTime(1),
        replaced_at: time,
        until: revision,
        changes: vec![StampedChange { item: item(None), previous, stamp }],
        next: Some((Revision(700), 1)),
    };
    let total = PrefixUsage {
        prefix: "n".into(),
        keys: 1,
        bytes: 2,
        quota_bytes: 3,
        writes: 4,
        written_bytes: 5,
    };
    let leases = vec![ListedLease { id: LEASE, ttl: 60, remaining: 59, owner: Some("ann".into()) }];
    let owners = vec![OwnerUsage { owner: None, leases: 2, quota_bytes: 512 }];
    let usage = Usage { revision, since: time, parts: vec![total.clone()], total, count: 1 };
    let command = Command { time, ..Command::new(None, Write::Tick) };
    let entry =
        Entry { term: Term(3), time: ClusterTime(9), payload: Payload::Command(command.encode()) };
    let log = LogPage {
        lineage: LINEAGE,
        head: POINT,
        segment: Some(Segment { entries: vec![entry], end: POINT }),
        previous_mark: Some(6),
        hash: Some((Index(890), 0xc0ffee)),
    };
    [
        ("changes", Ok(Reply::Changes(Box::new(changes)))),
        (
            "lease page",
            Ok(Reply::LeasePage(LeasePage { revision, leases, next: Some(LEASE), count: 2 })),
        ),
        ("lease usage", Ok(Reply::LeaseUsage(LeaseUsage { owners, count: 1 }))),
        ("renewed", Ok(Reply::Renewed(Renewed { revision, remaining: vec![60, 0] }))),
        ("usage", Ok(Reply::Usage(Box::new(usage)))),
        ("log", Ok(Reply::Log(Box::new(log)))),
        ("log excerpt", Ok(Reply::LogExcerpt(Box::new(log_excerpt())))),
    ]
}

fn log_excerpt() -> LogExcerpt {
    let contents = [
        EntryContent::Other("no-op".to_owned()),
        EntryContent::Put("name".into()),
        EntryContent::Delete("name".into()),
        EntryContent::Hidden,
    ];
    let entry = |(index, content)| EntrySummary { index: Index(index), term: Term(5), content };
    let (match_index, next_index) = (Index(899), Index(902));
    LogExcerpt {
        entries: (898..).zip(contents).map(entry).collect(),
        base: EntryId { term: Term(4), index: Index(700) },
        last_index: Index(901),
        durable_index: Index(900),
        commit_index: Index(899),
        applied_index: Index(898),
        snapshot_index: Index(800),
        followers: vec![FollowerProgress { node: NodeId(2), match_index, next_index }],
    }
}

fn range(sort_by: SortBy) -> Range {
    Range {
        keys: KeyRange::Between { start: "a".into(), end: "z".into() },
        revision: Some(Revision(600)),
        limit: Some(10),
        sort_by,
        descending: true,
        keys_only: false,
        count_only: true,
        bytes_max: Some(4_096),
        skip_count: true,
        mod_revision: RevisionBounds { min: Revision(2), max: Some(Revision(3)) },
        create_revision: RevisionBounds { min: Revision(4), max: None },
    }
}

/// Returns a transaction with every kind of comparison and operation.
fn txn() -> Txn {
    let compare =
        |relation, target| Compare { keys: KeyRange::Key("name".into()), relation, target };
    let put = Put { lease: Some(LEASE), previous: true, ..Put::new("name".into(), "Alice".into()) };
    let touch = Put { value: None, lease: None, keep_lease: true, ..put.clone() };
    let delete = Delete { keys: KeyRange::From("x".into()), previous: true };
    Txn {
        compare: vec![
            compare(Relation::Equal, Target::Version(1)),
            compare(Relation::NotEqual, Target::CreateRevision(-1)),
            compare(Relation::Greater, Target::ModRevision(600)),
            compare(Relation::Less, Target::Value("Bob".into())),
            compare(Relation::Equal, Target::Lease(LEASE)),
        ],
        success: vec![Op::Put(put), Op::Delete(delete), Op::Range(range(SortBy::Key))],
        failure: vec![Op::Txn(Op::Put(touch).into())],
    }
}

fn watch_requests() -> Vec<(&'static str, WatchRequest)> {
    let plain = Watch::new(KeyRange::Prefix("n".into()));
    let from_revision = Some(Revision(600));
    let watch = Watch { from_revision, previous: true, no_deletes: true, ..plain.clone() };
    vec![
        ("create", WatchRequest::Create { id: 3, watch: plain }),
        ("create with options", WatchRequest::Create { id: 3, watch }),
        ("cancel", WatchRequest::Cancel { id: 3 }),
        ("progress", WatchRequest::Progress { id: Some(3) }),
        ("acknowledge", WatchRequest::Acknowledge { bytes: 4096 }),
        ("close", WatchRequest::Close),
    ]
}

fn watch_events() -> Vec<(&'static str, WatchEvent)> {
    let change = KeyChange { item: item(Some("Alice")), previous: Some(item(Some("Bob"))) };
    vec![
        ("created", WatchEvent::Created { id: 3 }),
        ("rejected", WatchEvent::Rejected { id: 3, error: Error::Incomplete }),
        ("changes", WatchEvent::Changes { id: 3, changes: vec![change.into()], partial: true }),
        ("progress", WatchEvent::Progress { id: None }),
        ("compacted", WatchEvent::Compacted { id: 3, compact_revision: Revision(500) }),
        ("canceled", WatchEvent::Canceled { id: 3 }),
    ]
}

fn item(value: Option<&'static str>) -> Item {
    Item {
        key: "name".into(),
        value: value.map(Into::into),
        create_revision: Revision(600),
        mod_revision: Revision(701),
        version: 2,
        lease: value.map(|_| LEASE),
    }
}

/// Returns a response of every kind.
pub(crate) fn responses() -> Vec<(&'static str, Response)> {
    let (revision, index) = (Revision(701), Index(901));
    let (compact_revision, items) = (Revision(500), vec![item(Some("Alice"))]);
    let range = RangeResult { revision, items: items.clone(), count: 2, more: true };
    let results = vec![
        OpResult::Range(range.clone()),
        OpResult::Put { revision, previous: Some(item(Some("Bob"))) },
        OpResult::Delete { revision, deleted: 1, previous: items.clone() },
        OpResult::Txn(TxnResult { revision, succeeded: false, results: Vec::new(), receipt: None }),
    ];
    let replicas = Some(ReplicaCount { durable: 2, voters: 3 });
    let receipt = Some(Receipt { index, replicas, replaced: 2, conflict: None });
    let stamps = vec![stamp(Author::User("ann".into()))];
    let mut responses = vec![
        ("status", Ok(Reply::Status(Box::new(status())))),
        ("changed", Ok(Reply::Changed(Box::new(changed(Some(Index(904))))))),
        ("changed, dry run", Ok(Reply::Changed(Box::new(changed(None))))),
        ("transferred", Ok(Reply::Transferred { leader: NodeId(2) })),
        ("error", Err(Error::NotFound)),
        ("txn", Ok(Reply::Txn(TxnResult { revision, succeeded: true, results, receipt }))),
        ("range", Ok(Reply::Range(range))),
        (
            "history",
            Ok(Reply::History(KeyHistory {
                items,
                stamps,
                next: Some(revision),
                compact_revision,
                oldest: Revision(300),
            })),
        ),
        (
            "lease",
            Ok(Reply::Lease(LeaseInfo {
                revision,
                id: LEASE,
                ttl: 60,
                remaining: 42,
                keys: vec!["name".into()],
            })),
        ),
        ("leases", Ok(Reply::Leases(LeaseList { revision, ids: vec![LEASE] }))),
        (
            "hash",
            Ok(Reply::Hash(StoreHash {
                revision,
                hashed_revision: Revision(600),
                compact_revision,
                hash: 0xc0ffee,
            })),
        ),
        ("done", Ok(Reply::Done { revision })),
    ];
    responses.extend(past_replies());
    responses
}

fn changed(index: Option<Index>) -> Changed {
    let (before, up) = (configuration(), vec![NodeId(1), NodeId(3)]);
    Changed { after: before.after_joint(), before, up, index }
}

fn node_history() -> NodeHistory {
    let (at, now) = (UnixTime(1_700_000_000_000_000), UnixTime(1_700_000_000_250_000));
    let (node, term) = (NodeId(2), Term(5));
    let events = [
        NodeEvent::Started { version: "0.2.0".to_owned(), term },
        NodeEvent::Raft(Event::BecameLeader { term }),
        NodeEvent::LeaderLost { leader: node, term, silent_ms: 420 },
        NodeEvent::PeerLost { node },
        NodeEvent::PeerBack { node },
        NodeEvent::CommitsResumed { term, paused_ms: 430 },
        NodeEvent::Stalled { duration_ms: 900 },
        NodeEvent::Stopped { is_clean: true },
        NodeEvent::MassDelete(MASS_DELETE),
        NodeEvent::Restored,
    ];
    let alarms = Alarm::ALL.map(|alarm| NodeEvent::Alarm { alarm, is_raised: true });
    let record = |(event, id)| Record { id, at, last_at: now, count: 3, event };
    let sample = Sample {
        at,
        duration_ms: 1_000,
        writes: 20,
        reads: 30,
        commit: Some(Latency { count: 21, p50_us: 1_024, p99_us: 4_096 }),
        fsync: None,
        commit_index: Index(901),
        keys: 7,
        store_bytes: 900,
        used_bytes: 800,
        limit: Some((Limit::Disk, 1 << 30)),
    };
    NodeHistory {
        now,
        cursor: Cursor { started_at: at, sequence: 12 },
        events: events.into_iter().chain(alarms).zip(1..).map(record).collect(),
        seconds: vec![sample],
        minutes: Vec::new(),
    }
}

fn diagnostics() -> Diagnostics {
    let (now, expires_at) = (UnixTime(1_700_000_000_000_000), UnixTime(1_800_000_000_000_000));
    let settings = NodeSettings {
        version: "0.2.0".to_owned(),
        cluster_version_max: 1,
        bind: "0.0.0.0:8001".to_owned(),
        peer_address: None,
        is_loopback_only: false,
        has_tls: true,
        allow_anonymous: false,
        quota_bytes: 1 << 30,
        data_dir: "data".to_owned(),
        no_bootstrap: true,
        archive: Some("s3://backups/db".to_owned()),
        election_timeout_ms: 300,
        heartbeat_interval_ms: 50,
        read_lease_drift_percent: None,
        history_retention_ms: Some(60_000),
        history_retention_bytes: None,
        slow_request_ms: 500,
        address: "db1:8001".to_owned(),
    };
    let name = "node".to_owned();
    Diagnostics {
        now,
        settings,
        peers: vec![PeerStatus { node: NodeId(2), is_up: true, round_trip_us: Some(250) }],
        certificates: vec![CertificateStatus { name, expires_at, is_due_for_renewal: false }],
        is_auth_enabled: true,
        started_at: UnixTime(1_600_000_000_000_000),
        resident_bytes: Some(9 << 20),
        requests: 40,
        failed_requests: 2,
        recent: Recent {
            crashes: 4,
            mass_delete: Some((POINT.time, MASS_DELETE)),
            restored_at: Some(POINT.time),
            fsync: Some(Latency { count: 9, p50_us: 512, p99_us: 2_048 }),
            failovers: vec![Term(4)],
        },
        foreign_nodes: Vec::new(),
        has_quarantined_data: true,
    }
}

fn status_report() -> StatusReport {
    let (term, candidate, election_term) = (Term(5), NodeId(2), Term(6));
    let reason = VoteRejection::AlreadyVoted { candidate: NodeId(3) };
    let to = EntryId { term, index: Index(901) };
    let kinds = [
        MessageKind::PreVote,
        MessageKind::Vote,
        MessageKind::VoteGranted,
        MessageKind::VoteRejected,
        MessageKind::Heartbeat,
        MessageKind::Entries { count: 300 },
        MessageKind::AppendAccepted,
        MessageKind::AppendRejected,
        MessageKind::Snapshot,
        MessageKind::TimeoutNow,
        MessageKind::ReadIndex,
        MessageKind::Forwarded,
    ];
    StatusReport {
        at: Instant(2_000_000),
        status: status(),
        events: vec![
            Event::PreVoteStarted { election_term },
            Event::ElectionStarted { term },
            Event::VoteGranted { candidate, election_term, pre_vote: true },
            Event::VoteRejected { candidate, election_term, pre_vote: false, reason },
            Event::BecameLeader { term },
            Event::BecameFollower { term, reason: StepDownReason::NoQuorum },
            Event::LeaderKnown { leader: candidate, term, behind: 7 },
            Event::Committed { to },
        ],
        sent: kinds.map(|kind| SentMessage { to: candidate, kind }).into(),
        omitted: 12,
        missed: 1,
    }
}

fn status() -> Status {
    Status {
        full_disk: Some(raft_kv_protocol::request::FullDisk::Log),
        node: NodeId(1),
        role: RoleName::Leader,
        term: Term(5),
        leader: Some(NodeId(1)),
        last_index: Index(903),
        durable_index: Index(902),
        commit_index: Index(901),
        applied_index: Index(901),
        snapshot_index: Index(900),
        disk: DiskHealth::Hung,
        resources: Resources {
            connections: 5,
            connections_max: 900,
            pending_connections: 1,
            buffer_bytes: 20_000,
            buffer_bytes_max: 1 << 20,
            disk_free_bytes: Some(1 << 30),
        },
        keys: 17,
        store: StoreStatus {
            stored_bytes: 900,
            revision: Revision(701),
            compact_revision: Revision(500),
            bytes: 4096,
            used_bytes: 3072,
            quota_bytes: Some(8192),
            capacity_bytes: Some(16_384),
            nearest_limit: Limit::Quota,
            oldest_revision: Revision(300),
            oldest_time: POINT.time,
            undo_bytes: 4096,
            memory_limit_bytes: Some(12_288),
            memory_used_bytes: 2048,
            values: ValueStatus {
                cache_bytes: 1024,
                cache_bytes_max: 2048,
                dirty_bytes: 512,
                file_bytes: 900,
                misses: 6,
                failed_reads: 2,
                corrupt_files: 1,
                has_corrupt_journal: true,
                is_purging: true,
                unpurged_bytes: 300,
            },
            leases: 2,
            watches: 3,
            cluster_version: 1,
            history_evictions: 3,
            history_cut_to_seconds: Some(40),
        },
        configuration: configuration(),
        configuration_index: Index(1),
        not_ready: vec![NotReady::CatchingUp],
        alarms: vec![ALARM],
        backups: Backups { single: None, continuous: Some(BACKUP) },
        txn_limits: TxnLimits { operations_max: 128, bytes_max: 4_096 },
        first_cluster: LINEAGE.first_cluster,
        wall_time_lead_seconds: 3,
        undo: None,
        waits: Waits {
            waited_us: [1, 2, 3, 4, 5],
            refused_for: Some(Wait::Checkpoint),
            stalled_us: [5, 6, 7, 8, 9, 10],
            stalled_for: Some(Stall::Garbage),
        },
        state_check: StateCheckStatus {
            result: StateCheckResult::Verified,
            verified_index: Index(880),
            suspects: vec![NodeId(3)],
        },
        followers: vec![FollowerStatus {
            node: NodeId(2),
            match_index: Index(901),
            last_contact_ms: Some(20),
        }],
    }
}

/// The frames of `raft-cli recover`.
fn recover_frames() -> Vec<(String, Frame)> {
    use raft_kv_protocol::raft::Hold;
    use raft_kv_protocol::recovery::{Contact, Order, OtherCluster, Report, Step, Successor};
    let (cluster, address) = (ClusterId(7), "db1:8001".to_owned());
    let order = |order| Step::Order(Incarnation(5), order);
    let members = vec![Member::new(NodeId(1), &address)];
    let steps = [
        ("report", Step::Report),
        ("vote", order(Order::Vote)),
        ("resume", order(Order::Resume)),
        ("empty", order(Order::Empty(Contact { cluster, address: address.clone() }))),
        ("follow", order(Order::Follow(Successor { cluster, last: EntryId::new(2, 9) }))),
        ("survive", order(Order::Survive { cluster, members })),
        ("backup", Step::Backup),
    ];
    let other = OtherCluster { cluster, addresses: vec![address.clone()], ..Default::default() };
    let report =
        Report { address, hold: Some(Hold::Replaced), other: Some(other), ..Report::default() };
    let mut frames = vec![
        (
            "log_in_data_directory".to_owned(),
            Frame::LogIn(Credentials::DataDirectory(Secret::new("s"))),
        ),
        ("recovery".to_owned(), Frame::Recovery(Ok(Box::new(report)))),
        ("get_old_copies".to_owned(), Frame::GetOldCopies),
        ("old_copies".to_owned(), Frame::OldCopies(Ok(vec!["data/member/etcd".to_owned()]))),
        ("recovery_declined".to_owned(), Frame::Recovery(Err("it has a leader".to_owned()))),
    ];
    for (name, step) in steps {
        frames.push((format!("recover_{name}"), Frame::Recover(Box::new(step))));
    }
    frames
}
