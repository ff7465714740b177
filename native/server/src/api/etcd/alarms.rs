//! etcd's alarms: those that an administrator has raised, and those that a node's status implies.

use super::backend::Backend;
use raft_kv_etcd_api::etcdserverpb::alarm_request::AlarmAction;
use raft_kv_etcd_api::etcdserverpb::{self as pb, AlarmType};
use raft_kv_protocol::api::{Alarm, Write};
use raft_kv_protocol::error::AlarmKind;
use raft_kv_protocol::id::{NodeId, Revision};
use raft_kv_replica::Overview;
use std::collections::BTreeSet;
use tonic::Status;

/// All alarms that a node reports. Those that nobody has raised end with their cause. Clients take
/// any alarm for a cluster that refuses writes, so one that stops nothing is left out.
pub(super) fn reported(node: NodeId, status: &Overview) -> BTreeSet<Alarm> {
    let is_full = status.store.is_full() || status.is_disk_full;
    let no_space = is_full.then_some(Alarm { kind: AlarmKind::NoSpace, node });
    let suspects = status.suspects.iter();
    let corrupt = suspects.map(|node| Alarm { kind: AlarmKind::Corrupt, node: *node });
    status
        .alarms
        .iter()
        .copied()
        .filter(|alarm| alarm.stops_writes())
        .chain(no_space)
        .chain(corrupt)
        .collect()
}

impl Backend {
    /// Executes the Alarm call. Returns the alarms that it has listed, raised or disarmed.
    pub(super) async fn execute_alarm(
        &self,
        request: pb::AlarmRequest,
    ) -> Result<Vec<pb::AlarmMember>, Status> {
        // `etcdctl endpoint health` lists the alarms, so any user may.
        if request.action() != AlarmAction::Get {
            self.require_root().await?;
        }
        let is_current = self.catch_up_with_leader().await?;
        let status = self.overview().await?;
        let kind = match request.alarm() {
            AlarmType::None => None,
            AlarmType::Nospace => Some(AlarmKind::NoSpace),
            AlarmType::Corrupt => Some(AlarmKind::Corrupt),
        };
        let named = kind.map(|kind| Alarm { kind, node: NodeId(request.member_id) });
        let (write, alarm) = match (request.action(), named) {
            (AlarmAction::Get, _) => {
                let is_wanted = |it: &Alarm| kind.is_none_or(|kind| it.kind == kind);
                let alarms = reported(self.api.settings.identity.node, &status);
                return Ok(alarms.into_iter().filter(is_wanted).map(member).collect());
            }
            (AlarmAction::Activate, Some(it)) => (Write::Raise(it), it),
            (AlarmAction::Deactivate, Some(it)) if !is_current || status.alarms.contains(&it) => {
                (Write::Disarm(it), it)
            }
            _ => return Ok(Vec::new()),
        };
        self.call::<Revision>(write).await?;
        Ok(vec![member(alarm)])
    }
}

fn member(Alarm { kind, node }: Alarm) -> pb::AlarmMember {
    let alarm = match kind {
        AlarmKind::NoSpace => AlarmType::Nospace,
        AlarmKind::Corrupt | AlarmKind::LostWrites => AlarmType::Corrupt,
    };
    pb::AlarmMember { member_id: node.0, alarm: alarm.into() }
}
