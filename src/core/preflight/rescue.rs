//! Whether a run is a rescue, and whether OOM kills make it urgent from its start.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;

use super::{PreflightReport, RunSpec};
use crate::core::base::time::elapsed;
use crate::core::model::pod::PodPhase;
use crate::core::model::pod::PodView;
use crate::core::model::pod::resize::raises_memory_limit;
use crate::core::model::resources::{ContainerResources, ResourceKey, contains_values};
use crate::core::preflight::safety::SafetyChecks;
use crate::core::record::evidence::last_kill::LastKill;
use crate::core::record::journal::{Pace, Record, Rescue, Run, UnwellPods};
use crate::core::record::run::policy::Policy;
use crate::core::record::standing::{lowered, raised};

const RECENT: Duration = Duration::from_hours(1);

impl Rescue {
    /// `None` unless the run only raises values of the `replicas`, including a memory limit.
    pub(crate) fn of(spec: &RunSpec, record: &Record, replicas: &[&PodView], now: Timestamp) -> Option<Self> {
        if let Some(resumed) = record.active().filter(|run| run.started.revision == spec.revision()) {
            return resumed.started.rescue.clone();
        }

        let target = spec.recommendation.containers();
        let mut befores = replicas.iter().map(|pod| pod.accepted_of(target.keys())).collect::<BTreeSet<_>>();
        let lowers = !lowered(target, &befores).is_empty() || !spec.takes_back(record, replicas).lowered().is_empty();
        // A superseded run may have raised the limit of all pods already.
        befores.extend(record.active().into_iter().flat_map(Run::distinct_baselines));
        // A run that only persists the values of a rescue is one too.
        let repeated = record.validated().filter(|run| run.revision == spec.revision());
        let rescued_before = repeated.and_then(|run| run.rescue.as_ref()).map(|rescue| rescue.containers.clone());
        let raises = raised(target, &befores);
        let limits = raises.settings().filter(|raise| raise.slot.key == ResourceKey::LimitsMemory);
        let containers =
            limits.map(|raise| raise.slot.container).chain(rescued_before.unwrap_or_default()).collect::<BTreeSet<_>>();
        if containers.is_empty() || lowers {
            return None;
        }

        let runs = record.summaries(now);
        let was_killed = |pod: &PodView, name: &String| {
            let container = pod.containers.get(name.as_str());
            let has_old_limit = container.is_some_and(|view| raises_memory_limit(&view.desired, &target[name]));
            has_old_limit
                && LastKill::of(&runs, pod, name, None, now)
                    .is_some_and(|kill| !kill.is_cured() && elapsed(kill.at, now) <= RECENT)
        };
        // The kill of a pod that has the higher CPU limit already may be the result of that limit.
        let cpu_limits = raises.settings().filter(|raise| raise.slot.key == ResourceKey::LimitsCpu);
        let cpu_limits = cpu_limits.collect::<ContainerResources>();
        let raises_cpu_limit = !cpu_limits.is_empty();
        let mut unaffected = replicas
            .iter()
            .filter(|pod| !raises_cpu_limit || !contains_values(&pod.desired_of(target.keys()), &cpu_limits));
        let follows_kill = unaffected.any(|pod| containers.iter().any(|name| was_killed(pod, name)));
        let pace = if spec.has_explicit_pace {
            Pace::Explicit
        } else if follows_kill {
            Pace::Urgent
        } else {
            Pace::Default
        };

        let may_cause_kills = raises_cpu_limit && !follows_kill;
        Some(Self { containers, pace, since: now, may_cause_kills, kills: BTreeMap::new() })
    }
}

impl UnwellPods {
    /// Steps that leave pods out are meant as a canary, and only a ready pod can be one.
    pub(crate) fn of(pods: &[&PodView], target: &ContainerResources, policy: &Policy) -> Self {
        let running = pods.iter().filter(|pod| pod.is_live() && pod.phase == PodPhase::Running).collect::<Vec<_>>();
        // A crash-looping pod is ready now and then.
        let are_all_well =
            running.iter().all(|pod| pod.is_ready() && pod.containers.values().all(|view| view.restart_count == 0));
        let covers_all = policy.steps.shares().last().is_none_or(|share| share.of(pods.len() + 1) > pods.len());
        if are_all_well || (!covers_all && running.iter().any(|pod| pod.is_ready())) {
            return Self::Skipped;
        }

        let befores = running.iter().map(|pod| pod.desired_of(target.keys())).collect::<BTreeSet<_>>();
        if lowered(target, &befores).is_empty() { Self::Resized } else { Self::Skipped }
    }
}

impl RunSpec {
    /// The requested settings, at the pace of a rescue or a restoration.
    pub(crate) fn paced_policy(&self, safety: &SafetyChecks, record: &Record) -> Policy {
        if safety.is_restoration {
            return self.restoring_policy();
        }
        if self.has_explicit_pace || safety.rescue.as_ref().is_none_or(|rescue| rescue.pace != Pace::Urgent) {
            return self.policy.clone();
        }
        let resumed = record.active().filter(|run| run.started.revision == self.revision());
        self.policy.urgent_from(resumed.map_or(0, Run::last_step))
    }
}

impl PreflightReport {
    pub(crate) fn is_urgent(&self) -> bool {
        self.safety.rescue.as_ref().is_some_and(|rescue| rescue.pace == Pace::Urgent)
    }

    /// Why the steps differ from the usual ones, if they do or may.
    pub(crate) fn pace_note(&self) -> Option<&'static str> {
        if self.safety.is_restoration {
            return Some("the pods get back values that they had before, so one step resizes all");
        }
        match self.safety.rescue.as_ref()?.pace {
            Pace::Urgent => {
                Some("a pod was OOM-killed at the old limit, so one step resizes all, without a pause or an analysis")
            }
            Pace::Default if self.plan.has_control_group() => {
                Some("if a pod is OOM-killed, one step resizes all remaining pods")
            }
            Pace::Default | Pace::Explicit => None,
        }
    }
}
