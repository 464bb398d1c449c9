//! Selection of the pods to evict.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

use super::objects::{ControllerRef, RequestView, TargetPod};
use super::requester::{REQUESTER, request_name};
use crate::core::base::time::elapsed;
use crate::core::model::pod::{PodView, Target};
use crate::core::model::resources::ContainerResources;
use crate::core::model::workload::WorkloadKind;

/// The requests that earlier processes of `operator` (`user@host`) left for pods that are not in `pods`.
pub(crate) fn orphaned_requests<'a>(
    requests: &'a [RequestView],
    pods: &'a [TargetPod],
    operator: &'a str,
) -> impl Iterator<Item = &'a RequestView> {
    requests.iter().filter(move |request| {
        let is_own = &*request.requester == REQUESTER && request_name(&request.target, operator) == request.name;
        is_own && !pods.iter().any(|pod| pod.target.uid == request.target.uid)
    })
}

/// While an orphaned request is younger than this, its pod's name resolves to that pod, not to a new one of that name.
const RESUME_WINDOW: Duration = Duration::from_hours(1);

/// Pod names resolved to targets.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ResolvedPodNames {
    pub targets: Vec<Target>,
    /// Targets of a recently interrupted eviction whose name now belongs to a new pod. The new pod is not evicted
    /// unless the user asks again.
    pub replaced: Vec<Target>,
}

/// Resolves pod names, or returns those that were not found. The name of a deleted pod still resolves if an interrupted
/// eviction targeted it.
pub(crate) fn by_name(
    names: &[String],
    pods: &[TargetPod],
    requests: &[RequestView],
    operator: &str,
    now: Timestamp,
) -> Result<ResolvedPodNames, Vec<String>> {
    let (mut missing, mut resolved) = (Vec::new(), ResolvedPodNames::default());
    for name in names {
        let existing = pods.iter().map(|pod| &pod.target).find(|target| *target.name == **name);
        let resumable = orphaned_requests(requests, pods, operator)
            .filter(|request| existing.is_none() || elapsed(request.created_at, now) < RESUME_WINDOW);
        let interrupted = resumable.map(|request| &request.target).find(|target| *target.name == **name);
        let (list, target) = match (interrupted, existing) {
            (Some(target), Some(_)) => (&mut resolved.replaced, target),
            (Some(target), None) | (None, Some(target)) => (&mut resolved.targets, target),
            (None, None) => {
                missing.push(name.clone());
                continue;
            }
        };
        if !list.contains(target) {
            list.push(target.clone());
        }
    }
    if missing.is_empty() { Ok(resolved) } else { Err(missing) }
}

/// All pods that have not terminated. Unready pods come first, since evicting them costs no availability.
pub(crate) fn all(pods: &[TargetPod]) -> Vec<Target> {
    let mut pods = pods.iter().filter(|pod| pod.terminated.is_none()).collect::<Vec<_>>();
    pods.sort_by_key(|pod| (pod.ready, pod.target.name.clone()));
    pods.into_iter().map(|pod| pod.target.clone()).collect()
}

/// Whether `--node` leaves the pod out: it has ended, or belongs to its node.
pub(crate) fn stays_on_node(pod: &TargetPod) -> bool {
    let is_daemon = pod.direct_controller.as_ref().is_some_and(|owner| *owner.kind == *WorkloadKind::DaemonSet.name());
    is_daemon || pod.is_mirror || pod.terminated.is_some()
}

/// Takes out the replacement of each pod whose move was interrupted, which the same command must not move again.
pub(crate) fn take_replacements(pods: &mut Vec<TargetPod>) -> Vec<TargetPod> {
    let mut replacements = Vec::new();
    for moved in pods.iter().filter(|pod| pod.is_active()) {
        let Some(detachment) = &moved.detachment else { continue };
        let siblings =
            pods.iter().filter(|pod| pod.controller == moved.controller && pod.is_active() && pod.detachment.is_none());
        let newer = siblings.filter(|pod| pod.created_at.is_some_and(|at| detachment.precedes(at)));
        let first = newer.filter(|pod| !replacements.contains(&pod.target)).min_by_key(|pod| pod.created_at);
        replacements.extend(first.map(|pod| pod.target.clone()));
    }
    pods.extract_if(.., |pod| replacements.contains(&pod.target)).collect()
}

