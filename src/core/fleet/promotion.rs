//! The gate between waves of contexts: values that did not pass in one cluster are not rolled out to the same workload
//! in a later one.

use super::{FleetMember, WorkloadOutcome, counts_as_failure};
use crate::core::exit::Exit;
use crate::core::model::recommendation::Recommendation;

/// The refusal for `later`, if the same values did not pass in an earlier wave. Workloads are matched by kind
/// and name only, because namespaces may differ between contexts.
pub(crate) fn blocker(
    later: &Recommendation,
    earlier: &Recommendation,
    earlier_member: &FleetMember,
    earlier_exit: Exit,
) -> Option<WorkloadOutcome> {
    let is_same = later.workload.kind == earlier.workload.kind
        && later.workload.name == earlier.workload.name
        && later.containers() == earlier.containers();
    // A denial is the only refusal that counts. Others, such as a workload without pods, say nothing about the values.
    let is_unvalidated = earlier_member.is_denied
        || counts_as_failure(earlier_exit)
        || matches!(earlier_exit, Exit::TimedOut | Exit::LeaseHeld);
    let context = earlier_member.context.as_deref().unwrap_or_default();
    (is_same && is_unvalidated).then(|| {
        WorkloadOutcome::new(Exit::Refused, "refused", format!("the same values did not pass in context {context}"))
    })
}
