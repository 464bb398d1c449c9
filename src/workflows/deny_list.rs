//! The list that `denied` and `allow` print.

use super::records::{WorkloadRecord, read_workload_record};
use super::validated_values::WorkloadState;
use crate::cli::session::Session;
use crate::cli::ui::streams::write_stderr;
use crate::clock::Clock;
use crate::core::model::workload::WorkloadRef;
use crate::core::record::journal::Record;
use crate::core::record::standing::timeline::ValueTimelines;
use crate::error::CommandResult;
use crate::render::status::history;
use crate::render::status::withdrawn::{self, Liftable};

/// A workload's denials and withdrawals.
pub(crate) struct DenyList {
    pub record: Record,
    pub timelines: ValueTimelines,
}

impl DenyList {
    pub(crate) async fn read(session: &Session, reference: &WorkloadRef) -> CommandResult<Self> {
        let WorkloadRecord { record, .. } = read_workload_record(session, reference).await?;
        Self::of(session, reference, record).await
    }

    pub(crate) async fn of(session: &Session, reference: &WorkloadRef, record: Record) -> CommandResult<Self> {
        let WorkloadState { record, standing, .. } =
            Box::pin(WorkloadState::read(session, reference, record, false)).await?;
        Ok(Self { record, timelines: standing.timelines })
    }

    pub(crate) fn is_empty(&self, now: jiff::Timestamp) -> bool {
        let Liftable { withdrawn, held } = Liftable::of(&self.timelines, now);
        self.record.compacted.denied.is_empty() && withdrawn.is_empty() && held.is_empty()
    }

    /// A table for each part that is not empty.
    pub(crate) fn text(&self, session: &Session, reference: &WorkloadRef, wide: bool, columns: usize) -> String {
        let now = session.clock.now();
        let mut tables = Vec::new();
        if !self.record.compacted.denied.is_empty() {
            tables.push(history::denied_table(&self.record, wide, columns, now));
        }
        let Liftable { withdrawn, held } = Liftable::of(&self.timelines, now);
        if !withdrawn.is_empty() {
            tables.push(withdrawn::table(&self.record, &withdrawn, wide, columns, now));
        }
        if !held.is_empty() {
            tables.push(withdrawn::held_table(&held, wide));
        }
        if tables.is_empty() {
            write_stderr(&format!("no revision is denied on {reference}\n"));
        }
        tables.into_iter().map(|table| session.output.apply_no_headers(table)).collect::<Vec<_>>().join("\n")
    }
}
