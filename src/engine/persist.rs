//! Installation and removal of admission policies: read the state, let `core` decide, write, and verify with a dry run.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::ClusterError;
use crate::cluster::persist::{AdmissionFuture, AdmissionRejection, PolicyClient};
use crate::core::model::suggestion::{Suggestion, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::record::persist::{
    self, InstalledPolicy, PersistDecision, PersistOutcome, PersistRequest, PolicyBlocks, PolicyManifest, PolicyRole,
    PolicyType, Probe, TemplateResources,
};

/// Timeout for a policy change to take effect. One API server needs 0.2 to 1.8 s (measured on 1.37), and several API
/// servers do not switch at the same time.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(30);

const PROBE_INTERVAL: Duration = Duration::from_millis(200);

/// Consecutive matching probes required, since one address may front several API servers.
const REQUIRED_MATCHES: u32 = 3;

/// Delay before retrying a request with an unknown outcome.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// How long such requests are retried. It starts at the first failure, or a single hung request would use it up.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Installs the policies for a persistence request.
pub(crate) async fn install_policies(client: &dyn PolicyClient, request: &PersistRequest) -> PersistOutcome {
    match retry(|| try_install(client, request)).await {
        Ok(outcome) => outcome,
        Err(error) => fail(client, request, error.to_string()).await,
    }
}

/// Repeats an operation on policies while its outcome is unknown, for a limited time.
pub(crate) async fn retry<T, F>(operation: impl Fn() -> F) -> Result<T, ClusterError>
where
    F: Future<Output = Result<T, ClusterError>>,
{
    let mut first_failure = None;
    loop {
        let error = match operation().await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => error,
        };
        let failing_for = first_failure.get_or_insert_with(Instant::now).elapsed();
        if !matches!(error, ClusterError::Unknown { .. }) || failing_for >= RETRY_TIMEOUT {
            return Err(error);
        }
        // Retrying is safe, because every write is idempotent.
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn try_install(client: &dyn PolicyClient, request: &PersistRequest) -> Result<PersistOutcome, ClusterError> {
    let workload = &request.workload;
    let (template, installed) = futures::try_join!(client.template(workload), client.installed(Some(workload)))?;
    let Some(template) = template.filter(|template| template.uid == request.uid) else {
        return Ok(PersistOutcome::Failed { message: format!("{workload} is gone").into(), policy_may_remain: false });
    };
    let new_pod = match (request.mode, request.owners.first()) {
        (persist::Persist::Pods, Some(owner)) => match client.dry_run_create_pod(workload, owner, None).await? {
            Ok(pod) => Some(pod),
            Err(AdmissionRejection(message)) => return Ok(fail(client, request, message).await),
        },
        _ => None,
    };
    let manifests = match persist::decide(request, &template, new_pod.as_ref(), &installed) {
        PersistDecision::InTemplate => return Ok(PersistOutcome::InTemplate),
        PersistDecision::Refused(message) => return Ok(fail(client, request, message).await),
        PersistDecision::Write { drafts } => drafts,
    };
    for manifest in &manifests {
        if let Err(AdmissionRejection(message)) = client.put(manifest).await? {
            return Ok(fail(client, request, message).await);
        }
    }
    for manifest in &manifests {
        if let Err(AdmissionRejection(message)) = verify_active(client, workload, manifest).await? {
            return Ok(fail(client, request, message).await);
        }
    }
    let is_in_template = manifests
        .iter()
        .any(|manifest| manifest.policy_type == PolicyType::Template && template.has_blocks(&manifest.blocks.want));
    Ok(if is_in_template { PersistOutcome::InTemplate } else { PersistOutcome::Pending })
}

/// Returns a failed outcome after removing the pending policy, because an unverified policy might become active later.
async fn fail(client: &dyn PolicyClient, request: &PersistRequest, message: String) -> PersistOutcome {
    match remove_pending_policy(client, &request.workload, None).await {
        Ok(_) => PersistOutcome::Failed { message: message.into(), policy_may_remain: false },
        Err(error) => {
            let message = hint![message, "; cleanup also failed: ", error.message()];
            PersistOutcome::Failed { message, policy_may_remain: true }
        }
    }
}

/// Waits until dry runs show the policy's effect.
async fn verify_active(
    client: &dyn PolicyClient,
    workload: &WorkloadRef,
    manifest: &PolicyManifest,
) -> Result<Result<(), AdmissionRejection>, ClusterError> {
    let want = &manifest.blocks.want;
    match (manifest.policy_type, manifest.owners.first()) {
        (PolicyType::Warning, _) | (PolicyType::Pods, None) => Ok(Ok(())),
        (PolicyType::Template, _) => {
            let send_probe = || probe(client, workload, &manifest.blocks);
            let revision = Some(manifest.revision.as_str());
            probe_until(send_probe, |response| response.revision.as_deref() == revision && response.has_blocks(want))
                .await
        }
        (PolicyType::Pods, Some(owner)) => {
            probe_until(|| client.dry_run_create_pod(workload, owner, None), |response| response.has_blocks(want)).await
        }
    }
}

type ProbeFuture<'a> = AdmissionFuture<'a, TemplateResources>;

/// Dry-runs a template update with the original values in `blocks`, to see whether a policy mutates it.
fn probe<'a>(client: &'a dyn PolicyClient, workload: &'a WorkloadRef, blocks: &'a PolicyBlocks) -> ProbeFuture<'a> {
    Box::pin(async move {
        let Some(template) = client.template(workload).await? else {
            return Ok(Err(AdmissionRejection(format!("{workload} is gone"))));
        };
        client.probe(workload, &Probe::new(&template, &blocks.originals())).await
    })
}

