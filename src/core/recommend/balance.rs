//! Where the requested capacity goes: reserved = used + margin + freed + held + not examined.
//!
//! A container requests 1000m and uses 200m. An HPA stops its cut at 600m:
//!
//! | reserved | used | margin | freed | held by the HPA |
//! |---|---|---|---|---|
//! | 1000m | 200m | 30m | 400m | 370m |

use std::collections::BTreeMap;
use std::iter::Sum;
use std::ops::AddAssign;

use serde::Serialize;

use super::{Candidate, Rule, WorkloadRecommendation, requests_of};
use crate::core::model::pod::{ContainerRole, PodView};
use crate::core::model::resources::quantity::{Bytes, Millicores};
use crate::core::model::resources::{Amounts, ResourceKey};
use crate::core::preflight::plan::{Plan, PodPlan};
use crate::core::rollout::fleet::RequestsDelta;

/// A core costs about as much as this many bytes of memory. Used only for sorting.
const BYTES_PER_CORE: i128 = 8 << 30;

/// The cost of both resources, in bytes of memory.
pub(super) fn weight(millicores: impl Into<i128>, bytes: impl Into<i128>) -> i128 {
    millicores.into() * BYTES_PER_CORE / 1000 + bytes.into()
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Capacity {
    pub millicores: u64,
    pub bytes: u64,
}

impl Capacity {
    const fn of(key: ResourceKey, amount: u64) -> Self {
        if key.is_cpu() { Self { millicores: amount, bytes: 0 } } else { Self { millicores: 0, bytes: amount } }
    }

    pub(crate) fn freed_by(delta: RequestsDelta) -> Self {
        Self { millicores: delta.millicores.min(0).unsigned_abs(), bytes: delta.bytes.min(0).unsigned_abs() }
    }

    pub(crate) const fn get(self, key: ResourceKey) -> u64 {
        if key.is_cpu() { self.millicores } else { self.bytes }
    }

    pub(crate) fn is_zero(self) -> bool {
        self == Self::default()
    }

    pub(crate) fn weight(self) -> i128 {
        weight(self.millicores, self.bytes)
    }
}

impl From<Amounts> for Capacity {
    fn from(amounts: Amounts) -> Self {
        let [millicores, bytes] = ResourceKey::REQUESTS.map(|key| amounts.get(key).unwrap_or(0));
        Self { millicores, bytes }
    }
}

impl From<Capacity> for Amounts {
    fn from(capacity: Capacity) -> Self {
        Self { cpu: Some(Millicores::new(capacity.millicores)), memory: Some(Bytes::new(capacity.bytes)) }
    }
}

impl AddAssign for Capacity {
    fn add_assign(&mut self, other: Self) {
        self.millicores = self.millicores.saturating_add(other.millicores);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

impl Sum for Capacity {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        let mut total = Self::default();
        for part in parts {
            total += part;
        }
        total
    }
}

/// What has decided a container's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Basis {
    pub(crate) used: u64,
    /// The request that usage alone would give.
    pub(super) with_margin: u64,
    /// What keeps the request above that.
    pub(super) rule: Option<Rule>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Balance {
    /// What the scheduler counts for the running pods.
    pub reserved: Capacity,
    pub used: Capacity,
    pub margin: Capacity,
    /// By a rollout of the recommendation.
    pub freed: Capacity,
    /// Only the rules that hold something.
    pub held: BTreeMap<Rule, Capacity>,
    pub not_examined: Capacity,
    /// What that rollout adds. It is no part of `reserved`.
    pub raised: Capacity,
}

impl Balance {
    pub(crate) fn unexamined(requests: Amounts) -> Self {
        Self { reserved: requests.into(), not_examined: requests.into(), ..Self::default() }
    }

    pub(crate) fn total_held(&self) -> Capacity {
        self.held.values().copied().sum()
    }

    /// For a workload whose values only new pods get, and which are in the output.
    pub(super) fn hold_until_merge(&mut self, freed: Capacity) {
        let held = self.held.remove(&Rule::Operator).unwrap_or_default();
        let moved = Capacity { millicores: freed.millicores.min(held.millicores), bytes: freed.bytes.min(held.bytes) };
        self.hold(Rule::NoCanary, moved);
        self.hold(
            Rule::Operator,
            Capacity { millicores: held.millicores - moved.millicores, bytes: held.bytes - moved.bytes },
        );
    }

    fn hold(&mut self, rule: Rule, amount: Capacity) {
        if !amount.is_zero() {
            *self.held.entry(rule).or_default() += amount;
        }
    }
}

impl AddAssign<&Self> for Balance {
    fn add_assign(&mut self, other: &Self) {
        self.reserved += other.reserved;
        self.used += other.used;
        self.margin += other.margin;
        self.freed += other.freed;
        self.not_examined += other.not_examined;
        self.raised += other.raised;
        for (rule, amount) in &other.held {
            self.hold(*rule, *amount);
        }
    }
}

impl Candidate {
    /// Only the pods that `plan` resizes free anything.
    pub(super) fn balance(&self, draft: &WorkloadRecommendation, plan: Option<&Plan>) -> Balance {
        let resized = plan.into_iter().flat_map(|plan| &plan.pods).filter(|pod| pod.to_resize().is_some());
        let resized = resized.map(|pod| (&pod.uid, pod)).collect::<BTreeMap<_, _>>();
        let mut balance = Balance::default();
        for pod in &self.pods {
            for key in ResourceKey::REQUESTS {
                balance += &pod_balance(pod, key, draft, resized.get(&pod.uid).copied());
            }
        }
        if self.resizable().is_none() {
            // No flag would let a rollout free these.
            for rule in [Rule::IneligiblePod, Rule::EqualLimit, Rule::Guaranteed] {
                let amount = balance.held.remove(&rule).unwrap_or_default();
                balance.hold(Rule::Operator, amount);
            }
        }
        balance
    }
}

fn pod_balance(pod: &PodView, key: ResourceKey, draft: &WorkloadRecommendation, resize: Option<&PodPlan>) -> Balance {
    let mut balance = containers_balance(pod, key, draft, resize.is_some());
    let before = requests_of([pod]).get(key).unwrap_or(0);
    let after = resize.map_or(before, |resize| resize.effective.after.get(key).unwrap_or(0));
    let containers_keep = balance.reserved.get(key).saturating_sub(balance.freed.get(key));
    let containers_after = containers_keep.saturating_add(balance.raised.get(key));
    if before != balance.reserved.get(key) || after != containers_after {
        // The scheduler counts more than the containers' sum, so only the change of its figure counts.
        balance.reserved = Capacity::of(key, before);
        balance.freed = Capacity::of(key, before.saturating_sub(after));
        balance.raised = Capacity::of(key, after.saturating_sub(before));
        balance.hold(Rule::PodRequest, Capacity::of(key, before.min(after).saturating_sub(containers_keep)));
    }
    balance
}

/// The balance of the pod's containers and sidecars.
fn containers_balance(pod: &PodView, key: ResourceKey, draft: &WorkloadRecommendation, is_resized: bool) -> Balance {
    let mut balance = Balance::default();
    for (name, view) in pod.containers.iter().filter(|(_, view)| view.role != ContainerRole::Init) {
        let current = view.desired.get(key).unwrap_or(0);
        balance.reserved += Capacity::of(key, current);
        let sidecar = draft.sidecars.iter().map(|one| &one.container).find(|container| *container.name == **name);
        let container = draft.containers.iter().find(|container| *container.name == **name).or(sidecar);
        let Some((container, basis)) = container.and_then(|one| Some((one, one.bases.get(&key)?))) else {
            balance.not_examined += Capacity::of(key, current);
            continue;
        };
        let kept = container.changes().get(key).map_or(current, |proposed| proposed.min(current));
        let used = basis.used.min(kept);
        let needed = basis.with_margin.clamp(used, kept);
        balance.used += Capacity::of(key, used);
        balance.margin += Capacity::of(key, needed - used);
        balance.hold(basis.rule.unwrap_or(Rule::SmallCut), Capacity::of(key, kept - needed));
        if sidecar.is_some() {
            balance.hold(Rule::Injector, Capacity::of(key, current - kept));
        } else if is_resized {
            balance.freed += Capacity::of(key, current - kept);
            balance.raised += Capacity::of(key, container.recommended.get(key).unwrap_or(0).saturating_sub(current));
        } else {
            balance.hold(Rule::IneligiblePod, Capacity::of(key, current - kept));
        }
    }
    balance
}
