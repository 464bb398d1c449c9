//! What `evict` will do in each namespace: its mode, its pods and its warnings. Changes nothing.

use std::collections::BTreeMap;

use tokio::sync::OnceCell;

use super::loss_warnings::{self, format_pod_names};
use super::selection::{self, SelectedPods};
use super::verdicts::FactReader;
use super::{EvictArgs, ModeFlag, budget_warnings, node, place_warnings, surge};
use crate::cli::session::Session;
use crate::cluster::KubeLifecycle;
use crate::cluster::eviction::Lifecycle as _;
use crate::cluster::eviction::permissions::permissions_to_evict;
use crate::cluster::eviction::places::NodeList;
use crate::cluster::rbac::missing_permissions;
use crate::core::eviction::danger;
use crate::core::eviction::mode::{Mode, ResolvedMode};
use crate::core::eviction::objects::TargetPod;
use crate::core::eviction::surge::route::SurgePolicy;
use crate::core::eviction::verdict::Movement;
use crate::core::model::pod::POD_TEMPLATE_HASH;
use crate::core::model::suggestion::{Hint, hint};
use crate::core::preflight::PermissionPurpose;
use crate::error::{CommandError, CommandResult};

pub(super) struct NamespacePlan {
    pub namespace: String,
    pub resolved: ResolvedMode,
    pub selected: SelectedPods,
}

/// At least one.
pub(super) async fn plan(
    args: &EvictArgs,
    session: &Session,
    lifecycle: &KubeLifecycle,
) -> CommandResult<Vec<NamespacePlan>> {
    if args.asks_for_surge() && args.selector.as_ref().is_some_and(|selector| selector.contains(POD_TEMPLATE_HASH)) {
        let message = format!("--surge removes the label {POD_TEMPLATE_HASH}, so a rerun would select other pods");
        return Err(CommandError::usage(message).hint("name the pods, or select them by other labels"));
    }
    if !args.node.is_empty() {
        return plan_nodes(args, session, lifecycle).await;
    }

    let namespace = selection::namespace(args, &session.connection.namespace)?;
    let resolved = resolve_mode(args.mode, session, lifecycle, &namespace).await?;
    let mut selected = selection::select_pods(args, session, lifecycle, resolved.mode).await?;
    if args.ignore_daemonsets == Some(true) {
        selected.leave_out_daemon_sets();
    }

    let mut plan = NamespacePlan { namespace, resolved, selected };
    plan.judge(args, session, lifecycle, &OnceCell::new()).await?;
    Ok(vec![plan])
}

/// A namespace that cannot be planned keeps its pods, and stops no other.
async fn plan_nodes(
    args: &EvictArgs,
    session: &Session,
    lifecycle: &KubeLifecycle,
) -> CommandResult<Vec<NamespacePlan>> {
    let (mut plans, mut failed) = (Vec::new(), Vec::new());
    let mut first_error = None;
    let nodes = OnceCell::new();
    for (namespace, selected) in node::select_pods(args, session, lifecycle).await? {
        let mut plan = NamespacePlan { namespace, resolved: ResolvedMode::fixed(Mode::Api), selected };
        let planning = async {
            plan.resolved = resolve_mode(args.mode, session, lifecycle, &plan.namespace).await?;
            plan.judge(args, session, lifecycle, &nodes).await
        };
        if let Err(error) = planning.await {
            let refusal = |pod: &TargetPod| (pod.target.uid.clone(), error.error.to_string());
            plan.selected.refused = plan.selected.pods.iter().map(refusal).collect();
            plan.selected.warnings = refusals(&plan.selected).into_iter().map(Hint::from).collect();
            first_error.get_or_insert(error);
            failed.push(plan);
        } else {
            plans.push(plan);
        }
    }

    match first_error {
        Some(error) if plans.is_empty() => Err(error),
        _ => Ok(plans.into_iter().chain(failed).collect()),
    }
}

/// With several namespaces, each names its own.
pub(super) fn warnings(plans: &[NamespacePlan]) -> Vec<Hint> {
    let mut warnings = Vec::new();
    for plan in plans {
        let prefix = if plans.len() > 1 { format!("In {}: ", plan.namespace) } else { String::new() };
        warnings.extend(plan.selected.warnings.iter().map(|warning| hint![&prefix, warning]));
    }
    warnings
}

