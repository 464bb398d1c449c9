//! The reads on which only some next steps depend. Their errors are ignored, because they change only a suggestion.

use super::hazards::admission::objection_to_replacement;
use crate::cluster::KubeCluster;
use crate::core::model::quota_message::QuotaExcess;
use crate::core::model::suggestion::{Suggestion, Verb};
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::error::PreflightError;
use crate::core::record::standing::Standing;
use crate::core::rollout::adopt::preflight::check_workload;
use crate::core::rollout::undo::Undo;
use crate::core::status::next_step::{CurrentState, Next};
use crate::core::status::remedy::{Remedy, RemedyFacts};
use crate::core::status::trouble::TroubleKind;

/// An undo suggests `evict` only if the replacement could be created.
pub(crate) async fn check_eviction(
    cluster: &KubeCluster,
    workload: &WorkloadView,
    standing: &Standing,
    undo: &mut Undo,
) {
    let restored = standing.restored.as_ref().map_or_default(|restored| restored.values.clone());
    if undo.eviction().is_some()
        && let Some(objection) = Box::pin(objection_to_replacement(cluster, workload, &restored)).await
    {
        undo.forgo_eviction(&objection);
    }
}

/// What the fix of a finding depends on. A healthy workload needs no request.
pub(crate) async fn remedy_facts(cluster: &KubeCluster, state: &mut CurrentState<'_>) -> RemedyFacts {
    check_eviction(cluster, state.observed.workload, &state.standing, &mut state.undo).await;

    let namespace = &state.observed.workload.reference.namespace;
    let mut facts = RemedyFacts { now: state.observed.now, ..RemedyFacts::default() };
    if matches!(state.remedy(&facts), Some(Remedy::RaiseLimit(_) | Remedy::RaiseInTemplate(_) | Remedy::AddHeadroom(_)))
    {
        facts.max_limits = cluster.limit_ranges(namespace).await.unwrap_or_default().container.max;
        facts.own_nodes = cluster.nodes_named(namespace, state.nodes_of_guaranteed_pods()).await;
    }
    if let Some(excess) = state.troubles.iter().find_map(|one| QuotaExcess::parse(one.cause.message.as_ref()?)) {
        facts.quota = cluster.quota_amounts(namespace, excess.quota).await;
    }
    if let Some(pod) = state.pod_with(|kind| matches!(kind, TroubleKind::OomKilled { .. })) {
        facts.heaps = cluster.heaps_of(namespace, pod).await.unwrap_or_default();
    }
    let unschedulable = state.pod_with(|kind| matches!(kind, TroubleKind::Unschedulable { .. }));
    if let Some(pod) = unschedulable.or_else(|| Some(&*state.infeasible_pod()?.name)) {
        facts.nodes = cluster.nodes_for(namespace, pod).await.unwrap_or_default();
    }
    facts
}

/// Why a suggested `adopt` would refuse the workload.
pub(crate) async fn adoption_refusal(
    cluster: &KubeCluster,
    state: &CurrentState<'_>,
    facts: &RemedyFacts,
) -> Option<PreflightError> {
    let workload = state.observed.workload;
    let commands = state.next_step(facts).commands();
    commands.iter().find(|command| matches!(command.verb, Verb::Adopt | Verb::Export) && !command.reads_git())?;
    let values = state.values_to_adopt();
    if workload.managed_by.is_some() || !workload.reference.kind.rolls_out_template() || values.is_empty() {
        return None;
    }

    let snapshot = cluster.snapshot(&workload.reference).await.ok()??;
    check_workload(&snapshot, &workload.reference, &values, None)
}

/// The upgrade that gives a plain Helm release the values, if one of the commands needs it.
pub(crate) async fn helm_upgrade(cluster: &KubeCluster, state: &CurrentState<'_>, next: &Next) -> Option<Suggestion> {
    next.commands().iter().find(|command| command.is_for_helm())?;
    cluster.helm_upgrade(state.observed.workload, &state.standing.values()).await
}
