//! Runs one case. If a scenario's only events are interruptions, compares the result with an uninterrupted run.

use std::any::Any;
use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use kapr::core::record::run::policy::OnDeferred;

use crate::case::Case;
use crate::invariants::{Invariant, Violation};
use crate::scenario::Scenario;
use crate::sequence;
use crate::simulation::{Outcome, simulate};

#[derive(Clone, Default, PartialEq, Debug)]
pub struct Verdict {
    pub violations: Vec<Violation>,
    pub trace: Vec<(Duration, String)>,
    pub coverage: BTreeSet<String>,
}

pub fn evaluate(case: &Case) -> Verdict {
    let run = || match case {
        Case::Run(scenario) => evaluate_run(scenario),
        Case::Sequence(steps) => sequence::simulate(steps),
        Case::Months(steps) => crate::months::simulate(steps),
    };

    // Commands get the stack that they have in the binary.
    let builder = thread::Builder::new().stack_size(kapr::STACK_SIZE);
    let ended = thread::scope(|scope| builder.spawn_scoped(scope, run).unwrap().join());
    ended.unwrap_or_else(|panic| panicked(&*panic))
}

fn evaluate_run(scenario: &Scenario) -> Verdict {
    let Outcome { mut violations, mut trace, coverage, final_state: actual } = simulate(scenario);
    if violations.is_empty() && scenario.is_only_interrupted() && !scenario.is_timing_sensitive() {
        let mut undisturbed = scenario.clone();
        undisturbed.actions.retain(|timed| timed.at.is_none());
        let expected = simulate(&undisturbed).final_state;
        // A resumed run restarts the deferred timeouts, which can change which pods are evicted.
        let may_evict_other_pods = scenario.policy.on_deferred == OnDeferred::Evict;
        let is_same_result = actual.ending == expected.ending && actual.template == expected.template;
        let are_pods_equivalent = actual.pods == expected.pods || may_evict_other_pods;
        if !(is_same_result && are_pods_equivalent) {
            let message = format!("{actual}; without interruptions {expected}");
            trace.push((Duration::ZERO, format!("VIOLATED: {}: {message}", Invariant::SameResult.description())));
            violations.push(Violation { invariant: Invariant::SameResult, message });
        }
    }
    Verdict { violations, trace, coverage }
}

fn panicked(panic: &(dyn Any + Send)) -> Verdict {
    let message = panic.downcast_ref::<String>().cloned();
    let message = message.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default();
    Verdict {
        violations: vec![Violation { invariant: Invariant::NoPanic, message }],
        trace: Vec::new(),
        coverage: BTreeSet::new(),
    }
}
