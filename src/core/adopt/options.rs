//! The options of the `adopt` command, and the entries with which it reopens a run.

use jiff::Timestamp;

use super::AdoptionState;
use super::preflight::AdoptableValues;
use crate::core::journal::{Entry, Record};
use crate::core::startup::{StartupCheck, StartupMode};

#[derive(Clone, Copy, Debug, Default)]
pub struct AdoptOptions {
    /// The deadline for a manifest that another tool applies.
    pub until: Option<Timestamp>,
    pub verify_startup: Option<StartupMode>,
    pub allow_unhealthy: bool,
}

impl AdoptOptions {
    /// The entries that reopen the run. `is_in_template` is set if new pods already get the values.
    pub fn entries(self, record: &Record, adoptable: AdoptableValues, is_in_template: bool) -> Vec<Entry> {
        let check = self.verify_startup.map(|mode| Entry::Startup { check: StartupCheck::Pending { mode } });
        // A second adoption would forget the old template, which a rollback needs.
        let is_adopted = is_in_template
            && adoptable.is_persisted
            && record.run.as_ref().is_some_and(|run| matches!(run.adoption, Some(AdoptionState::Finished(_))));
        let adopt = (!is_adopted).then_some(Entry::Adopt { until: self.until, allow_unhealthy: self.allow_unhealthy });
        [adoptable.new_run.map(Entry::RunStarted), adopt, check].into_iter().flatten().collect()
    }
}
