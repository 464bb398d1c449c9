//! Asks admission about the template that a write leaves, and finds the values that it rejects.

use tokio::time::timeout;

use super::{NO_ANSWER, READ_TIMEOUT};
use crate::cluster::KubeCluster;
use crate::core::model::resources::{ContainerResources, Setting, restrict_to_keys};
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::hazards::{Objection, Write, quota_objections};
use crate::core::preflight::next_pod::{AdmissionObjection, NextPod, TemplateChange};

struct Asker<'a> {
    cluster: &'a KubeCluster,
    workload: &'a WorkloadView,
    /// The write without the values in question, which admission is compared with.
    others: ContainerResources,
}

/// A user who may not send the dry runs gets no objection, as with `commit`.
pub(super) async fn objections(
    cluster: &KubeCluster,
    workload: &WorkloadView,
    write: &Write,
) -> Result<Vec<Objection>, String> {
    let raised = &write.raised_in_template;
    let lowered = write.lowered_in_template();
    let mut values: ContainerResources = lowered.settings().chain(raised.settings()).collect();
    values.retain(|name, _| workload.template.contains_key(name) && workload.reference.kind.is_resizable());

    let others = write
        .for_template
        .settings()
        .chain(restrict_to_keys(&write.replaced, &lowered).settings())
        .collect::<ContainerResources>();
    let others = others.settings().filter(|value| raised.amount(&value.slot).is_none()).collect();
    let asker = Asker { cluster, workload, others };

    let (answer, mut objections) =
        tokio::join!(timeout(READ_TIMEOUT, asker.ask(&values)), of_quotas(cluster, workload, raised));
    let objection = match answer.unwrap_or_else(|_| Err(NO_ANSWER.to_owned())) {
        Ok(answer) => answer.objection,
        Err(reason) if objections.is_empty() => return Err(format!("admission of new pods is not checked: {reason}")),
        Err(_) => None,
    };
    let Some(objection) = objection else { return Ok(objections) };

    if matches!(objection, AdmissionObjection::Rejected { .. })
        && let Ok(Ok(admitted)) = timeout(READ_TIMEOUT, asker.admitted_part(&values)).await
    {
        let rejected: ContainerResources = values.settings().filter(|value| !admitted.has(value)).collect();
        if !rejected.is_empty() {
            values = rejected;
        }
    }
    objections.push(Objection { values, objection });
    Ok(objections)
}

/// Why no pod with the template's values and the `restored` ones could be created, if admission says so in time.
pub(crate) async fn objection_to_replacement(
    cluster: &KubeCluster,
    workload: &WorkloadView,
    restored: &ContainerResources,
) -> Option<AdmissionObjection> {
    let values = workload.template.settings().chain(restored.settings()).collect();
    let dry_run = timeout(READ_TIMEOUT, Box::pin(cluster.rejection_of_pod(workload, restored)));
    let (rejection, of_quotas) = tokio::join!(dry_run, of_quotas(cluster, workload, &values));
    rejection.ok().flatten().or_else(|| Some(of_quotas.into_iter().next()?.objection))
}

async fn of_quotas(cluster: &KubeCluster, workload: &WorkloadView, values: &ContainerResources) -> Vec<Objection> {
    if values.is_empty() {
        return Vec::new();
    }
    let quotas = timeout(READ_TIMEOUT, cluster.quotas(&workload.reference.namespace)).await;
    quota_objections(workload, values, &quotas.ok().flatten().unwrap_or_default())
}

impl Asker<'_> {
    async fn ask(&self, values: &ContainerResources) -> Result<NextPod, String> {
        let change = TemplateChange { values: values.clone(), undone: self.others.clone() };
        Box::pin(self.cluster.next_pod(self.workload, &change)).await.map_err(|error| error.to_string())
    }

    /// Tries each request together with its limit, because a rule may bind them to each other, and then each alone.
    async fn admitted_part(&self, values: &ContainerResources) -> Result<ContainerResources, String> {
        let mut pairs = Vec::new();
        for container in values.keys() {
            for is_cpu in [true, false] {
                let is_own = |value: &Setting| value.slot.container == *container && value.slot.key.is_cpu() == is_cpu;
                pairs.push(values.settings().filter(is_own).collect::<Vec<_>>());
            }
        }

        let mut admitted = ContainerResources::new();
        for pair in pairs.into_iter().filter(|pair| !pair.is_empty()) {
            if !self.add_if_admitted(&mut admitted, pair.clone()).await? && pair.len() > 1 {
                for value in pair {
                    self.add_if_admitted(&mut admitted, vec![value]).await?;
                }
            }
        }
        Ok(admitted)
    }

    async fn add_if_admitted(&self, admitted: &mut ContainerResources, more: Vec<Setting>) -> Result<bool, String> {
        let values = admitted.settings().chain(more).collect();
        let is_admitted = !matches!(self.ask(&values).await?.objection, Some(AdmissionObjection::Rejected { .. }));
        if is_admitted {
            *admitted = values;
        }
        Ok(is_admitted)
    }
}
