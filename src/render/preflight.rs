//! The messages and hints of preflight errors, and the RBAC manifest that follows a permission error.

pub(crate) mod branch;
mod helm;
mod permissions;
mod values;

use std::fmt;

pub(crate) use self::permissions::grant_hint;
use self::permissions::{missing_permissions, permission_hints};
use crate::core::model::pod::ineligible::IneligibleReason;
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::{ContainerResources, ResourceKey, format_set_flags};
use crate::core::model::suggestion::keeping::owner_advice;
use crate::core::model::suggestion::{Hint, Suggestion, command, hint};
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::model::workload::operator_owner::ResourceSource;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::preflight::argo;
use crate::core::preflight::error::{AdoptionError, EvictionFallbackError, PreflightError, StartupCheckError};
use crate::core::preflight::hazards::{Evidence, Hazard};
use crate::core::record::evidence::recheck;
use crate::core::record::journal::Denial;
use crate::core::record::startup::trial_blocker::TrialBlocker;

/// The maximum number of ineligibility reasons, or of Prometheus candidates, listed in the hints of one error.
const MAX_LISTED: usize = 5;

impl fmt::Display for PreflightError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&message(self).to_data())
    }
}

impl From<&PreflightError> for Hint {
    fn from(error: &PreflightError) -> Self {
        message(error)
    }
}

fn message(error: &PreflightError) -> Hint {
    use PreflightError as E;
    let text = match error {
        E::NamespaceNotFound(name) => format!("there is no namespace {name}"),
        E::WorkloadNotFound(WorkloadRef { kind, namespace, name }) => {
            format!("{} {name:?} not found in namespace {namespace:?}", kind.singular())
        }
        E::MissingPermissions(missing) => missing_permissions(missing),
        E::ResizeForbidden(message)
        | E::AnalysisUnusable(message)
        | E::MetricsUnavailable(message)
        | E::MetricsForbidden { message, .. } => message.clone(),
        E::Denied { workload, revision, denial } => {
            let (run, by, at) = (denial.run, &denial.by, denial.at.strftime("%Y-%m-%d %H:%M:%SZ"));
            format!("revision {revision} is denied on {workload}: run {run} by {by} failed at {at}: {}", denial.cause)
        }
        E::Branch { workload, objection } => return hint![format!("{workload}: "), objection.message()],
        E::NoEligiblePods { workload, reasons, .. } => no_eligible_pods(workload, reasons),
        E::Irreversible(change) => change.to_string(),
        E::DryRunRejected { pod, reason, .. } => format!("pod {pod}: {reason}"),
        E::QuotaExceeded { workload, shortage } => format!("{workload}: {shortage}"),
        E::WouldPreempt { workload, victims } => victims.message(workload),
        E::RestartBlocked { pod, reason } => format!("pod {pod} would restart, and {reason}"),
        E::Hazard { workload, refusal } => {
            format!("{workload}: {}", refusal.hazards.iter().map(hazard_message).collect::<Vec<_>>().join("; also, "))
        }
        E::HistoryRisk { workload, container, finding, .. } => format!("{workload}, container {container}: {finding}"),
        E::PrometheusNotConfigured { needed_by, reason, .. } => {
            format!("{needed_by} requires Prometheus, but none is configured and {reason}")
        }
        E::PersistUnsupported { version, .. } => {
            format!("the API server is {version}: --persist needs Kubernetes 1.36 or newer, except for --persist=adopt")
        }
        E::NotPersistable { workload, reason } => format!("{workload} cannot be persisted: {reason}"),
        E::NotAdmitted { workload, objection, .. } => format!("{workload} cannot keep the values: {objection}"),
        E::LastStepIncomplete { selected, eligible } => {
            format!("--persist=adopt requires all pods, but the last step selects {selected} of {eligible}")
        }
        E::UnhealthyPods { workload, pods, .. } => {
            format!("{workload}: {}", recheck::describe(pods).unwrap_or_default())
        }
        E::NotAdoptable(inner) => return message(inner),
        E::OperatorManaged { workload, reason } => format!("{workload} {reason}"),
        E::NotResizable(workload) => not_resizable(workload),
        E::OperatorManagedType { kind, name, source: ResourceSource { operator, field, object } } => format!(
            "{kind} {name:?} cannot be resized in place: {operator} sets the resources of its pods; \
             change {field} of {object}"
        ),
        E::ArgoUpdateInProgress(workload) => {
            format!("{workload} is in the middle of an update: its stable pods have an older template")
        }
        E::ArgoPersistUnsupported { workload, mode } => {
            format!("--persist={} does not support Argo Rollouts such as {workload}", mode.name())
        }
        E::Adoption(error) => return adoption_message(error),
        E::Values(error) => values::message(error),
        E::EvictionFallback(error) => eviction_fallback_message(error),
        E::StartupCheck(error) => startup_check_message(error),
    };
    text.into()
}

