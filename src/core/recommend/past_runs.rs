//! The holds of a workload's timelines, as reasons not to lower a value.

use jiff::Timestamp;

use super::sizing::MIN_HISTORY_FOR_DEEP_CUTS;
use crate::core::base::time::after;
use crate::core::model::resources::{ContainerResources, Setting, Slot};
use crate::core::model::suggestion::{Suggestion, command};
use crate::core::model::workload::WorkloadRef;
use crate::core::record::standing::timeline::ValueTimelines;

/// A value that is not lowered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct HeldValue {
    pub slot: Slot,
    pub kind: HoldKind,
    pub reason: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum HoldKind {
    FailedCut {
        /// The command that lifts it.
        allow: Box<Suggestion>,
    },
    Raise,
    /// It applies only on a short history, which would otherwise halve the value every day.
    RecentCut,
}

/// The holds that have not expired at `now`.
pub(super) fn holds(timelines: &ValueTimelines, workload: &WorkloadRef, now: Timestamp) -> Vec<HeldValue> {
    let mut holds = Vec::new();
    for (slot, hold) in timelines.holds(now) {
        let allow = command("allow", workload).operand(&hold.run.revision);
        let kind = if hold.follows_cut() { HoldKind::FailedCut { allow: Box::new(allow) } } else { HoldKind::Raise };
        holds.push(HeldValue { slot: slot.clone(), kind, reason: reason(hold.until(), &hold.event(slot.key)) });
    }
    for timeline in timelines.iter() {
        let Some(run) = timeline.recent_cut().and_then(|cut| cut.run.as_ref()) else { continue };
        let until = after(run.completed, MIN_HISTORY_FOR_DEEP_CUTS);
        if now < until {
            let reason = reason(Some(until), &format!("run {} lowered it on too little data", run.id.number));
            holds.push(HeldValue { slot: timeline.slot.clone(), kind: HoldKind::RecentCut, reason });
        }
    }
    holds
}

/// The lowest amounts from before the increases that are too recent for the history to show their effect.
pub(super) fn before_recent_increases(timelines: &ValueTimelines, now: Timestamp) -> ContainerResources {
    let earlier = timelines.iter().filter_map(|timeline| {
        let periods = timeline.periods.iter();
        let recent =
            periods.filter(|period| period.since.is_some_and(|since| now < after(since, MIN_HISTORY_FOR_DEEP_CUTS)));
        let amount = recent.filter_map(|period| period.before).min()?;
        (amount < timeline.amount()?).then(|| Setting { slot: timeline.slot.clone(), amount })
    });
    earlier.collect()
}

/// The slots whose last change was an increase.
pub(super) fn last_raised(timelines: &ValueTimelines) -> Vec<Slot> {
    let raised = timelines.iter().filter(|timeline| {
        let before = timeline.periods.last().and_then(|period| period.before);
        before.is_some_and(|before| Some(before) < timeline.amount())
    });
    raised.map(|timeline| timeline.slot.clone()).collect()
}

fn reason(until: Option<Timestamp>, event: &str) -> String {
    match until {
        Some(until) => format!("not lowered until {}: {event}", until.strftime("%Y-%m-%d")),
        None => format!("not lowered: {event}, at an unknown time"),
    }
}
