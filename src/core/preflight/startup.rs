//! Preflight rules of the startup check: when a mode is refused, and what the prompt says.

use std::fmt;

use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::core::analysis::caveat::{Gap, GapReason, GapSubject, OptionalCheck};
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources};
use crate::core::model::workload::disruption_budget::DisruptionBudget;
use crate::core::model::workload::{WorkloadKind, WorkloadRef, WorkloadView};
use crate::core::preflight::error::{PreflightError, StartupCheckError};
use crate::core::record::persist::TemplateResources;
use crate::core::record::startup::trial_blocker::TrialBlocker;
use crate::core::record::startup::{StartupMode, trial};

pub(crate) const NOT_TESTED: &str =
    "startup was not tested with the new limit; --verify-startup checks that a new pod can start with it";

/// Inline volume types that only one node can mount read-write.
const BLOCK_VOLUMES: [&str; 9] = [
    "awsElasticBlockStore",
    "azureDisk",
    "cinder",
    "fc",
    "gcePersistentDisk",
    "iscsi",
    "portworxVolume",
    "rbd",
    "vsphereVolume",
];

/// The API objects that decide whether an extra pod is safe.
#[derive(Clone, Debug, Default)]
pub(crate) struct TrialContext {
    pub workload: Value,
    pub services: Vec<Value>,
    /// The `PersistentVolumeClaim`s that the pod template mounts.
    pub claims: Vec<Value>,
}

fn volumes(workload: &Value) -> impl Iterator<Item = &Value> {
    workload["spec"]["template"]["spec"]["volumes"].as_array().into_iter().flatten()
}

pub(crate) fn claim_names(workload: &Value) -> Vec<&str> {
    volumes(workload).filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str()).collect()
}

fn name_of(object: &Value) -> String {
    object["name"].as_str().unwrap_or_default().to_owned()
}

impl TrialContext {
    pub(crate) fn refusal(&self, workload: &WorkloadRef, values: &ContainerResources) -> Option<PreflightError> {
        Some(PreflightError::StartupCheck(StartupCheckError::TrialPodUnsafe {
            workload: workload.clone(),
            reason: self.blocker(workload.kind, values)?,
        }))
    }

    pub(crate) fn blocker(&self, kind: WorkloadKind, values: &ContainerResources) -> Option<TrialBlocker> {
        let template = TemplateResources::of(&self.workload).unwrap_or_default();
        let injected = values.keys().find(|name| template.get(name).is_none()).cloned();
        let blocker = injected.map(TrialBlocker::InjectedContainer).or_else(|| self.unsafe_kind(kind));
        let single_writer =
            || self.writable_host_path().filter(|_| self.forbids_surge()).map(TrialBlocker::SingleWriter);
        blocker.or_else(single_writer).or_else(|| self.exclusive_volume()).or_else(|| self.routing_service())
    }

    /// A sign that an extra pod may be unsafe, which alone is no blocker.
    pub(crate) fn doubt(&self) -> Option<String> {
        let host_path = self.writable_host_path().map(|name| format!("it writes to hostPath volume {name:?}"));
        host_path.or_else(|| self.forbids_surge().then(|| "it has maxSurge: 0".to_owned()))
    }

    fn forbids_surge(&self) -> bool {
        let strategy = &self.workload["spec"]["strategy"];
        ["rollingUpdate", "canary"]
            .iter()
            .any(|kind| matches!(&strategy[kind]["maxSurge"], surge if *surge == 0 || surge == "0%"))
    }

    fn writable_host_path(&self) -> Option<String> {
        let spec = &self.workload["spec"]["template"]["spec"];
        let containers =
            || ["containers", "initContainers"].into_iter().filter_map(|list| spec[list].as_array()).flatten();
        let is_written = |volume: &&Value| {
            let mut mounts = containers().filter_map(|container| container["volumeMounts"].as_array()).flatten();
            volume["hostPath"].is_object()
                && mounts.any(|mount| mount["name"] == volume["name"] && mount["readOnly"] != true)
        };
        volumes(&self.workload).find(is_written).map(name_of)
    }

