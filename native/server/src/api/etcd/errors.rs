//! etcd's status codes and error texts. Clients match the texts, so they must be exact.

use crate::api::MESSAGE_CHARS_MAX;
use raft_kv_protocol::error::{AlarmKind, AuthError, ConfChangeError, Error};
use tonic::{Code, Status};

/// An error with one of etcd's texts.
pub(super) fn etcd(code: Code, text: &str) -> Status {
    Status::new(code, format!("etcdserver: {text}"))
}

pub(super) fn invalid(text: &str) -> Status {
    etcd(Code::InvalidArgument, text)
}

pub(super) fn no_leader() -> Status {
    etcd(Code::Unavailable, "no leader")
}

pub(super) fn stopped() -> Status {
    etcd(Code::Unavailable, "server stopped")
}

pub(super) fn unimplemented() -> Status {
    Status::unimplemented("raft-kv does not implement this call; see raft-cli manual etcd")
}

/// The store answered a request with the reply to another kind of request, which is a bug.
pub(super) fn unexpected_reply() -> Status {
    Status::internal("the store sent an unexpected kind of reply; report this as a bug")
}

/// Translates an error of the store or the replica.
#[warn(clippy::wildcard_enum_match_arm, reason = "each new error needs its own arm")]
pub(super) fn status(error: Error) -> Status {
    match error {
        Error::NotFound => invalid("key not found"),
        Error::TooLarge { .. } => invalid("request is too large"),
        Error::DuplicateKey => invalid("duplicate key given in txn request"),
        Error::TooManyOperations => invalid("too many operations in txn request"),
        Error::Compacted { .. } => {
            etcd(Code::OutOfRange, "mvcc: required revision has been compacted")
        }
        Error::FutureRevision { .. } => {
            etcd(Code::OutOfRange, "mvcc: required revision is a future revision")
        }
        Error::LeaseNotFound => etcd(Code::NotFound, "requested lease not found"),
        Error::LeaseExists => etcd(Code::FailedPrecondition, "lease already exists"),
        Error::NotLeader { hint: None } | Error::NoQuorum => no_leader(),
        Error::NotLeader { .. }
        | Error::Incomplete
        | Error::OutcomeUnknown
        | Error::SessionExpired
        | Error::SequencePassed => etcd(Code::Unavailable, "request timed out"),
        Error::Overloaded { .. } => etcd(Code::ResourceExhausted, "too many requests"),
        Error::Alarm { kind: AlarmKind::Corrupt } => etcd(Code::DataLoss, "corrupt cluster"),
        Error::DiskFull | Error::QuotaExceeded { .. } | Error::Alarm { .. } => {
            etcd(Code::ResourceExhausted, "mvcc: database space exceeded")
        }
        Error::Denied { .. } => etcd(Code::PermissionDenied, "permission denied"),
        Error::ResultOmitted { .. } => Status::resource_exhausted(error.to_string()),
        Error::Auth { reason } => auth(reason),
        // Clients retry this code at another endpoint, unlike the `DataLoss` of etcd's alarm.
        Error::Held | Error::Unavailable | Error::CorruptValue | Error::LostChange { .. } => {
            Status::unavailable(error.to_string())
        }
        Error::Refused { reason } => refusal(reason),
        Error::Invalid { .. } => Status::invalid_argument(error.to_string()),
        Error::ConditionFailed { .. }
        | Error::ClusterMismatch { .. }
        | Error::VersionMismatch { .. }
        | Error::NodeTaken { .. }
        | Error::OlderCopy { .. } => Status::failed_precondition(error.to_string()),
        _ => Status::unknown(error.to_string()),
    }
}

