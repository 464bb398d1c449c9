//! Whether the cluster may run a base in place of the overlay that kapr has chosen.

use serde_json::Value;

use super::facts::Mismatch;
use super::workload_rivals::{deployed_manifest, has_resources, has_sizes};
use crate::repository::consumers::stages::is_sibling_stage;
use crate::repository::discovery::subject::Subject;
use crate::repository::identify::Source;
use crate::repository::json;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BaseFit {
    /// The workload shows that the overlay was applied.
    RuledOut,
    /// Nothing speaks for either. The overlay is then a guess, but there is no doubt about it.
    Possible,
    /// Only the base has the deployed resources, or it is an environment itself, as where staging builds on production.
    Rival,
}

impl BaseFit {
    pub(super) fn of(subject: Subject<'_>, base: &Source, overlay: &Source) -> Self {
        if is_sibling_stage(&base.pipeline.label(), &overlay.pipeline.label()) {
            return Self::Rival;
        }

        let Some((base, overlay)) = base.rendered.as_ref().zip(overlay.rendered.as_ref()) else {
            return Self::RuledOut;
        };
        let live = &subject.live.workload;
        if Mismatch::of_workload(overlay, live).rules_out(&Mismatch::of_workload(base, live)) {
            return Self::RuledOut;
        }

        Self::by_sizes(base, overlay, &deployed_manifest(live).unwrap_or_else(|| live.clone()))
    }

    /// Replicas never speak for the base, because many deploys set or remove them.
    fn by_sizes(base: &Value, overlay: &Value, deployed: &Value) -> Self {
        let has_own_namespace = json::namespace(base) != json::namespace(overlay);
        let sizes_show_overlay = has_sizes(overlay, deployed) && (has_own_namespace || !has_sizes(base, deployed));
        let replicas_favor_overlay = sets_replicas_of(overlay, deployed) && !sets_replicas_of(base, deployed);

        match (has_resources(base, deployed), has_resources(overlay, deployed)) {
            (false, true) => Self::RuledOut,
            (true, true) if sizes_show_overlay => Self::RuledOut,
            (true, false) if !replicas_favor_overlay => Self::Rival,
            _ => Self::Possible,
        }
    }
}

fn sets_replicas_of(rendered: &Value, deployed: &Value) -> bool {
    rendered["spec"]["replicas"].as_u64() == Some(json::replicas(deployed))
}
