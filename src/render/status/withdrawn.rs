//! The part of `denied` for values that were rolled back by hand or reverted.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::core::journal::Record;
use crate::core::review::withdrawal::{Withdrawal, WithdrawalKind};
use crate::render::rollout::change;
use crate::render::term::table::{Column, Table, TruncateAt};
use crate::render::term::text;

const COLUMNS: &[Column] = &[
    Column::new("REVISION"),
    Column::new("CHANGE"),
    Column::new("ENDED"),
    Column::new("RUN"),
    Column::new("WITHDRAWN"),
];

pub(crate) fn table(
    record: &Record,
    withdrawn: &[Withdrawal],
    wide: bool,
    line_width: usize,
    now: Timestamp,
) -> String {
    let mut table = Table::new(COLUMNS, wide);
    for withdrawal in withdrawn {
        let baselines = record.summary_of(withdrawal.run).map(|run| run.baselines).unwrap_or_default();
        table.row([
            if wide { withdrawal.revision.full().to_owned() } else { withdrawal.revision.to_string() },
            change::cell(&withdrawal.values, &baselines),
            format!("{} ago", text::age_at(withdrawal.at, now)),
            withdrawal.run.to_string(),
            match &withdrawal.kind {
                WithdrawalKind::RolledBack { by } => format!("rolled back by {by}"),
                WithdrawalKind::Reverted => "reverted".to_owned(),
            },
        ]);
    }
    if !wide {
        // Truncate WITHDRAWN, then CHANGE.
        table.fit(line_width, &[(4, TruncateAt::End), (1, TruncateAt::End)]);
    }
    table.to_string()
}

pub(super) fn json(withdrawal: &Withdrawal) -> Value {
    let reason = match withdrawal.kind {
        WithdrawalKind::RolledBack { .. } => "RolledBack",
        WithdrawalKind::Reverted => "Reverted",
    };
    json!({
        "revision": withdrawal.revision.full(),
        "run": withdrawal.run,
        "endedAt": withdrawal.at,
        "reason": reason,
        "message": withdrawal.to_string(),
        "values": withdrawal.values,
    })
}