/// Probes until consecutive responses satisfy `is_expected`. Returns `AdmissionRejection` on timeout.
async fn probe_until<'a>(
    send_probe: impl Fn() -> ProbeFuture<'a>,
    is_expected: impl Fn(&TemplateResources) -> bool,
) -> Result<Result<(), AdmissionRejection>, ClusterError> {
    let deadline = Instant::now() + ACTIVATION_TIMEOUT;
    let mut consecutive_matches = 0;
    loop {
        match send_probe().await? {
            Ok(response) if is_expected(&response) => consecutive_matches += 1,
            Ok(_) => consecutive_matches = 0,
            Err(refused) => return Ok(Err(refused)),
        }
        if consecutive_matches >= REQUIRED_MATCHES {
            return Ok(Ok(()));
        }
        if Instant::now() >= deadline {
            let message = format!("dry runs did not show the change within {}s", ACTIVATION_TIMEOUT.as_secs());
            return Ok(Err(AdmissionRejection(message)));
        }
        if consecutive_matches == 0 {
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }
}

/// A workload's policies. Without read permission, assumes there are none, but fails if a dry run shows a pending one.
/// If the dry run fails too, `recorded` is used: the pending revision according to the record.
pub(crate) async fn read_policies(
    client: &dyn PolicyClient,
    workload: &WorkloadRef,
    recorded: Option<&str>,
) -> Result<Vec<InstalledPolicy>, ClusterError> {
    match client.installed(Some(workload)).await {
        Err(ClusterError::Forbidden { .. }) => {}
        response => return response,
    }
    let Some(template) = client.template(workload).await? else { return Ok(Vec::new()) };
    let revision = match probe_pending_revision(client, workload, &template).await {
        Ok(Ok(revision)) => revision,
        Ok(Err(_)) | Err(_) => recorded.map(str::to_owned),
    };
    let Some(revision) = revision else { return Ok(Vec::new()) };
    let name = persist::policy_name(PolicyType::Template, workload);
    let delete = Suggestion::kubectl("delete").operand("mutatingadmissionpolicybinding").operand(name);
    Err(ClusterError::Forbidden {
        operation: format!("the admission policy for pending revision {revision} of {workload} must be removed first"),
        reason: hint!["an administrator can remove it: ", delete],
    })
}

/// Removes the policy of a pending revision and returns that revision. Values that are already in the template stay
/// enforced. `recorded` is the pending revision according to the record.
pub(crate) async fn remove_pending_policy(
    client: &dyn PolicyClient,
    workload: &WorkloadRef,
    recorded: Option<&str>,
) -> Result<Option<String>, ClusterError> {
    let installed = read_policies(client, workload, recorded).await?;
    if installed.is_empty() {
        return Ok(None);
    }
    let template = client.template(workload).await?;
    // `OptedOut` counts as pending: a `kubectl rollout undo` would drop the opt-out and reactivate the policy.
    let is_pending = |policy: &&InstalledPolicy| {
        matches!(
            PolicyRole::of(policy, template.as_ref()),
            PolicyRole::Waiting | PolicyRole::Serving | PolicyRole::OptedOut
        )
    };
    let Some(pending) = installed.iter().find(is_pending) else { return Ok(None) };
    if pending.policy_type == PolicyType::Pods {
        // `find` would have returned a pending template policy first, so only the pod policy is pending.
        client.remove(PolicyType::Pods, &pending.name).await?;
        return Ok(Some(pending.revision.clone()));
    }
    let opted_in = template.as_ref().filter(|template| !template.opted_out);
    let earlier = opted_in.and_then(|template| persist::earlier_revision_policy(pending, template));
    let Some(earlier) = earlier else {
        remove_policies(client, workload).await?;
        return Ok(Some(pending.revision.clone()));
    };
    // Keep enforcing the earlier revision, or the old manifest would revert it.
    for policy in installed.iter().filter(|policy| policy.policy_type != PolicyType::Template) {
        client.remove(policy.policy_type, &policy.name).await?;
    }
    let restored = match client.put(&earlier).await? {
        Ok(()) => verify_active(client, workload, &earlier).await?,
        refused => refused,
    };
    match restored {
        Ok(()) => Ok(Some(pending.revision.clone())),
        Err(AdmissionRejection(reason)) => {
            let operation = format!("cannot restore the previous admission policy of {workload}");
            Err(ClusterError::Unknown { operation, reason })
        }
    }
}

/// The revision that a template update would write now, according to a dry run. `None` if there is none or the dry run
/// failed.
pub(crate) async fn pending_revision(
    client: &dyn PolicyClient,
    workload: &WorkloadRef,
    template: &TemplateResources,
) -> Option<String> {
    probe_pending_revision(client, workload, template).await.ok()?.ok()?
}

/// Dry-runs a template update and returns the revision that admission sets, unless the template already has it.
async fn probe_pending_revision(
    client: &dyn PolicyClient,
    workload: &WorkloadRef,
    template: &TemplateResources,
) -> Result<Result<Option<String>, AdmissionRejection>, ClusterError> {
    let response = client.probe(workload, &Probe::new(template, &BTreeMap::new())).await?;
    Ok(response.map(|mutated| mutated.revision.filter(|revision| template.revision.as_ref() != Some(revision))))
}

/// Removes all of a workload's policies, verifies with a dry run that none is active, and returns them.
pub(crate) async fn remove_policies(
    client: &dyn PolicyClient,
    workload: &WorkloadRef,
) -> Result<Vec<InstalledPolicy>, ClusterError> {
    let installed = client.installed(Some(workload)).await?;
    for policy in &installed {
        client.remove(policy.policy_type, &policy.name).await?;
    }
    verify_inactive(client, workload, &installed).await?;
    Ok(installed)
}

/// Deletes the bindings of a workload's policies, and verifies with a dry run that none is active. The policies stay in
/// the cluster, so that any process can resume them.
pub(crate) async fn suspend_policies(
    client: &dyn PolicyClient,
    workload: &WorkloadRef,
    types: &[PolicyType],
) -> Result<(), ClusterError> {
    let mut installed = client.installed(Some(workload)).await?;
    installed.retain(|policy| policy.bound && types.contains(&policy.policy_type));
    for policy in &installed {
        client.unbind(policy.policy_type, &policy.name).await?;
    }
    verify_inactive(client, workload, &installed).await
}

/// Binds suspended policies again, and verifies with a dry run that they are active. A removed policy stays removed.
pub(crate) async fn resume_policies(
    client: &dyn PolicyClient,
    workload: &WorkloadRef,
    types: &[PolicyType],
) -> Result<Result<(), AdmissionRejection>, ClusterError> {
    let (template, mut installed) = futures::try_join!(client.template(workload), client.installed(Some(workload)))?;
    let Some(template) = template else { return Ok(Ok(())) };
    installed.retain(|policy| types.contains(&policy.policy_type));
    if installed.len() < types.len() {
        return Ok(Err(AdmissionRejection("it was removed during the adoption".to_owned())));
    }
    for policy in installed.iter().filter(|policy| !policy.bound) {
        if let Err(rejection) = client.bind(policy.policy_type, workload).await? {
            return Ok(Err(rejection));
        }
    }
    let enforced = installed.iter().find(|policy| policy.policy_type == PolicyType::Template && !template.opted_out);
    let enforced = enforced.filter(|policy| !policy.is_overridden_in(&template));
    let Some(blocks) = enforced.and_then(|policy| policy.blocks.as_ref()) else { return Ok(Ok(())) };
    // The probe sends the original blocks, which only an active policy replaces.
    let originals = blocks.originals();
    probe_until(|| probe(client, workload, blocks), |response| !response.has_blocks(&originals)).await
}

/// Waits until dry runs no longer show the effect of `installed`, which were just removed or unbound.
async fn verify_inactive(
    client: &dyn PolicyClient,
    workload: &WorkloadRef,
    installed: &[InstalledPolicy],
) -> Result<(), ClusterError> {
    let enforced = installed.iter().find(|policy| policy.policy_type == PolicyType::Template && policy.bound);
    if let Some(blocks) = enforced.and_then(|policy| policy.blocks.as_ref())
        && client.template(workload).await?.is_some()
    {
        let originals = blocks.originals();
        // Containers that are no longer in the template are ignored.
        let is_unmutated = |response: &TemplateResources| {
            originals.iter().all(|(name, block)| response.get(name).is_none_or(|current| current == block))
        };
        if let Err(AdmissionRejection(reason)) = probe_until(|| probe(client, workload, blocks), is_unmutated).await? {
            let operation = format!("cannot verify removal of the admission policy of {workload}");
            return Err(ClusterError::Unknown { operation, reason });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
