//! The suggested `evict` of named pods.

use super::responder_failure::OnResponderFailure;
use super::surge::route::SurgePolicy;
use crate::core::model::suggestion::Suggestion;

/// The flags that a suggested `evict` must have.
#[derive(Clone, Copy)]
pub(crate) struct EvictCommand {
    pub surge: Option<SurgePolicy>,
    pub uses_eviction_api: bool,
    pub on_responder_failure: OnResponderFailure,
}

impl EvictCommand {
    pub(crate) fn for_pods<'a>(self, namespace: &str, names: impl IntoIterator<Item = &'a str>) -> Suggestion {
        let surge = match self.surge {
            None => " --surge=false",
            Some(SurgePolicy::WhereNeeded) => "",
            Some(SurgePolicy::Required) => " --surge",
            Some(SurgePolicy::Preferred) => " --surge=preferred",
        };
        let mode = if self.uses_eviction_api { " --mode api" } else { "" };
        let on_failure = match self.on_responder_failure {
            OnResponderFailure::Continue => " --on-responder-failure=continue",
            OnResponderFailure::Stop => "",
        };

        let operands = names.into_iter().map(|name| format!("pod/{name}"));
        let evict = operands.fold(Suggestion::kapr("evict"), Suggestion::operand).in_namespace(namespace);
        evict.with_flags(surge).with_flags(mode).with_flags(on_failure)
    }
}
