//! Whether `--off-target` evicts in vain: admission can give new pods other values than their template has.
//!
//! With `--off-target`, a new pod may still lack the values, as when admission changes them. The command then withdraws
//! the remaining evictions and exits with code 8, or with code 7 if it has evicted no pod. A startup CPU boost does not
//! count as a difference. The last replacement is checked only if it appears within 3 seconds of the last pod's end.

use std::collections::BTreeSet;

use super::objects::{ControllerRef, TargetPod};
use super::outcome::EvictStopReason;
use crate::core::model::pod::PodUid;
use crate::core::model::resources::{ContainerResources, Setting, format_values};

/// The values that the new pods of a workload must have.
#[derive(Clone, Debug)]
pub(crate) struct ExpectedValues {
    pub controller: ControllerRef,
    pub values: ContainerResources,
    /// The pods from before the first eviction.
    pub old_pods: BTreeSet<PodUid>,
}

impl ExpectedValues {
    /// The reason to stop, if this is a new pod of the workload that lacks a value.
    pub(crate) fn check(&self, pod: &TargetPod) -> Option<EvictStopReason> {
        let is_owned = pod.controller.as_ref() == Some(&self.controller);
        if !is_owned || self.old_pods.contains(&pod.target.uid) {
            return None;
        }
        let is_lacking = |setting: &Setting| {
            let container = &setting.slot.container;
            let is_temporary = setting.slot.key.is_cpu() && pod.boosted.iter().any(|name| **name == **container);
            pod.resources.contains_key(container) && !pod.resources.has(setting) && !is_temporary
        };
        let lacking = self.values.settings().filter(is_lacking).collect::<ContainerResources>();
        if lacking.is_empty() {
            return None;
        }
        let message =
            format!("the new pod {} is off target too: it lacks {}", pod.target.name, format_values(&lacking));
        Some(EvictStopReason::OffTarget { message })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::eviction::tests::harness::pod;
    use crate::core::testing::containers;

    #[test]
    fn only_a_new_pod_of_the_workload_with_other_lasting_values_stops_the_evictions() {
        let controller = ControllerRef::Other("web".into());
        let values = containers(&[("app", "requests.cpu=500m")]);
        let resources = containers(&[("app", "requests.cpu=700m")]);
        let new = TargetPod { controller: Some(controller.clone()), resources, ..pod(&[]) };
        let mut expected = ExpectedValues { controller, values: values.clone(), old_pods: BTreeSet::new() };
        assert!(expected.check(&new).is_some());
        assert_eq!(expected.check(&TargetPod { resources: values, ..new.clone() }), None);
        assert_eq!(expected.check(&TargetPod { boosted: vec!["app".into()], ..new.clone() }), None);
        assert_eq!(expected.check(&TargetPod { controller: None, ..new.clone() }), None);
        expected.old_pods.insert(new.target.uid.clone());
        assert_eq!(expected.check(&new), None);
    }
}
