//! A crash rolls back a run that only raises values, but denies it only if a raised container has begun to crash.

use std::collections::BTreeSet;

use super::rescue::has_outgrown;
use crate::core::analysis::evaluators::restarts;
use crate::core::model::pod::pod_health::unhealthy_containers;
use crate::core::model::pod::{ContainerRole, ContainerState};
use crate::core::record::journal::Run;
use crate::core::record::run::cause::Cause;
use crate::core::record::standing::{lowered, raised};
use crate::core::rollout::machine::pods::desired::expected_restarts;
use crate::core::rollout::observation::Observation;

/// The cause to report instead, if the run only raises values and nothing ties the crashes to them.
pub(crate) fn unrelated_crash(run: &Run, cause: &Cause, observation: &Observation<'_>) -> Option<Cause> {
    let doubt = doubt(run, &crashed_containers(run, cause, observation)?)?;
    let message = |failure: &str| format!("{failure}; {doubt}, so the cause is unknown");
    Some(if let Cause::Analysis { evaluator, message: failure, .. } = cause {
        Cause::Inconclusive { evaluator: evaluator.clone(), message: message(failure), cause_unknown: true }
    } else if let Cause::StartupFailed(failure) = cause {
        Cause::StartupInconclusive { message: message(&failure.to_string()) }
    } else {
        Cause::inconclusive_health(cause, &doubt)
    })
}

/// Every container that has crashed, since the one that `cause` names may hide another. `None` if `cause` is no crash.
fn crashed_containers(run: &Run, cause: &Cause, observation: &Observation<'_>) -> Option<BTreeSet<String>> {
    let mut crashed = BTreeSet::new();
    for (uid, recorded) in run.pods.iter().filter(|(_, recorded)| recorded.disposition.is_selected()) {
        let Some(view) = observation.pods.get(uid) else { continue };
        let expected = expected_restarts(run, recorded, view);
        let unhealthy = unhealthy_containers(view, &recorded.restarts, &expected);
        crashed.extend(unhealthy.filter(|one| !has_outgrown(run, recorded, view, one)).map(|one| one.container));
    }
    let is_crash = if let Cause::Unhealthy { container, .. } = cause {
        // Readiness flapping has this cause too.
        crashed.contains(container)
    } else if let Cause::Analysis { evaluator, oom_containers, .. } = cause {
        crashed.extend(oom_containers.iter().map(ToString::to_string));
        evaluator == restarts::NAME || !oom_containers.is_empty()
    } else if let Cause::StartupFailed(failure) = cause {
        crashed.insert(failure.container.clone());
        true
    } else if let Cause::NotReady { pod, .. } | Cause::ResizeTimeout { pod, .. } = cause {
        // The backoff of a crash loop from before the run can outlast the timeout.
        let stopped = stopped_containers(pod, observation);
        crashed.extend(stopped.iter().cloned());
        !stopped.is_empty()
    } else {
        false
    };
    (is_crash && !crashed.is_empty()).then_some(crashed)
}

fn stopped_containers(pod: &str, observation: &Observation<'_>) -> Vec<String> {
    let containers = observation.pods.values().filter(|view| *view.name == *pod).flat_map(|view| &view.containers);
    let stopped = containers.filter(|(_, container)| {
        container.role != ContainerRole::Init && !matches!(container.state, ContainerState::Running { .. })
    });
    stopped.map(|(name, _)| name.to_string()).collect()
}

/// Why none of these containers counts against the values; `None` if one does.
fn doubt(run: &Run, crashed: &BTreeSet<String>) -> Option<String> {
    let started = &run.started;
    // A trial pod may fail before any pod is selected.
    let befores = if run.pods.is_empty() { vec![started.template.clone()] } else { run.distinct_baselines() };
    let raises = raised(&started.target, &befores);
    if raises.is_empty() || !lowered(&started.target, &befores).is_empty() {
        return None;
    }
    let reason = |name: &String| {
        if started.restarting.contains(name.as_str()) {
            Some(format!("container {name} was already restarting"))
        } else if raises.contains_key(name) {
            None
        } else {
            Some(format!("container {name} was not changed"))
        }
    };
    let reasons = crashed.iter().map(reason).collect::<Option<Vec<_>>>()?;
    Some(format!("the run only raises values, and {}", reasons.join(" and ")))
}
