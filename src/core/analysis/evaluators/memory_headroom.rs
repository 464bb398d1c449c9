//! `memory-headroom`: the peak working set in the window as a share of the container's actual memory limit.
//!
//! The working set includes active page cache, so a high value only warns of an OOM kill; kills themselves come from
//! pod status. An OOM-killed child process whose container survives shows only in a metric.

use crate::core::analysis::decimal::Decimal;
use crate::core::analysis::evaluator::{Evaluator, Rules};
use crate::core::analysis::expected::{Expected, ExpectedContainer, Group};
use crate::core::analysis::policy::{AnalysisPolicy, Chosen};
use crate::core::analysis::sample::{Measured, State};
use crate::core::analysis::selector::Selector;
use crate::core::analysis::series::whole;
use crate::core::analysis::window::{Indexed, Readings, Window};

pub const NAME: &str = "memory-headroom";

const WORKING_SET: &str = "container_memory_working_set_bytes";
const OOM_EVENTS: &str = "container_oom_events_total";

/// Above this share of the limit, the next burst risks an OOM kill.
const THRESHOLD: Decimal = Decimal::percent(95);

struct MemoryHeadroom {
    rules: Rules,
}

pub fn make(policy: &AnalysisPolicy, chosen: &Chosen) -> Vec<Box<dyn Evaluator>> {
    let rules = Rules {
        least: Some(Decimal::ZERO),
        greatest: Some(Decimal::ONE),
        ..Rules::absolute(chosen.threshold.unwrap_or(THRESHOLD), policy)
    };
    vec![Box::new(MemoryHeadroom { rules })]
}

impl Evaluator for MemoryHeadroom {
    fn name(&self) -> String {
        NAME.to_owned()
    }

    fn queries(&self, selector: &Selector<'_>) -> Vec<String> {
        selector.range(&[WORKING_SET, OOM_EVENTS])
    }

    fn rules(&self) -> Rules {
        self.rules.clone()
    }

    fn metrics(&self) -> &'static [&'static str] {
        &[WORKING_SET]
    }

    fn sample(&self, container: &ExpectedContainer, readings: &Readings<'_>, window: &Window) -> State {
        let Some(limit) = container.memory_limit else { return State::NotApplicable };
        let working_set = match readings.base(WORKING_SET, container, window, false) {
            Ok(working_set) => working_set,
            Err(state) => return state,
        };
        let part = whole(working_set.trace.greatest);
        let Some(value) = Decimal::ratio(part, limit) else { return State::NotApplicable };
        let value = value.min(Decimal::ONE);
        State::Measured(Measured { part, whole: limit, ..Measured::plain(value, working_set.trace.samples) })
    }

    fn remarks(&self, expected: &Expected, indexed: &Indexed<'_>) -> Vec<String> {
        let killed = expected.of(Group::Canary).flat_map(|pod| {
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
