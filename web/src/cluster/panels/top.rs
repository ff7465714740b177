//! The busiest clients and prefixes, as in `raft-cli top`.

use crate::cluster::keys;
use crate::cluster::model::format;
use crate::cluster::model::top::Top;
use crate::render::vnode::VNode;
use raft_kv_admin::escape;
use raft_kv_admin::health::{ClusterState, list_nodes};
use raft_kv_admin::load::{self, ClientRow, Measure, Measurement, PrefixRow};
use raft_kv_protocol::error::Error;

const CLIENTS_MAX: usize = 50;
const PREFIXES_MAX: usize = 15;

/// The heading and the explanation of each column. Prefixes have the first four.
const COLUMNS: [(Measure, &str, &str); 9] = [
    (Measure::Reads, "Reads/s", "Reads of a key or a range"),
    (Measure::Writes, "Writes/s", "Writes and deletes"),
    (Measure::In, "In/s", "Bytes from clients"),
    (Measure::Out, "Out/s", "Bytes to clients"),
    (Measure::Requests, "Requests/s", "Requests of any kind"),
    (Measure::Work, "Work/s", "Keys visited for reads and lagging watches"),
    (Measure::Refused, "Refused/s", "Requests that were refused as overloaded"),
    (Measure::Watches, "Watches", "Open watches"),
    (Measure::Memory, "Memory", "The part of the node’s budget that is reserved for it"),
];
const PREFIX_COLUMNS: usize = 4;

/// The content of the table of prefixes.
pub fn prefixes(measurements: &[Measurement], measure: Measure) -> Vec<VNode> {
    let columns = &COLUMNS[..PREFIX_COLUMNS];
    let draw = |row: &PrefixRow| {
        let link = VNode::new("a").set("href", keys::link_to(row.prefix())).text(row.name());
        let figures = columns.iter().map(|(it, ..)| figure(*it, row.per_second(*it)));
        VNode::new("tr").child(VNode::new("td").child(link)).children(figures)
    };
    let rows = load::prefixes(measurements, measure, PREFIXES_MAX);
    table(&["Prefix"], columns, measure, rows.iter().map(draw).collect())
}

/// The content of the table of clients: one row per node, user and address that is in use.
pub fn clients(measurements: &[Measurement], measure: Measure) -> Vec<VNode> {
    let is_active = |row: &&ClientRow| {
        Measure::Load.of_client(&row.per_second) > 0
            || row.total.usage.watches > 0
            || (measure == Measure::Memory && row.total.usage.memory_bytes > 0)
    };
    let rows = load::clients(measurements, measure);
    let rows = rows.iter().filter(is_active).take(CLIENTS_MAX).map(client);
    table(&["Client", "Node"], &COLUMNS, measure, rows.collect())
}

fn client(ClientRow { node, total, per_second }: &ClientRow) -> VNode {
    let user = match &total.usage.user {
        Some(user) => format::truncate(&escape::key(user.as_bytes())),
        None if total.usage.needs_login => "no log-in".to_owned(),
        None => "anonymous".to_owned(),
    };
    let name = VNode::new("td")
        .child(VNode::new("bdi").text(user))
        .child(VNode::of("span", "muted").text(format::truncate(&total.usage.address)))
        .children(total.is_console.then(|| VNode::of("span", "console-mark").text("console")));
    let figures =
        COLUMNS.map(|(measure, ..)| figure(measure, measure.of_client(per_second) as f64));
    VNode::new("tr").child(name).child(VNode::new("td").text(node.to_string())).children(figures)
}

fn figure(measure: Measure, value: f64) -> VNode {
    let is_size = matches!(measure, Measure::In | Measure::Out | Measure::Memory);
    VNode::new("td").text(if is_size { format::bytes(value) } else { format::number(value) })
}

fn table(
    names: &[&str],
    columns: &[(Measure, &str, &'static str)],
    sorted_by: Measure,
    rows: Vec<VNode>,
) -> Vec<VNode> {
    let sortable = columns.iter().map(|&(measure, label, explanation)| {
        let is_sorted = measure == sorted_by;
        // A second click returns to the overall load.
        let next = if is_sorted { Measure::Load } else { measure };
        let button = VNode::button(format!("sort:{}", next.name())).class("sort");
        let heading =
            VNode::new("th").set("aria-sort", if is_sorted { "descending" } else { "none" });
        heading.child(button.set("title", explanation).text(label))
    });
    let headings = names.iter().map(|name| VNode::new("th").text(*name)).chain(sortable);
    vec![
        VNode::new("thead").child(VNode::new("tr").children(headings)),
        VNode::new("tbody").children(rows),
    ]
}

/// What the tables lack, or an empty string.
pub fn remark(top: &Top, measurements: &[Measurement], state: Option<&ClusterState>) -> String {
    let members = state.into_iter().flat_map(|state| &state.members).map(|member| member.id);
    let missing = members.filter(|node| measurements.iter().all(|it| it.node != *node));
    match (&top.refusal, list_nodes(missing)) {
        (Some(Error::Auth { .. }), _) => "Only a user with the role root may see this.".to_owned(),
        (Some(error), _) => {
            format!("A node has refused: {}.", format::truncate(&error.to_string()))
        }
        (None, Some(nodes)) => format!("There are no recent figures from {nodes}."),
        (None, None) => String::new(),
    }
}