fn not_resizable(workload: &WorkloadRef) -> String {
    let reason = if workload.kind.is_custom() { "its operator sets the resources" } else { "each Job starts new pods" };
    format!("{workload} cannot be resized in place: {reason}")
}

const REPLACE_REQUIRES_ADOPT: &str =
    "--verify-startup=replace requires --persist=adopt: the replacement pod is created from the template";
const OMIT_EVICT: &str = "omit --on-infeasible=evict and --on-deferred=evict";
const OMIT_HISTORY: &str = "omit --require-history (requireHistory in a file)";
const OMIT_PERSIST: &str = "omit --persist to validate the values without persisting them";
const OMIT_ADOPT: &str = "omit --persist=adopt to validate the values without persisting them";
const USE_REPLACE: &str =
    "--verify-startup=replace evicts one pod instead; use it with `adopt` or `rollout --persist=adopt`";

fn status_hint(workload: &WorkloadRef, reason: &IneligibleReason) -> Option<Hint> {
    let is_down = matches!(reason, IneligibleReason::NotRunning { .. } | IneligibleReason::NotReady);
    is_down.then(|| hint!["for the cause and the next step: ", command("status", workload)])
}

/// The suggested next steps for an error.
#[expect(clippy::too_many_lines, reason = "one arm for each error")]
pub(crate) fn hints(error: &PreflightError) -> Vec<Hint> {
    use PreflightError as E;
    let single = |hint: &str| vec![hint.into()];
    match error {
        E::NamespaceNotFound(_) => {
            vec![hint!["name another one with -n; `", Suggestion::kubectl("get").operand("namespaces"), "` lists them"]]
        }
        E::WorkloadNotFound(workload) => {
            vec![Suggestion::list(workload.kind.plural(), &workload.namespace).into()]
        }
        E::MissingPermissions(missing) => permission_hints(missing),
        E::ResizeForbidden(_) => vec![hint!["`", Suggestion::kapr("check"), "` lists the missing permissions"]],
        E::Denied { workload, revision, denial } => denial_hints(workload, revision, denial),
        E::Branch { workload, objection } => branch::hints(workload, objection),
        E::NoEligiblePods { corrected: Some(rollout), reasons, .. } if reasons.len() == 1 => {
            vec![hint!["to keep the QoS class, add your other flags to: ", (**rollout).clone()]]
        }
        E::NoEligiblePods { workload, reasons, .. } => match &reasons[..] {
            [(_, _, reason)] => Vec::from_iter(status_hint(workload, reason)),
            several => several.iter().take(MAX_LISTED).map(describe_reason).map(Hint::from).collect(),
        },
        E::Irreversible(_) => single("this change cannot be rolled back; pass --allow-one-way to continue"),
        E::DryRunRejected { workload, target, .. } => {
            let plan = command("plan", workload).with_flags(&format_set_flags(target));
            vec![hint!["nothing was changed; for the result of every pod: ", plan]]
        }
        E::QuotaExceeded { .. } => single("lower the values, select fewer pods with --steps, or raise the quota"),
        E::WouldPreempt { .. } => single("lower the request, free capacity on the node, or pass --allow-preemption"),
        E::Hazard { workload, refusal } => refusal.hints(workload),
        E::HistoryRisk { exceeds_memory_limit: true, .. } => {
            vec![format!("choose a higher limit, or {OMIT_HISTORY} and add --force to test it on a canary").into()]
        }
        E::HistoryRisk { .. } => {
            vec![format!("choose a period with complete data, or {OMIT_HISTORY} to test the values on a canary").into()]
        }
        E::MetricsForbidden { check, .. } | E::PrometheusNotConfigured { check: Some(check), .. } => {
            vec![grant_hint((**check).clone())]
        }
        E::PrometheusNotConfigured { candidates, provider_hint, .. } => {
            prometheus_hints(candidates, provider_hint.as_deref())
        }
        E::AnalysisUnusable(_) => single("nothing was changed"),
        E::PersistUnsupported { workload, .. } => {
            vec![OMIT_PERSIST.into(), hint!["then put them into your manifest: ", command("export", workload)]]
        }
        E::NotAdmitted { workload, is_on_pods, .. } => not_admitted_hints(workload, *is_on_pods),
        E::NotAdoptable(inner) => [single(OMIT_ADOPT), hints(inner)].concat(),
        E::LastStepIncomplete { .. } => single("end --steps with 100%"),
        E::UnhealthyPods { workload, can_roll_back, .. } => unhealthy_hints(workload, *can_roll_back),
        E::ArgoUpdateInProgress(workload) => {
            vec![hint!["let it finish, or undo it, first: ", argo::get_rollout_command(workload)]]
        }
        E::ArgoPersistUnsupported { .. } => {
            single("--persist=adopt puts the values into its template, and no pod is replaced")
        }
        E::RestartBlocked { .. }
        | E::NotPersistable { .. }
        | E::MetricsUnavailable(_)
        | E::OperatorManaged { .. }
        | E::OperatorManagedType { .. } => Vec::new(),
        E::NotResizable(_) => vec!["write the values to git with `commit -f`".into()],
        E::Adoption(error) => adoption_hints(error),
        E::Values(error) => values::hints(error),
        E::EvictionFallback(error) => eviction_fallback_hints(error),
        E::StartupCheck(error) => startup_check_hints(error),
    }
}

