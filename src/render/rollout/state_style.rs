//! The display style of each pod state: symbol, label and priority.

use crate::core::record::run::pod_state::PodState;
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
        let style = |symbol, text_style, label, priority| Self { symbol, text_style, label, priority };
        match state {
            PodState::Chosen | PodState::Pending | PodState::InProgress | PodState::Applied if restoring => {
                style(IN_FLIGHT, TextStyle::Attention, "Restoring", DisplayPriority::InFlight)
            }
            PodState::Chosen => style(DOT, TextStyle::Faint, "Chosen", DisplayPriority::Queued),
            PodState::Pending => style(IN_FLIGHT, TextStyle::InFlight, "Pending", DisplayPriority::InFlight),
            PodState::InProgress => style(IN_FLIGHT, TextStyle::InFlight, "InProgress", DisplayPriority::InFlight),
            PodState::Applied => style(IN_FLIGHT, TextStyle::Good, "Applied", DisplayPriority::InFlight),
            PodState::Deferred => style(CLOCK, TextStyle::Attention, "Deferred", DisplayPriority::Waiting),
            PodState::Infeasible => style(BAD, TextStyle::Bad, "Infeasible", DisplayPriority::Failing),
            PodState::Failed => style(BAD, TextStyle::Bad, "Failed", DisplayPriority::Failing),
            PodState::Diverged => style(BAD, TextStyle::Bad, "Diverged", DisplayPriority::Failing),
            PodState::Unhealthy => style(BAD, TextStyle::Bad, "Unhealthy", DisplayPriority::Failing),
            PodState::NotRestored => style(BAD, TextStyle::Bad, "NotRestored", DisplayPriority::Failing),
            PodState::Foreign => style(WARNING, TextStyle::Attention, "Foreign", DisplayPriority::Excluded),
            PodState::Skipped => style(WARNING, TextStyle::Attention, "Skipped", DisplayPriority::Excluded),
            PodState::Ready => style(GOOD, TextStyle::Good, "Ready", DisplayPriority::Ok),
            PodState::Restored => style(GOOD, TextStyle::Good, "Restored", DisplayPriority::Ok),
            PodState::Gone => style(DOT, TextStyle::Faint, "Gone", DisplayPriority::Gone),
        }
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
    fn the_summary_lists_nonzero_counts_in_order() {
        let counts = [PodState::Deferred, PodState::Ready, PodState::Ready].into_iter().collect::<StateCounts>();
        assert_eq!(counts.summary(), "2 Ready, 1 Deferred");
    }
}
