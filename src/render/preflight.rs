//! The messages and hints of preflight errors, and the RBAC manifest that follows a permission error.

mod values;

use std::fmt;

use crate::core::evidence::recheck;
use crate::core::journal::Denial;
use crate::core::model::ineligible::IneligibleReason;
use crate::core::model::operator_owner::ResourceSource;
use crate::core::model::resources::{ContainerResources, ResourceKey, format_set_flags};
use crate::core::model::revision::Revision;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::preflight::argo;
use crate::core::preflight::error::{AdoptionError, EvictionFallbackError, PreflightError, StartupCheckError};
use crate::core::preflight::runtime;
use crate::core::preflight::{MissingPermissions, PermissionPurpose};
use crate::core::startup::trial_blocker::TrialBlocker;
use crate::core::status::command;

/// The maximum number of ineligibility reasons, or of Prometheus candidates, listed in the hints of one error.
const MAX_LISTED: usize = 5;

impl fmt::Display for PreflightError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&message(self))
    }
}

fn message(error: &PreflightError) -> String {
    use PreflightError as E;
    match error {
        E::NamespaceNotFound(name) => format!("there is no namespace {name}"),
        E::WorkloadNotFound(WorkloadRef { kind, namespace, name }) => {
            format!("{} {name:?} not found in namespace {namespace:?}", kind.singular())
        }
        E::MissingPermissions(missing) => missing_permissions(missing),
        E::ResizeForbidden(message) | E::AnalysisUnusable(message) | E::MetricsUnavailable(message) => message.clone(),
        E::Denied { workload, revision, denial } => {
            let (run, by, at) = (denial.run, &denial.by, denial.at.strftime("%Y-%m-%d %H:%M:%SZ"));
            format!("revision {revision} is denied on {workload}: run {run} by {by} failed at {at}: {}", denial.cause)
        }
        E::NoEligiblePods { workload, reasons } => no_eligible_pods(workload, reasons),
        E::Irreversible(change) => change.to_string(),
        E::DryRunRejected { pod, reason, .. } => format!("pod {pod}: {reason}"),
        E::QuotaExceeded { workload, shortage } => format!("{workload}: {shortage}"),
        E::WouldPreempt { workload, victims } => victims.message(workload),
        E::RestartBlocked { pod, reason } => format!("pod {pod} would restart, and {reason}"),
        E::HeapExceedsLimit { workload, check } => heap_exceeds_limit(workload, check),
        E::HistoryRisk { workload, container, finding, .. } => format!("{workload}, container {container}: {finding}"),
        E::PrometheusNotConfigured { needed_by, reason, .. } => {
            format!("{needed_by} requires Prometheus, but none is configured and {reason}")
        }
        E::PersistUnsupported { version, .. } => {
            format!("the API server is {version}: --persist needs Kubernetes 1.36 or newer")
        }
        E::NotPersistable { workload, reason } => format!("{workload} cannot be persisted: {reason}"),
        E::NewPodsRejected { workload, message } => {
            format!("{workload} cannot be persisted: new pods would be rejected: {message}")
        }
        E::LastStepIncomplete { selected, eligible } => {
            format!("--persist=adopt requires all pods, but the last step selects {selected} of {eligible}")
        }
        E::UnhealthyPods { workload, pods, .. } => {
            format!("{workload}: {}", recheck::describe(pods).unwrap_or_default())
        }
        E::NotAdoptable(inner) => message(inner),
        E::OperatorManaged { workload, reason } => format!("{workload} {reason}"),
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
        E::Adoption(error) => adoption_message(error),
        E::Values(error) => values::message(error),
        E::EvictionFallback(error) => eviction_fallback_message(error),
        E::StartupCheck(error) => startup_check_message(error),
    }
}

const REPLACE_REQUIRES_ADOPT: &str =
    "--verify-startup=replace requires --persist=adopt: the replacement pod is created from the template";
const OMIT_EVICT: &str = "omit --on-infeasible=evict and --on-deferred=evict";
const OMIT_HISTORY: &str = "omit --require-history (requireHistory in a file)";
const OMIT_PERSIST: &str = "omit --persist to validate the values without persisting them";
const OMIT_ADOPT: &str = "omit --persist=adopt to validate the values without persisting them";
const ADD_ADOPT: &str = "add --persist=adopt, or run `kubectl kapr adopt --verify-startup=replace` after the rollout";
const USE_REPLACE: &str =
    "--verify-startup=replace evicts one pod instead; use it with `adopt` or `rollout --persist=adopt`";

