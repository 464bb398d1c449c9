//! The samples from before the run. The baseline belongs to the workload: a pod that has none of its own, because it is
//! new or has just started, is compared with the pods that ran then.
//!
//! The same queries, evaluated before the run's first write, give each pod's baseline. If that window has values that
//! were never validated, because a run was superseded, aborted or just rolled back, the baseline ends before the first
//! of those runs instead. `auto` and `--verify` then also check what the run sets lower than at that time, and a pod
//! that still has such values is not in the control group.
//!
//! Pods that had just started count only if there are no others. Counts of OOM kills stay with their container.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use crate::core::analysis::evaluator::{Evaluator, EvaluatorRules, read_baseline};
use crate::core::analysis::measurement::expected::{ExpectedPod, ExpectedPods};
use crate::core::analysis::measurement::sample::{PodSample, SampleState, SampleValue};
use crate::core::analysis::measurement::window::{ANY_UID, SeriesIndex, Window};
use crate::core::analysis::series::QueryResult;
use crate::core::analysis::verdict::compare::{Comparison, ComparisonSamples, Fails, Harm};
use crate::core::model::pod::PodUid;

/// A pod that ran for a third of this time has a usable value.
const SHORT_WINDOW: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(crate) struct Baseline {
    pub samples: Vec<PodSample>,
    /// The pods that had no traffic while another one had, such as a standby.
    without_traffic: BTreeSet<PodUid>,
}

impl Baseline {
    pub(crate) fn read(
        evaluator: &dyn Evaluator,
        expected: &ExpectedPods,
        result: &QueryResult,
        window: &Window,
    ) -> Self {
        let mut samples = read_baseline(evaluator, expected, result, window);
        // Totals, such as OOM kills, belong to one container.
        if evaluator.rules().margin.is_none() {
            return Self { samples, ..Self::default() };
        }
        let had_started = |uid: &PodUid| {
            let containers = expected.pods.iter().filter(|pod| pod.uid == *uid).flat_map(|pod| pod.containers.values());
            containers.filter_map(|container| container.started).all(|started| started <= window.latest_valid_start())
        };
        let lacks_traffic = |sample: &PodSample| {
            let was_unused = sample.state == SampleState::NoSeries && evaluator.creates_series_on_use();
            (was_unused && had_started(&sample.uid)) || evaluator.lacks_traffic(&sample.state)
        };
        let measured = || samples.iter().filter(|sample| sample.state.measured().is_some());
        let any_had_traffic = measured().any(|sample| !lacks_traffic(sample));
        let any_is_measured = measured().next().is_some();
        // If even the busiest pod had barely enough, only those with too little are left out.
        let had_less = |sample: &PodSample| any_had_traffic || (sample.state.measured().is_none() && any_is_measured);
        let idle = samples.iter().filter(|sample| lacks_traffic(sample) && had_less(sample));
        let without_traffic = idle.map(|sample| sample.uid.clone()).collect::<BTreeSet<_>>();
        let lacks_own = |sample: &PodSample| is_absent(&sample.state) && !without_traffic.contains(&sample.uid);
        if samples.iter().any(lacks_own)
            && let Some(usual) = usual_value(evaluator, expected, &samples, result, window)
        {
            for sample in samples.iter_mut().filter(|sample| lacks_own(sample)) {
                sample.state = SampleState::Measured(usual.clone());
            }
        }
        Self { samples, without_traffic }
    }

    /// Excludes the pods that still have no traffic, unless the little that they have proves harm. They can then
    /// neither hold a step nor pass it.
    pub(crate) fn exclude_pods_without_traffic(&self, rules: &EvaluatorRules, current: &mut [PodSample]) {
        if self.without_traffic.is_empty() {
            return;
        }
        let samples = ComparisonSamples { current, baseline: &self.samples };
        let judged = Comparison::for_harm(Harm::Unattributed, rules, samples).judged;
        let harmed = judged.iter().filter(|pod| pod.fails == Fails::Yes).map(|pod| pod.sample.uid.clone());
        let harmed = harmed.collect::<BTreeSet<_>>();
        for sample in current {
            let is_still_unused = sample.state.lacks_work() || sample.state == SampleState::NoSeries;
            if is_still_unused && self.without_traffic.contains(&sample.uid) && !harmed.contains(&sample.uid) {
                sample.state = SampleState::NotApplicable;
            }
        }
    }
}

/// Whether the container did not run during all of the window.
const fn is_absent(state: &SampleState) -> bool {
    matches!(
        state,
        SampleState::NoSeries | SampleState::Restarted | SampleState::TooFewSamples { .. } | SampleState::Stale { .. }
    )
}

/// The median of all pods that have series in the window, also those that are gone. A tie favors the new values.
fn usual_value(
    evaluator: &dyn Evaluator,
    expected: &ExpectedPods,
    own: &[PodSample],
    result: &QueryResult,
    window: &Window,
) -> Option<SampleValue> {
    let mut model = expected.pods.iter().find(|pod| !pod.gone)?.clone();
    for container in model.containers.values_mut() {
        container.started = None;
        container.running = true;
    }
    let index = SeriesIndex::new(result, evaluator);
    // Such a lag accepts series that have ended at any time in the window.
    let partial = Window { lookback: window.lookback.min(SHORT_WINDOW), lag: window.lookback, ..*window };
    let sampled = own.iter().filter(|sample| !is_absent(&sample.state)).map(|sample| &*sample.name);
    let sampled = sampled.collect::<BTreeSet<_>>();
    let names = result.series.iter().map(|series| evaluator.pod_name(&series.labels)).collect::<BTreeSet<_>>();
    let others = names.difference(&sampled).map(|name| {
        let pod = ExpectedPod { name: (*name).into(), uid: PodUid::new(ANY_UID), ..model.clone() };
        evaluator.baseline_sample(&pod, &index, &partial)
    });
    let (young, gone) = others.partition::<Vec<_>, _>(|other| own.iter().any(|sample| sample.name == other.name));
    let mut values = own.iter().chain(&gone).filter_map(|sample| sample.state.measured()).collect::<Vec<_>>();
    // A pod that has just started may be slow, which would excuse the new values.
    if values.is_empty() {
        values.extend(young.iter().filter_map(|sample| sample.state.measured()));
    }
    values.sort_by_key(|value| (value.value, Reverse(value.usage)));
    values.get(values.len() / 2).copied().cloned()
}
