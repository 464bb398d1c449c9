//! What a run records so that its decreases can be judged later: the amounts that the user has confirmed, and the values
//! that its rollback has left as they are.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{Run, RunStarted, Stage};
use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, Setting, Slot};
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::lowered;
use crate::core::record::startup::StartupCheck;

/// The containers of a run's target, as they were when the user confirmed it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Confirmed {
    pub at: Timestamp,
    #[serde(default, skip_serializing_if = "ContainerResources::is_empty")]
    pub template: ContainerResources,
    /// The highest amount of each value.
    #[serde(default, skip_serializing_if = "ContainerResources::is_empty")]
    pub pods: ContainerResources,
    /// For each container whose memory limit changes, the largest heap in bytes that was known to be in effect, or zero.
    /// A container whose settings could not be read is absent.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub heaps: BTreeMap<String, u64>,
    /// The newest OOM kill in the status of the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_kill: Option<Timestamp>,
}

/// A value that a rollback has not lowered, on any pod or in the template.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeptValue {
    pub slot: Slot,
    /// The hazard and its remedy.
    pub reason: String,
}

impl Confirmed {
    /// The pod's amount, if a resize has raised it since, and `value` would lower it.
    pub(crate) fn raise_on(&self, pod: &PodView, value: &Setting) -> Option<u64> {
        let resized_at = pod.resized_at?;
        let slot = &value.slot;
        let amount = pod.containers.get(&slot.container)?.desired.get(slot.key)?;
        let in_template = self.template.given(slot);

        let is_above_all = Some(amount) > self.pods.amount(slot).max(in_template);
        // Another pod may have had even more.
        let is_raised_since =
            resized_at > self.at && pod.slots_resized_by_hand.contains(slot) && Some(amount) > in_template;
        (amount > value.amount && (is_above_all || is_raised_since)).then_some(amount)
    }
}

impl RunStarted {
    /// Whether its rollback leaves this value as it is.
    pub(crate) fn keeps(&self, slot: &Slot) -> bool {
        self.kept.iter().any(|kept| kept.slot == *slot)
    }
}

impl Run {
    /// Whether only its persistence is left. A decrease has not passed while its startup check is open, unless it was adopted
    /// before that check: the template then keeps its values, so the pods must too.
    pub(super) fn has_passed(&self) -> bool {
        let awaits_startup = self.startup.as_ref().is_some_and(|check| *check != StartupCheck::Passed);
        let lowers = || !lowered(&self.started.target, &self.distinct_baselines()).is_empty();
        let is_open = awaits_startup && lowers() && !self.has_finished_adoption();
        self.started.task.is_rollout() && self.is_validated() && !is_open
    }

    /// For a run that has passed, and is superseded.
    pub(super) const fn outcome_if_kept(&self) -> RunOutcome {
        if self.has_finished_adoption() { RunOutcome::Persisted } else { RunOutcome::ValidatedWithoutPersistence }
    }

    /// The run as a prompt shows its rollback: without the values that stay.
    pub(crate) fn keeping(mut self, kept: Vec<KeptValue>) -> Self {
        let mut target = self.started.target.settings().collect::<Vec<_>>();
        self.started.kept = kept;
        target.retain(|value| !self.started.keeps(&value.slot));
        self.started.target = target.into_iter().collect();
        self
    }

    /// Whether a user has asked for the rollback that is under way. Only such a rollback may keep a value.
    pub(crate) const fn is_undoing_on_request(&self) -> bool {
        matches!(self.stage, Stage::RollingBack { cause: Cause::Requested { .. }, is_abort: false, .. })
    }

    /// The value that someone has raised on a pod since the confirmation, if the run must therefore not select that pod.
    pub(crate) fn raised_by_hand(&self, pod: &PodView) -> Option<Setting> {
        let is_candidate = pod.resized_at.is_some() && !self.pods.contains_key(&pod.uid);
        let confirmed = self.started.confirmed.as_ref().filter(|_| is_candidate)?;
        self.started
            .target
            .settings()
            .find_map(|value| Some(Setting { amount: confirmed.raise_on(pod, &value)?, ..value }))
    }

    pub(super) fn confirm_template(&mut self, template: ContainerResources, at: Timestamp) {
        let pods = ContainerResources::highest(&self.distinct_baselines());
        let of_older_record = Confirmed { at, pods, last_kill: Some(at), ..Confirmed::default() };
        self.started.confirmed.get_or_insert(of_older_record).template = template;
    }
}
