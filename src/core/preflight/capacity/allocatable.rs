//! Pods that would exceed their node's allocatable resources, so that the resize is Infeasible.

use std::collections::{BTreeMap, BTreeSet};

use crate::core::base::name_list::name_list;
use crate::core::model::pod::resize_errors::{ResizePatchResult, shorten_capacity_error};
use crate::core::preflight::capacity::Shortage;
use crate::core::preflight::plan::PodPlan;
use crate::core::preflight::{DryRunResult, PreflightReport, RunSpec};
use crate::core::record::run::policy::OnInfeasible;

impl PreflightReport {
    /// The plan indices of the pods whose new requests exceed their node's allocatable resources. If the node was not
    /// read, a pod counts if the dry run that represents it was rejected for node capacity.
    pub fn too_large(&self) -> BTreeSet<usize> {
        let nodes = self.nodes.iter().map(|node| (&node.name, node)).collect::<BTreeMap<_, _>>();
        let rejected = self.node_capacity_rejections().flat_map(|(dry_run, _)| &dry_run.pods).collect::<BTreeSet<_>>();
        let is_too_large = |(index, pod): &(usize, &PodPlan)| {
            let exceeds = match pod.node.as_ref().and_then(|name| nodes.get(name)) {
                Some(node) => node.exceeds_allocatable(&pod.effective.after).is_some(),
                None => rejected.contains(index),
            };
            exceeds && pod.to_resize().is_some()
        };
        self.plan.pods.iter().enumerate().filter(is_too_large).map(|(index, _)| index).collect()
    }

    /// The shortages, unless every pod is too large for its node anyway.
    pub(crate) fn further_shortages(&self) -> Vec<Shortage> {
        let too_large = self.too_large().len();
        if too_large > 0 && too_large == self.plan.to_resize_count() { Vec::new() } else { self.shortages() }
    }

    /// The warning for pods that exceed allocatable.
    pub(crate) fn too_large_warning(&self, spec: &RunSpec) -> Option<String> {
        let too_large = self.too_large();
        let first_index = *too_large.first()?;
        let pod = &self.plan.pods[first_index];
        let dry_run_reason = || {
            self.node_capacity_rejections()
                .find(|(dry_run, _)| dry_run.pods.contains(&first_index))
                .map(|(_, reason)| shorten_capacity_error(reason))
        };
        let node = self.nodes.iter().find(|node| pod.node.as_ref() == Some(&node.name));
        let reason = node.and_then(|node| node.exceeds_allocatable(&pod.effective.after)).or_else(dry_run_reason)?;
        let names = name_list(too_large.iter().map(|index| &self.plan.pods[*index].name), 1);
        let consequence = match spec.policy.on_infeasible {
            OnInfeasible::Fail => "the run would fail and roll back",
            OnInfeasible::Evict => "it would be evicted",
        };
        Some(format!("pod {names} would be larger than the node ({reason}): {consequence}"))
    }

    fn node_capacity_rejections(&self) -> impl Iterator<Item = (&DryRunResult, &str)> {
        self.dry_runs.iter().filter_map(|dry_run| {
            let ResizePatchResult::NodeCapacity { message } = &dry_run.response else { return None };
            Some((dry_run, &**message))
        })
    }
}