fn not_admitted_hints(workload: &WorkloadRef, is_on_pods: bool) -> Vec<Hint> {
    let choose = Hint::from("nothing was changed; roll out values that admission accepts unchanged");
    if is_on_pods {
        vec![choose, hint!["to take the values off the pods: ", command("rollback", workload)]]
    } else {
        vec![choose, "without --persist only the running pods get the values".into()]
    }
}

fn eviction_fallback_message(error: &EvictionFallbackError) -> String {
    use EvictionFallbackError as E;
    match error {
        E::EvictsDaemonSetPod(workload) => {
            format!("an evicted pod of {workload} would be recreated on the same node, which still lacks capacity")
        }
        E::EvictsJobPod(workload) => format!("an evicted pod counts as failed for {workload}, and its work restarts"),
        E::TemplateLacksValues(workload) => format!(
            "the template of {workload} does not have the new values: an evicted pod would be recreated without them"
        ),
        E::TemplateNotRolledOut(workload) => {
            let (blocker, _) = rollout_blocker(workload);
            format!("{workload} {blocker}: an evicted pod would be recreated from an older template")
        }
    }
}

fn eviction_fallback_hints(error: &EvictionFallbackError) -> Vec<Hint> {
    use EvictionFallbackError as E;
    match error {
        E::EvictsDaemonSetPod(_) | E::EvictsJobPod(_) => vec![OMIT_EVICT.into()],
        E::TemplateLacksValues(_) => vec![format!("put the values into the template first, or {OMIT_EVICT}").into()],
        E::TemplateNotRolledOut(workload) => {
            let (_, hint) = rollout_blocker(workload);
            vec![hint]
        }
    }
}

