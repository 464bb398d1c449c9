//! The first line of the live view: a progress bar and the estimated time left.

use jiff::{SignedDuration, Timestamp};

use super::view_model::{RunViewModel, StepPhase};
use crate::core::rollout::types::event::PodState;
use crate::render::term::style::{Line, TextStyle};
use crate::render::term::text;

/// The width of the bar.
const BAR: usize = 20;

impl RunViewModel {
    /// `██████░░░░ 5/10 pods · step 3/4 · about 2m left`.
    pub(crate) fn progress_line(&self, now: Timestamp) -> Line {
        let left_out =
            self.tally.get(PodState::Foreign) + self.tally.get(PodState::Skipped) + self.tally.get(PodState::Gone);
        let (done, all) = match &self.rollback {
            Some(undo) => (self.tally.get(PodState::Restored), undo.pods),
            None => (self.tally.get(PodState::Ready), (self.rows.len() + self.not_started).saturating_sub(left_out)),
        };
        let full = (BAR * done.min(all)).checked_div(all).unwrap_or(0);
        let style = if self.rollback.is_some() { TextStyle::Attention } else { TextStyle::Good };
        let mut line = Line::new().with(style, "█".repeat(full)).with(TextStyle::Faint, "░".repeat(BAR - full));
        let back = if self.rollback.is_some() { " restored" } else { "" };
        line.add(TextStyle::Strong, format!(" {done}/{}{back}", text::plural(all, "pod")));
        if self.rollback.is_none()
            && let Some((step, _)) = self.current_step()
        {
            line.add(TextStyle::Plain, format!(" · step {}/{}", step + 1, self.steps.len()));
        }
        if let Some(left) = self.estimated_time_left(now) {
            line.add(TextStyle::Plain, format!(" · {} left", roughly(left)));
        }
        line
    }

    /// Estimates the time left from the mean or minimum step duration. `None` if no estimate is meaningful.
    fn estimated_time_left(&self, now: Timestamp) -> Option<SignedDuration> {
        // The end of a deferral is unpredictable.
        let is_deferred = self.tally.get(PodState::Deferred) > 0;
        if self.rollback.is_some() || self.result.is_some() || is_deferred {
            return None;
        }
        let took = self.steps.iter().filter_map(|row| row.took).collect::<Vec<_>>();
        let mean = i32::try_from(took.len())
            .ok()
            .filter(|count| *count > 0)
            .map(|count| took.iter().sum::<SignedDuration>() / count);
        let each = mean.unwrap_or_default().max(self.min_step_duration);
        let present = self.steps.iter().find(|row| matches!(row.phase, StepPhase::InProgress | StepPhase::AtTarget));
        let spent = present.and_then(|row| row.began).map_or(SignedDuration::ZERO, |began| now.duration_since(began));
        if each.is_zero() || spent > each * 2 {
            return None;
        }
        let eligible = self.rows.len() + self.not_started;
        let mut before = present.and_then(|row| row.wanted).unwrap_or(0);
        let ahead = self.steps.iter().filter(|row| row.phase == StepPhase::NotStarted).filter(|row| {
            let step_pods = row.share.of(eligible);
            step_pods > std::mem::replace(&mut before, step_pods)
        });
        let ahead = i32::try_from(ahead.count()).ok()?;
        let rest =
            if present.is_some() { (each - spent).max(SignedDuration::from_secs(1)) } else { SignedDuration::ZERO };
        Some(each * ahead + rest).filter(SignedDuration::is_positive)
    }
}

/// Rounds an estimate to minutes, which also keeps the text stable.
fn roughly(time: SignedDuration) -> String {
    match time.as_secs() {
        ..60 => "less than a minute".to_owned(),
        seconds @ ..3_600 => format!("about {}m", (seconds + 30) / 60),
        _ => format!("about {}", text::age(time)),
    }
}
