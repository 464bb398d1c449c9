//! Whether a Helm upgrade would end the hold.
//!
//! With client-side apply, Helm resets every field that its chart sets, and `managedFields` cannot tell those from
//! defaulted ones. Only the manifest in the release can.

use serde_json::Value;

use super::snapshot::{WorkloadSnapshot, has_field};
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::model::workload::{HoldMethod, WorkloadRef};
use crate::core::preflight::error::{AdoptionError, PreflightError};

/// Whether Helm applies the workload client-side, and the workload has to be held.
pub(crate) fn may_end_hold(snapshot: &WorkloadSnapshot) -> bool {
    let meta = &snapshot.workload["metadata"];
    let is_helm = |entry: &Value| ["helm", "helm-controller"].iter().any(|name| entry["manager"] == *name);
    let mut managers = meta["managedFields"].as_array().into_iter().flatten();
    let applies_server_side = managers.any(|entry| is_helm(entry) && entry["operation"] == "Apply");
    let is_of_helm = release(snapshot).is_some() || ManagedBy::of(meta) == Some(ManagedBy::Helm);
    is_of_helm && !applies_server_side && !snapshot.is_held()
}

/// The namespace and name of the workload's release.
pub(crate) fn release(snapshot: &WorkloadSnapshot) -> Option<(&str, &str)> {
    let annotation = |key: &str| snapshot.workload["metadata"]["annotations"][key].as_str();
    annotation("meta.helm.sh/release-namespace").zip(annotation("meta.helm.sh/release-name"))
}

pub(crate) fn sets_hold_field(workload: &WorkloadRef, manifest: &Value) -> bool {
    workload.kind.hold_method().is_some_and(|method| has_field(manifest, method.field(), ""))
}

/// Refuses a chart that sets the field of the hold. `manifest` is the workload in the release; if that cannot be read,
/// the result is a warning for the workloads whose charts often set the field.
pub(crate) fn check_chart(
    snapshot: &WorkloadSnapshot,
    workload: &WorkloadRef,
    manifest: Option<&Value>,
) -> Result<Option<String>, PreflightError> {
    let Some(method) = workload.kind.hold_method() else { return Ok(None) };
    let field = method.field();
    match manifest {
        Some(manifest) if sets_hold_field(workload, manifest) => {
            Err(PreflightError::Adoption(Box::new(AdoptionError::ManifestSetsHoldField {
                workload: workload.clone(),
                field,
                obstacle: snapshot.preparation_obstacle(),
            })))
        }
        None if method != HoldMethod::Pause && has_field(&snapshot.workload, field, "") => Ok(Some(format!(
            "if its chart sets {field}, Helm ends the hold and the pods are replaced: remove that field from the chart \
             first. The Secret of its release, which would tell, cannot be read"
        ))),
        Some(_) | None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;
    use crate::core::model::workload::WorkloadKind::{self, DaemonSet, Deployment, StatefulSet};
    use crate::core::testing::workload;

    fn partitioned() -> Value {
        json!({"updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}})
    }

    #[rstest]
    #[case::partition(StatefulSet, Some(partitioned()), "refused")]
    #[case::defaulted_partition(StatefulSet, Some(json!({})), "")]
    #[case::strategy_type_only(StatefulSet, Some(json!({"updateStrategy": {"type": "RollingUpdate"}})), "")]
    #[case::strategy_type(DaemonSet, Some(json!({"updateStrategy": {"type": "RollingUpdate"}})), "refused")]
    #[case::not_paused(Deployment, Some(json!({"paused": false})), "refused")]
    #[case::unreadable_stateful_set(StatefulSet, None, "warning")]
    #[case::unreadable_daemon_set(DaemonSet, None, "warning")]
    #[case::unreadable_deployment(Deployment, None, "")]
    fn a_chart_that_sets_the_hold_field_is_refused(
        #[case] kind: WorkloadKind,
        #[case] spec: Option<Value>,
        #[case] want: &str,
    ) {
        let (live, manifest) =
            (WorkloadSnapshot::new(kind, json!({"spec": partitioned()})), spec.map(|spec| json!({"spec": spec})));
        let verdict = match check_chart(&live, &WorkloadRef { kind, ..workload("").reference }, manifest.as_ref()) {
            Err(_) => "refused",
            Ok(Some(_)) => "warning",
            Ok(None) => "",
        };
        assert_eq!(verdict, want);
    }

    #[rstest]
    #[case::client_side("helm", "Update", "RollingUpdate", true)]
    #[case::server_side("helm", "Apply", "RollingUpdate", false)]
    #[case::needs_no_hold("helm", "Update", "OnDelete", false)]
    #[case::not_helm("kubectl", "Update", "RollingUpdate", false)]
    fn only_client_side_helm_needs_the_check(
        #[case] manager: &str,
        #[case] operation: &str,
        #[case] strategy: &str,
        #[case] want: bool,
    ) {
        let meta = json!({"managedFields": [{"manager": manager, "operation": operation}]});
        let live =
            WorkloadSnapshot::new(DaemonSet, json!({"metadata": meta, "spec": {"updateStrategy": {"type": strategy}}}));
        assert_eq!(may_end_hold(&live), want);
    }
}
