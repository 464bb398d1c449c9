//! What the record has about a rescue: a run that only raises values, including a memory limit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Run, RunStarted, Stage};
use crate::core::model::pod::PodUid;
use crate::core::record::journal::StepRecord;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::policy::Policy;
use crate::core::record::standing::lowered;

/// The most pods whose kills the summary of a run keeps.
const RETAINED_PODS: usize = 100;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rescue {
    /// Those whose memory limit is raised.
    pub containers: BTreeSet<String>,
    pub pace: Pace,
    /// When the preflight read the pods. The run records the kills from this time.
    pub since: Timestamp,
    /// No container had been OOM-killed, and the run raises a CPU limit too, which can make a program need more memory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_cause_kills: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub kills: BTreeMap<PodUid, Vec<OomKill>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Pace {
    /// The user has set the steps, the pause or an analysis.
    Explicit,
    /// The default steps, until the first OOM kill.
    Default,
    /// One last step, without a pause or an analysis.
    Urgent,
}

/// What a run does about running pods that are unready or crash-looping.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum UnwellPods {
    #[default]
    Skipped,
    /// The run only raises values, which may be what they need.
    Resized,
    /// It has resized them, and some have not recovered.
    NotCured,
}

impl UnwellPods {
    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    pub(crate) const fn are_skipped(&self) -> bool {
        matches!(self, Self::Skipped)
    }
}

/// The first OOM kill of a pod's container at one limit.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OomKill {
    pub uid: PodUid,
    pub pod: Box<str>,
    pub container: String,
    /// In bytes.
    pub limit: u64,
    pub is_at_new_limit: bool,
    /// The cgroup of the whole pod may still have the old limit, so the new one may be enough.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_keep_pod_limit: bool,
}

impl Policy {
    /// The settings with which the zero-based `step` takes all remaining pods.
    pub(crate) fn urgent_from(&self, step: usize) -> Self {
        Self { steps: self.steps.ending_at(step), pause: Duration::ZERO.into(), ..self.clone() }
    }
}

impl RunStarted {
    /// Whether the run is a rescue that raises this container's memory limit.
    pub(crate) fn rescues(&self, container: &str) -> bool {
        self.rescue.as_ref().is_some_and(|rescue| rescue.containers.contains(container))
    }

    pub(super) const fn note_unwell_pods(&mut self, any_remain: bool) {
        if any_remain || !self.unwell_pods.are_skipped() {
            self.unwell_pods = if any_remain { UnwellPods::NotCured } else { UnwellPods::Resized };
        }
    }

    /// Whether the run has failed because a pod's node was full, and the template lacked its values.
    pub(crate) fn lacked_room(&self, outcome: &RunOutcome) -> bool {
        let was_full = outcome.cause().is_some_and(Cause::is_insufficient_capacity);
        was_full && !self.is_from_git() && !self.template.gives_all(&self.target)
    }

    /// Whether it also lowered nothing. A template with its values then moves the pods on purpose. So does one with those
    /// of a rescue that a user gave up before it had reached a pod.
    pub(crate) fn only_lacked_room(&self, outcome: &RunOutcome, steps: &[StepRecord]) -> bool {
        let is_given_up = matches!(outcome.cause(), Some(Cause::Requested { .. }))
            && steps.iter().all(|step| step.at_target.is_none());
        let is_unapplied_rescue =
            is_given_up && self.is_urgent() && !self.is_from_git() && !self.template.gives_all(&self.target);
        (self.lacked_room(outcome) || is_unapplied_rescue) && lowered(&self.target, [&self.template]).is_empty()
    }

    pub(crate) fn is_urgent(&self) -> bool {
        self.rescue.as_ref().is_some_and(|rescue| rescue.pace == Pace::Urgent)
    }

    pub(crate) fn oom_kills(&self) -> impl Iterator<Item = &OomKill> {
        self.rescue.iter().flat_map(|rescue| rescue.kills.values().flatten())
    }

    pub(crate) fn oom_kills_of(&self, pod: &PodUid) -> &[OomKill] {
        self.rescue.as_ref().and_then(|rescue| rescue.kills.get(pod)).map_or(&[], Vec::as_slice)
    }

    /// Whether any pod was OOM-killed at the raised limit.
    pub(crate) fn is_outgrown(&self) -> bool {
        self.oom_kills().any(|kill| kill.is_at_new_limit)
    }

    /// Whether the run's own values may explain all its OOM kills.
    pub(crate) fn may_have_caused_kills(&self) -> bool {
        let may_cause_kills = self.rescue.as_ref().is_some_and(|rescue| rescue.may_cause_kills);
        may_cause_kills && self.is_outgrown() && self.oom_kills().all(|kill| kill.is_at_new_limit)
    }

    pub(crate) fn is_outgrown_by(&self, pod: &PodUid, container: &str) -> bool {
        self.oom_kills_of(pod).iter().any(|kill| kill.is_at_new_limit && kill.container == container)
    }

    /// For a summary, in which only the kills at the new limit still matter.
    pub(super) fn compacted(&self) -> Self {
        let mut started = self.clone();
        if let Some(Rescue { kills, .. }) = &mut started.rescue {
            kills.retain(|_, of_pod| of_pod.iter().any(|kill| kill.is_at_new_limit));
            *kills = std::mem::take(kills).into_iter().take(RETAINED_PODS).collect();
        }
        started
    }
}

impl Run {
    /// At the default pace, the first kill extends the current step to all pods.
    pub(super) fn add_oom_kills(&mut self, kills: Vec<OomKill>) {
        let last_step = self.last_step();
        let Some(rescue) = &mut self.started.rescue else { return };
        for kill in kills {
            rescue.kills.entry(kill.uid.clone()).or_default().push(kill);
        }

        let (Stage::Stepping { step } | Stage::Pausing { step, .. } | Stage::Analyzing { step, .. }) = self.stage
        else {
            return;
        };
        if rescue.pace != Pace::Default || step > last_step {
            return;
        }
        rescue.pace = Pace::Urgent;
        self.started.policy = self.started.policy.urgent_from(step);
        self.stage = Stage::Stepping { step };
        self.analysis = None;
        if let Some(record) = self.steps.iter_mut().find(|record| record.step == step) {
            record.at_target = None;
        }
    }
}
