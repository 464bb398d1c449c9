//! What `evict` says about responders.

use std::collections::BTreeSet;

use clap::ValueEnum;

use super::plan::NamespacePlan;
use crate::core::eviction::controller::HEARTBEAT_DEADLINE;
use crate::core::eviction::mode::Mode;
use crate::core::eviction::order::{EVICTOR, activation_order};
use crate::core::eviction::responder_failure::OnResponderFailure;

#[derive(ValueEnum, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FailureFlag {
    Continue,
    #[default]
    Stop,
}

impl From<FailureFlag> for OnResponderFailure {
    fn from(flag: FailureFlag) -> Self {
        match flag {
            FailureFlag::Continue => Self::Continue,
            FailureFlag::Stop => Self::Stop,
        }
    }
}

/// For the prompt: each distinct order of responders, and the cost of a silent one.
pub(super) fn prompt_lines(plans: &[NamespacePlan]) -> Vec<String> {
    let mut orders = BTreeSet::new();
    for NamespacePlan { selected, .. } in plans.iter().filter(|plan| plan.resolved.mode != Mode::Api) {
        for pod in selected.pods.iter().filter(|pod| !pod.responders.is_empty() && !selected.is_refused(pod)) {
            let order = activation_order(&pod.responders);
            let names = order
                .iter()
                .map(|responder| if &*responder.name == EVICTOR { "the deletion" } else { &*responder.name });
            orders.insert(names.collect::<Vec<_>>().join(", then "));
        }
    }

    let minutes = HEARTBEAT_DEADLINE.as_secs() / 60;
    let wait = (!orders.is_empty()).then(|| format!("a silent responder takes {minutes} minutes for each pod"));
    orders.into_iter().chain(wait).collect()
}
