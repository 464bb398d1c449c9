//! The first line of the live view: a progress bar and the estimated time left.

use jiff::{SignedDuration, Timestamp};

use super::view_model::{Position, RunViewModel, StepPhase};
use crate::core::record::run::pod_state::PodState;
use crate::render::rollout::analysis::AnalysisRow;
use crate::render::term::style::{Line, TextStyle};
use crate::render::term::text;

const BAR_WIDTH: usize = 20;

impl RunViewModel {
    /// `██████░░░░ 5/10 pods · step 3/4 · about 2m left`.
    pub(crate) fn progress_line(&self, now: Timestamp) -> Line {
        let excluded =
            self.counts.get(PodState::Foreign) + self.counts.get(PodState::Skipped) + self.counts.get(PodState::Gone);
        let (done, total) = match &self.rollback {
            Some(rollback) => (self.counts.get(PodState::Restored), rollback.pods),
            None => (self.counts.get(PodState::Ready), (self.rows.len() + self.not_started).saturating_sub(excluded)),
        };
        // With the position, a whole bar would not leave room for the time at 80 columns.
        let bar_width = if self.position.is_some() { BAR_WIDTH / 2 } else { BAR_WIDTH };
        let filled = (bar_width * done.min(total)).checked_div(total).unwrap_or(0);
        let style = if self.rollback.is_some() { TextStyle::Attention } else { TextStyle::Good };
        let mut line =
            Line::new().with(style, "█".repeat(filled)).with(TextStyle::Faint, "░".repeat(bar_width - filled));
        let suffix = if self.rollback.is_some() { " restored" } else { "" };
        line.add(TextStyle::Strong, format!(" {done}/{}{suffix}", text::plural(total, "pod")));
        if self.rollback.is_none()
            && let Some((step, _)) = self.current_step()
        {
            line.add(TextStyle::Plain, format!(" · step {}/{}", self.shown.number(step), self.shown.count()));
        }
        if let Some(Position { number, count, .. }) = self.position {
            line.add(TextStyle::Plain, format!(" · workload {number} of {count}"));
        }
        if let Some(left) = self.estimated_time_left(now) {
            line.add(TextStyle::Plain, format!(" · {} left", format_estimate(left)));
        }
        line
    }

    /// Estimates the time left. A step is assumed to take the mean duration of the passed steps, but at least
    /// `min_step_duration`. `None` if no estimate is meaningful.
    fn estimated_time_left(&self, now: Timestamp) -> Option<SignedDuration> {
        // The end of a deferral is unpredictable.
        let is_deferred = self.counts.get(PodState::Deferred) > 0;
        if self.rollback.is_some() || self.is_finished || is_deferred {
            return None;
        }
        let durations = self.steps.iter().filter_map(|row| row.took).collect::<Vec<_>>();
        let mean = i32::try_from(durations.len())
            .ok()
            .filter(|count| *count > 0)
            .map(|count| durations.iter().sum::<SignedDuration>() / count);
        let step_duration = mean.unwrap_or_default().max(self.min_step_duration);
        let current = self.steps.iter().find(|row| matches!(row.phase, StepPhase::InProgress | StepPhase::AtTarget));
        let spent = current.and_then(|row| row.began).map_or(SignedDuration::ZERO, |began| now.duration_since(began));
        let is_overdue = spent > step_duration * 2;
        let needs_more_windows = self.analysis.iter().any(AnalysisRow::shows_harm);
        if step_duration.is_zero() || is_overdue || needs_more_windows {
            return None;
        }
        let eligible = self.rows.len() + self.not_started;
        let mut previous_pods = current.and_then(|row| row.desired).unwrap_or(0);
        // Steps are cumulative: count only those that cover more pods than the step before.
        let remaining_steps = self.steps.iter().filter(|row| row.phase == StepPhase::NotStarted).filter(|row| {
            let step_pods = row.share.of(eligible);
            step_pods > std::mem::replace(&mut previous_pods, step_pods)
        });
        let remaining_steps = i32::try_from(remaining_steps.count()).ok()?;
        let left_in_step = if current.is_some() {
            (step_duration - spent).max(SignedDuration::from_secs(1))
        } else {
            SignedDuration::ZERO
        };
        Some(step_duration * remaining_steps + left_in_step).filter(SignedDuration::is_positive)
    }
}

/// Rounds an estimate to minutes, which also keeps the text stable.
fn format_estimate(time: SignedDuration) -> String {
    match time.as_secs() {
        ..60 => "less than a minute".to_owned(),
        seconds @ ..3_600 => format!("about {}m", (seconds + 30) / 60),
        _ => format!("about {}", text::age(time)),
    }
}