#[warn(clippy::wildcard_enum_match_arm, reason = "each new error needs its own arm")]
fn auth(reason: AuthError) -> Status {
    let failed = |text| etcd(Code::FailedPrecondition, text);
    match reason {
        AuthError::LoginRequired | AuthError::EmptyUserName => invalid("user name is empty"),
        AuthError::InvalidToken => etcd(Code::Unauthenticated, "invalid auth token"),
        AuthError::LoginFailed => invalid("authentication failed, invalid user ID or password"),
        AuthError::PermissionDenied => etcd(Code::PermissionDenied, "permission denied"),
        AuthError::NotEnabled => failed("authentication is not enabled"),
        AuthError::UserExists => failed("user name already exists"),
        AuthError::UserNotFound => failed("user name not found"),
        AuthError::RoleExists => failed("role name already exists"),
        AuthError::RoleNotFound => failed("role name not found"),
        AuthError::RoleNotGranted => failed("role is not granted to the user"),
        AuthError::PermissionNotGranted => failed("permission is not granted to the role"),
        AuthError::RootUserMissing => failed("root user does not exist"),
        AuthError::RootRoleMissing => failed("root user does not have root role"),
        AuthError::RootProtected | AuthError::InvalidRange => invalid("invalid auth management"),
        AuthError::EmptyRoleName => invalid("role name is empty"),
        AuthError::Full => Status::resource_exhausted(reason.to_string()),
        _ => Status::unknown(reason.to_string()),
    }
}

/// The reason for denying a watch. etcd's is the text of a Go error, which its client matches in
/// order to log in again.
pub(super) fn cancel_reason(error: Error) -> String {
    let status = match error {
        // etcd's text is about requests.
        Error::TooLarge { .. } => Status::resource_exhausted(
            "the events are too large for this node to convert to JSON; watch over gRPC",
        ),
        error => status(error),
    };
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}

/// Translates the refusal of a membership change. A reason that etcd lacks keeps our text.
#[warn(clippy::wildcard_enum_match_arm, reason = "each new error needs its own arm")]
fn refusal(reason: ConfChangeError) -> Status {
    let failed = |text| etcd(Code::FailedPrecondition, text);
    match reason {
        ConfChangeError::NotAMember(_) => etcd(Code::NotFound, "member not found"),
        ConfChangeError::AlreadyAMember(_) => failed("member ID already exist"),
        ConfChangeError::AddressTaken { .. } => failed("Peer URLs already exists"),
        ConfChangeError::AlreadyAVoter(_) => failed("can only promote a learner member"),
        ConfChangeError::Silent(_) | ConfChangeError::Lagging { .. } => {
            failed("can only promote a learner member which is in sync with leader")
        }
        ConfChangeError::LastVoter => {
            failed("re-configuration failed due to not enough started members")
        }
        ConfChangeError::LosesQuorum { .. } => etcd(Code::Unavailable, "unhealthy cluster"),
        ConfChangeError::InProgress
        | ConfChangeError::TermNotCommitted
        | ConfChangeError::TransferInProgress
        | ConfChangeError::TransferTimedOut(_) => Status::unavailable(reason.to_string()),
        ConfChangeError::NotAVoter(_)
        | ConfChangeError::Full
        | ConfChangeError::TooOld { .. }
        | ConfChangeError::NotUpgraded { .. }
        | ConfChangeError::NoOtherVoter
        | ConfChangeError::AlreadyLeader(_) => Status::failed_precondition(reason.to_string()),
        _ => Status::unknown(reason.to_string()),
    }
}

/// Gives an oversized message the code that other gRPC servers use. tonic's is `OutOfRange`, which
/// etcd's clients associate with revisions. Also bounds the length of the text.
pub(super) fn from_transport(status: Status) -> Status {
    let is_oversized =
        status.code() == Code::OutOfRange && !status.message().starts_with("etcdserver: ");
    let code = if is_oversized { Code::ResourceExhausted } else { status.code() };
    Status::new(code, format!("{:.MESSAGE_CHARS_MAX$}", status.message()))
}

/// etcd's Lock and Election services report the store's errors with the code `Unknown`.
/// `Unavailable` is kept, because it tells a client to try another node.
pub(super) fn as_unknown(status: Status) -> Status {
    if status.code() == Code::Unavailable { status } else { Status::unknown(status.message()) }
}
