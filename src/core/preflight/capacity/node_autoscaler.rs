//! Node autoscalers. They reschedule pods, which loses values that are not in the template.

use std::fmt;

use crate::core::model::resources::{ContainerResources, format_values, template_differences};
use crate::core::model::suggestion::keeping::owner_advice;
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::model::workload::WorkloadView;
use crate::core::record::persist::Persist;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeAutoscaler {
    Karpenter,
    ClusterAutoscaler,
}

impl fmt::Display for NodeAutoscaler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Karpenter => "Karpenter",
            Self::ClusterAutoscaler => "the cluster autoscaler",
        })
    }
}

impl NodeAutoscaler {
    /// A warning that rescheduled pods lose the values. `None` with `--persist`, if the values are already in the
    /// template, or if the workload is a Job.
    pub fn warning(self, workload: &WorkloadView, target: &ContainerResources, persist: Persist) -> Option<Hint> {
        let reference = &workload.reference;
        let from_template = template_differences(target, &workload.template);
        // A running Job's pods are not rescheduled. Nor are a DaemonSet's, but those on new nodes use the template.
        if !persist.is_none() || from_template.is_empty() || reference.kind.runs_to_completion() {
            return None;
        }
        let advice = match (workload.owner(), workload.managed_by) {
            (Some(owner), _) => owner_advice(&owner).into(),
            _ if !reference.kind.rolls_out_template() => "set them in the template to keep them".into(),
            (None, Some(tool)) => {
                hint!["`", command("commit", reference), format!("` writes them into {}", tool.source())]
            }
            (None, None) => "--persist=adopt keeps them".into(),
        };
        Some(hint![
            format!(
                "{self} manages this cluster's nodes: a rescheduled pod gets {} from the template, not these \
             values; ",
                format_values(&from_template)
            ),
            advice
        ])
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::workload::managed_by::ManagedBy;
    use crate::core::testing::{containers, workload};

    const PREFIX: &str = "Karpenter manages this cluster's nodes: a rescheduled pod gets app: requests.cpu \
                          100m from the template, not these values; ";

    #[rstest]
    #[case::lost("250m", Persist::None, None, "--persist=adopt keeps them")]
    #[case::adopted("250m", Persist::Adopt, None, "")]
    #[case::in_the_template("100m", Persist::None, None, "")]
    #[case::managed_by_argo_cd(
        "250m",
        Persist::None,
        Some(ManagedBy::ArgoCd),
        "`kubectl kapr commit deployment/api -n shop` writes them into git"
    )]
    fn rescheduling_warning(
        #[case] cpu: &str,
        #[case] persist: Persist,
        #[case] managed_by: Option<ManagedBy>,
        #[case] advice: &str,
    ) {
        let workload = WorkloadView { managed_by, ..workload("requests.cpu=100m") };
        let target = containers(&[("app", &format!("requests.cpu={cpu}"))]);
        let reported = NodeAutoscaler::Karpenter.warning(&workload, &target, persist);
        assert_eq!(reported.as_ref().map(Hint::to_data), (!advice.is_empty()).then(|| format!("{PREFIX}{advice}")));
    }
}