fn startup_check_message(error: &StartupCheckError) -> String {
    use StartupCheckError as E;
    match error {
        E::TrialPodUnsafe { workload, reason } => reason.message(workload),
        E::StartupCheckNotRecorded { workload, run, flag } => {
            format!("run {run} of {workload} was started without {flag}, and keeps its settings when resumed")
        }
        E::ReplaceRequiresAdopt => REPLACE_REQUIRES_ADOPT.to_owned(),
        E::ReplaceBlocked { workload, budget } => format!(
            "--verify-startup=replace evicts a pod of {workload}, but PodDisruptionBudget {budget} allows no disruption"
        ),
    }
}

fn startup_check_hints(error: &StartupCheckError) -> Vec<Hint> {
    use StartupCheckError as E;
    match error {
        E::TrialPodUnsafe {
            reason: TrialBlocker::InjectedContainer(_) | TrialBlocker::Job | TrialBlocker::ReplicaSet,
            ..
        } => vec!["omit --verify-startup".into()],
        E::TrialPodUnsafe { .. } => vec![USE_REPLACE.into()],
        E::StartupCheckNotRecorded { workload, .. } => {
            vec![hint!["end it with `", command("rollback", workload), "`, then run this command again"]]
        }
        E::ReplaceRequiresAdopt => {
            let adopt = Suggestion::kapr("adopt").with_flags(" --verify-startup=replace");
            vec![hint!["add --persist=adopt, or run `", adopt, "` after the rollout"]]
        }
        E::ReplaceBlocked { workload, budget } => {
            vec![hint!["scale up or relax the budget: ", Suggestion::list("pdb", &workload.namespace).operand(budget)]]
        }
    }
}

fn adoption_message(error: &AdoptionError) -> Hint {
    use AdoptionError as E;
    let text = match error {
        E::AdoptionRefused { workload, reason } => return hint![format!("{workload} "), reason],
        E::RunUnfinished { workload, run } => format!("run {run} of {workload} has not finished"),
        E::RunNotValidated { workload, run, outcome } => {
            format!("run {run} of {workload} did not validate its values: it ended as {outcome}")
        }
        E::PodsLackValues { workload, pod, reason, count, .. } => {
            let reason = reason.as_ref().map_or("does not have them".to_owned(), ToString::to_string);
            format!("not every pod of {workload} has the values: pod {pod} {reason}{}", and_more(*count))
        }
        E::PodNotReady { workload, pod, count, has_values } => {
            let consequence = if *has_values { "although it has the values" } else { "so it cannot get the values" };
            format!("pod {pod} of {workload} is not ready, {consequence}{}", and_more(*count))
        }
        E::ManagedByTool { workload, deployer, .. } => {
            let managed_by = deployer.tool;
            let (next, source) = (managed_by.next_sync(), managed_by.source());
            let effect = format!("{next} would revert the template to the one in {source} and replace all pods");
            format!("{workload} is managed by {managed_by}: {effect}")
        }
        E::ManifestSetsHoldField { workload, field, .. } => {
            format!("the manifest of {workload} sets {field}, so applying it would end the hold")
        }
    };
    text.into()
}

