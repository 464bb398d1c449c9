//! The pod templates that a workload has had, as its ReplicaSets or `ControllerRevision`s show them.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::core::model::resources::{ContainerResources, Setting};

/// The most revisions that one run records.
const MAX_RECORDED: usize = 12;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TemplateRevision {
    pub number: u64,
    /// When it was released, if that is known.
    pub since: Option<Timestamp>,
    /// A return to an earlier template reuses its object. This is when that was created, if it was reused.
    #[serde(default, rename = "firstReleased", skip_serializing_if = "Option::is_none")]
    pub first_released: Option<Timestamp>,
    pub template: ContainerResources,
}

/// Whether the template has the value, and has got it from a release after this time.
pub(crate) fn is_released_after(revisions: &[TemplateRevision], value: &Setting, time: Timestamp) -> bool {
    let first = revisions.iter().rev().take_while(|revision| revision.template.gives(value)).last();
    first.is_some_and(|revision| revision.since > Some(time))
}

/// What a run records of `revisions`, because the controller prunes them: those from the number `first` on that changed
/// a request or limit, and the newest.
pub(crate) fn to_record(revisions: &[TemplateRevision], first: Option<u64>) -> Vec<TemplateRevision> {
    let newest = revisions.last().map(|revision| revision.number);
    let mut recorded = revisions.iter().filter(|revision| Some(revision.number) >= first).cloned().collect::<Vec<_>>();
    recorded.dedup_by(|later, earlier| {
        // The timeline does not take the first for a release.
        later.template == earlier.template && Some(later.number) != newest && Some(earlier.number) != first
    });
    recorded.split_off(recorded.len().saturating_sub(MAX_RECORDED))
}
