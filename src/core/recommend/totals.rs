//! The sums over all workloads: in total, by namespace and by rule.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Balance, Capacity, Flag, Rule, WorkloadRecommendation};
use crate::core::model::pod::PodView;
use crate::core::model::resources::{Amounts, ResourceKey, Resources};
use crate::core::rollout::fleet::RequestsDelta;
use crate::core::status::report::RequestsChange;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Totals {
    /// The requests of all running pods, and what they are after a rollout of the recommendations.
    pub change: RequestsChange,
    pub balance: Balance,
    pub namespaces: BTreeMap<String, Balance>,
    /// The further change from the values that cannot be applied in place.
    pub not_resizable: RequestsDelta,
    /// The further change that `--lower-limits` would bring.
    pub lower_limits: RequestsDelta,
}

impl Totals {
    /// `other_pods` has, by namespace, the requests of the pods in scope that belong to none of the workloads.
    pub(crate) fn of(workloads: &[WorkloadRecommendation], other_pods: &BTreeMap<String, Amounts>) -> Self {
        let mut totals = Self::default();
        for (namespace, requests) in other_pods {
            totals.add(namespace, *requests, &Balance::unexamined(*requests));
        }
        for workload in workloads {
            totals.add(&workload.workload.namespace, workload.requested, &workload.balance);
            totals.change.pods += workload.pods;
            totals.not_resizable = totals.not_resizable.plus(workload.not_resizable_delta);
            totals.lower_limits = totals.lower_limits.plus(workload.alternatives.lower_limits);
        }
        let Balance { freed, raised, .. } = totals.balance;
        let mut after = Resources::default();
        for key in ResourceKey::REQUESTS {
            let before = totals.change.before.get(key);
            after.set(key, before.map(|before| before.saturating_sub(freed.get(key)).saturating_add(raised.get(key))));
        }
        totals.change.after = after.requests;
        totals
    }

    fn add(&mut self, namespace: &str, requests: Amounts, balance: &Balance) {
        self.change.before = self.change.before.combine(requests, u64::saturating_add);
        self.balance += balance;
        *self.namespaces.entry(namespace.to_owned()).or_default() += balance;
    }
}

/// What one rule holds.
pub(crate) struct Holding<'a> {
    pub rule: Rule,
    pub amount: Capacity,
    /// Largest first.
    pub workloads: Vec<HeldWorkload<'a>>,
}

pub(crate) struct HeldWorkload<'a> {
    pub workload: &'a WorkloadRecommendation,
    pub amount: Capacity,
}

/// A flag, and the only workloads that it is suggested for. Any other would take its risk for nothing.
pub(crate) struct FlagAdvice<'a> {
    pub flag: Flag,
    pub frees: Capacity,
    /// Those that hold the most come first.
    pub workloads: Vec<&'a WorkloadRecommendation>,
}

impl<'a> Holding<'a> {
    /// Largest first.
    pub(crate) fn all(workloads: &'a [WorkloadRecommendation]) -> Vec<Self> {
        let mut by_rule = BTreeMap::<_, Vec<_>>::new();
        for workload in workloads {
            for (rule, amount) in &workload.balance.held {
                by_rule.entry(*rule).or_default().push(HeldWorkload { workload, amount: *amount });
            }
        }
        let mut holdings = Vec::new();
        for (rule, mut workloads) in by_rule {
            workloads.sort_by_key(|held| Reverse(held.amount.weight()));
            holdings.push(Self { rule, amount: workloads.iter().map(|held| held.amount).sum(), workloads });
        }
        holdings.sort_by_key(|holding| Reverse(holding.amount.weight()));
        holdings
    }

    /// The least risky flag that frees some of it.
    pub(crate) fn flag_advice(&self) -> Option<FlagAdvice<'a>> {
        if self.rule == Rule::Guaranteed {
            self.advice_for(Flag::LowerLimits)
        } else if matches!(self.rule, Rule::EqualLimit | Rule::Heap) {
            self.advice_for(Flag::OvercommitMemory).or_else(|| self.advice_for(Flag::LowerLimits))
        } else {
            None
        }
    }

    fn advice_for(&self, flag: Flag) -> Option<FlagAdvice<'a>> {
        let held = self.workloads.iter().map(|held| held.workload);
        let workloads = held.filter(|one| !one.alternatives.freed_by(flag).is_zero()).collect::<Vec<_>>();
        let frees = workloads.iter().map(|one| one.alternatives.freed_by(flag)).sum::<Capacity>();
        (!frees.is_zero()).then_some(FlagAdvice { flag, frees, workloads })
    }
}

/// What the scheduler counts for those of the pods that are running.
pub(crate) fn requests_of<'a>(pods: impl IntoIterator<Item = &'a PodView>) -> Amounts {
    pods.into_iter().filter(|pod| pod.is_running()).fold(Amounts::default(), |total, pod| {
        let effective = pod.effective_container_resources(|_, view| view.desired).overlaid(&pod.pod_level);
        total.combine(effective.requests, u64::saturating_add)
    })
}
