//! Resizes in flight by node, across all runs of this process. A kubelet applies resizes serially, whichever run sent
//! them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::core::model::workload::WorkloadRef;

/// The number of resizes in flight, by node name.
type ResizesPerNode = BTreeMap<Arc<str>, usize>;

#[derive(Debug, Default)]
pub struct InFlightByNode(Mutex<BTreeMap<WorkloadRef, ResizesPerNode>>);

impl InFlightByNode {
    /// The resizes in flight for other workloads.
    pub fn others(&self, workload: &WorkloadRef) -> ResizesPerNode {
        let workloads = self.lock();
        let others = workloads.iter().filter(|(key, _)| *key != workload).flat_map(|(_, in_flight)| in_flight);
        others.fold(ResizesPerNode::new(), |mut sum, (node, count)| {
            *sum.entry(Arc::clone(node)).or_default() += count;
            sum
        })
    }

    /// Sets a workload's resizes in flight. An empty map removes its entry.
    pub fn set(&self, workload: &WorkloadRef, in_flight: ResizesPerNode) {
        if in_flight.is_empty() {
            self.lock().remove(workload);
        } else {
            self.lock().insert(workload.clone(), in_flight);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<WorkloadRef, ResizesPerNode>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::model::workload::WorkloadKind;

    #[test]
    fn a_run_sees_only_the_resizes_of_other_runs() {
        let workload =
            |name: &str| WorkloadRef { kind: WorkloadKind::Deployment, namespace: "shop".into(), name: name.into() };
        let in_flight = |count| ResizesPerNode::from([(Arc::from("node-a"), count)]);
        let by_node = InFlightByNode::default();
        by_node.set(&workload("a"), in_flight(2));
        by_node.set(&workload("b"), in_flight(3));
        assert_eq!((by_node.others(&workload("a")), by_node.others(&workload("c"))), (in_flight(3), in_flight(5)));
        by_node.set(&workload("b"), ResizesPerNode::new());
        assert_eq!(by_node.others(&workload("a")), ResizesPerNode::new());
    }
}