fn adoption_hints(error: &AdoptionError) -> Vec<Hint> {
    use AdoptionError as E;
    match error {
        E::RunUnfinished { workload, .. } => {
            vec![command("status", workload).into(), command("resume", workload).into()]
        }
        E::RunNotValidated { workload, .. } => vec![command("status", workload).into()],
        E::PodNotReady { workload, pod, has_values, .. } => {
            let delete = Suggestion::kubectl("delete").operand("pod").operand(pod).in_namespace(&workload.namespace);
            let accept = has_values.then(|| "if the values are not the cause, add --allow-unhealthy".into());
            let others =
                [hint!["to see why: ", command("status", workload)], hint!["to replace the pod first: ", delete]];
            accept.into_iter().chain(others).collect()
        }
        E::PodsLackValues { workload, values, is_managed: true, .. } => {
            vec![hint![
                "to resize the pods first: ",
                command("rollout", workload).with_flags(&format_set_flags(values))
            ]]
        }
        E::PodsLackValues { workload, values, .. } => {
            vec![hint!["to resize the pods and then adopt: ", rollout_and_adopt(workload, values)]]
        }
        E::ManagedByTool { owner: Some(owner), .. } => vec![owner_advice(owner).into()],
        E::ManagedByTool { workload, deployer, values, chart_keys, .. } if deployer.tool == ManagedBy::Helm => {
            helm::hints(workload, deployer, values, chart_keys)
        }
        E::ManagedByTool { workload, deployer, .. } => {
            let (commit, adopt) = (command("commit", workload), command("adopt", workload));
            vec![
                hint!["put the validated values into ", deployer.tool.source(), " first: ", commit],
                hint!["then apply them without replacing pods: ", adopt.deploying_with(Some(deployer))],
            ]
        }
        E::ManifestSetsHoldField { obstacle, .. } => {
            let removal = "remove that field from the manifest first, and deploy that without the new values, which replaces no pod";
            [removal.into()].into_iter().chain(obstacle.clone().map(Hint::from)).collect()
        }
        E::AdoptionRefused { .. } => Vec::new(),
    }
}

fn rollout_and_adopt(workload: &WorkloadRef, values: &ContainerResources) -> Suggestion {
    command("rollout", workload).with_flags(&format_set_flags(values)).adopting()
}

/// A manifest to print verbatim after the hints.
pub(crate) fn manifest(error: &PreflightError) -> Option<String> {
    if let PreflightError::MissingPermissions(missing) = error { Some(missing.rbac_manifest.clone()) } else { None }
}

fn denial_hints(workload: &WorkloadRef, revision: &Revision, denial: &Denial) -> Vec<Hint> {
    let history = command("history", workload).with_flags(&format!(" --run {}", denial.run)).into();
    if denial.cause.needs_new_pods() {
        // Retrying cannot help: only new pods can get the values.
        let advice = "such pods cannot be resized in place: put the values into the template, which replaces the pods";
        return vec![
            history,
            advice.into(),
            command("export", workload).with_flags(&format_set_flags(&denial.target)).into(),
        ];
    }
    vec![history, hint!["to try it again: ", command("allow", workload).operand(revision)]]
}

fn no_eligible_pods(workload: &WorkloadRef, reasons: &[(Box<str>, usize, IneligibleReason)]) -> String {
    let summary = match reasons.iter().map(|(_, pods, _)| pods).sum::<usize>() {
        0 => format!("{workload} has no pods: nothing to validate the recommendation on"),
        1 => format!("the only pod of {workload} is not eligible"),
        count => format!("none of the {count} pods of {workload} is eligible"),
    };
    // A single reason goes into the message, because some outputs omit hints.
    if let [only] = reasons { format!("{summary}: {}", describe_reason(only)) } else { summary }
}

fn describe_reason((example_pod, count, reason): &(Box<str>, usize, IneligibleReason)) -> String {
    format!("pod {example_pod}{} {reason}", and_more(*count))
}

/// ` (and 2 more)` after the first of three pods, and nothing after the only one.
pub(super) fn and_more(pods: usize) -> String {
    if pods > 1 { format!(" (and {} more)", pods - 1) } else { String::new() }
}

fn hazard_message(hazard: &Hazard) -> String {
    let Evidence::Heap { check, .. } = &hazard.evidence else { return hazard.to_string() };
    let (limit, size) = ResourceKey::LimitsMemory.display_pair(check.after, check.heap.max.bytes().unwrap_or_default());
    let (container, heap, setting) = (&check.container, check.heap_label(), check.setting_label());
    format!("container {container} would have limits.memory {limit}, but {heap} may grow to {size} ({setting})")
}

fn prometheus_hints(candidates: &[String], provider_hint: Option<&str>) -> Vec<Hint> {
    let flags = "pass --prometheus-url URL or --prometheus-service NAMESPACE/NAME:PORT".into();
    let candidates = candidates.iter().take(MAX_LISTED).map(|candidate| hint!["candidate: ", candidate.as_str()]);
    std::iter::once(flags).chain(provider_hint.map(|text| hint![text])).chain(candidates).collect()
}

