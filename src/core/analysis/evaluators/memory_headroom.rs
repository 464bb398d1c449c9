//! `memory-headroom`: the peak working set in the window as a share of the container's actual memory limit.
//!
//! The working set includes active page cache, so a high value shows a risk of an OOM kill, not a certain one. The
//! evaluator also fails on OOM-killed child processes, and warns about usage above a new memory request.

use crate::core::analysis::caveat::Remark;
use crate::core::analysis::evaluator::{Evaluator, EvaluatorRules};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::expected::{AnalysisGroup, ExpectedPod, ExpectedPods};
use crate::core::analysis::measurement::sample::{PodSample, SampleState, SampleValue};
use crate::core::analysis::measurement::window::{SeriesIndex, Window};
use crate::core::analysis::policy::{AnalysisPolicy, EvaluatorSpec};
use crate::core::analysis::series::metric_names::{MEMORY, OOM_EVENTS};
use crate::core::analysis::series::round_to_u64;
use crate::core::analysis::series::selector::SeriesSelector;
use crate::core::analysis::verdict::oom::OomCounter;
use crate::core::model::resources::ResourceKey;

pub(crate) const NAME: &str = "memory-headroom";

/// Above this share of the limit, the next burst risks an OOM kill.
const THRESHOLD: Decimal = Decimal::percent(95);

struct MemoryHeadroom {
    rules: EvaluatorRules,
}

pub(crate) fn make(policy: &AnalysisPolicy, spec: &EvaluatorSpec) -> Vec<Box<dyn Evaluator>> {
    let rules = EvaluatorRules {
        lower_bound: Some(Decimal::ZERO),
        // Usage cannot exceed the limit, but with a bound of 1, a pod without data would pass a threshold of 1 even
        // though it may have had OOM kills.
        upper_bound: None,
        ..EvaluatorRules::absolute(spec.threshold.unwrap_or(THRESHOLD), policy)
    };
    vec![Box::new(MemoryHeadroom { rules })]
}

impl MemoryHeadroom {
    /// Usage cannot exceed a threshold of 1, so a pass then rests on the kill counter alone.
    fn checks_only_kills(&self) -> bool {
        self.rules.threshold >= Decimal::ONE
    }
}

impl Evaluator for MemoryHeadroom {
    fn name(&self) -> String {
        NAME.to_owned()
    }

    fn queries(&self, selector: &SeriesSelector<'_>) -> Vec<String> {
        selector.range_queries(&[MEMORY, OOM_EVENTS])
    }

    fn rules(&self) -> EvaluatorRules {
        self.rules
    }

    fn required_metrics(&self) -> &'static [&'static str] {
        if self.checks_only_kills() { &[MEMORY, OOM_EVENTS] } else { &[MEMORY] }
    }

    fn sample(&self, pod: &ExpectedPod, index: &SeriesIndex<'_>, window: &Window) -> PodSample {
        let mut sample = index.sample_containers(pod, |container, series| {
            let limit = container.memory_limit.ok_or(SampleState::NotApplicable)?;
            let working_set = &series.gauge(MEMORY, container, window)?.summary;
            // Validates the kill counter, which is read below. It may be absent, unless only kills are checked.
            if self.checks_only_kills() || series.metric(OOM_EVENTS).is_some() {
                series.counter(OOM_EVENTS, container, window)?;
            }
            let peak = round_to_u64(working_set.max);
            // A running container always uses memory, so zero means that the exporter is broken.
            if peak == 0 {
                return Err(SampleState::NoSeries);
            }
            SampleValue::ratio(peak, limit, working_set.samples).ok_or(SampleState::NotApplicable)
        });
        if let SampleState::Measured(value) = &mut sample.state {
            let counters = pod.containers.keys().filter_map(|name| {
                let summary = &index.of_container(pod, name).metric(OOM_EVENTS)?.summary;
                let counter =
                    OomCounter { total: round_to_u64(summary.last.value), in_window: summary.rounded_increase() };
                (counter.total > 0).then(|| (name.clone(), counter))
            });
            value.oom_counters = counters.collect();
        }
        sample
    }

    /// For OOM kills.
    fn has_early_check(&self) -> bool {
        true
    }

    fn needs_baseline(&self) -> bool {
        true
    }

    fn remarks(&self, expected: &ExpectedPods, index: &SeriesIndex<'_>) -> Vec<Remark> {
        // Before the run there are no canary pods.
        let has_canaries = expected.in_group(AnalysisGroup::Canary).next().is_some();
        let pods = || expected.in_group(if has_canaries { AnalysisGroup::Canary } else { AnalysisGroup::Control });
        let has_metric = |metric| {
            pods().any(|pod| pod.containers.keys().any(|name| index.of_container(pod, name).metric(metric).is_some()))
        };
        let no_kill_counter = (has_metric(MEMORY) && !has_metric(OOM_EVENTS)).then_some(Remark::NoChildKillCounter);
        let usage = super::current_usage(expected.in_group(AnalysisGroup::Canary), index);
        let above_request =
            expected.new_values(ResourceKey::RequestsMemory).filter_map(|request| usage.excess(&request));
        above_request.map(Remark::Other).chain(no_kill_counter).collect()
    }
}
