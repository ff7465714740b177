//! The calls from which features are built, whatever the interface.

use super::Result;
use super::rpc::Rpc;
use bytes::Bytes;
use raft_kv_etcd_api::etcdserverpb::WatchCreateRequest;

/// The name of every lock and election.
pub(super) const LOCK: &str = "lock";
pub(super) const ELECTION: &str = "election";

/// The password of every user that has one.
pub(super) const PASSWORD: &str = "secret";

/// Something that a client or an operator does. Its answer is a count.
#[derive(Clone, Debug)]
pub(super) enum Call {
    /// A call of etcd's API, or what another interface has in its place.
    Rpc(Rpc),
    /// Takes the lock with this lease, and releases it.
    Lock(i64),
    /// Wins the election with this lease, and resigns.
    Campaign(i64),
    /// Creates watches on a new stream, and counts their first events. The link keeps the stream.
    Watch(Vec<WatchCreateRequest>),
    /// Like [`Call::Watch`], for the leaders of the election.
    Observe,
    /// Counts more events of the link's stream.
    Receive,
    /// Cancels the watches of the link's stream, and counts the confirmations.
    Cancel,
    /// Gets an HTTP path that both systems have, and counts 1 if the response has the text.
    Page { path: &'static str, text: &'static str },
    /// Runs a command-line tool.
    Tool { ours: Command, etcd: Option<Command> },
    /// Starts or stops nodes.
    Nodes(Action),
}

/// What happens to the nodes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    /// Kills all nodes.
    Kill,
    /// Kills all nodes, and deletes their data.
    Wipe,
    /// Starts all nodes so that they wait for a restore.
    StartEmpty,
    /// Starts the stopped members, waits until they serve, and counts 1 if they have the first key.
    Serve,
    /// Starts the spare node, waits until it has caught up, and counts 1 if it has the first key.
    Join,
}

/// A call, and the count that its answer must have.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) call: Call,
    pub(super) expected: usize,
}

/// A run of a command-line tool.
#[derive(Clone, Debug)]
pub(super) struct Command {
    /// The program and its arguments, separated by spaces.
    pub(super) line: String,
    /// Its standard input.
    pub(super) input: Bytes,
    pub(super) tally: Tally,
}

/// How to find the count in a tool's standard output. The tool must also succeed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Tally {
    /// The number of times that this text occurs.
    Matches(&'static str),
    /// The same for a tool that never exits. It is killed when it has reached the expected count.
    Follow(&'static str),
    /// The first number after this text.
    NumberAfter(&'static str),
    /// The output has no count, but must have this text.
    Says(&'static str),
}

impl Call {
    pub(super) fn expecting(self, expected: usize) -> Step {
        Step { call: self, expected }
    }

    /// Whether the call surely leaves the nodes nothing to write later.
    pub(super) fn only_reads(&self) -> bool {
        use Rpc::*;
        let Self::Rpc(rpc) = self else {
            return matches!(
                self,
                Self::Watch(_) | Self::Observe | Self::Cancel | Self::Page { .. }
            );
        };
        matches!(rpc, Range(_) | RangeStream(_) | Hash(_) | HashKV(_) | Snapshot(_) | Leader(_))
            || matches!(rpc, LeaseTimeToLive(_) | LeaseLeases(_) | Status(_) | MemberList(_))
            || matches!(rpc, Check(_) | AuthStatus(_) | UserGet(_) | UserList(_))
            || matches!(rpc, RoleGet(_) | RoleList(_))
    }
}

impl From<Rpc> for Step {
    /// A call that has one result.
    fn from(rpc: Rpc) -> Self {
        Call::Rpc(rpc).expecting(1)
    }
}

impl Step {
    /// Fails unless the answer is the expected one.
    pub(super) fn check(&self, count: usize) -> Result {
        // The size of a snapshot depends on its format.
        let is_minimum = matches!(self.call, Call::Rpc(Rpc::Snapshot(_)));
        if count == self.expected || is_minimum && count > self.expected {
            return Ok(());
        }
        let call = format!("{:?}", self.call);
        Err(format!("counted {count} and not {} for {call:.100}", self.expected).into())
    }

    /// The amount of work that the step asks for.
    pub(super) fn units(&self) -> usize {
        let requests = if let Call::Watch(watches) = &self.call { watches.len() } else { 1 };
        self.expected.max(requests)
    }
}

impl Tally {
    /// A command without input whose output is counted in this way.
    pub(super) fn of(self, line: impl Into<String>) -> Command {
        Command { line: line.into(), input: Bytes::new(), tally: self }
    }

    pub(super) fn count(self, output: &str, expected: usize) -> usize {
        match self {
            Self::Matches(text) | Self::Follow(text) => output.matches(text).count(),
            Self::NumberAfter(text) => {
                let rest = output.split_once(text).unwrap_or_default().1.split_whitespace().next();
                rest.and_then(|word| word.replace(',', "").parse().ok()).unwrap_or(0)
            }
            Self::Says(text) if output.contains(text) => expected,
            Self::Says(_) => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_without_the_expected_count_fails_its_step() {
        let step = Call::Receive.expecting(1_200);
        let check = |tally: Tally, output| step.check(tally.count(output, step.expected)).is_ok();
        assert!(check(Tally::NumberAfter("deleted"), "OK (deleted 1,200 keys)"));
        assert!(!check(Tally::NumberAfter("deleted"), "OK (deleted 1,201 keys)"));
        assert!(!check(Tally::NumberAfter("deleted"), "1200"));
        assert!(!check(Tally::Matches("key"), "key\nkey\n"));
        assert!(!check(Tally::Says("OK"), ""));
    }
}
