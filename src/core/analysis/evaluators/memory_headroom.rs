//! `memory-headroom`: the peak working set in the window as a share of the container's actual memory limit.
//!
//! The working set includes active page cache, so a high value only warns of an OOM kill; kills themselves come from
//! pod status. An OOM-killed child process whose container survives shows only in a metric.

use crate::core::analysis::decimal::Decimal;
use crate::core::analysis::evaluator::{Evaluator, EvaluatorRules};
use crate::core::analysis::expected::{AnalysisGroup, ExpectedContainer, ExpectedPods};
use crate::core::analysis::policy::{AnalysisPolicy, EvaluatorSpec};
use crate::core::analysis::sample::{SampleState, SampleValue};
use crate::core::analysis::selector::SeriesSelector;
use crate::core::analysis::series::round_to_u64;
use crate::core::analysis::window::{ContainerSeries, SeriesIndex, Window};

pub const NAME: &str = "memory-headroom";

const WORKING_SET: &str = "container_memory_working_set_bytes";
const OOM_EVENTS: &str = "container_oom_events_total";

/// Above this share of the limit, the next burst risks an OOM kill.
const THRESHOLD: Decimal = Decimal::percent(95);

struct MemoryHeadroom {
    rules: EvaluatorRules,
}

pub fn make(policy: &AnalysisPolicy, spec: &EvaluatorSpec) -> Vec<Box<dyn Evaluator>> {
    let rules = EvaluatorRules {
        lower_bound: Some(Decimal::ZERO),
        upper_bound: Some(Decimal::ONE),
        ..EvaluatorRules::absolute(spec.threshold.unwrap_or(THRESHOLD), policy)
    };
    vec![Box::new(MemoryHeadroom { rules })]
}

impl Evaluator for MemoryHeadroom {
    fn name(&self) -> String {
        NAME.to_owned()
    }

    fn queries(&self, selector: &SeriesSelector<'_>) -> Vec<String> {
        selector.range(&[WORKING_SET, OOM_EVENTS])
    }

    fn rules(&self) -> EvaluatorRules {
        self.rules.clone()
    }

    fn metrics(&self) -> &'static [&'static str] {
        &[WORKING_SET]
    }

    fn sample(&self, container: &ExpectedContainer, series: &ContainerSeries<'_>, window: &Window) -> SampleState {
        let Some(limit) = container.memory_limit else { return SampleState::NotApplicable };
        let working_set = match series.primary(WORKING_SET, container, window, false) {
            Ok(working_set) => working_set,
            Err(state) => return state,
        };
        let part = round_to_u64(working_set.trace.max);
        let Some(value) = Decimal::ratio(part, limit) else { return SampleState::NotApplicable };
        let value = value.min(Decimal::ONE);
        SampleState::Measured(SampleValue {
            part,
            whole: limit,
            ..SampleValue::plain(value, working_set.trace.samples)
        })
    }

    fn remarks(&self, expected: &ExpectedPods, indexed: &SeriesIndex<'_>) -> Vec<String> {
        let killed = expected.in_group(AnalysisGroup::Canary).flat_map(|pod| {
            pod.containers.keys().filter_map(|container| {
                let kills = indexed.of(pod, container).metric(OOM_EVENTS, None)?.trace.count();
                (kills > 0).then(|| {
                    let name = &pod.name;
                    format!("pod {name}, container {container}: a process was OOM-killed ({kills} in the window)")
                })
            })
        });
        killed.collect()
    }
}