/// The ready pods of `selected` that may be evicted at once, and leave their owner no ready pod in `all`.
pub(crate) fn last_ready_pods<'a>(
    selected: &'a [TargetPod],
    all: &[TargetPod],
    max_unavailable: usize,
) -> Vec<&'a TargetPod> {
    let is_ready = |pod: &&TargetPod| pod.ready && pod.is_active();
    let [in_selected, in_all] = [selected, all].map(|pods| {
        let mut counts = BTreeMap::<_, usize>::new();
        for group in pods.iter().filter(is_ready).filter_map(serving_group) {
            *counts.entry(group).or_default() += 1;
        }
        counts
    });
    let loses_all = |group| in_all.get(&group).is_some_and(|ready| *ready <= in_selected[&group].min(max_unavailable));
    selected.iter().filter(is_ready).filter(|pod| serving_group(pod).is_some_and(loses_all)).collect()
}

/// Identifies the pods that can serve for each other. Each ReplicaSet of an Argo Rollout may have its own traffic.
fn serving_group(pod: &TargetPod) -> Option<(&ControllerRef, Option<&str>)> {
    let controller = pod.controller.as_ref()?;
    let is_rollout = matches!(controller, ControllerRef::Workload(workload) if workload.kind == WorkloadKind::Rollout);
    Some((controller, pod.direct_controller_uid.as_deref().filter(|_| is_rollout)))
}

/// Whether the pod's spec resources differ from the recommendation.
pub(crate) fn is_off_target(pod: &PodView, recommendation: &ContainerResources) -> bool {
    recommendation.iter().any(|(name, desired)| {
        pod.containers.get(name).is_some_and(|container| !desired.changes_from(&container.desired).is_empty())
    })
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::base::time::after;
    use crate::core::eviction::tests::harness::{EvictionHarness, pod, target};
    use crate::core::model::pod::PodUid;
    use crate::core::model::workload::WorkloadRef;

    #[test]
    fn a_reused_name_resolves_to_an_interrupted_eviction_for_an_hour() {
        let harness = EvictionHarness::begin(&[]);
        let requests = harness.cache.requests().cloned().collect::<Vec<_>>();
        // The same name as the evicted pod, but another UID.
        let mut successor = pod(&[]);
        successor.target.uid = PodUid::new("successor");
        let resolve = |pods: &[TargetPod], hours: u64| {
            let now = after(harness.now, Duration::from_hours(hours));
            by_name(&["web".to_owned()], pods, &requests, "me@here", now)
        };
        let pods = [successor];
        assert_eq!(resolve(&pods, 0), Ok(ResolvedPodNames { targets: Vec::new(), replaced: vec![target()] }));
        assert_eq!(
            resolve(&pods, 2),
            Ok(ResolvedPodNames { targets: vec![pods[0].target.clone()], replaced: Vec::new() })
        );
        assert_eq!(resolve(&[], 2), Ok(ResolvedPodNames { targets: vec![target()], replaced: Vec::new() }));
    }

    #[rstest]
    #[case::single(&[true], 1, 1, 1)]
    #[case::single_with_a_stuck_surge_pod(&[true, false], 2, 1, 1)]
    #[case::in_turn(&[true, true], 2, 1, 0)]
    #[case::at_once(&[true, true], 2, 2, 2)]
    #[case::one_stays(&[true, true], 1, 2, 0)]
    fn downtime_is_predicted(#[case] ready: &[bool], #[case] selected: usize, #[case] max: usize, #[case] last: usize) {
        let pod = |&ready| TargetPod { ready, controller: Some(ControllerRef::Other("web".into())), ..pod(&[]) };
        let pods = ready.iter().map(pod).collect::<Vec<_>>();
        assert_eq!(last_ready_pods(&pods[..selected], &pods, max).len(), last);
    }

    #[rstest]
    #[case(WorkloadKind::Deployment, 0)]
    #[case(WorkloadKind::Rollout, 1)]
    fn a_preview_pod_does_not_serve_for_the_active_one(#[case] kind: WorkloadKind, #[case] last: usize) {
        let controller =
            Some(ControllerRef::Workload(WorkloadRef { kind, namespace: "shop".into(), name: "web".into() }));
        let ready = TargetPod { ready: true, controller, ..pod(&[]) };
        let pods = ["old", "new"].map(|set| TargetPod { direct_controller_uid: Some(set.into()), ..ready.clone() });
        assert_eq!(last_ready_pods(&pods[..1], &pods, 1).len(), last);
    }
}
