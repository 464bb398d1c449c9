//! The display style of each pod state: symbol, label and priority.

use crate::core::record::run::pod_state::{PodState, ResizeState};
use crate::render::term::style::TextStyle;

/// The display priority when not every pod fits, highest first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum DisplayPriority {
    Failing,
    /// Blocked by something outside the run's control.
    Waiting,
    InFlight,
    /// No longer tracked, although not at target.
    Excluded,
    /// Selected and not patched yet.
    Queued,
    Ok,
    Gone,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct StateStyle {
    pub symbol: &'static str,
    pub text_style: TextStyle,
    /// One word, at most `STATE_LABEL_WIDTH` columns.
    pub label: &'static str,
    pub priority: DisplayPriority,
}

/// The width of the longest state label.
pub(crate) const STATE_LABEL_WIDTH: usize = 11;

pub(crate) const GOOD: &str = "✔";
pub(crate) const BAD: &str = "✖";
pub(crate) const IN_FLIGHT: &str = "◌";
pub(crate) const CLOCK: &str = "◷";
pub(crate) const WARNING: &str = "⚠";
const DOT: &str = "·";

impl StateStyle {
    /// `restoring` is set while the pod is being rolled back.
    pub(crate) fn of(state: PodState, restoring: bool) -> Self {
        let is_resizing = matches!(state.resize(), Some(ResizeState::Pending | ResizeState::InProgress));
        if restoring && (is_resizing || state == PodState::Applied) {
            let priority = DisplayPriority::InFlight;
            return Self { symbol: IN_FLIGHT, text_style: TextStyle::Attention, label: "Restoring", priority };
        }

        let (symbol, text_style, priority) = match state {
            PodState::Chosen => (DOT, TextStyle::Faint, DisplayPriority::Queued),
            PodState::Pending | PodState::InProgress => (IN_FLIGHT, TextStyle::InFlight, DisplayPriority::InFlight),
            PodState::Applied => (IN_FLIGHT, TextStyle::Good, DisplayPriority::InFlight),
            PodState::Deferred => (CLOCK, TextStyle::Attention, DisplayPriority::Waiting),
            PodState::Infeasible
            | PodState::Failed
            | PodState::Diverged
            | PodState::Unhealthy
            | PodState::NotRestored => (BAD, TextStyle::Bad, DisplayPriority::Failing),
            PodState::Foreign | PodState::Skipped => (WARNING, TextStyle::Attention, DisplayPriority::Excluded),
            PodState::Ready | PodState::Restored => (GOOD, TextStyle::Good, DisplayPriority::Ok),
            PodState::Gone => (DOT, TextStyle::Faint, DisplayPriority::Gone),
        };
        Self { symbol, text_style, label: state.label(), priority }
    }
}

/// The order in which state counts are listed.
pub(crate) const STATE_ORDER: [PodState; 15] = [
    PodState::Ready,
    PodState::Restored,
    PodState::Applied,
    PodState::InProgress,
    PodState::Pending,
    PodState::Chosen,
    PodState::Deferred,
    PodState::Infeasible,
    PodState::Failed,
    PodState::Diverged,
    PodState::Unhealthy,
    PodState::NotRestored,
    PodState::Skipped,
    PodState::Foreign,
    PodState::Gone,
];

/// Pod counts by state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct StateCounts([usize; STATE_ORDER.len()]);

impl StateCounts {
    pub(crate) fn add(&mut self, state: PodState) {
        self.0[state as usize] += 1;
    }

    pub(crate) fn remove(&mut self, state: PodState) {
        self.0[state as usize] -= 1;
    }

    pub(crate) fn get(&self, state: PodState) -> usize {
        self.0[state as usize]
    }

    /// `2 Ready, 1 InProgress`. Zero counts are omitted.
    pub(crate) fn summary(&self) -> String {
        self.summary_for(false)
    }

    /// Like `summary`. If `restoring` is set, the states that share a label during a rollback are merged.
    pub(crate) fn summary_for(&self, restoring: bool) -> String {
        let mut parts = Vec::<(usize, &str)>::new();
        for state in STATE_ORDER.into_iter().filter(|state| self.get(*state) > 0) {
            let label = StateStyle::of(state, restoring).label;
            match parts.iter_mut().find(|(_, known)| *known == label) {
                Some((count, _)) => *count += self.get(state),
                None => parts.push((self.get(state), label)),
            }
        }
        parts.into_iter().map(|(count, label)| format!("{count} {label}")).collect::<Vec<_>>().join(", ")
    }
}

impl FromIterator<PodState> for StateCounts {
    fn from_iter<I: IntoIterator<Item = PodState>>(states: I) -> Self {
        let mut out = Self::default();
        states.into_iter().for_each(|state| out.add(state));
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::term::text;

    #[test]
    fn every_state_is_counted_once_and_its_label_fits() {
        let counts = STATE_ORDER.into_iter().collect::<StateCounts>();
        for state in STATE_ORDER {
            assert_eq!(counts.get(state), 1, "{state:?}");
            for restoring in [false, true] {
                let style = StateStyle::of(state, restoring);
                assert!(text::width(style.label) <= STATE_LABEL_WIDTH, "{}", style.label);
                assert_eq!(text::width(style.symbol), 1, "{}", style.symbol);
            }
        }
    }

    #[test]
    fn text_and_json_name_the_same_resize_state() {
        let counts = [PodState::Chosen, PodState::Pending, PodState::InProgress].into_iter().collect::<StateCounts>();
        assert_eq!(counts.summary(), "2 InProgress, 1 Pending");

        for state in STATE_ORDER.into_iter().filter(|state| *state != PodState::Ready) {
            if let Some(resize) = state.resize() {
                assert_eq!(serde_json::json!(resize), state.label());
            }
        }
    }

    #[test]
    fn the_summary_lists_nonzero_counts_in_order() {
        let counts = [PodState::Deferred, PodState::Ready, PodState::Ready].into_iter().collect::<StateCounts>();
        assert_eq!(counts.summary(), "2 Ready, 1 Deferred");
    }
}
