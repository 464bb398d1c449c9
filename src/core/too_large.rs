//! Pods that would exceed their node's allocatable resources, so that the resize is Infeasible.

use std::collections::{BTreeMap, BTreeSet};

use super::before::{Decided, DryRun, Facts};
use super::node_words::brief;
use super::plan::PodPlan;
use super::policy::OnInfeasible;
use super::rollout::observation::ResizeAnswer;

impl Facts {
    /// Their indices in the plan. If a node cannot be read, the dry run of a pod with the same shape decides.
    pub fn too_large(&self) -> BTreeSet<usize> {
        let nodes = self.nodes.iter().map(|node| (&node.name, node)).collect::<BTreeMap<_, _>>();
        let refused = self.refused_by_nodes().flat_map(|(asked, _)| &asked.pods).collect::<BTreeSet<_>>();
        let is_larger = |(at, pod): &(usize, &PodPlan)| {
            let changes = pod.step.is_some() && pod.verdict.as_ref().is_ok_and(|eligible| !eligible.at_target);
            let node = pod.node.as_ref().and_then(|name| nodes.get(name));
            changes && node.map_or_else(|| refused.contains(at), |node| node.lacks(&pod.counts.after).is_some())
        };
        self.plan.pods.iter().enumerate().filter(is_larger).map(|(at, _)| at).collect()
    }

    /// A warning about these pods.
    pub fn told_too_large(&self, decided: &Decided) -> Option<String> {
        let all = self.too_large();
        let first = *all.first()?;
        let pod = &self.plan.pods[first];
        let told = || self.refused_by_nodes().find(|(asked, _)| asked.pods.contains(&first)).map(|(_, why)| brief(why));
        let node = self.nodes.iter().find(|node| pod.node.as_ref() == Some(&node.name));
        let why = node.and_then(|node| node.lacks(&pod.counts.after)).or_else(told)?;
        let others = if all.len() > 1 { format!(" (and {} more)", all.len() - 1) } else { String::new() };
        let then = match decided.policy.on_infeasible {
            OnInfeasible::Fail => "the run would fail and roll back",
            OnInfeasible::Evict => "it would be evicted",
        };
        Some(format!("pod {}{others} would be larger than the node ({why}): {then}", pod.name))
    }

    fn refused_by_nodes(&self) -> impl Iterator<Item = (&DryRun, &str)> {
        self.answers.iter().filter_map(|asked| {
            let ResizeAnswer::NodeCapacity { message } = &asked.answer else { return None };
            Some((asked, &**message))
        })
    }
}