/// Why the workload does not roll out its template, and a hint with the command that unblocks or inspects it.
fn rollout_blocker(workload: &WorkloadRef) -> (&'static str, Hint) {
    match workload.kind {
        WorkloadKind::StatefulSet => {
            let patch = r#"{"spec":{"updateStrategy":{"rollingUpdate":{"partition":0}}}}"#;
            let patch = Suggestion::kubectl("patch").on(workload).with_flags(&format!(" -p '{patch}'"));
            ("has a rolling update partition", hint!["to give all pods the template: ", patch])
        }
        WorkloadKind::Rollout => {
            ("is paused, or in the middle of an update", argo::get_rollout_command(workload).into())
        }
        WorkloadKind::Deployment
        | WorkloadKind::DaemonSet
        | WorkloadKind::ReplicaSet
        | WorkloadKind::Job
        | WorkloadKind::CronJob
        | WorkloadKind::Custom(_) => {
            ("is paused", Suggestion::kubectl("rollout").operand("resume").on(workload).into())
        }
    }
}

fn unhealthy_hints(workload: &WorkloadRef, can_roll_back: bool) -> Vec<Hint> {
    let undo = if can_roll_back {
        hint!["to restore the old values: ", command("rollback", workload)]
    } else {
        hint!["roll out higher values; to see the values of earlier runs: ", command("history", workload)]
    };
    vec![undo, "if the values are not the cause, pass --allow-unhealthy".into()]
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::record::run::cause::Cause;
    use crate::core::testing::{containers, run_started, workload};

    /// Only new pods get exclusive CPUs, so a retry cannot help under the static CPU manager policy.
    #[rstest]
    #[case::node_too_small("Node didn't have enough capacity: cpu", "to try it again: kubectl kapr allow")]
    #[case::static_cpu_manager(
        "Resize is infeasible for Guaranteed Pods alongside CPU Manager policy \"static\"",
        "kubectl kapr export deployment/api -n shop --set app=requests.cpu=40m"
    )]
    fn a_denial_suggests_the_next_step(#[case] message: &str, #[case] expected: &str) {
        let cause = Cause::Infeasible { pod: "web-0".into(), message: message.into() };
        let target = containers(&[("app", "requests.cpu=40m")]);
        let denial = Box::new(Denial { run: 1, at: jiff::Timestamp::UNIX_EPOCH, by: "ann@desk".into(), cause, target });
        let hints = hints(&PreflightError::Denied {
            workload: workload("").reference,
            revision: run_started().revision,
            denial,
        });
        assert!(hints.last().unwrap().to_data().starts_with(expected), "{hints:?}");
    }

    #[rstest]
    #[case(TrialBlocker::StatefulSet, true)]
    #[case(TrialBlocker::DaemonSet, true)]
    #[case(TrialBlocker::Job, false)]
    #[case(TrialBlocker::ReplicaSet, false)]
    fn replace_mode_is_suggested_where_it_works(#[case] reason: TrialBlocker, #[case] suggests: bool) {
        let error = PreflightError::StartupCheck(StartupCheckError::TrialPodUnsafe {
            workload: workload("").reference,
            reason,
        });
        assert_eq!(hints(&error)[0].to_data().contains("=replace"), suggests);
    }

    #[test]
    fn a_wrapped_error_keeps_its_message_and_the_order_of_hints() {
        let inner = PreflightError::Adoption(Box::new(AdoptionError::RunUnfinished {
            workload: workload("").reference,
            run: 2,
        }));
        let error = PreflightError::NotAdoptable(Box::new(inner));
        assert_eq!(error.to_string(), "run 2 of deployment/api has not finished");
        let (status, resume) =
            ("kubectl kapr status deployment/api -n shop", "kubectl kapr resume deployment/api -n shop");
        assert_eq!(hints(&error).iter().map(Hint::to_data).collect::<Vec<_>>(), [OMIT_ADOPT, status, resume]);
    }
}
