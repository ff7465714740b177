//! The preview of an undo, of a revert, or of the deletion of a prefix.

use super::Dialog;
use super::widgets::{self, Buttons, note, text, warning};
use crate::cluster::keys::bulk::{Bulk, Order, Preview};
use crate::cluster::keys::client::describe;
use crate::cluster::keys::model::{Action, Model};
use crate::cluster::keys::plan::Plan;
use crate::cluster::model::format;
use crate::render::vnode::VNode;
use raft_kv_admin::escape;
use raft_kv_admin::health::capitalize;
use raft_kv_admin::plan::{self, Filter, Goal, Selection, Skip};
use raft_kv_protocol::api::KeyRange;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::time::Instant;

pub(super) fn render(bulk: &Bulk, model: &Model, buttons: &mut Buttons) -> Dialog {
    let (title, verb) = match &bulk.order {
        Order::Plan(Selection { goal, .. }) => {
            let title = if bulk.is_confirmed { goal.to_string() } else { format!("{goal}?") };
            (title, if matches!(goal, Goal::Undo { .. }) { "Undo" } else { "Revert" })
        }
        Order::Delete(_) => ("Delete these keys?".to_owned(), "Delete"),
    };
    let close = if bulk.is_confirmed { "Close" } else { "Cancel" };
    let close =
        buttons.add("", if bulk.is_writing() { "Stop" } else { close }, Action::CloseDialog);
    let is_enabled = bulk.can_confirm() && model.client.is_open();
    let verb = if bulk.is_unfinished() { "Continue" } else { verb };
    let submit = text("button", "primary", verb).flag("aria-disabled", !is_enabled);
    // These do not replace the button that submits, or a double click would skip the preview.
    let options = options(bulk).into_iter().map(|(label, it)| buttons.add("small", label, it));
    let options = Some(Vec::from_iter(options)).filter(|all| !all.is_empty());
    let options = options.map(|all| VNode::of("div", "row").children(all));
    let warnings = bulk.plan().into_iter().flat_map(|plan| &plan.header.warnings);
    let warnings = warnings.map(|warning| text("p", "key-risk", &(capitalize(warning) + ".")));
    let origin = bulk.plan().and_then(|plan| plan.header.origin).map(|(revision, time)| {
        let (at, age) =
            (model.clock.date_time(Instant(time.0)), format::duration(model.now - time));
        note(&format!("Revision {revision} was written on {at}, {age} ago."))
    });
    Dialog {
        heading: [text("h2", "", &title), note(&scope(&bulk.order))]
            .into_iter()
            .chain(origin)
            .collect(),
        preview: bulk.preview.as_ref().map(|it| preview(it, bulk, model)).unwrap_or_default(),
        message: [message(bulk)].into_iter().chain(warnings).chain(options).collect(),
        controls: vec![close, submit],
    }
}

fn scope(order: &Order) -> String {
    let filter = if let Order::Plan(it) = order { &it.filter } else { &Filter::default() };
    // A plan looks at all of these keys, but writes only those that have changed.
    let subject =
        if matches!(order, Order::Plan(_)) { "Only the changed keys" } else { "All keys" };
    let keys = match (order.keys(), &filter.namespace) {
        (KeyRange::Key(key), _) => escape::label(key),
        (_, Some(namespace)) => {
            format!("The namespace {} and its objects", escape::label(&namespace.name))
        }
        (keys, _) if keys.start().is_empty() => format!("{subject}, among those that you may read"),
        (keys, _) => format!("{subject} that start with {}", escape::label(keys.start())),
    };
    let is_narrowed = Filter { namespace: None, ..filter.clone() } != Filter::default();
    if is_narrowed { keys + ", as far as the filter shows their changes" } else { keys }
}

/// What the user can do apart from confirming.
fn options(bulk: &Bulk) -> Vec<(&'static str, Action)> {
    let (Order::Plan(selection), Some(Plan { preview, .. })) = (&bulk.order, bulk.plan()) else {
        let again = ("Preview again", Action::Preview(bulk.order.clone()));
        return Vec::from_iter(bulk.error.is_some().then_some(again));
    };
    let skips = |reason| !bulk.is_confirmed && preview.count(plan::Action::Skip(reason)) > 0;
    let with = |change: fn(&mut Selection)| {
        let mut selection = selection.clone();
        change(&mut selection);
        Action::Preview(Order::Plan(selection))
    };
    let can_save = bulk.can_confirm() && (preview.transactions() > 1 || bulk.is_unfinished());
    let options = [
        skips(Skip::Conflict).then(|| ("Include conflicts", with(|it| it.overwrites = true))),
        skips(Skip::Leased).then(|| ("Include leased keys", with(|it| it.includes_leased = true))),
        skips(Skip::AddressTaken).then(|| {
            ("Include conflicting Services", with(|wider| wider.includes_taken_addresses = true))
        }),
        can_save.then_some(("Save the plan", Action::SavePlan)),
    ];
    options.into_iter().flatten().collect()
}

