//! What admission does to the next pod once the template has the new values.
//!
//! A resize passes other admission rules than a new pod does. Values that work on the running pods could therefore keep
//! the workload from creating another pod. To find that out in advance, kapr sends dry runs of the future template
//! and of a pod made from it. It sends both with today's values too, which shows what admission does anyway.
//!
//! For example, a webhook rejects a pod with the new CPU request of 10m. If it admits a pod with today's 500m, the new
//! value is to blame, and the result is [`AdmissionObjection::Rejected`]. If it rejects both pods, the dry runs say
//! nothing about the value, and the result is "not checked".
//!
//! A run that only warns about an objection records it, so that `status` and `report` need not ask admission again.

use std::collections::BTreeSet;
use std::fmt;

use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources, format_values};
use crate::core::model::workload::WorkloadView;
use crate::core::record::persist::TemplateResources;
use crate::core::record::persist::defaulting::with_live_requests;
use crate::core::record::standing::Standing;

/// What keeping a workload's values changes in its template.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TemplateChange {
    /// The values that the template lacks, without the restored ones.
    pub values: ContainerResources,
    /// The values that a rollback has restored. They count as today's, so that an undo raises no objection.
    pub undone: ContainerResources,
}

impl TemplateChange {
    /// The template gets the values that stand together with `target`, the values of a run that has yet to pass.
    pub(crate) fn new(
        workload: &WorkloadView,
        pods: &[PodView],
        standing: &Standing,
        target: &ContainerResources,
    ) -> Self {
        let undone = standing.restored.as_ref().map_or_default(|restored| restored.values.clone());
        let kept: ContainerResources = standing.values().settings().chain(target.settings()).collect();
        let mut values = ContainerResources::new();
        // An injected container is in no template.
        for (name, in_template) in &workload.template {
            let today = in_template.overlaid(&undone.get(name).copied().unwrap_or_default());
            let changes = kept.get(name).map_or_default(|kept| kept.changes_from(&today));
            if !changes.is_empty() {
                values.insert(name.clone(), changes);
            }
        }
        let owned = pods.iter().filter(|pod| workload.owns(pod));
        Self { values: with_live_requests(values, &workload.template, owned), undone }
    }
}

/// The object of a dry run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Object {
    Template,
    Pod,
}

/// The API server's answer to a dry run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Answer<T> {
    Admitted(T),
    /// With the reason of the policy or of validation.
    Rejected(String),
    /// Quotas are checked last, so every policy has accepted the object. Its values are unknown.
    OverQuota(String),
    /// With the missing permission, such as `create pods`.
    Forbidden(String),
    /// Admission could not be asked, for this reason.
    Unavailable(String),
}

/// One object, dry-run with the future values and with today's.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DryRuns<T> {
    /// The containers of the future object, as sent.
    pub sent: ContainerResources,
    pub future: Answer<T>,
    pub today: Answer<T>,
}

/// Why the template must not get the values.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdmissionObjection {
    Rejected {
        object: Object,
        reason: String,
    },
    /// Admission sets `values` in place of those that the pods run with.
    Changed {
        object: Object,
        values: ContainerResources,
    },
    /// Admission drops a new value, as a policy against CPU limits does.
    Removed {
        object: Object,
        container: String,
        key: ResourceKey,
    },
}

/// The findings. The default is that of a template that does not change.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NextPod {
    pub objection: Option<AdmissionObjection>,
    /// A sentence for each object that admission has not judged.
    pub not_checked: Vec<String>,
    /// The effective resources of a new pod with today's values, if one was admitted.
    pub size_today: Option<Resources>,
    /// The same with the future values.
    pub future_size: Option<Resources>,
}

/// An object that admission has returned.
trait Admitted {
    fn value(&self, container: &str, key: ResourceKey) -> Option<u64>;
    /// Whether another controller will revert this value after the start.
    fn is_temporary(&self, container: &str, key: ResourceKey) -> bool;
}

impl Admitted for TemplateResources {
    fn value(&self, container: &str, key: ResourceKey) -> Option<u64> {
        self.get(container)?.value(key)
    }

    fn is_temporary(&self, _: &str, _: ResourceKey) -> bool {
        false
    }
}

impl Admitted for PodView {
    fn value(&self, container: &str, key: ResourceKey) -> Option<u64> {
        self.containers.get(container)?.desired.get(key)
    }

    fn is_temporary(&self, container: &str, key: ResourceKey) -> bool {
        key.is_cpu() && self.containers.get(container).is_some_and(|view| view.is_boosted)
    }
}

enum Finding {
    Accepted,
    AdmissionObjection(AdmissionObjection),
    NotChecked(String),
}

