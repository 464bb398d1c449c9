//! Asks admission about the template in which a write lowers values, and finds those that it rejects.

use tokio::time::timeout;

use super::{NO_ANSWER, READ_TIMEOUT};
use crate::cluster::KubeCluster;
use crate::core::model::resources::{ContainerResources, Setting, restrict_to_keys};
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::hazards::{Objection, Write};
use crate::core::preflight::next_pod::{AdmissionObjection, NextPod, TemplateChange};

struct Asker<'a> {
    cluster: &'a KubeCluster,
    workload: &'a WorkloadView,
    /// The write without its decreases, which admission is compared with.
    higher: ContainerResources,
}

/// A user who may not send the dry runs gets no objection, as with `commit`.
pub(super) async fn objections(
    cluster: &KubeCluster,
    workload: &WorkloadView,
    write: &Write,
) -> Result<Vec<Objection>, String> {
    let mut values = write.lowered_in_template();
    values.retain(|name, _| workload.template.contains_key(name) && workload.reference.kind.is_resizable());
    let replaced = restrict_to_keys(&write.replaced, &values);
    let asker = Asker { cluster, workload, higher: write.for_template.settings().chain(replaced.settings()).collect() };

    let answer = timeout(READ_TIMEOUT, asker.ask(&values)).await.unwrap_or_else(|_| Err(NO_ANSWER.to_owned()));
    let answer = answer.map_err(|reason| format!("admission of new pods is not checked: {reason}"))?;
    let Some(objection) = answer.objection else { return Ok(Vec::new()) };

    if matches!(objection, AdmissionObjection::Rejected { .. })
        && let Ok(Ok(admitted)) = timeout(READ_TIMEOUT, asker.admitted_part(&values)).await
    {
        let rejected: ContainerResources = values.settings().filter(|value| !admitted.has(value)).collect();
        if !rejected.is_empty() {
            values = rejected;
        }
    }
    Ok(vec![Objection { values, objection }])
}

impl Asker<'_> {
    async fn ask(&self, values: &ContainerResources) -> Result<NextPod, String> {
        let change = TemplateChange { values: values.clone(), undone: self.higher.clone() };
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
