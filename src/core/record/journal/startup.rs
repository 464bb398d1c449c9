//! The effect of the startup check's entries on a run.

use jiff::Timestamp;

use super::{Run, Stage};
use crate::core::analysis::caveat::{Gap, OptionalCheck};
use crate::core::record::startup::StartupCheck;

impl Run {
    pub(super) fn skip_startup(&mut self, gap: Gap) {
        (self.startup, self.started.policy.verify_startup) = (None, None);
        self.started.not_checked.retain(|known| known.check != OptionalCheck::Startup);
        self.started.not_checked.push(gap);
    }

    pub(super) fn set_startup(&mut self, check: StartupCheck, gap: Option<Gap>, at: Timestamp) {
        let gaps = &mut self.started.not_checked;
        // A check replaces the reason why the run had none.
        gaps.retain(|known| known.check != OptionalCheck::Startup || (gap.is_none() && !known.subject.is_empty()));
        gaps.extend(gap);
        if self.is_ended() {
            self.enter(Stage::Persisting { since: at });
        }
        self.startup = Some(check);
    }
}
