//! The part of an address after `#cluster/`.

use super::model::node_history::TIME_MAX_US;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;

/// One of the tab's views.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum View {
    /// The nodes, the charts and the past, of the whole cluster or with one node's details.
    Overview(Option<NodeId>),
    Checks,
    Clients,
    Keys,
    /// A section of the runbook.
    Runbook,
}

/// What an address asks for.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Route<'a> {
    /// The node to connect to, as it was written.
    pub(super) attach: Option<&'a str>,
    /// The rest of the address.
    pub(super) path: &'a str,
    pub(super) view: View,
    /// The time to replay.
    pub(super) replay: Option<Instant>,
}

impl<'a> Route<'a> {
    /// Parses `[attach=ENDPOINT/]VIEW`. An unknown view is the overview.
    pub(super) fn parse(text: &'a str) -> Self {
        let (attach, path) = text.strip_prefix("attach=").map_or((None, text), |rest| {
            let host = rest.find("://").map_or(0, |scheme| scheme + 3);
            let end = rest[host..].find('/').map_or(rest.len(), |slash| host + slash);
            (Some(&rest[..end]), rest.get(end + 1..).unwrap_or_default())
        });
        let (name, argument) = path.split_once('/').unwrap_or((path, ""));
        let number = argument.parse::<u64>().ok();
        let view = match name {
            "checks" => View::Checks,
            "clients" => View::Clients,
            "runbook" => View::Runbook,
            "node" => View::Overview(number.map(NodeId)),
            _ if name.starts_with("keys") => View::Keys,
            _ => View::Overview(None),
        };
        let replay = number.filter(|_| name == "replay");
        let replay = replay.map(|ms| Instant(ms.saturating_mul(1_000).min(TIME_MAX_US)));
        Self { attach, path, view, replay }
    }
}

/// The address that replays `at`.
pub(super) fn replay_address(at: Instant) -> String {
    format!("cluster/replay/{}", at.0 / 1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_may_precede_any_view() {
        let parse = |text| {
            let Route { attach, view, replay, .. } = Route::parse(text);
            (attach, view, replay)
        };
        let overview = View::Overview(None);
        assert_eq!(parse("attach=ws://db:1"), (Some("ws://db:1"), overview, None));
        assert_eq!(parse("attach=db:1/keys"), (Some("db:1"), View::Keys, None));
        assert_eq!(
            parse("attach=ws://db:1/replay/7"),
            (Some("ws://db:1"), overview, Some(Instant(7_000)))
        );
        assert_eq!(parse("node/3"), (None, View::Overview(Some(NodeId(3))), None));
        assert_eq!(parse("node/x"), (None, overview, None));
    }
}
