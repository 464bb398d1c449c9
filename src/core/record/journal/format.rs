//! The record format that each write requires. docs/architecture.md lists the formats.

use crate::core::record::run::outcome::StopReason;
use jiff::Timestamp;

use super::{Append, Entry, Record, RunStarted};
use crate::core::analysis::evaluators::{cpu_starvation, memory_pressure};
use crate::core::record::persist::Persist;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::pause::Pause;
use crate::core::record::run::policy::Policy;

/// The first format with adoption.
const ADOPTION_SCHEMA: u32 = 3;
/// The first format with pod-level resources.
const POD_LEVEL_SCHEMA: u32 = 4;
/// The first format with startup checks. An older reader would skip the check, or leave its trial pod behind.
const STARTUP_CHECK_SCHEMA: u32 = 5;
/// The first format with manual approval and the `latency` and `errors` evaluators.
const APPROVAL_AND_HTTP_METRICS_SCHEMA: u32 = 6;
/// The first format with the `cpu-starvation` and `memory-pressure` evaluators.
const STARVATION_AND_THRASHING_SCHEMA: u32 = 7;
/// The first format whose rollback undoes several runs. An older reader would take the first of them for valid.
const UNDONE_EDITS_SCHEMA: u32 = 8;
/// The first format with accepted symptoms.
const ACCEPTANCE_SCHEMA: u32 = 9;

/// The first format with the OOM kills of a rescue.
const OOM_KILL_SCHEMA: u32 = 10;

/// The first format whose timelines have the hold of a reviewer's value.
const REVIEWER_HOLD_SCHEMA: u32 = 11;

/// The first format with a prepared revision. An older reader would leave its labels on the pods.
const PREPARATION_SCHEMA: u32 = 12;

/// The first format with the responses to hazards. An older reader would lower a value that a rollback has kept.
const HAZARD_SCHEMA: u32 = 13;

/// The first format in which a run can get a corrected custom query.
const CORRECTED_QUERY_SCHEMA: u32 = 14;

/// The first format with `--force`, and in which a superseded run can end as validated. An older reader would drop the
/// overrides, and take the validated values off the pods.
const JUDGEMENT_SCHEMA: u32 = 15;

impl RunStarted {
    pub(super) const fn needs_judging_reader(&self) -> bool {
        self.keeps_superseded || !self.judgement.overrides.is_empty()
    }
}

/// The oldest format whose readers know the policy's evaluators and its kind of pause, if that is not the first.
fn policy_schema(policy: &Policy) -> Option<u32> {
    let analysis = &policy.analysis;
    if analysis.selects(cpu_starvation::NAME) || analysis.selects(memory_pressure::NAME) {
        return Some(STARVATION_AND_THRASHING_SCHEMA);
    }
    (policy.pause == Pause::Manual || analysis.uses_request_metrics()).then_some(APPROVAL_AND_HTTP_METRICS_SCHEMA)
}

impl Append {
    pub fn new(at: Timestamp, by: String, entries: Vec<Entry>) -> Self {
        let schema = entries.iter().map(Entry::schema).max().unwrap_or(1);
        Self { schema, at, by, entries }
    }

    /// Raises the format to what the record's state requires. For example, a version without adoption must not resume
    /// or supersede a run that may have paused its workload.
    #[must_use]
    pub(crate) fn with_schema_for(mut self, record: &Record) -> Self {
        if record.run.as_ref().is_some_and(|run| run.adoption.is_some()) {
            self.schema = self.schema.max(ADOPTION_SCHEMA);
        }
        if record.run.as_ref().is_some_and(|run| run.preparation().is_some()) {
            self.schema = self.schema.max(PREPARATION_SCHEMA);
        }
        if record.has_judged_runs() {
            self.schema = self.schema.max(JUDGEMENT_SCHEMA);
        }
        if record.has_hazards() {
            self.schema = self.schema.max(HAZARD_SCHEMA);
        }
        if record.has_overruled_proposals() {
            self.schema = self.schema.max(REVIEWER_HOLD_SCHEMA);
        }
        if record.has_undone_edits() {
            self.schema = self.schema.max(UNDONE_EDITS_SCHEMA);
        }
        if record.has_startup_check() {
            self.schema = self.schema.max(STARTUP_CHECK_SCHEMA);
        }
        self.schema = record.policies().filter_map(policy_schema).fold(self.schema, u32::max);
        self
    }
}

impl Entry {
    const fn responds_to_hazard(&self) -> bool {
        matches!(
            self,
            Self::Reconfirmed { .. }
                | Self::ValuesKept { .. }
                | Self::RollbackStarted { cause: Cause::UnsafeDecrease { .. }, .. }
        )
    }

    /// The oldest format that can represent the entry. A format 1 reader would mistake an abort for a rollback, a
    /// format 2 reader would leave a workload paused, and a format 3 reader would not restore pod-level resources.
    fn schema(&self) -> u32 {
        if matches!(self, Self::Forced { .. } | Self::StartupSkipped { .. })
            || matches!(self, Self::RunStarted(started) if started.needs_judging_reader())
        {
            return JUDGEMENT_SCHEMA;
        }
        if matches!(self, Self::QueriesCorrected { .. }) {
            return CORRECTED_QUERY_SCHEMA;
        }
        if self.responds_to_hazard() {
            return HAZARD_SCHEMA;
        }
        if matches!(self, Self::Adopting(adoption) if adoption.preparation.is_some()) {
            return PREPARATION_SCHEMA;
        }
        if matches!(self, Self::OomKilled { .. }) {
            return OOM_KILL_SCHEMA;
        }
        if matches!(self, Self::Accepted { .. }) {
            return ACCEPTANCE_SCHEMA;
        }
        if matches!(self, Self::EditsUndone(_)) {
            return UNDONE_EDITS_SCHEMA;
        }
        if matches!(self, Self::Stopped(StopReason::AwaitingApproval { .. }) | Self::Approved { .. }) {
            return APPROVAL_AND_HTTP_METRICS_SCHEMA;
        }
        if let Self::RunStarted(started) = self
            && let Some(schema) = policy_schema(&started.policy)
        {
            return schema;
        }
        if matches!(self, Self::RunStarted(started) if started.policy.verify_startup.is_some())
            || matches!(self, Self::Startup { .. })
        {
            return STARTUP_CHECK_SCHEMA;
        }
        if matches!(self, Self::RunStarted(started) if started.has_pod_level_resources) {
            return POD_LEVEL_SCHEMA;
        }
        let adopts = matches!(self, Self::RunStarted(started) if matches!(started.policy.persist, Persist::Adopt));
        let needs_format_3 = matches!(
            self,
            Self::Adopt { .. } | Self::Adopting(_) | Self::TemplateRestored { .. } | Self::PersistenceRestored
        );
        if adopts || needs_format_3 {
            return ADOPTION_SCHEMA;
        }
        let needs_format_2 = matches!(
            self,
            Self::RollbackStarted { is_abort: true, .. }
                | Self::RollbackStarted { cause: Cause::Preempted { .. }, .. }
                | Self::Ended {
                    ending: RunOutcome::RolledBack { cause: Cause::Preempted { .. } }
                        | RunOutcome::RollbackIncomplete { cause: Cause::Preempted { .. } },
                    ..
                }
        );
        if needs_format_2 { 2 } else { 1 }
    }
}
