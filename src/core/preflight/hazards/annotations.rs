//! What the annotations of a workload's owners say against a lowered value.

use super::{Evidence, Facts, Write};
use crate::core::model::resources::Setting;
use crate::core::preflight::recommender::with_injected;
use crate::core::record::journal::Harm;

pub(super) fn find(value: &Setting, write: &Write, facts: &Facts<'_>) -> Vec<Evidence> {
    // The workload's own have precedence, so they hold even if those of its namespace were not read.
    let annotations = facts.readings.annotations.as_ref().unwrap_or(&facts.workload.annotations);
    let containers = with_injected(&facts.workload.template, facts.pods.iter().copied());

    let minimums = annotations.minimums(&containers).ok().flatten();
    let harm = Harm::Minimum { amount: minimums.and_then(|minimums| minimums.values.amount(&value.slot)) };
    let violations = annotations.pin_violations(&containers, &[value.clone()].into_iter().collect());
    // An invalid minimum may be meant for this value only if it has its key.
    let violations = violations.into_iter().filter(|_| annotations.minimum_mentions(value.slot.key));
    let mut evidence = violations.map(|text| Evidence::Known { harm, text }).collect::<Vec<_>>();

    let exclusion = match annotations.ignored_by() {
        Ok(origin) => origin.map(|origin| format!("it has {origin}, and only a selector has chosen it")),
        Err(invalid) => Some(invalid.to_string()),
    };
    let exclusion = exclusion.filter(|_| write.is_by_selector);
    evidence.extend(exclusion.map(|text| Evidence::Known { harm: Harm::Ignored, text }));
    evidence
}
