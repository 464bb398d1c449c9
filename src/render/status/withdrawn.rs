//! The part of `denied` for values that were rolled back by hand or reverted, and for those that were raised after a cut.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::core::model::resources::Slot;
use crate::core::record::journal::Record;
use crate::core::record::standing::timeline::{Hold, HoldCause, Rejection, RejectionKind, ValueTimelines};
use crate::render::rollout::change;
use crate::render::term::table::{Column, Spare, Table};
use crate::render::term::text;

const COLUMNS: &[Column] = &[
    Column::new("REVISION"),
    Column::new("CHANGE"),
    Column::new("ENDED"),
    Column::new("RUN"),
    Column::new("WITHDRAWN"),
];

const HELD_COLUMNS: &[Column] =
    &[Column::new("REVISION"), Column::new("VALUE"), Column::new("RUN"), Column::new("HELD UNTIL")];

/// What `allow` can lift besides denials.
#[derive(Default)]
pub(crate) struct Liftable<'a> {
    pub withdrawn: Vec<&'a Rejection>,
    /// Without those of withdrawn runs.
    pub held: Vec<(&'a Slot, &'a Hold)>,
}

impl<'a> Liftable<'a> {
    pub(crate) fn of(timelines: &'a ValueTimelines, now: Timestamp) -> Self {
        let withdrawn = timelines.rejections().iter().filter(|one| one.is_withdrawal()).collect::<Vec<_>>();
        let is_listed =
            |hold: &Hold| hold.cause == HoldCause::DeniedCut || withdrawn.iter().any(|one| one.run == hold.run);
        let held = timelines.holds(now).filter(|(_, hold)| hold.follows_cut() && !is_listed(hold)).collect();
        Self { withdrawn, held }
    }
}

pub(crate) fn held_table(held: &[(&Slot, &Hold)], wide: bool) -> String {
    let mut table = Table::new(HELD_COLUMNS, wide);
    for (slot, hold) in held {
        table.row([
            if wide { hold.run.revision.full().to_owned() } else { hold.run.revision.to_string() },
            format!("{}: {}", slot.container, slot.key),
            hold.run.author().cell(),
            hold.until().map_or_else(|| "<unknown>".to_owned(), |until| until.strftime("%Y-%m-%d").to_string()),
        ]);
    }
    table.with_details(held.iter().map(|(slot, hold)| vec![hold.event(slot.key)]).collect::<Vec<_>>())
}

pub(super) fn held_json(slot: &Slot, hold: &Hold) -> Value {
    json!({
        "revision": hold.run.revision.full(),
        "run": hold.run.number,
        "container": slot.container,
        "key": slot.key,
        "until": hold.until(),
        "message": hold.event(slot.key),
    })
}

pub(crate) fn table(
    record: &Record,
    withdrawn: &[&Rejection],
    wide: bool,
    line_width: usize,
    now: Timestamp,
) -> String {
    let mut table = Table::new(COLUMNS, wide);
    for withdrawal in withdrawn {
        let baselines = record.summary_of(withdrawal.run.number).map_or_default(|run| run.baselines);
        table.row([
            if wide { withdrawal.run.revision.full().to_owned() } else { withdrawal.run.revision.to_string() },
            change::cell(&withdrawal.values, &baselines),
            format!("{} ago", text::age_at(withdrawal.at, now)),
            withdrawal.run.number.to_string(),
            if let RejectionKind::RolledBack { by } = &withdrawal.kind {
                format!("rolled back by {by}")
            } else {
                "reverted".to_owned()
            },
        ]);
    }
    if !wide {
        table.fit(line_width, Spare { columns: &[], prose: &["WITHDRAWN", "CHANGE"] });
    }
    table.to_string()
}

pub(super) fn json(withdrawal: &Rejection) -> Value {
    let reason = if withdrawal.kind == RejectionKind::Reverted { "Reverted" } else { "RolledBack" };
    json!({
        "revision": withdrawal.run.revision.full(),
        "run": withdrawal.run.number,
        "endedAt": withdrawal.at,
        "reason": reason,
        "message": withdrawal.to_string(),
        "values": withdrawal.values,
    })
}
