//! Resolution of the `evict` arguments to pods.

use std::collections::{BTreeMap, BTreeSet};

use super::EvictArgs;
use super::loss_warnings::format_pod_names;
use crate::cli::args::pod::{is_pod_type, pod_name};
use crate::cli::args::{selector, workload};
use crate::cli::session::Session;
use crate::clock::Clock as _;
use crate::cluster::KubeLifecycle;
use crate::cluster::eviction::{Lifecycle, TargetPodFilter};
use crate::core::eviction::mode::Mode;
use crate::core::eviction::objects::{ControllerRef, TargetPod};
use crate::core::eviction::off_target::ExpectedValues;
use crate::core::eviction::replacements::{self, OffTargetError};
use crate::core::eviction::selection;
use crate::core::eviction::surge::route::Route;
use crate::core::eviction::verdict::{Movement, Verdict};
use crate::core::model::pod::{PodUid, Target};
use crate::core::model::resources::ContainerResources;
use crate::core::model::suggestion::{Hint, Suggestion, command};
use crate::core::model::workload::{WorkloadKind, WorkloadRef, WorkloadView};
use crate::core::preflight::hazards::{self, Wanted, Write, WritePath};
use crate::core::record::lease::LeaseHolder;
use crate::core::record::standing::WorkloadFacts;
use crate::engine::eviction::SurgePlan;
use crate::engine::hazards::Subject;
use crate::error::{CommandError, CommandResult};
use crate::render::term::text::join_with_and;
use crate::store::{RecordOwner, Store as _};

/// The selected pods.
pub(super) struct SelectedPods {
    /// The name and UID of each pod to evict.
    pub targets: Vec<Target>,
    /// The current state of the targets that still exist.
    pub pods: Vec<TargetPod>,
    /// The targets that the user has named one by one.
    pub named: BTreeSet<PodUid>,
    /// Completes a phrase such as "the pods of …": `deployment/web`, `the selector app=web`. Empty for named pods.
    pub descriptions: Vec<String>,
    /// Warnings about the effects of evicting these pods.
    pub warnings: Vec<Hint>,
    /// With `--off-target`, what each workload's replacements must have.
    pub expected: Vec<ExpectedValues>,
    pub surge: Option<SurgePlan>,
    /// The targets that are left alone, with the reason.
    pub refused: BTreeMap<PodUid, String>,
    /// Empty in a namespace that could not be planned.
    pub verdicts: BTreeMap<PodUid, Verdict>,
}

impl SelectedPods {
    pub(super) fn new(
        targets: Vec<Target>,
        mut pods: Vec<TargetPod>,
        description: String,
        warnings: Vec<Hint>,
    ) -> Self {
        pods.retain(|pod| targets.contains(&pod.target));
        let descriptions = vec![description];
        Self {
            targets,
            pods,
            named: BTreeSet::new(),
            descriptions,
            warnings,
            expected: Vec::new(),
            surge: None,
            refused: BTreeMap::new(),
            verdicts: BTreeMap::new(),
        }
    }

    pub(super) fn is_refused(&self, pod: &TargetPod) -> bool {
        self.refused.contains_key(&pod.target.uid)
    }

    pub(super) fn movement(&self, pod: &TargetPod) -> Movement {
        Movement::of(pod, self.route(pod), self.refused.get(&pod.target.uid).map(String::as_str))
    }

    pub(super) fn is_moved(&self, pod: &TargetPod) -> bool {
        self.movement(pod) == Movement::ReplacedFirst
    }

    pub(super) fn with_verdicts(&self) -> impl Iterator<Item = (&TargetPod, &Verdict)> {
        self.pods.iter().filter_map(|pod| Some((pod, self.verdicts.get(&pod.target.uid)?)))
    }

    pub(super) fn route(&self, pod: &TargetPod) -> Option<&Route> {
        self.surge.as_ref()?.routes.get(&pod.target.uid)
    }

    pub(super) fn apply(&mut self, verdicts: BTreeMap<PodUid, Verdict>) {
        for (uid, verdict) in &verdicts {
            if let Movement::Stays(reason) = &verdict.movement {
                self.refused.insert(uid.clone(), reason.clone());
            }
            if let Some(surge) = self.surge.as_mut().filter(|_| verdict.is_kept) {
                surge.routes.remove(uid);
            }
        }
        self.verdicts = verdicts;
    }

