//! The options of the `adopt` command, and the entries with which it reopens a run.

use std::time::Duration;

use jiff::Timestamp;

use super::AdoptableValues;
use crate::core::analysis::caveat::Gap;
use crate::core::record::journal::adoption::AdoptionState;
use crate::core::record::journal::{Entry, Record};
use crate::core::record::startup::{StartupCheck, StartupMode};

#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub(crate) struct AdoptOptions {
    /// How long another tool may take to apply the manifest; `None` if kapr patches the template itself.
    pub hold_timeout: Option<Duration>,
    pub verify_startup: Option<StartupMode>,
    pub allow_unhealthy: bool,
    pub force: bool,
    /// The deployed branch already has the values, so a refusal would only cost the pods their hold.
    pub is_merged: bool,
    /// No name, file or branch has chosen the workload.
    pub is_by_selector: bool,
}

impl AdoptOptions {
    pub(crate) fn manifest_deadline(self, now: Timestamp) -> Option<Timestamp> {
        self.hold_timeout.map(|timeout| now.checked_add(timeout).unwrap_or(Timestamp::MAX))
    }

    /// The entries that reopen the run. `gap` is what the startup check cannot cover.
    pub(crate) fn entries(
        self,
        record: &Record,
        adoptable: AdoptableValues,
        new_pods_have_values: bool,
        gap: Option<Gap>,
        now: Timestamp,
    ) -> Vec<Entry> {
        let check = self.verify_startup.map(|mode| Entry::Startup { check: StartupCheck::Pending { mode }, gap });
        let has_finished_adoption =
            record.run.as_ref().is_some_and(|run| matches!(run.adoption, Some(AdoptionState::Finished(_))));
        let is_still_in_effect = adoptable.ended_as_persisted && new_pods_have_values;
        // Repeating an adoption would overwrite the recorded old template, which a rollback needs.
        let is_repeat = has_finished_adoption && is_still_in_effect;
        // The pods may be unhealthy because of what is being undone.
        let allow_unhealthy = self.allow_unhealthy || adoptable.finishes_undo;
        let adopt = (!is_repeat).then_some(Entry::Adopt { until: self.manifest_deadline(now), allow_unhealthy });
        [adoptable.new_run.map(Entry::RunStarted), adopt, check].into_iter().flatten().collect()
    }
}
