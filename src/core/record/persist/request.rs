//! Persistence requests, and the policies that they require.

use std::collections::BTreeSet;

use super::Persist;
use super::manifest::{InstalledPolicy, PolicyManifest, PolicyType};
use super::policy_blocks::PolicyBlocks;
use super::template::TemplateResources;
use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::model::workload::operator_owner::OperatorOwner;
use crate::core::model::workload::{WorkloadKind, WorkloadRef};
use crate::core::record::journal::RunStarted;

/// A request to persist a run's validated values.
#[derive(Clone, PartialEq, Debug)]
pub struct PersistRequest {
    pub workload: WorkloadRef,
    /// The workload's UID.
    pub uid: String,
    /// The short revision, as in the template's annotation.
    pub revision: String,
    pub mode: Persist,
    /// Whether to install the policy that warns users who change the workload with kubectl.
    pub warn: bool,
    /// `user@host`.
    pub by: String,
    /// The recommendation.
    pub target: ContainerResources,
    /// The recommendation, plus the baseline values of its containers on which all validated pods agree.
    pub validated: ContainerResources,
    /// UIDs of the validated pods' controllers, such as ReplicaSets.
    pub owners: BTreeSet<String>,
}

/// What a request requires, given the current template.
#[derive(Clone, PartialEq, Debug)]
pub enum PersistDecision {
    /// The template already has the values; no policy is needed.
    InTemplate,
    Refused(String),
    /// The policies to install, the template policy first.
    Write {
        drafts: Vec<PolicyManifest>,
    },
}

/// Why this workload cannot be persisted, whatever the values.
pub(crate) fn unsupported_reason(kind: WorkloadKind, template: &TemplateResources) -> Option<String> {
    if kind.has_immutable_template() {
        return Some(format!("a {kind}'s template is immutable: set the values in the next {kind}'s manifest"));
    }
    if !kind.rolls_out_template() {
        return Some(format!("a {kind} does not roll out template changes: persist its Deployment"));
    }
    if let Some(reason) = template.owner.as_ref().and_then(OperatorOwner::managed_reason) {
        return Some(format!("it {reason}"));
    }
    template.opted_out.then(|| "the workload is annotated kapr.dev/persist=off".to_owned())
}

/// Decides which policies to install. `new_pod` is a pod from the current template after admission; only
/// [`Persist::Pods`] needs it.
pub fn decide(
    request: &PersistRequest,
    template: &TemplateResources,
    new_pod: Option<&TemplateResources>,
    installed: &[InstalledPolicy],
) -> PersistDecision {
    if let Some(refusal) = unsupported_reason(request.workload.kind, template) {
        return PersistDecision::Refused(refusal);
    }
    let blocks_for = |policy_type: PolicyType, template: &TemplateResources| {
        // Ignore policies of an earlier workload with the same name.
        let existing = installed.iter().find(|policy| policy.policy_type == policy_type && policy.uid == request.uid);
        let values = values_to_write(&request.target, &request.validated, template);
        PolicyBlocks::new(template, &values, existing.and_then(|policy| policy.blocks.as_ref()))
    };
    let missing = || PersistDecision::Refused("a container in the recommendation is not in the template".to_owned());
    let Some(blocks) = blocks_for(PolicyType::Template, template) else { return missing() };
    if blocks.want.is_empty() {
        return PersistDecision::InTemplate;
    }
    let mut drafts = vec![PolicyManifest::new(PolicyType::Template, request, &blocks, template)];
    if request.warn {
        drafts.push(PolicyManifest::new(PolicyType::Warning, request, &blocks, template));
    }
    if let Some(pod) = new_pod.filter(|_| request.mode == Persist::Pods) {
        let Some(blocks) = blocks_for(PolicyType::Pods, pod) else { return missing() };
        if !blocks.want.is_empty() {
            drafts.push(PolicyManifest::new(PolicyType::Pods, request, &blocks, template));
        }
    }
    PersistDecision::Write { drafts }
}

/// The policy that keeps an earlier revision in the template after a pending one is withdrawn. `None` if the template
/// has no persisted revision.
pub(crate) fn earlier_revision_policy(
    pending: &InstalledPolicy,
    template: &TemplateResources,
) -> Option<PolicyManifest> {
    let blocks = pending.blocks.as_ref()?.keeping_current(template)?;
    let request = PersistRequest {
        workload: pending.workload.clone(),
        uid: pending.uid.clone(),
        revision: template.revision.clone()?,
        mode: Persist::AdmissionOnNextPodTemplateChange,
        warn: false,
        by: pending.by.clone(),
        target: ContainerResources::new(),
        validated: ContainerResources::new(),
        owners: BTreeSet::new(),
    };
    Some(PolicyManifest::new(PolicyType::Template, &request, &blocks, template))
}

/// The recommendation, plus the baseline values of its containers on which all validated pods agree.
pub(crate) fn validated_values(target: &ContainerResources, baselines: &[ContainerResources]) -> ContainerResources {
    let mut out = target.clone();
    for (name, values) in &mut out {
        for key in ResourceKey::ALL {
            let mut per_pod = baselines.iter().map(|baseline| baseline.get(name).and_then(|block| block.get(key)));
            let first = per_pod.next().flatten();
            if values.get(key).is_none() && per_pod.all(|other| other == first) {
                values.set(key, first);
            }
        }
    }
    out
}

/// The recommendation, plus the validated values of the other keys that the template sets.
pub(crate) fn values_to_write(
    target: &ContainerResources,
    validated: &ContainerResources,
    template: &TemplateResources,
) -> ContainerResources {
    let mut out = target.clone();
    for (name, values) in &mut out {
        let (Some(validated), Some(current)) = (validated.get(name), template.get(name)) else { continue };
        for key in ResourceKey::ALL {
            if values.get(key).is_none() && current.value(key).is_some() {
                values.set(key, validated.get(key));
            }
        }
    }
    out
}

impl PersistRequest {
    /// The request for a run's values and persist mode. The caller fills in `owners`.
    pub fn of(workload: &WorkloadRef, run: &RunStarted, by: &str, baselines: &[ContainerResources]) -> Self {
        Self {
            workload: workload.clone(),
            uid: run.workload_uid.clone(),
            revision: run.revision.short().to_owned(),
            mode: run.policy.persist,
            warn: run.policy.persist_warn,
            by: by.to_owned(),
            target: run.target.clone(),
            validated: validated_values(&run.target, baselines),
            owners: BTreeSet::new(),
        }
    }
}