    pub(super) fn leave_out_daemon_sets(&mut self) {
        let of_daemon_sets = self.pods.extract_if(
            ..,
            |pod| matches!(&pod.controller, Some(ControllerRef::Workload(workload)) if workload.kind.runs_per_node()),
        );
        let left_out = of_daemon_sets.map(|pod| pod.target).collect::<BTreeSet<_>>();
        self.targets.retain(|target| !left_out.contains(target));
    }

    /// What has selected the pods. `None` if only their names have.
    pub(super) fn description(&self) -> Option<String> {
        let parts = self
            .descriptions
            .iter()
            .map(|part| if part.is_empty() { "the given names".to_owned() } else { part.clone() });
        self.descriptions.iter().any(|part| !part.is_empty()).then(|| join_with_and(&parts.collect::<Vec<_>>()))
    }

    /// Adds another selection. A pod that both have is evicted once.
    fn merge(mut self, other: Self) -> Self {
        let known = self.targets.iter().cloned().collect::<BTreeSet<_>>();
        self.targets.extend(other.targets.into_iter().filter(|target| !known.contains(target)));
        self.pods.extend(other.pods.into_iter().filter(|pod| !known.contains(&pod.target)));
        self.named.extend(other.named);
        self.descriptions.extend(other.descriptions);
        self.warnings.extend(other.warnings);
        self.expected.extend(other.expected);
        self
    }
}

pub(super) async fn select_pods(
    args: &EvictArgs,
    session: &Session,
    lifecycle: &KubeLifecycle,
    mode: Mode,
) -> CommandResult<SelectedPods> {
    if let Some(selector) = &args.selector {
        selector::validate(lifecycle, &session.connection.namespace, selector).await?;
        let filter = TargetPodFilter { labels: selector.clone(), name: None };
        let mut pods = lifecycle.targets(&session.connection.namespace, &filter).await?;
        let skipped = skip_replacements(&mut pods);
        let description = format!("the selector {selector}");
        let targets = selection::all(&pods);
        let mut warnings = replacement_warnings_by_owner(session, &pods, &targets).await;
        warnings.extend(skipped.map(Hint::from));
        return Ok(SelectedPods::new(targets, pods, description, warnings));
    }
    let (names, workloads) = parse_arguments(&args.pods_or_workload, &session.connection.namespace)?;
    let mut selections = Vec::new();
    if !names.is_empty() {
        if args.off_target {
            let message = format!("--off-target requires a workload, not pod/{}", names.join(", pod/"));
            return Err(CommandError::usage(message));
        }
        selections.push(by_name(&names, session, lifecycle, mode).await?);
    }
    for reference in &workloads {
        selections.push(by_workload(args, reference, session, lifecycle).await?);
    }
    let usage =
        || CommandError::usage("specify the pods: pod/NAME, -l SELECTOR, or a workload as TYPE/NAME, or --node NAME");
    selections.into_iter().reduce(SelectedPods::merge).ok_or_else(usage)
}

/// Returns the warning that names them.
fn skip_replacements(pods: &mut Vec<TargetPod>) -> Option<String> {
    let replacements = selection::take_replacements(pods);
    let names = format_pod_names(&replacements.iter().collect::<Vec<_>>());
    (!replacements.is_empty()).then(|| format!("The replacements of an interrupted move stay: {names}."))
}

/// The namespace of the named pods and workloads. `--max-unavailable` counts within one, so several are refused.
pub(super) fn namespace(args: &EvictArgs, default: &str) -> CommandResult<String> {
    let (pods, workloads) = parse_arguments(&args.pods_or_workload, default)?;
    let mut namespaces = workloads.iter().map(|workload| workload.namespace.as_str()).collect::<BTreeSet<_>>();
    namespaces.extend((!pods.is_empty()).then_some(default));
    if namespaces.len() > 1 {
        let names = Vec::from_iter(namespaces).join(", ");
        return Err(CommandError::usage(format!("evict takes names of one namespace, but these are in {names}"))
            .hint("run it once for each namespace"));
    }
    Ok(namespaces.pop_first().unwrap_or(default).to_owned())
}

