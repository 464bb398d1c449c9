//! The figures that a run displays while a step waits. The early check supplies them once it has begun. Until then, a
//! preview reads the time since the resize.

use std::time::Duration;

use super::Rollout;
use super::analysis::{at_target_since, selected_pods, server_timing, settle_gate};
use super::reconciler::PendingOutput;
use crate::core::analysis::evaluator::WindowKind;
use crate::core::analysis::measurement::Measurement;
use crate::core::analysis::measurement::figure::DisplayedFigure;
use crate::core::analysis::verdict::early;
use crate::core::base::time::{ConnectedInstant, after, elapsed};
use crate::core::rollout::event::Event;
use crate::core::rollout::observation::Observation;

#[derive(Clone, Debug, Default)]
pub(super) struct FigurePreview {
    pub is_wanted: bool,
    queried_at: Option<ConnectedInstant>,
}

impl Rollout {
    /// A fleet has no room for them, and must not send further queries.
    #[must_use]
    pub(crate) const fn showing_figures(mut self, is_wanted: bool) -> Self {
        self.preview.is_wanted = is_wanted;
        self
    }

    pub(super) fn start_preview(&mut self, observation: &Observation<'_>, out: &mut PendingOutput) {
        if !self.preview.is_wanted || self.is_checking_early {
            return;
        }
        let Some(step) = self.early_check_step() else { return };
        let policy = &self.run.started.policy.analysis;
        let server = server_timing(&self.run);
        let period = server.interval.max(early::period(policy, &server) / 2);
        if self.preview.queried_at.is_some_and(|at| observation.connected_now.since(at) < period) {
            return;
        }

        let end = server.data_time(observation.now);
        let resized = selected_pods(self).map(|(uid, pod)| at_target_since(self, uid, pod, observation));
        let Some(last_resize) = resized.map(|since| since.unwrap_or(end)).max() else { return };
        let length = Duration::from_secs(elapsed(last_resize, end).as_secs()).min(early::lookback(policy, &server));
        if length <= server.interval || self.can_check_early(step, end, observation) {
            return;
        }

        self.preview.queried_at = Some(observation.connected_now);
        self.query_short_window(WindowKind::Preview(length), end, out);
    }

    pub(super) fn show_figures(
        &self,
        step: usize,
        measurements: &[Measurement],
        observation: &Observation<'_>,
        out: &mut PendingOutput,
    ) {
        if self.preview.is_wanted {
            let figures = measurements.iter().map(DisplayedFigure::from).collect();
            let opens = settle_gate(self, observation).opens;
            let until = opens.map(|opens| after(opens, server_timing(&self.run).delay));
            out.events.push(Event::Figures { step, figures, until });
        }
    }
}