    fn unsafe_kind(&self, kind: WorkloadKind) -> Option<TrialBlocker> {
        match kind {
            WorkloadKind::StatefulSet => Some(TrialBlocker::StatefulSet),
            WorkloadKind::DaemonSet => Some(TrialBlocker::DaemonSet),
            WorkloadKind::Job | WorkloadKind::CronJob => Some(TrialBlocker::Job),
            WorkloadKind::ReplicaSet => Some(TrialBlocker::ReplicaSet),
            WorkloadKind::Deployment | WorkloadKind::Rollout | WorkloadKind::Custom(_) => {
                (self.workload["spec"]["strategy"]["type"] == "Recreate").then_some(TrialBlocker::RecreateStrategy)
            }
        }
    }

    fn exclusive_volume(&self) -> Option<TrialBlocker> {
        let is_shared = |claim: &Value| {
            let modes = claim["spec"]["accessModes"].as_array().map_or_default(Vec::as_slice);
            modes.contains(&"ReadWriteMany".into()) || modes == ["ReadOnlyMany"]
        };
        if let Some(claim) = self.claims.iter().find(|claim| !is_shared(claim)) {
            return Some(TrialBlocker::ExclusiveClaim(name_of(&claim["metadata"])));
        }
        let is_disk = |volume: &&Value| {
            BLOCK_VOLUMES.iter().filter_map(|kind| volume.get(kind)).any(|disk| disk["readOnly"] != true)
        };
        volumes(&self.workload).find(is_disk).map(|volume| TrialBlocker::ExclusiveDisk(name_of(volume)))
    }

    fn routing_service(&self) -> Option<TrialBlocker> {
        let labels = trial::labels(&self.workload);
        let routes = |service: &&Value| {
            let selector = service["spec"]["selector"].as_object().filter(|selector| !selector.is_empty());
            service["spec"]["publishNotReadyAddresses"] == true
                && selector.is_some_and(|selector| selector.iter().all(|(key, value)| labels[key] == *value))
        };
        Some(TrialBlocker::RoutingService(name_of(&self.services.iter().find(routes)?["metadata"])))
    }
}

/// The gap of a trial pod if one of `pods` is the leader. Client libraries put the host name first in a Lease's holder.
pub(crate) fn standby_gap<'a>(leases: &[Value], pods: impl Iterator<Item = &'a PodView>) -> Option<Gap> {
    let pods = pods.collect::<Vec<_>>();
    let lease = leases.iter().filter(|lease| !name_of(&lease["metadata"]).starts_with("kapr-")).find(|lease| {
        let holder = lease["spec"]["holderIdentity"].as_str().unwrap_or_default();
        let is_holder = |pod: &PodView| {
            holder.strip_prefix(&*pod.name).is_some_and(|rest| !rest.starts_with(char::is_alphanumeric))
        };
        pods.iter().copied().any(is_holder)
    })?;
    Some(Gap {
        check: OptionalCheck::Startup,
        subject: GapSubject::one("the leader's startup"),
        reason: GapReason::Other(format!(
            "another pod holds Lease {}, so the trial pod is a standby",
            name_of(&lease["metadata"])
        )),
    })
}

/// Refuses `replace` mode if a PDB currently allows no eviction.
pub(crate) fn replace_refusal(workload: &WorkloadRef, budget: &DisruptionBudget) -> Option<PreflightError> {
    match budget {
        DisruptionBudget::Limited { name, allowed: 0 } | DisruptionBudget::AlwaysBlocks { name, .. } => {
            Some(PreflightError::StartupCheck(StartupCheckError::ReplaceBlocked {
                workload: workload.clone(),
                budget: name.clone(),
            }))
        }
        // The eviction API enforces the budget in any case.
        DisruptionBudget::Limited { .. }
        | DisruptionBudget::Unlimited
        | DisruptionBudget::Unknown
        | DisruptionBudget::Unreadable { .. } => None,
    }
}

/// What the check will do, for `plan` and the prompt.
pub(crate) const fn description(mode: StartupMode) -> &'static str {
    match mode {
        StartupMode::Pod => {
            "a trial pod is started with the new values first; it runs the real program but receives no Service traffic"
        }
        StartupMode::Replace => {
            "one pod is evicted once the template has the values; if its replacement does not start, the run is rolled back"
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StartupWarning {
    NotTested,
    /// Why the last run of these values had no check.
    Gap(Gap),
    EvictsDaemonSetPod,
    EvictsOnlyReadyPod,
}

impl fmt::Display for StartupWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotTested => NOT_TESTED,
            Self::Gap(gap) => return gap.fmt(f),
            Self::EvictsDaemonSetPod => {
                "evicting a DaemonSet pod means downtime on its node until the replacement is ready"
            }
            Self::EvictsOnlyReadyPod => "evicting the only ready pod means downtime until its replacement is ready",
        })
    }
}