impl NextPod {
    /// `target` has the values that the future template gets.
    pub(crate) fn judge(
        target: &ContainerResources,
        template: &DryRuns<TemplateResources>,
        pod: &DryRuns<PodView>,
    ) -> Self {
        let mut next_pod = Self { size_today: size(&pod.today), future_size: size(&pod.future), ..Self::default() };
        let findings = [
            (Object::Template, find(Object::Template, target, template)),
            (Object::Pod, find(Object::Pod, target, pod)),
        ];
        for (object, finding) in findings {
            match finding {
                Finding::Accepted => {}
                Finding::AdmissionObjection(objection) => {
                    return Self { objection: Some(objection), not_checked: Vec::new(), ..next_pod };
                }
                Finding::NotChecked(reason) => {
                    next_pod.not_checked.push(format!("admission of {object} is not checked: {reason}"));
                }
            }
        }
        next_pod
    }

    /// The findings if no dry run was answered.
    pub(crate) fn unanswered(reason: &str) -> Self {
        Self { not_checked: vec![format!("admission of {} is not checked: {reason}", Object::Pod)], ..Self::default() }
    }

    /// The objection, worded for a command that it does not stop.
    pub(crate) fn warning(&self) -> Option<String> {
        self.objection.as_ref().map(|objection| format!("these values cannot be kept: {objection}"))
    }
}

fn size(answer: &Answer<PodView>) -> Option<Resources> {
    let Answer::Admitted(pod) = answer else { return None };
    Some(pod.effective_container_resources(|_, container| container.desired).overlaid(&pod.pod_level))
}

fn find<T: Admitted>(object: Object, target: &ContainerResources, dry_runs: &DryRuns<T>) -> Finding {
    match (&dry_runs.future, &dry_runs.today) {
        (Answer::Admitted(future), _) => compare(object, target, future, dry_runs),
        (Answer::Rejected(reason), Answer::Admitted(_) | Answer::OverQuota(_)) => {
            Finding::AdmissionObjection(AdmissionObjection::Rejected { object, reason: reason.clone() })
        }
        (Answer::Rejected(reason), Answer::Rejected(today)) if reason == today => {
            Finding::NotChecked(format!("today's values are rejected too: {reason}"))
        }
        // Only the first rejection is reported, so each may hide the other.
        (Answer::Rejected(reason), Answer::Rejected(today)) => {
            Finding::NotChecked(format!("today's values are rejected too: {today}; the new ones: {reason}"))
        }
        (Answer::Forbidden(permission), _) | (Answer::Rejected(_), Answer::Forbidden(permission)) => {
            Finding::NotChecked(format!("no permission to {permission}"))
        }
        (Answer::OverQuota(reason) | Answer::Unavailable(reason), _)
        | (Answer::Rejected(_), Answer::Unavailable(reason)) => Finding::NotChecked(reason.clone()),
    }
}

/// Looks for values that admission changes because of the new ones.
fn compare<T: Admitted>(object: Object, target: &ContainerResources, future: &T, dry_runs: &DryRuns<T>) -> Finding {
    let mut changed = ContainerResources::new();
    let mut unexplained = BTreeSet::new();
    for (name, sent) in &dry_runs.sent {
        for key in ResourceKey::ALL {
            let admitted = future.value(name, key);
            // The API server defaults a pod's missing request to its limit.
            let is_as_sent = admitted == sent.get(key) || admitted == sent.with_implied_requests().get(key);
            if is_as_sent || future.is_temporary(name, key) {
                continue;
            }
            let is_new_value = target.get(name).is_some_and(|values| values.get(key).is_some());
            let is_changed = match &dry_runs.today {
                _ if is_new_value => true,
                Answer::Admitted(today) => today.value(name, key) != admitted,
                Answer::Rejected(_) | Answer::OverQuota(_) | Answer::Forbidden(_) | Answer::Unavailable(_) => {
                    // A value that was not sent is a default, such as that of a LimitRange.
                    if sent.get(key).is_some() {
                        unexplained.insert(key.path());
                    }
                    false
                }
            };
            if !is_changed {
                continue;
            }
            if admitted.is_none() {
                return Finding::AdmissionObjection(AdmissionObjection::Removed {
                    object,
                    container: name.clone(),
                    key,
                });
            }
            changed.entry(name.clone()).or_default().set(key, admitted);
        }
    }
    if !changed.is_empty() {
        return Finding::AdmissionObjection(AdmissionObjection::Changed { object, values: changed });
    }
    if unexplained.is_empty() {
        return Finding::Accepted;
    }
    let keys = Vec::from_iter(unexplained).join(" and ");
    Finding::NotChecked(format!("admission changes {keys}, and does not admit today's values for a comparison"))
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Template => "the template",
            Self::Pod => "new pods",
        })
    }
}

impl fmt::Display for AdmissionObjection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rejected { object, reason } => write!(f, "{object} would be rejected: {reason}"),
            Self::Changed { object, values } => {
                write!(f, "admission would change {object} to {}", format_values(values))
            }
            Self::Removed { object, container, key } => {
                write!(f, "admission would remove {key} of container {container} from {object}")
            }
        }
    }
}

#[cfg(test)]
mod tests;
