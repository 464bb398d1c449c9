//! By how much a change moves the total requests.

use serde::Serialize;

use crate::core::model::resources::{Amounts, ContainerResources, ResourceKey};
use crate::core::preflight::plan::Plan;
use crate::core::record::journal::Run;

/// The total change in requests over a set of pods.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RequestsDelta {
    pub millicores: i64,
    pub bytes: i64,
}

impl RequestsDelta {
    /// The change over the pods that the steps resize.
    pub fn of(plan: &Plan) -> Self {
        let changes = plan.pods.iter().filter(|pod| pod.to_resize().is_some()).map(|pod| pod.effective);
        let deltas = changes.map(|effective| Self::between(effective.before.requests, effective.after.requests));
        deltas.fold(Self::default(), Self::plus)
    }

    pub(crate) fn between(before: Amounts, after: Amounts) -> Self {
        let [millicores, bytes] =
            ResourceKey::REQUESTS.map(|key| amount(after.get(key)).saturating_sub(amount(before.get(key))));
        Self { millicores, bytes }
    }

    /// The change in requests if the run is rolled back.
    pub(crate) fn for_rollback(run: &Run) -> Self {
        Self::to_baselines(run, run.baselines())
    }

    /// The change of a whole run, including the pods resized before it was interrupted. Pods that it has not selected
    /// yet are assumed to have the most common baseline.
    pub fn resumed(run: &Run) -> Self {
        if run.is_rolling_back() {
            return Self::for_rollback(run);
        }
        let mut baselines = run.baselines();
        if let Some((_, most_common_count)) = baselines.first_mut() {
            let unselected = run.started.eligible.saturating_sub(run.pods.len());
            *most_common_count = most_common_count.saturating_add(unselected);
        }
        let rollback = Self::to_baselines(run, baselines);
        Self { millicores: rollback.millicores.saturating_neg(), bytes: rollback.bytes.saturating_neg() }
    }

    /// The change in requests from the run's target to `baselines`, each weighted by its number of pods.
    fn to_baselines(run: &Run, baselines: Vec<(ContainerResources, usize)>) -> Self {
        let mut total = Self::default();
        for (baseline, pods) in baselines {
            for (name, target) in &run.started.target {
                let delta = |key| {
                    let baseline = baseline.get(name).and_then(|resources| resources.get(key));
                    if target.get(key).is_none() { 0 } else { amount(baseline).saturating_sub(amount(target.get(key))) }
                };
                let pods = i64::try_from(pods).unwrap_or(i64::MAX);
                let scaled = |key| delta(key).saturating_mul(pods);
                total = total.plus(Self {
                    millicores: scaled(ResourceKey::RequestsCpu),
                    bytes: scaled(ResourceKey::RequestsMemory),
                });
            }
        }
        total
    }

    pub(crate) const fn shrinks(self) -> bool {
        self.millicores < 0 || self.bytes < 0
    }

    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            millicores: self.millicores.saturating_add(other.millicores),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

/// A quantity as a signed number; 0 if it is unset or too large.
fn amount(value: Option<u64>) -> i64 {
    value.and_then(|value| i64::try_from(value).ok()).unwrap_or(0)
}