impl NamespacePlan {
    /// Gives each pod its verdict, and adds the warnings.
    async fn judge(
        &mut self,
        args: &EvictArgs,
        session: &Session,
        lifecycle: &KubeLifecycle,
        nodes: &OnceCell<NodeList>,
    ) -> CommandResult<()> {
        let Self { namespace, resolved, selected } = self;
        let reader = FactReader::new(args, session, lifecycle, namespace, nodes);
        selected.surge = surge::plan(args, session, &reader, &selected.pods).await?;
        reader.apply_newer_templates(&mut selected.pods).await;
        let jobs = reader.jobs(&selected.pods).await;
        selected.apply(reader.verdicts(selected, &jobs.known).await);

        let evicted = selected.pods.iter().filter(|pod| !selected.is_refused(pod)).cloned().collect::<Vec<_>>();
        let (moved, unmoved) = evicted.iter().cloned().partition::<Vec<_>, _>(|pod| selected.is_moved(pod));
        let last_ready = loss_warnings::causing_downtime(&reader, &unmoved, args.max_unavailable()).await;

        let of_verdicts = [refusals(selected), accepted_dangers(selected), without_surge(selected)];
        let mut of_verdicts = of_verdicts.into_iter().flatten().map(Hint::from).collect::<Vec<_>>();
        of_verdicts.extend(place_warnings::warnings(args, namespace, selected));

        let mut warnings = jobs.warnings;
        if args.surge_policy() == Some(SurgePolicy::Preferred) {
            warnings.extend(loss_warnings::downtime_by_quota(&reader, &moved, args.max_unavailable()).await);
        }
        warnings.extend(reader.unread_pods_warning());
        warnings.extend(loss_warnings::warnings(&evicted, &last_ready));
        if resolved.mode == Mode::Api {
            warnings.extend(loss_warnings::skipped_responders(&evicted));
        }
        warnings.extend(budget_warnings::warnings(selected, resolved.mode));

        let of_other_kinds = unmoved.iter().filter(|pod| pod.deployment().is_none()).collect::<Vec<_>>();
        if args.asks_for_surge() && !of_other_kinds.is_empty() {
            let names = format_pod_names(&of_other_kinds);
            warnings.push(format!("--surge moves only a Deployment's pods. These are evicted without it: {names}."));
        }
        selected.warnings.extend(of_verdicts);
        selected.warnings.extend(warnings.into_iter().map(Hint::from));
        Ok(())
    }
}

/// One sentence for each reason, with the pods that have it.
fn by_reason(selected: &SelectedPods, fate: &str, reason_of: impl Fn(&TargetPod) -> Option<String>) -> Vec<String> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for pod in &selected.pods {
        if let Some(reason) = reason_of(pod) {
            groups.entry(reason).or_default().push(pod);
        }
    }
    groups.into_iter().map(|(reason, pods)| format!("{} will {fate}: {reason}.", format_pod_names(&pods))).collect()
}

fn refusals(selected: &SelectedPods) -> Vec<String> {
    by_reason(selected, "stay", |pod| selected.refused.get(&pod.target.uid).cloned())
}

fn accepted_dangers(selected: &SelectedPods) -> Vec<String> {
    by_reason(selected, "go despite the danger", |pod| {
        let dangers = &selected.verdicts.get(&pod.target.uid)?.dangers;
        (!dangers.is_empty() && !selected.is_refused(pod)).then(|| danger::describe(dangers))
    })
}

fn without_surge(selected: &SelectedPods) -> Vec<String> {
    by_reason(selected, "be evicted without a surge", |pod| match selected.movement(pod) {
        Movement::Evicted(reason) => reason,
        Movement::ReplacedFirst | Movement::Stays(_) => None,
    })
}

async fn resolve_mode(
    flag: ModeFlag,
    session: &Session,
    lifecycle: &KubeLifecycle,
    namespace: &str,
) -> CommandResult<ResolvedMode> {
    let requested = match flag {
        ModeFlag::Auto => None,
        ModeFlag::Request => Some(Mode::Request),
        ModeFlag::Drive => Some(Mode::Drive),
        ModeFlag::Api => Some(Mode::Api),
    };
    let is_served = flag != ModeFlag::Api && lifecycle.is_served().await?;
    let mode = Mode::select(requested, is_served).ok_or_else(|| {
        CommandError::refused("the cluster does not serve lifecycle.k8s.io/v1alpha1")
            .hint("requires Kubernetes 1.37 or later with that API and the EvictionRequestAPI feature gate enabled")
            .hint("--mode api evicts without responders")
    })?;
    session.preflight().require_permissions(namespace, &permissions_to_evict(mode), PermissionPurpose::Run).await?;
    if requested.is_some() || !is_served {
        return Ok(ResolvedMode::fixed(mode));
    }
    // Automatic mode may choose or fall back to `drive`, which needs more permissions.
    let missing = missing_permissions(&session.connection.read, namespace, &permissions_to_evict(Mode::Drive)).await?;
    Ok(ResolvedMode::automatic(session.version.minor, &missing.iter().map(ToString::to_string).collect::<Vec<_>>()))
}
