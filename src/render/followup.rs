//! The verdicts of the follow-up check, as a section of `status` and as JSON.

use serde_json::{Value, json};

use super::connection_flags::ConnectionFlags;
use super::term::table::{Column, DETAIL_INDENT, Spare, Table};
use super::term::text;
use crate::core::model::workload::WorkloadRef;
use crate::core::status::followup::{Attention, Basis, CheckedCut, Cut, CutVerdict, FollowUp, Held};
use crate::render::value_change::ValueChange;

const COLUMNS: &[Column] = &[
    Column::non_empty("CONTEXT"),
    Column::non_empty("NAMESPACE"),
    Column::new("WORKLOAD"),
    Column::new("RUN"),
    Column::new("LOWERED"),
    Column::new("VERDICT"),
];

pub(crate) struct Row<'a> {
    pub context: Option<&'a str>,
    pub workload: &'a WorkloadRef,
    pub follow_up: &'a FollowUp,
}

/// `cpu 1→250m`.
pub(crate) fn change(cut: &Cut) -> String {
    ValueChange::new(cut.slot.key, [cut.old], cut.new).short()
}

/// The `STATE` of a workload that needs attention.
pub(crate) fn state(follow_up: &FollowUp) -> Option<&'static str> {
    let worst = follow_up.worst()?;
    Some(match worst.held() {
        Held::Regressed => Held::Regressed.name(),
        Held::Confirmed | Held::Unconfirmed if worst.attention == Attention::Blind => "Unchecked",
        Held::Confirmed | Held::Unconfirmed => "Suspect",
    })
}

/// `Regressed` or `Suspect`. A workload that cannot be checked has no known symptom.
pub(crate) fn symptom(follow_up: &FollowUp) -> Option<&'static str> {
    state(follow_up).filter(|_| follow_up.troubled().next().is_some())
}

/// In place of their rows.
pub(crate) fn count(rows: &[Row<'_>]) -> String {
    let confirmed = rows.iter().filter(|row| row.follow_up.held() == Held::Confirmed).count();
    format!("lowered values: {confirmed} Confirmed, {} Unconfirmed", rows.len() - confirmed)
}

/// A row for each lowered value, with the workloads that need attention last. A symptom, or what is missing, is below its row.
pub(crate) fn section(mut rows: Vec<Row<'_>>, all_namespaces: bool, flags: &ConnectionFlags, columns: usize) -> String {
    if rows.is_empty() {
        return "no value has been lowered, so there is no decrease to verify\n".to_owned();
    }
    rows.sort_by_key(|row| (row.follow_up.needs_attention(), row.follow_up.held()));
    let mut table = Table::new(COLUMNS, false);
    let mut details = Vec::new();
    for Row { context, workload, follow_up } in rows {
        let values = &follow_up.values;
        let names_containers = values.iter().any(|value| value.cut.slot.container != values[0].cut.slot.container);
        for (index, value) in values.iter().enumerate() {
            let container = if names_containers { format!("{}: ", value.cut.slot.container) } else { String::new() };
            table.row([
                context.unwrap_or("-").to_owned(),
                if all_namespaces { workload.namespace.clone() } else { "-".to_owned() },
                workload.to_string(),
                value.cut.by.cell(),
                container + &change(&value.cut),
                value.held().name().to_owned(),
            ]);
            let next = values.get(index + 1);
            let is_repeated = next.is_some_and(|next| next.message() == value.message());
            let mut lines = Vec::new();
            let is_plain = matches!(
                value.verdict,
                CutVerdict::Confirmed { doubt: None, basis: Basis::Baseline | Basis::LastWeek, .. }
            );
            if !is_plain && !is_repeated {
                let message = value.message();
                let message = text::sanitize(&message);
                let room = columns.saturating_sub(DETAIL_INDENT.len());
                lines.extend(text::wrap(&message, room, usize::MAX).into_iter().map(String::from));
            }
            if next.is_none() && follow_up.troubled().next().is_some() {
                let releases = follow_up.troubled().filter(|value| value.cut.by.run().is_none());
                let released = releases.map(|value| value.cut.started).max();
                lines.extend(released.map(|at| format!("released: {}", at.strftime("%Y-%m-%d %H:%M UTC"))));
                lines.push(match &follow_up.undo {
                    Some(undo) => format!("to undo it: {}", flags.for_member(context).show(undo.clone())),
                    None => "to undo it, deploy a manifest without the limit".to_owned(),
                });
                let accept = follow_up.accept.iter().map(|allow| flags.for_member(context).show(allow.clone()));
                lines.extend(accept.map(|allow| format!("to accept it: {allow}")));
            }
            details.push(lines);
        }
    }
    table.fit(columns, Spare { columns: &["RUN"], prose: &[] });
    table.with_details(details)
}

pub(crate) fn json(follow_up: &FollowUp) -> Value {
    json!({
        "verdict": follow_up.held(),
        "values": follow_up.values.iter().map(value_json).collect::<Vec<_>>(),
        "undo": follow_up.undo,
        "accept": follow_up.accept,
        "needsAttention": follow_up.needs_attention(),
    })
}

fn value_json(value: &CheckedCut) -> Value {
    let cut = &value.cut;
    let key = cut.slot.key;
    let (finding, missing) = match &value.verdict {
        CutVerdict::Confirmed { doubt, .. } => (doubt.as_ref(), &[][..]),
        CutVerdict::Unconfirmed { missing, doubt } => (doubt.as_ref(), &missing[..]),
        CutVerdict::Regressed(finding) => (Some(finding), &[][..]),
    };
    let basis = if let CutVerdict::Confirmed { basis, .. } = value.verdict { Some(basis) } else { None };
    json!({
        "container": cut.slot.container,
        "key": key,
        "from": cut.old.map(|old| key.exact(old)),
        "to": key.exact(cut.new),
        "run": cut.by.number(),
        "since": cut.started,
        "byRelease": cut.by.run().is_none(),
        "verdict": value.held(),
        "attention": value.attention,
        "basis": basis,
        "message": value.message(),
        "finding": finding,
        "missing": missing,
    })
}