/// The suggested next steps for an error.
pub(crate) fn hints(error: &PreflightError) -> Vec<String> {
    use PreflightError as E;
    let single = |hint: &str| vec![hint.to_owned()];
    match error {
        E::NamespaceNotFound(_) => single("name another one with -n; `kubectl get namespaces` lists them"),
        E::WorkloadNotFound(workload) => {
            vec![format!("kubectl get {} -n {}", workload.kind.plural(), workload.namespace)]
        }
        E::MissingPermissions(missing) => permission_hints(missing),
        E::ResizeForbidden(_) => single("`kubectl kapr check` lists the missing permissions"),
        E::Denied { workload, revision, denial } => denial_hints(workload, revision, denial),
        E::NoEligiblePods { reasons, .. } if reasons.len() > 1 => {
            reasons.iter().take(MAX_LISTED).map(describe_reason).collect()
        }
        E::Irreversible(_) => single("this change cannot be rolled back; pass --allow-one-way to continue"),
        E::DryRunRejected { workload, target, .. } => {
            let plan = command("plan", workload) + &format_set_flags(target);
            vec![format!("nothing was changed; for the result of every pod: {plan}")]
        }
        E::QuotaExceeded { .. } => single("lower the values, select fewer pods with --steps, or raise the quota"),
        E::WouldPreempt { .. } => single("lower the request, free capacity on the node, or pass --allow-preemption"),
        E::HeapExceedsLimit { check, .. } => heap_hint(check).into_iter().collect(),
        E::HistoryRisk { exceeds_memory_limit: true, .. } => {
            vec![format!("choose a higher limit, or {OMIT_HISTORY} to test it on a canary")]
        }
        E::HistoryRisk { .. } => {
            vec![format!("choose a period with complete data, or {OMIT_HISTORY} to test the values on a canary")]
        }
        E::PrometheusNotConfigured { candidates, .. } => prometheus_hints(candidates),
        E::AnalysisUnusable(_) => single("nothing was changed"),
        E::PersistUnsupported { workload, .. } => {
            vec![OMIT_PERSIST.to_owned(), format!("then put them into your manifest: {}", command("export", workload))]
        }
        E::NewPodsRejected { .. } => single("without --persist only the running pods get the values"),
        E::NotAdoptable(inner) => [single(OMIT_ADOPT), hints(inner)].concat(),
        E::LastStepIncomplete { .. } => single("end --steps with 100%"),
        E::UnhealthyPods { workload, can_roll_back, .. } => unhealthy_hints(workload, *can_roll_back),
        E::ArgoUpdateInProgress(workload) => {
            vec![format!("let it finish, or undo it, first: {}", argo::get_rollout_command(workload))]
        }
        E::ArgoPersistUnsupported { .. } => {
            single("--persist=adopt puts the values into its template, and no pod is replaced")
        }
        E::NoEligiblePods { .. }
        | E::RestartBlocked { .. }
        | E::NotPersistable { .. }
        | E::MetricsUnavailable(_)
        | E::OperatorManaged { .. }
        | E::OperatorManagedType { .. } => Vec::new(),
        E::Adoption(error) => adoption_hints(error),
        E::Values(error) => values::hints(error),
        E::EvictionFallback(error) => eviction_fallback_hints(error),
        E::StartupCheck(error) => startup_check_hints(error),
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

fn eviction_fallback_hints(error: &EvictionFallbackError) -> Vec<String> {
    use EvictionFallbackError as E;
    match error {
        E::EvictsDaemonSetPod(_) | E::EvictsJobPod(_) => vec![OMIT_EVICT.to_owned()],
        E::TemplateLacksValues(_) => vec![format!("put the values into the template first, or {OMIT_EVICT}")],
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

fn startup_check_hints(error: &StartupCheckError) -> Vec<String> {
    use StartupCheckError as E;
    match error {
        E::TrialPodUnsafe {
            reason: TrialBlocker::InjectedContainer(_) | TrialBlocker::Job | TrialBlocker::ReplicaSet,
            ..
        } => vec!["omit --verify-startup".to_owned()],
        E::TrialPodUnsafe { .. } => vec![USE_REPLACE.to_owned()],
        E::StartupCheckNotRecorded { workload, .. } => {
            vec![format!("end it with `{}`, then run this command again", command("rollback", workload))]
        }
        E::ReplaceRequiresAdopt => vec![ADD_ADOPT.to_owned()],
        E::ReplaceBlocked { workload, budget } => {
            vec![format!("scale up or relax the budget: kubectl get pdb {budget} -n {}", workload.namespace)]
        }
    }
}

fn adoption_message(error: &AdoptionError) -> String {
    use AdoptionError as E;
    match error {
        E::AdoptionRefused { workload, reason } => format!("{workload} {reason}"),
        E::NoValidatedRun(workload) => format!("{workload} has no validated run"),
        E::RunUnfinished { workload, run } => format!("run {run} of {workload} has not finished"),
        E::RunNotValidated { workload, run, outcome } => {
            format!("run {run} of {workload} did not validate its values: it ended as {outcome}")
        }
        E::RestoredValuesNotValidated { workload, run, .. } => {
            format!("the pods of {workload} are back at the values of aborted run {run}, which were never validated")
        }
        E::PodsLackValues { workload, pod, reason, count, .. } => {
            let reason = reason.as_ref().map_or("does not have them".to_owned(), ToString::to_string);
            format!("not every pod of {workload} has the values: pod {pod} {reason}{}", and_more(*count))
        }
        E::ManagedByTool { workload, managed_by } => {
            let (next, source) = (managed_by.next_sync(), managed_by.source());
            let effect = format!("{next} would revert the template to the one in {source} and replace all pods");
            format!("{workload} is managed by {managed_by}: {effect}")
        }
        E::ManifestSetsHoldField { workload, field } => {
            format!("the manifest of {workload} sets {field}, so applying it would end the hold")
        }
    }
}

fn adoption_hints(error: &AdoptionError) -> Vec<String> {
    use AdoptionError as E;
    match error {
        E::NoValidatedRun(workload) => vec![format!("{} --set requests.cpu=VALUE", command("rollout", workload))],
        E::RunUnfinished { workload, .. } => vec![command("status", workload), command("resume", workload)],
        E::RunNotValidated { workload, .. } => vec![command("history", workload)],
        E::RestoredValuesNotValidated { workload, values, .. } => {
            vec![format!("to validate and keep them: {}", rollout_and_adopt(workload, values))]
        }
        E::PodsLackValues { workload, values, .. } => {
            vec![format!("to resize the pods and then adopt: {}", rollout_and_adopt(workload, values))]
        }
        E::ManagedByTool { workload, managed_by } => {
            let (commit, adopt) = (command("commit", workload), command("adopt", workload));
            vec![
                format!("put the validated values into {} first: {commit}", managed_by.source()),
                format!("then apply them without replacing pods: {adopt} -- {}", managed_by.command()),
            ]
        }
        E::ManifestSetsHoldField { .. } => {
            vec!["remove that field from the manifest first; removing it does not replace any pods".to_owned()]
        }
        E::AdoptionRefused { .. } => Vec::new(),
    }
}

fn rollout_and_adopt(workload: &WorkloadRef, values: &ContainerResources) -> String {
    format!("{}{} --persist=adopt", command("rollout", workload), format_set_flags(values))
}

/// A manifest to print verbatim after the hints.
pub(crate) fn manifest(error: &PreflightError) -> Option<String> {
    if let PreflightError::MissingPermissions(missing) = error { Some(missing.rbac_manifest.clone()) } else { None }
}

fn missing_permissions(missing: &MissingPermissions) -> String {
    let (names, namespace) = (missing.permissions.join(", "), &missing.namespace);
    match &missing.needed_for {
        PermissionPurpose::Run => format!("no permission to {names} in namespace {namespace:?}"),
        PermissionPurpose::Adopt => {
            format!("changing the pod template requires missing permissions in namespace {namespace:?}: {names}")
        }
        PermissionPurpose::Budgets { pod, message } => {
            format!("pod {pod} would restart, and its PodDisruptionBudgets cannot be read: {message}")
        }
        PermissionPurpose::Persist { mode, .. } => {
            format!("--persist={} requires missing permissions: {names}", mode.name())
        }
    }
}

fn permission_hints(missing: &MissingPermissions) -> Vec<String> {
    let PermissionPurpose::Persist { workload, .. } = &missing.needed_for else {
        return vec!["an administrator can grant it with:".to_owned()];
    };
    let policy = command("persist policy", workload);
    vec![
        format!("validate without --persist; then `{policy}` prints the YAML that an administrator can apply"),
        "or an administrator can grant the permissions with:".to_owned(),
    ]
}

fn denial_hints(workload: &WorkloadRef, revision: &Revision, denial: &Denial) -> Vec<String> {
    let history = format!("{} --run {}", command("history", workload), denial.run);
    if denial.cause.is_static_policy() {
        // Retrying cannot help: only new pods can get the values.
        let advice = "such pods cannot be resized in place: put the values into the template, which replaces the pods";
        return vec![history, advice.to_owned(), command("export", workload) + &format_set_flags(&denial.target)];
    }
    vec![history, format!("to try it again: kubectl kapr allow {workload} {revision} -n {}", workload.namespace)]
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

fn heap_exceeds_limit(workload: &WorkloadRef, check: &runtime::HeapCheck) -> String {
    let (limit, size) = ResourceKey::LimitsMemory.display_pair(check.after, check.heap.max.bytes().unwrap_or_default());
    let (container, heap, setting) = (&check.container, check.heap_label(), check.setting_label());
    format!(
        "{workload}: container {container} would have limits.memory {limit}, but {heap} may grow to {size} ({setting})"
    )
}

fn heap_hint(check: &runtime::HeapCheck) -> Option<String> {
    let limit = runtime::format_safe_limit(check.heap.max.bytes()?);
    Some(format!("set the limit to {limit} or more, or lower the runtime's setting first, which needs a restart"))
}

fn prometheus_hints(candidates: &[String]) -> Vec<String> {
    let flags = "pass --prometheus-url URL or --prometheus-service NAMESPACE/NAME:PORT".to_owned();
    let candidates = candidates.iter().take(MAX_LISTED).map(|candidate| format!("candidate: {candidate}"));
    std::iter::once(flags).chain(candidates).collect()
}

/// Why the workload does not roll out its template, and a hint with the command that unblocks or inspects it.
fn rollout_blocker(workload: &WorkloadRef) -> (&'static str, String) {
    let namespace = &workload.namespace;
    match workload.kind {
        WorkloadKind::StatefulSet => {
            let patch = r#"{"spec":{"updateStrategy":{"rollingUpdate":{"partition":0}}}}"#;
            let hint = format!("to give all pods the template: kubectl patch {workload} -n {namespace} -p '{patch}'");
            ("has a rolling update partition", hint)
        }
        WorkloadKind::Rollout => ("is paused, or in the middle of an update", argo::get_rollout_command(workload)),
        WorkloadKind::Deployment | WorkloadKind::DaemonSet | WorkloadKind::ReplicaSet | WorkloadKind::Job => {
            ("is paused", format!("kubectl rollout resume {workload} -n {namespace}"))
        }
    }
}

fn unhealthy_hints(workload: &WorkloadRef, can_roll_back: bool) -> Vec<String> {
    let undo = if can_roll_back {
        format!("to restore the old values: {}", command("rollback", workload))
    } else {
        format!("roll out higher values; to see the values of earlier runs: {}", command("history", workload))
    };
    vec![undo, "if the values are not the cause, pass --allow-unhealthy".to_owned()]
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::run::cause::Cause;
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
        assert!(hints.last().unwrap().starts_with(expected), "{hints:?}");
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
        assert_eq!(hints(&error)[0].contains("=replace"), suggests);
    }

    #[test]
    fn a_wrapped_error_keeps_its_message_and_the_order_of_hints() {
        let inner = PreflightError::Adoption(AdoptionError::RunUnfinished { workload: workload("").reference, run: 2 });
        let error = PreflightError::NotAdoptable(Box::new(inner));
        assert_eq!(error.to_string(), "run 2 of deployment/api has not finished");
        let (status, resume) =
            ("kubectl kapr status deployment/api -n shop", "kubectl kapr resume deployment/api -n shop");
        assert_eq!(hints(&error), [OMIT_ADOPT, status, resume]);
    }
}