impl Serialize for StartupWarning {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The warning for the prompt: downtime in `replace` mode, or untested startup if there is no check.
pub(crate) fn warning(
    mode: Option<StartupMode>,
    workload: &WorkloadView,
    values: &ContainerResources,
    pods: &[PodView],
) -> Option<StartupWarning> {
    let pods = pods.iter().filter(|pod| workload.has_replica(pod));
    match mode {
        None => {
            let pod = pods.min_by_key(|pod| pod.created_at)?;
            is_untested(values, &workload.template, &pod.desired_of(values.keys()), pod)
                .then_some(StartupWarning::NotTested)
        }
        Some(StartupMode::Pod) => None,
        Some(StartupMode::Replace) if workload.reference.kind.runs_per_node() => {
            Some(StartupWarning::EvictsDaemonSetPod)
        }
        Some(StartupMode::Replace) => {
            (pods.filter(|pod| pod.is_ready()).count() <= 1).then_some(StartupWarning::EvictsOnlyReadyPod)
        }
    }
}

/// Whether `values` lower a limit below the one that `pod` started with, without restarting the container. `template`
/// and `baseline` are from before the change; the baseline supplies limits that a LimitRange added.
pub(crate) fn is_untested(
    values: &ContainerResources,
    template: &ContainerResources,
    baseline: &ContainerResources,
    pod: &PodView,
) -> bool {
    values.iter().any(|(name, new)| {
        let resources_in =
            |containers: &ContainerResources| containers.get(name).copied().unwrap_or_default().without_zero_limits();
        let at_start: Resources = resources_in(baseline).overlaid(&resources_in(template));
        let is_lower =
            |(key, limit): (ResourceKey, u64)| key.is_limit() && at_start.get(key).is_none_or(|old| limit < old);
        let restarts = pod
            .containers
            .get(name.as_str())
            .is_some_and(|container| container.restarts_for(&new.changes_from(&at_start)));
        new.present().any(is_lower) && !restarts
    })
}

#[cfg(test)]
mod tests {
    use rstest::rstest;
    use serde_json::json;

    use super::*;
    use crate::core::testing::{containers, pod, workload};

    fn refusal(kind: WorkloadKind, change: impl FnOnce(&mut TrialContext)) -> Option<PreflightError> {
        let template = json!({"metadata": {"labels": {"app": "api"}}, "spec": {"containers": [{"name": "app"}]}});
        let mut context = TrialContext {
            workload: json!({"metadata": {"uid": "w"}, "spec": {"template": template}}),
            ..TrialContext::default()
        };
        change(&mut context);
        context.refusal(&WorkloadRef { kind, ..workload("").reference }, &containers(&[("app", "limits.cpu=1")]))
    }

    #[rstest]
    #[case(WorkloadKind::StatefulSet, TrialBlocker::StatefulSet)]
    #[case(WorkloadKind::DaemonSet, TrialBlocker::DaemonSet)]
    #[case(WorkloadKind::Job, TrialBlocker::Job)]
    #[case(WorkloadKind::ReplicaSet, TrialBlocker::ReplicaSet)]
    fn unsafe_kinds_are_refused(#[case] kind: WorkloadKind, #[case] reason: TrialBlocker) {
        let workload = WorkloadRef { kind, ..workload("").reference };
        assert_eq!(
            refusal(kind, |_| {}),
            Some(PreflightError::StartupCheck(StartupCheckError::TrialPodUnsafe { workload, reason }))
        );
    }

