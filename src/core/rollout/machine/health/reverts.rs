//! Detects a controller that reverts the run's resizes, so that the run stops instead of patching one pod after
//! another.
//!
//! If another client sets a pod back to its old values, one substitute takes its place. A second revert rolls the run
//! back and names that client's field manager. A step that covers all pods continues unless more than half are
//! reverted, and lists them (exit code 8).

use std::collections::BTreeSet;

use crate::core::record::run::cause::Cause;
use crate::core::rollout::machine::reconciler::Rollout;
use crate::core::rollout::observation::Observation;

/// One revert may be a manual edit, so the step selects another pod instead.
const TOLERATED_REVERTS: usize = 1;

/// Why the run stops, if its resizes are being reverted.
pub(crate) fn failure(rollout: &Rollout, observation: &Observation<'_>) -> Option<Cause> {
    let counts = &rollout.counts;
    // Once every pod is selected, stopping protects no further pods, so reverts of a minority are only reported in the
    // result.
    let is_systematic =
        counts.reverted > TOLERATED_REVERTS && (counts.beyond_step > 0 || counts.reverted > counts.selected);
    let has_no_substitute = counts.reverted > 0 && counts.eligible() + counts.temporarily_ineligible == 0;
    if !is_systematic && !has_no_substitute {
        return None;
    }
    let reverted = rollout.pods.iter().filter(|(_, pod)| pod.is_reverted());
    let managers = reverted.filter_map(|(uid, _)| observation.pods.get(uid)?.resized_by.as_deref());
    let managers = managers.collect::<BTreeSet<_>>();
    let names = managers.into_iter().map(|name| describe_manager(Some(name))).collect::<Vec<_>>();
    let writers = if names.is_empty() { describe_manager(None) } else { names.join(" and ") };
    let pods = if counts.reverted == 1 { "1 pod".to_owned() } else { format!("{} pods", counts.reverted) };
    let message =
        format!("{writers} reverted the resize of {pods}: exclude this workload from that controller, then retry");
    Some(Cause::NoPodsLeft { message })
}

/// Names the client that resized a pod, as the subject of a sentence.
pub(crate) fn describe_manager(manager: Option<&str>) -> String {
    manager.map_or_else(|| "another client".to_owned(), |name| format!("field manager {name:?}"))
}
