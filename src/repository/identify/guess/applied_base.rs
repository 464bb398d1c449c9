//! Whether the cluster may run a base in place of the overlay that kapr has chosen.

use super::deployed_sizes::DeployedSizes;
use super::facts::Mismatch;
use crate::repository::consumers::stages::is_sibling_stage;
use crate::repository::discovery::subject::Subject;
use crate::repository::files::Snapshot;
use crate::repository::identify::Source;
use crate::repository::json;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BaseFit {
    /// The workload shows that the overlay was applied.
    RuledOut,
    /// Nothing speaks for either. The overlay is then a guess, but there is no doubt about it.
    Possible,
    /// Only the base has had the deployed resources, or it is an environment itself, as where staging builds on production.
    Rival,
}

impl BaseFit {
    pub(super) fn of(subject: Subject<'_>, snapshot: Snapshot<'_>, base_source: &Source, overlay: &Source) -> Self {
        if is_sibling_stage(&base_source.pipeline.label(), &overlay.pipeline.label()) {
            return Self::Rival;
        }

        let Some((base, overlay)) = base_source.rendered.as_ref().zip(overlay.rendered.as_ref()) else {
            return Self::RuledOut;
        };
        let live = &subject.live.workload;
        if Mismatch::of_workload(overlay, live).rules_out(&Mismatch::of_workload(base, live)) {
            return Self::RuledOut;
        }

        let Some(deployed) = DeployedSizes::of(subject.live) else { return Self::Possible };
        let has_own_namespace = json::namespace(base) != json::namespace(overlay);
        let sizes_show_overlay = deployed.are_in(overlay) && (has_own_namespace || !deployed.are_in(base));
        // Replicas never speak for the base, because many deploys set or remove them.
        let replicas_favor_overlay = deployed.replicas_are_in(overlay) && !deployed.replicas_are_in(base);

        let base_has_resources = deployed.resources_are_in(base);
        let overlay_has_resources = deployed.resources_are_in(overlay);

        match (base_has_resources, overlay_has_resources) {
            (false, true) => Self::RuledOut,
            (true, true) if sizes_show_overlay => Self::RuledOut,
            (_, false) if replicas_favor_overlay => Self::Possible,
            (true, false) => Self::Rival,
            (false, false) if deployed.were_in(subject, snapshot, &base_source.pipeline) => Self::Rival,
            _ => Self::Possible,
        }
    }
}