/// Parses `TYPE/NAME…` or `TYPE NAME…` into pod names and workloads.
pub(super) fn parse_arguments(words: &[String], namespace: &str) -> CommandResult<(Vec<String>, Vec<WorkloadRef>)> {
    words.iter().try_for_each(|word| workload::validate_qualified(word))?;
    let (names, others) = match words {
        [kind, names @ ..] if is_pod_type(kind) => (names.to_vec(), Vec::new()),
        _ => (
            words.iter().filter_map(|word| pod_name(word)).map(str::to_owned).collect(),
            words.iter().filter(|word| pod_name(word).is_none()).cloned().collect(),
        ),
    };
    if let Some(bad) = names.iter().find(|name| !crate::core::model::recommendation::is_valid_name(name, 253)) {
        return Err(CommandError::usage(format!("{bad:?} is not a valid pod name")));
    }
    if let Some(word) = others.iter().find(|word| !names.is_empty() && !word.contains('/')) {
        return Err(CommandError::usage(format!("{word:?} is not a pod: use pod/NAME")));
    }
    let typed = others.iter().enumerate().filter(|(index, word)| *index == 0 || word.contains('/'));
    let mut kinds = typed.map(|(_, word)| workload::without_namespace(word).split('/').next().unwrap_or_default());
    if let Some(kind) = kinds.find(|kind| WorkloadKind::parse(kind).is_none()) {
        let known = "use pod/NAME, or a deployment, statefulset, daemonset, replicaset, job or rollout as TYPE/NAME";
        return Err(CommandError::usage(format!("{kind:?} is not a supported resource type: {known}")));
    }
    Ok((names, workload::parse_all(&others, namespace)?))
}

async fn by_name(
    names: &[String],
    session: &Session,
    lifecycle: &KubeLifecycle,
    mode: Mode,
) -> CommandResult<SelectedPods> {
    let namespace = &session.connection.namespace;
    let name = if let [only] = names { Some(only.clone()) } else { None };
    let filter = TargetPodFilter { labels: String::new(), name };
    let pods = lifecycle.targets(namespace, &filter).await?;
    let requests = if mode == Mode::Api { Vec::new() } else { lifecycle.requests(namespace).await? };
    let resolved = selection::by_name(names, &pods, &requests, &session.process.operator, session.clock.now());
    let selection::ResolvedPodNames { targets, replaced } = resolved.map_err(|missing| {
        let message = format!("pod {} not found in namespace {namespace:?}", missing.join(", "));
        CommandError::refused(message).hint(Suggestion::list("pods", namespace))
    })?;
    let mut warnings = replacement_warnings_by_owner(session, &pods, &targets).await;
    warnings.extend(replaced.iter().map(|pod| {
        let name = &pod.name;
        format!("pod {name} was replaced since the interrupted eviction, so the new pod is skipped: run the command again to evict it").into()
    }));
    let named = targets.iter().map(|target| target.uid.clone()).collect();
    Ok(SelectedPods { named, ..SelectedPods::new(targets, pods, String::new(), warnings) })
}

async fn by_workload(
    args: &EvictArgs,
    reference: &WorkloadRef,
    session: &Session,
    lifecycle: &KubeLifecycle,
) -> CommandResult<SelectedPods> {
    let workload = session.workload(reference).await?;
    let filter = TargetPodFilter { labels: workload.selector.clone(), name: None };
    let pods = lifecycle.targets(&reference.namespace, &filter).await?;
    let is_owned = |pod: &TargetPod| {
        let is_detached = pod.detachment.as_ref().is_some_and(|detachment| detachment.deployment.uid == workload.uid);
        is_detached || pod.direct_controller_uid.as_deref().is_some_and(|owner| workload.pod_owners.contains(owner))
    };
    let (mut pods, others): (Vec<_>, Vec<_>) = pods.into_iter().partition(is_owned);
    let skipped = skip_replacements(&mut pods);
    let mut targets = selection::all(&pods);
    if !args.off_target {
        let mut warnings = replacement_warnings(session, &workload, &targets).await;
        warnings.extend(skipped.map(Hint::from));
        // Only the stable ReplicaSet owns the pods of an Argo Rollout.
        let controller = Some(ControllerRef::Workload(reference.clone()));
        let left = others.iter().filter(|pod| pod.is_active() && pod.controller == controller).collect::<Vec<_>>();
        if !left.is_empty() {
            let names = format_pod_names(&left);
            warnings
                .push(format!("Pods of other ReplicaSets of {reference} stay, unless you name them: {names}.").into());
        }
        return Ok(SelectedPods::new(targets, pods, reference.to_string(), warnings));
    }
    let record = session.journal(&workload).await?.record;
    let refused = |error| off_target_error(error, reference);
    let run = replacements::off_target_run(&record).map_err(refused)?;
    // `run.target` is the run's resource values, whereas `targets` are the pods to evict.
    let pod_views = session.cluster.pods(&workload).await?.pods;
    let off_target_pods = pod_views.iter().filter(|pod| selection::is_off_target(pod, &run.target));
    let detached = pods.iter().filter(|pod| pod.detachment.is_some()).map(|pod| &pod.target.uid);
    let off_target_uids = off_target_pods.map(|pod| &pod.uid).chain(detached).collect::<BTreeSet<_>>();
    targets.retain(|target| off_target_uids.contains(&target.uid));
    let mut expected = Vec::new();
    if !targets.is_empty() {
        // Evicting helps only if the replacement pods get the values.
        replacements::require_on_target(&workload, &record, &run.target).map_err(refused)?;
        expected.push(ExpectedValues {
            controller: ControllerRef::Workload(reference.clone()),
            values: run.target.clone(),
            old_pods: pods.iter().chain(&others).map(|pod| pod.target.uid.clone()).collect(),
        });
    }
    let description = format!("{reference} that are not at revision {}", run.revision);
    Ok(SelectedPods { expected, ..SelectedPods::new(targets, pods, description, Vec::new()) })
}

