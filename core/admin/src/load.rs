//! Ranks the clients and the prefixes that cause a load, for the page and `raft-cli top`.

use crate::escape;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::telemetry::{ClientLoad, Load, PrefixLoad};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// What to rank by. Prefixes have only the first five, and take [`Measure::Load`] for the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Measure {
    /// A rough sum of the requests, the bytes and the work.
    #[default]
    Load,
    /// Reads.
    Reads,
    /// Writes.
    Writes,
    /// The bytes that clients send.
    In,
    /// The bytes that they get.
    Out,
    /// Requests of any kind.
    Requests,
    /// The keys that are visited for reads and lagging watches.
    Work,
    /// The requests that are refused as overloaded.
    Refused,
    /// The open watches.
    Watches,
    /// The reserved memory.
    Memory,
}

impl Measure {
    /// Each measure with its name, in the order of their declaration.
    pub const ALL: [(&str, Self); 10] = [
        ("load", Self::Load),
        ("reads", Self::Reads),
        ("writes", Self::Writes),
        ("in", Self::In),
        ("out", Self::Out),
        ("requests", Self::Requests),
        ("work", Self::Work),
        ("refused", Self::Refused),
        ("watches", Self::Watches),
        ("memory", Self::Memory),
    ];

    /// The measure with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|(known, _)| *known == name).map(|(_, measure)| measure)
    }

    /// Its name.
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].0
    }

    /// A client's figure.
    pub fn of_client(self, ClientLoad { usage, reads, writes, .. }: &ClientLoad) -> u64 {
        match self {
            // An idle observer reserves more memory than a busy client moves in a second.
            Self::Load => usage.weight().saturating_sub(usage.memory_bytes),
            Self::Reads => *reads,
            Self::Writes => *writes,
            Self::In => usage.received_bytes,
            Self::Out => usage.sent_bytes,
            Self::Requests => usage.requests,
            Self::Work => usage.work,
            Self::Refused => usage.refusals,
            Self::Watches => usage.watches,
            Self::Memory => usage.memory_bytes,
        }
    }

    /// A prefix's figure.
    pub fn of_prefix(self, prefix: &PrefixLoad) -> u64 {
        match self {
            Self::Reads => prefix.reads,
            Self::Writes => prefix.writes,
            Self::In => prefix.written_bytes,
            Self::Out => prefix.read_bytes,
            _ => prefix.weight(),
        }
    }
}

/// Two reports of one node.
#[derive(Clone, Copy, Debug)]
pub struct Measurement<'a> {
    /// The node.
    pub node: NodeId,
    /// Its earlier report.
    pub before: &'a Load,
    /// Its later report.
    pub after: &'a Load,
    /// The time between them.
    pub elapsed: Duration,
}

/// One client of one node.
#[derive(Clone, Debug)]
pub struct ClientRow<'a> {
    /// The node.
    pub node: NodeId,
    /// The client, with its totals.
    pub total: &'a ClientLoad,
    /// The same, with rates in place of the totals.
    pub per_second: ClientLoad,
}

/// The clients of all nodes, the heaviest first. Consoles come last, so that whoever looks for a
/// load does not push its cause off the list.
pub fn clients<'a>(measurements: &[Measurement<'a>], measure: Measure) -> Vec<ClientRow<'a>> {
    let identity = |ClientLoad { usage, is_console, .. }: &'a ClientLoad| {
        (&usage.user, usage.needs_login, &usage.address, *is_console)
    };
    let (mut rows, new_client) = (Vec::new(), ClientLoad::default());
    for &Measurement { node, before, after, elapsed } in measurements {
        let mut earlier = BTreeMap::new();
        for client in &before.clients {
            earlier.insert(identity(client), client);
        }
        rows.extend(after.clients.iter().map(|total| {
            let earlier = earlier.get(&identity(total)).copied().unwrap_or(&new_client);
            let per_second = per_second(total, earlier, elapsed);
            ClientRow { node, total, per_second }
        }));
    }
    rows.order_by(|ClientRow { total, per_second, .. }| {
        let [chosen, load] = [measure, Measure::Load].map(|it| it.of_client(per_second));
        // Refusals come in bursts, so earlier ones count too.
        let refusals = if measure == Measure::Refused { total.usage.refusals } else { 0 };
        (total.is_console, Reverse((chosen, refusals, load, total.usage.weight())))
    });
    rows
}

fn per_second(total: &ClientLoad, earlier: &ClientLoad, elapsed: Duration) -> ClientLoad {
    let rate = |measure: Measure| {
        let added = measure.of_client(total).saturating_sub(measure.of_client(earlier));
        (added as f64 / elapsed.as_secs_f64()).round() as u64
    };
    let mut rates = total.clone();
    rates.reads = rate(Measure::Reads);
    rates.writes = rate(Measure::Writes);
    rates.usage.requests = rate(Measure::Requests);
    rates.usage.received_bytes = rate(Measure::In);
    rates.usage.sent_bytes = rate(Measure::Out);
    rates.usage.work = rate(Measure::Work);
    rates.usage.refusals = rate(Measure::Refused);
    rates
}

