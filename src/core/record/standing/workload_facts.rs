//! A workload, its own pods and its record, as one command has read them.

use std::sync::OnceLock;

use super::{Standing, UndoPlan};
use crate::core::model::pod::PodView;
use crate::core::model::workload::WorkloadView;
use crate::core::record::journal::{Record, Run};

pub(crate) struct WorkloadFacts<'a> {
    pub workload: &'a WorkloadView,
    pub record: &'a Record,
    /// The pods that it owns, by name, so that no answer depends on the order in which they were read.
    pub pods: Vec<&'a PodView>,
    /// Those that have not ended, and are not terminating.
    pub replicas: Vec<&'a PodView>,
    standing: OnceLock<Standing>,
}

impl<'a> WorkloadFacts<'a> {
    /// A selector may match the pods of other workloads too. Those are left out.
    pub(crate) fn of(
        workload: &'a WorkloadView,
        pods: impl IntoIterator<Item = &'a PodView>,
        record: &'a Record,
    ) -> Self {
        let mut pods = pods.into_iter().filter(|pod| workload.owns(pod)).collect::<Vec<_>>();
        pods.sort_by_key(|pod| &pod.name);

        let replicas = pods.iter().copied().filter(|pod| pod.is_live()).collect();
        Self { workload, record, pods, replicas, standing: OnceLock::new() }
    }

    /// For a question that only the template and its revisions answer.
    pub(crate) fn without_pods(workload: &'a WorkloadView, record: &'a Record) -> Self {
        Self::of(workload, [], record)
    }

    pub(crate) fn standing(&self) -> &Standing {
        self.standing.get_or_init(|| Standing::of(self.record, Some(self.workload), &self.replicas))
    }

    /// `run` is the last one, or the one that a rollback is about to record.
    pub(crate) fn undo_plan(&self, run: &Run) -> UndoPlan {
        let mut earlier = self.record.all_runs();
        earlier.retain(|other| other.started.run < run.started.run);
        UndoPlan::of_rollback(run, &earlier)
    }

    pub(crate) fn into_standing(mut self) -> Standing {
        self.standing.take().unwrap_or_else(|| Standing::of(self.record, Some(self.workload), &self.replicas))
    }
}