fn off_target_error(error: OffTargetError, reference: &WorkloadRef) -> CommandError {
    match error {
        OffTargetError::NoRun => {
            let message = format!("--off-target requires an active or validated run, and {reference} has neither");
            CommandError::refused(message).hint(command("history", reference))
        }
        OffTargetError::TemplateLacksValues { differences, next_subcommand } => {
            let message =
                format!("the template of {reference} has {differences}: replacement pods would also be off target");
            CommandError::refused(message)
                .hint("put the values into the template first")
                .hint(command(next_subcommand, reference))
        }
        OffTargetError::StaleTemplate(error) => (*error).into(),
    }
}

/// [`replacement_warnings`] for the workloads that own the selected pods.
pub(super) async fn replacement_warnings_by_owner(
    session: &Session,
    pods: &[TargetPod],
    selected: &[Target],
) -> Vec<Hint> {
    let uids = selected.iter().map(|target| &target.uid).collect::<BTreeSet<_>>();
    let workload = |pod: &'_ TargetPod| match &pod.controller {
        Some(ControllerRef::Workload(workload)) => Some(workload.clone()),
        Some(ControllerRef::Other(_)) | None => None,
    };
    let workloads = pods.iter().filter(|pod| uids.contains(&pod.target.uid)).filter_map(workload);
    let mut out = Vec::new();
    for workload in workloads.collect::<BTreeSet<_>>() {
        if let Ok(Some(workload)) = session.cluster.workload(&workload).await {
            out.extend(replacement_warnings(session, &workload, selected).await);
        }
    }
    out
}

/// Warnings about resized values that replacement pods will lack. Best effort: eviction does not require the record.
async fn replacement_warnings(session: &Session, workload: &WorkloadView, selected: &[Target]) -> Vec<Hint> {
    let owner = RecordOwner::of(workload);
    let (stored, lease, pods) =
        tokio::join!(session.store.read(&owner), session.store.read_lease(&owner), session.cluster.pods(workload));
    let mut pods = pods.map_or_default(|listing| listing.pods);
    let uids = selected.iter().map(|target| &target.uid).collect::<BTreeSet<_>>();
    pods.retain(|pod| uids.contains(&pod.uid));
    let holder = LeaseHolder::of(lease.unwrap_or_default(), session.clock.now());
    let record = stored.map_or_default(|stored| stored.record);
    let mut warnings = replacements::warnings(workload, &record, &holder, &pods);
    warnings.extend(Box::pin(hazard_warnings(session, Subject::new(workload, &pods, &record))).await);
    warnings
}

/// The replacements of resized pods get the template's values, which may be lower.
async fn hazard_warnings(session: &Session, subject: Subject<'_>) -> Vec<Hint> {
    let Subject { workload, pods, record, .. } = subject;
    let values =
        WorkloadFacts::of(workload, pods, record).into_standing().pod_only.replacements(&ContainerResources::new());
    let on_pods = pods.iter().map(|pod| pod.desired_of(values.keys())).collect::<Vec<_>>();

    let found =
        session.preflight().hazard_reader().find(&subject, &Write::new(&values, [], &on_pods), Wanted::ALL).await;
    let warnings = hazards::warnings(&found, WritePath::Output).into_iter();
    warnings.map(|warning| format!("For the replacement pods of {}: {warning}.", workload.reference).into()).collect()
}
