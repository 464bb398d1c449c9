//! Persistence requests, and the policies that they require.

use std::collections::BTreeSet;

use super::blocks::Blocks;
use super::draft::{Draft, Form, Installed};
use super::template::Template;
use super::{Owner, Persist};
use crate::core::journal::RunStarted;
use crate::core::resources::{ContainerResources, Key};
use crate::core::workload::{WorkloadKind, WorkloadRef};

/// A request to persist a run's validated values.
#[derive(Clone, PartialEq, Debug)]
pub struct Order {
    pub workload: WorkloadRef,
    pub uid: String,
    /// The short revision, as in the template's annotation.
    pub revision: String,
    pub mode: Persist,
    /// Also warn users who change the workload with kubectl.
    pub warn: bool,
    /// `user@host`.
    pub by: String,
    /// The recommendation.
    pub target: ContainerResources,
    /// The recommendation, plus the baseline values of its containers on which all validated pods agree.
    pub proven: ContainerResources,
    /// UIDs of the owners of the validated pods.
    pub owners: BTreeSet<String>,
}

/// What a request requires, given the current template.
#[derive(Clone, PartialEq, Debug)]
pub enum Decision {
    /// The template already has the values; no policy is needed.
    Carried,
    Refused(String),
    /// The policies to install, the template policy first.
    Write {
        drafts: Vec<Draft>,
    },
}

/// Why this workload cannot be persisted, whatever the values.
pub fn refusal(kind: WorkloadKind, template: &Template) -> Option<String> {
    if kind == WorkloadKind::ReplicaSet {
        return Some("a ReplicaSet does not roll out template changes: persist its Deployment".to_owned());
    }
    if kind == WorkloadKind::Job {
        return Some("a Job's template is immutable: set the values in the next Job's manifest".to_owned());
    }
    if let Some(belongs) = template.owner.as_ref().and_then(Owner::belongs) {
        return Some(format!("it {belongs}"));
    }
    template.opted_out.then(|| "the workload is annotated kapr.dev/persist=off".to_owned())
}

/// Decides which policies to install. `new_pod` is a pod from the current template after admission; only
/// [`Persist::Pods`] needs it.
pub fn decide(order: &Order, template: &Template, new_pod: Option<&Template>, installed: &[Installed]) -> Decision {
    if let Some(refusal) = refusal(order.workload.kind, template) {
        return Decision::Refused(refusal);
    }
    // Ignore policies of an earlier workload with the same name.
    let before = |form: Form| {
        let same = installed.iter().find(|policy| policy.form == form && policy.uid == order.uid);
        same.and_then(|policy| policy.blocks.as_ref())
    };
    let missing = || Decision::Refused("a container in the recommendation is not in the template".to_owned());
    let Some(blocks) =
        Blocks::new(template, &with_proven(&order.target, &order.proven, template), before(Form::Template))
    else {
        return missing();
    };
    if blocks.want.is_empty() {
        return Decision::Carried;
    }
    let mut drafts = vec![Draft::new(Form::Template, order, &blocks)];
    if order.warn {
        drafts.push(Draft::new(Form::Warning, order, &blocks));
    }
    if let Some(pod) = new_pod.filter(|_| order.mode == Persist::Pods) {
        let Some(blocks) = Blocks::new(pod, &with_proven(&order.target, &order.proven, pod), before(Form::Pods)) else {
            return missing();
        };
        if !blocks.want.is_empty() {
            drafts.push(Draft::new(Form::Pods, order, &blocks));
        }
    }
    Decision::Write { drafts }
}

/// The policy that holds an earlier revision in the template after a pending one is withdrawn. `None` if the template
/// has no persisted revision.
pub fn keeping(waiting: &Installed, template: &Template) -> Option<Draft> {
    let blocks = waiting.blocks.as_ref()?.keeping(template)?;
    let order = Order {
        workload: waiting.workload.clone(),
        uid: waiting.uid.clone(),
        revision: template.revision.clone()?,
        mode: Persist::AdmissionOnNextPodTemplateChange,
        warn: false,
        by: waiting.by.clone(),
        target: ContainerResources::new(),
        proven: ContainerResources::new(),
        owners: BTreeSet::new(),
    };
    Some(Draft::new(Form::Template, &order, &blocks))
}

/// The recommendation, plus the baseline values of its containers on which all validated pods agree.
pub fn proven(target: &ContainerResources, baselines: &[ContainerResources]) -> ContainerResources {
    let mut out = target.clone();
    for (name, values) in &mut out {
        for key in Key::ALL {
            let mut had = baselines.iter().map(|baseline| baseline.get(name).and_then(|block| block.get(key)));
            let first = had.next().flatten();
            if values.get(key).is_none() && had.all(|other| other == first) {
                values.set(key, first);
            }
        }
    }
    out
}

/// The recommendation, plus the values that earlier runs left in the same containers of all pods. They were validated
/// together.
pub fn with_earlier(
    target: &ContainerResources,
    baselines: &[ContainerResources],
    earlier: &[(u32, ContainerResources)],
) -> ContainerResources {
    let mut out = proven(target, baselines);
    for (name, values) in &mut out {
        let of = |of: &ContainerResources, key| of.get(name).and_then(|block| block.get(key));
        for key in Key::ALL {
            let value = values.get(key);
            let is_ours = of(target, key).is_some() || earlier.iter().any(|(_, left)| of(left, key) == value);
            values.set(key, value.filter(|_| is_ours));
        }
    }
    out
}

/// The recommendation, plus the validated values of the other keys that the template sets.
pub fn with_proven(
    target: &ContainerResources,
    proven: &ContainerResources,
    template: &Template,
) -> ContainerResources {
    let mut out = target.clone();
    for (name, values) in &mut out {
        let (Some(proven), Some(now)) = (proven.get(name), template.get(name)) else { continue };
        for key in Key::ALL {
            if values.get(key).is_none() && now.value(key).is_some() {
                values.set(key, proven.get(key));
            }
        }
    }
    out
}

impl Order {
    /// The request for a run's values and persist mode. `before` holds the pods' baselines. The caller fills in
    /// `owners`.
    pub fn of(workload: &WorkloadRef, run: &RunStarted, by: &str, before: &[ContainerResources]) -> Self {
        Self {
            workload: workload.clone(),
            uid: run.workload_uid.clone(),
            revision: run.revision.short().to_owned(),
            mode: run.policy.persist,
            warn: run.policy.persist_warn,
            by: by.to_owned(),
            target: run.target.clone(),
            proven: proven(&run.target, before),
            owners: BTreeSet::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::testing::containers;

    #[test]
    fn earlier_runs_count_where_all_pods_still_had_their_values() {
        let target = containers(&[("app", "requests.cpu=250m")]);
        let earlier = [(1, containers(&[("app", "requests.memory=300Mi"), ("log", "requests.cpu=5m")]))];
        let had =
            |memory| containers(&[("app", &format!("requests.cpu=100m,requests.memory={memory},limits.memory=1Gi"))]);
        let with = |baselines: &[ContainerResources]| with_earlier(&target, baselines, &earlier);
        assert_eq!(with(&[had("300Mi")]), containers(&[("app", "requests.cpu=250m,requests.memory=300Mi")]));
        assert_eq!(with(&[had("300Mi"), had("200Mi")]), target);
        assert_eq!(with(&[had("200Mi")]), target);
    }
}