    #[rstest]
    #[case(json!(["ReadWriteOnce"]), true)]
    #[case(json!(["ReadWriteOncePod"]), true)]
    #[case(json!(["ReadWriteOnce", "ReadOnlyMany"]), true)]
    #[case(json!(["ReadOnlyMany"]), false)]
    #[case(json!(["ReadWriteMany"]), false)]
    fn exclusive_claims_are_refused(#[case] modes: Value, #[case] refused: bool) {
        let error =
            refusal(WorkloadKind::Deployment, |context| context.claims.push(json!({"spec": {"accessModes": modes}})));
        assert_eq!(error.is_some(), refused);
    }

    #[rstest]
    #[case(json!({"selector": {"app": "api"}, "publishNotReadyAddresses": true}), true)]
    #[case(json!({"selector": {"app": "db"}, "publishNotReadyAddresses": true}), false)]
    #[case(json!({"publishNotReadyAddresses": true}), false)]
    #[case(json!({"selector": {"app": "api"}}), false)]
    fn services_that_route_to_unready_pods_are_refused(#[case] spec: Value, #[case] refused: bool) {
        let error = refusal(WorkloadKind::Deployment, |context| context.services.push(json!({"spec": spec})));
        assert_eq!(error.is_some(), refused);
    }

    #[rstest]
    #[case::both(json!(0), false, true, true)]
    #[case::percentage(json!("0%"), false, true, true)]
    #[case::no_surge(json!(0), true, false, true)]
    #[case::host_path(json!(1), false, false, true)]
    #[case::neither(json!("25%"), true, false, false)]
    fn a_single_writer_is_refused(
        #[case] surge: Value,
        #[case] read_only: bool,
        #[case] refused: bool,
        #[case] doubted: bool,
    ) {
        let error = refusal(WorkloadKind::Deployment, |context| {
            context.workload["spec"]["strategy"] = json!({"rollingUpdate": {"maxSurge": surge}});
            let spec = &mut context.workload["spec"]["template"]["spec"];
            spec["volumes"] = json!([{"name": "data", "hostPath": {"path": "/srv"}}]);
            spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "readOnly": read_only}]);
            assert_eq!(context.doubt().is_some(), doubted);
        });
        assert_eq!(error.is_some(), refused);
    }

    #[rstest]
    #[case("", true)]
    #[case("_0b9d4c52", true)]
    #[case("x_0b9d4c52", false)]
    fn a_lease_of_a_pod_makes_the_trial_pod_a_standby(#[case] suffix: &str, #[case] is_standby: bool) {
        let pod = pod(&[]);
        let lease = json!({"metadata": {"name": "lock"}, "spec": {"holderIdentity": format!("{}{suffix}", pod.name)}});
        assert_eq!(standby_gap(&[lease], std::iter::once(&pod)).is_some(), is_standby);
    }

    #[rstest]
    #[case::lower("limits.memory=128Mi", "limits.memory=128Mi", false, true)]
    #[case::first_limit("", "", false, true)]
    #[case::already_resized("limits.memory=128Mi", "limits.memory=64Mi", false, true)]
    #[case::restarted_by_the_resize("limits.memory=128Mi", "limits.memory=128Mi", true, false)]
    #[case::back_to_the_template("limits.memory=64Mi", "limits.memory=128Mi", false, false)]
    #[case::above_a_limit_range_default("", "limits.memory=32Mi", false, false)]
    fn a_limit_lowered_without_a_restart_warns(
        #[case] template: &str,
        #[case] live: &str,
        #[case] restarts: bool,
        #[case] warns: bool,
    ) {
        let mut pod = pod(&[("app", live)]);
        pod.containers.get_mut("app").unwrap().restarts_on.memory = restarts;
        let message = warning(None, &workload(template), &containers(&[("app", "limits.memory=64Mi")]), &[pod]);
        assert_eq!(message, warns.then_some(StartupWarning::NotTested));
    }

    #[rstest]
    #[case(WorkloadKind::DaemonSet, StartupWarning::EvictsDaemonSetPod)]
    #[case(WorkloadKind::Deployment, StartupWarning::EvictsOnlyReadyPod)]
    fn replacing_a_single_pod_warns_of_downtime(#[case] kind: WorkloadKind, #[case] want: StartupWarning) {
        let mut workload = workload("");
        workload.reference.kind = kind;
        let values = containers(&[("app", "limits.memory=64Mi")]);

        assert_eq!(warning(Some(StartupMode::Replace), &workload, &values, &[pod(&[("app", "")])]), Some(want));
    }
}