fn preview(preview: &Preview, bulk: &Bulk, model: &Model) -> Vec<VNode> {
    let row = |verb: &str, key: &[u8], remark: &str| {
        VNode::of("li", "key-row")
            .child(text("b", "", verb))
            .child(text("code", "", &widgets::relative(key, bulk.order.keys().start())))
            .child(text("span", "muted", remark))
    };
    let rest = |total, shown| {
        widgets::remainder(total, shown).map(|rest| VNode::of("li", "key-row").child(rest))
    };
    let mut rows = Vec::new();
    match preview {
        Preview::Plan(plan) => {
            for loss in &plan.losses {
                rows.push(row("lost", &loss.key, &loss.reason.to_string()));
            }
            rows.extend(rest(plan.outcome.lost, plan.losses.len()));
            let listed = if plan.has_surprises() { &plan.skipped } else { &plan.preview };
            // Every namespace has leased Events, which would push the keys that return out of view.
            let mut groups = Vec::from_iter(listed.groups());
            groups.order_by(|(action, ..)| *action == plan::Action::Skip(Skip::Leased));
            for (action, count, steps) in groups {
                rows.extend(steps.iter().map(|step| {
                    let remark = step.skip.map(|reason| reason.to_string());
                    let remark = remark.unwrap_or_else(|| widgets::last_change(step, model.clock));
                    // The preview keeps no values, and a single change has a diff.
                    let is_shown = step.skip.is_none() && plan.diff.is_none();
                    let value = plan.restored_value(&step.key).filter(|_| is_shown);
                    let value = value.map(|value| text("span", "restored", &format!("= {value}")));
                    row(action.name(), &step.key, &remark).children(value)
                }));
                rows.extend(rest(count, steps.len()));
            }
        }
        Preview::Delete(listed) => {
            rows.extend(listed.items.iter().map(|item| row("delete", &item.key, "")));
            rows.extend(rest(listed.count, listed.items.len()));
        }
        Preview::TooLarge => {}
    }
    let list = VNode::of("ul", "scroll").set("tabindex", "0").set("aria-label", "Keys");
    let list = (!rows.is_empty()).then(|| list.children(rows));
    list.into_iter().chain(bulk.plan().and_then(|it| it.diff.as_ref()).map(widgets::diff)).collect()
}

fn message(bulk: &Bulk) -> VNode {
    if let Some(error) = &bulk.error {
        return warning(&failure(error, bulk.plan()));
    }
    let summary = match &bulk.preview {
        None => return note("Preparing the preview…"),
        Some(Preview::TooLarge) => return warning(widgets::TOO_MANY_CHANGES),
        Some(Preview::Plan(plan)) if bulk.is_writing() && plan.is_written() => {
            "Checking that the keys stay as they were written…".to_owned()
        }
        Some(Preview::Plan(plan)) if bulk.is_writing() => format!("Wrote {}…", progress(plan)),
        Some(Preview::Plan(plan)) if bulk.is_confirmed => return warning(&plan.result()),
        Some(Preview::Plan(plan)) => plan.preview.to_string(),
        Some(Preview::Delete(_)) if bulk.is_writing() => "Waiting for the cluster…".to_owned(),
        Some(Preview::Delete(listed)) => format!(
            "{} to delete, in one transaction. Revision {} keeps them, so this can be undone.",
            format::integer(listed.count),
            listed.revision
        ),
    };
    text("p", "", &summary)
}

fn progress(Plan { writer, preview, .. }: &Plan) -> String {
    format!("{} of {}", writer.keys(), format::count(preview.writes() as usize, "key"))
}

fn failure(error: &Error, plan: Option<&Plan>) -> String {
    let cause = match error {
        Error::ConditionFailed { .. } => {
            "Conflict: a key has changed since the preview.".to_owned()
        }
        Error::OutcomeUnknown => {
            "Outcome unknown: the last write may or may not take effect.".to_owned()
        }
        Error::Compacted { compact_revision } => widgets::history_ends(*compact_revision),
        error => describe(error),
    };
    match plan {
        Some(plan) => format!("{cause} The plan has stopped after {}.", progress(plan)),
        None if *error == Error::OutcomeUnknown => cause,
        None => format!("{cause} Nothing was written."),
    }
}