/// The load on one prefix, summed over the nodes.
#[derive(Clone, Debug)]
pub struct PrefixRow {
    /// The counts that an hour of this load would have, so that low rates are not rounded away.
    per_hour: PrefixLoad,
}

impl PrefixRow {
    /// See [`PrefixLoad::prefix`].
    pub fn prefix(&self) -> &Bytes {
        &self.per_hour.prefix
    }

    /// The prefix as text.
    pub fn name(&self) -> String {
        const OTHERS: &str = "(other keys)";
        match escape::key(self.prefix()) {
            _ if self.prefix().is_empty() => OTHERS.to_owned(),
            name if name == OTHERS => format!("\"{name}\""),
            name => name,
        }
    }

    /// The rate of a measure.
    pub fn per_second(&self, measure: Measure) -> f64 {
        measure.of_prefix(&self.per_hour) as f64 / 3_600.0
    }
}

/// At most `rows_max` prefixes, the heaviest first. Lighter ones count under the folder that they
/// share.
pub fn prefixes(measurements: &[Measurement], measure: Measure, rows_max: usize) -> Vec<PrefixRow> {
    let mut rows = Vec::new();
    for Load { prefixes, duration_ms, .. } in measurements.iter().map(|it| it.after) {
        let per_hour =
            |count: u64| count.saturating_mul(3_600_000) / duration_ms.unwrap_or(0).max(1);
        rows.extend(prefixes.iter().map(|row| PrefixLoad {
            prefix: row.prefix.clone(),
            reads: per_hour(row.reads),
            writes: per_hour(row.writes),
            read_bytes: per_hour(row.read_bytes),
            written_bytes: per_hour(row.written_bytes),
        }));
    }
    PrefixLoad::fold(&mut rows, rows_max, &|row| measure.of_prefix(row));
    rows.order_by(|row| Reverse((measure.of_prefix(row), row.weight())));
    rows.into_iter().take(rows_max).map(|per_hour| PrefixRow { per_hour }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::telemetry::ClientUsage;

    fn client(address: &str, [reads, writes]: [u64; 2], memory_bytes: u64) -> ClientLoad {
        let (address, requests) = (address.to_owned(), reads + writes);
        let usage = ClientUsage { address, requests, memory_bytes, ..ClientUsage::default() };
        ClientLoad { usage, is_console: false, reads, writes }
    }

    fn measurement<'a>(node: u64, before: &'a Load, after: &'a Load) -> Measurement<'a> {
        Measurement { node: NodeId(node), before, after, elapsed: Duration::from_secs(2) }
    }

    #[test]
    fn clients_are_ranked_by_their_rates_and_a_console_hides_none() {
        let report = |seconds: u64| {
            let console = client("reader", [900 * seconds, 0], 56 << 20);
            let clients = vec![
                ClientLoad { is_console: true, ..console },
                client("idle", [1_000_000, 1_000_000], 56 << 20),
                client("writer", [0, 60 * seconds], 0),
                client("reader", [200 * seconds, 0], 0),
            ];
            Load { clients, ..Load::default() }
        };
        let (before, after) = (report(7), report(9));
        let ranking = |measure| {
            let rows = clients(&[measurement(1, &before, &after)], measure).into_iter();
            Vec::from_iter(rows.map(|row| [row.per_second.reads, row.per_second.writes]))
        };
        assert_eq!(ranking(Measure::Load), [[200, 0], [0, 60], [0, 0], [900, 0]]);
        assert_eq!(ranking(Measure::Writes), [[0, 60], [200, 0], [0, 0], [900, 0]]);
        assert_eq!(ranking(Measure::Memory)[0], [0, 0]);
    }

    #[test]
    fn prefixes_are_summed_over_the_nodes() {
        let row = |prefix: &str, reads, writes| PrefixLoad {
            prefix: prefix.into(),
            reads,
            writes,
            ..PrefixLoad::default()
        };
        let report = |seconds: u64| Load {
            prefixes: vec![row("read/", 100 * seconds, 0), row("written/", 0, 30 * seconds)],
            duration_ms: Some(1_000 * seconds),
            clients: Vec::new(),
        };
        let (first, second) = (report(5), report(8));
        let all = [(1, &first), (2, &second)].map(|(id, it)| measurement(id, it, it));
        for (measure, name, rate) in
            [(Measure::Reads, "read/", 200.0), (Measure::Writes, "written/", 60.0)]
        {
            let [row] = &prefixes(&all, measure, 1)[..] else { panic!("one row was asked for") };
            assert_eq!((&*row.name(), row.per_second(measure)), (name, rate));
        }
    }
}
