//! A hazard: its value, its evidence and its remedy, and how they are worded.

use std::collections::BTreeSet;
use std::fmt;
use std::mem::{Discriminant, discriminant};

use jiff::Timestamp;

use super::{Excuse, Objection, Response, Write, WritePath};
use crate::core::base::name_list::name_list;
use crate::core::model::pod::{PodView, QosClass};
use crate::core::model::recommendation::revision::Revision;
use crate::core::model::resources::{ResourceKey, Setting, Slot, format_values};
use crate::core::model::suggestion::template_change::TemplateChange;
use crate::core::model::suggestion::{Hint, command, hint};
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::runtime::{HeapCheck, format_safe_limit};
use crate::core::record::journal::{Denial, Harm, KeptValue};

const MAX_NAMES: usize = 3;

#[derive(Clone, PartialEq, Debug)]
pub struct Hazard {
    /// The value to be written.
    pub value: Setting,
    pub evidence: Evidence,
    /// The same write raises another value.
    pub is_beside_increase: bool,
    /// Nobody has asked for the value. It returns because a run is superseded.
    pub is_taken_back: bool,
    pub excuse: Option<Excuse>,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Evidence {
    /// A heap does not fit the memory limit, barely fits it, or is unknown.
    Heap {
        check: Box<HeapCheck>,
        /// It exceeds the limit, and is known to be in effect.
        is_certain: bool,
        /// It equals the limit, does not follow it, and is known to be in effect.
        fills_limit: bool,
        /// It was smaller when a run changed the limit to or from this amount.
        has_grown: bool,
        /// A running pod gets the limit.
        is_in_place: bool,
        /// Set if the setting follows the limit, so that only new pods can have less of both.
        deploy: Option<Box<TemplateChange>>,
    },
    /// The status of these pods has an OOM kill at this memory limit, which is not below the new one.
    Killed {
        pods: Vec<Box<str>>,
        limit: u64,
        /// It came after the confirmation, and at a higher limit than the new one.
        is_new: bool,
        /// The time of the last kill, if that is within the last week.
        recent: Option<Timestamp>,
    },
    /// A run of the last week has seen an OOM kill at this memory limit, which is not below the new one.
    KilledInRun {
        run: u32,
        limit: u64,
        at: Timestamp,
    },
    /// A denied run had this value, or a higher amount that was too low already.
    Failed {
        revision: Revision,
        denial: Box<Denial>,
        /// The failure points at the value.
        is_blamed: bool,
    },
    /// The template has `amount` in place of `before`. `None` is an absent value.
    RaisedInTemplate {
        before: Option<u64>,
        amount: Option<u64>,
        is_since_confirmation: bool,
    },
    /// A resize has given these pods up to this amount.
    RaisedOnPods {
        pods: Vec<Box<str>>,
        amount: u64,
        is_since_confirmation: bool,
    },
    NotAdmitted(Objection),
    /// Any other known harm.
    Known {
        harm: Harm,
        text: String,
    },
    /// A usage that does no harm by itself: above a request, near a limit, or page cache.
    Usage(String),
    NotChecked(String),
}

/// The same for two findings of one hazard, although their figures may differ.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct HazardId {
    slot: Slot,
    kind: Discriminant<Evidence>,
    harm: Option<Discriminant<Harm>>,
}

impl Hazard {
    pub(crate) fn id(&self) -> HazardId {
        let harm = self.harm().as_ref().map(discriminant);
        HazardId { slot: self.value.slot.clone(), kind: discriminant(&self.evidence), harm }
    }

    pub(crate) const fn is_about_usage(&self) -> bool {
        matches!(
            self.evidence,
            Evidence::Usage(_) | Evidence::Known { harm: Harm::Usage { .. } | Harm::Peak { .. }, .. }
        )
    }

    /// Whether it is a denial of a higher amount than the value's.
    pub(super) fn is_below_failure(&self) -> bool {
        matches!(&self.evidence, Evidence::Failed { denial, .. } if !denial.target.has(&self.value))
    }

    /// What removes a hazard that can stop a write.
    pub(crate) fn remedy(&self, workload: &WorkloadRef) -> Option<Hint> {
        if self.is_taken_back {
            let key = self.value.slot.key;
            let resume = command("resume", workload);
            return Some(hint![
                format!("to keep the higher {key}, add it to this run, or finish its own run: "),
                resume
            ]);
        }
        if let Evidence::Failed { revision, .. } = &self.evidence {
            return Some(hint!["to try it again: ", command("allow", workload).operand(revision)]);
        }
        if let Evidence::Heap { deploy: Some(deploy), .. } = &self.evidence
            && !deploy.commands.is_empty()
        {
            let commands = Hint::join(deploy.commands.iter().cloned().map(Hint::from), ", and then ");
            return Some(hint![self.remedy_by_hand()?, ": ", commands]);
        }
        self.remedy_by_hand().map(Hint::from)
    }

    fn remedy_by_hand(&self) -> Option<String> {
        match &self.evidence {
            Evidence::Heap { deploy: Some(deploy), check, .. } => {
                let risk = if check.was_tight() { ", and leaves little headroom at any limit" } else { "" };
                Some(format!("the setting follows the limit at the next start{risk}; to lower both, {deploy}"))
            }
            Evidence::Heap { check, .. } => {
                let limit = format_safe_limit(check.heap.max.bytes()?);
                let edit = check.fitting_edit().map(|edit| format!("the largest setting that fits: {edit}"));
                let edit = edit.unwrap_or_else(|| "a lower setting".to_owned());
                Some(format!("set the limit to {limit} or more, or first deploy {edit}"))
            }
            Evidence::NotAdmitted(_) => {
                Some("choose values that admission accepts, or change its rule first".to_owned())
            }
            Evidence::RaisedInTemplate { .. } => Some(
                "end the run with `abort`, or confirm the decrease at the prompt of `resume` for this workload"
                    .to_owned(),
            ),
            Evidence::Killed { .. }
            | Evidence::KilledInRun { .. }
            | Evidence::Failed { .. }
            | Evidence::RaisedOnPods { .. }
            | Evidence::Known { .. }
            | Evidence::Usage(_)
            | Evidence::NotChecked(_) => None,
        }
    }

    /// For a message that has no hints.
    pub(crate) fn with_remedy(&self) -> String {
        self.remedy_by_hand().map_or_else(|| self.to_string(), |remedy| format!("{self}; {remedy}"))
    }

    /// For an undo that leaves the value as it is.
    fn why_kept(&self) -> String {
        let obstacle = if let Evidence::Heap { deploy: Some(deploy), .. } = &self.evidence {
            deploy.to_string()
        } else if let Evidence::Heap { check, .. } = &self.evidence {
            check.fitting_edit().map_or_else(|| "deploy a lower setting".to_owned(), |edit| format!("deploy {edit}"))
        } else {
            "change that rule".to_owned()
        };
        format!("{self}. To finish the undo, first {obstacle}")
    }

    /// The hazard, and what the path does about it.
    pub(crate) fn warning(&self, path: WritePath) -> String {
        match self.response(path) {
            Response::Warn if self.excuse == Some(Excuse::Forced) => format!("{self} (overridden by --force)"),
            Response::Warn | Response::Refuse => self.to_string(),
            Response::Stop => format!("{self}; that may be a hotfix, so only a person can confirm this run"),
            Response::LeavePod => format!("{self}; the run leaves such a pod alone"),
            Response::RollBack => format!("{self}; the run will be rolled back"),
            Response::KeepValue => format!("{} is not restored: {self}", self.value.slot.key),
        }
    }
}

/// The distinct warnings, in order.
pub(crate) fn warnings<'a>(hazards: impl IntoIterator<Item = &'a Hazard>, path: WritePath) -> Vec<String> {
    let mut warnings = Vec::new();
    for warning in hazards.into_iter().map(|hazard| hazard.warning(path)) {
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
    warnings
}

/// The values that an undo must not write. A request and its limit stay together if a resize could not separate them.
pub(crate) fn kept_values(hazards: &[Hazard], path: WritePath, write: &Write, pods: &[&PodView]) -> Vec<KeptValue> {
    let is_guaranteed = pods.iter().any(|pod| pod.qos == QosClass::Guaranteed);
    let mut kept = Vec::<KeptValue>::new();
    for hazard in hazards.iter().filter(|hazard| hazard.response(path) == Response::KeepValue) {
        let slot = &hazard.value.slot;
        let partner = Slot { container: slot.container.clone(), key: partner_of(slot.key) };
        let exceeds_limit = !slot.key.is_limit() && write.replaced.amount(slot) > write.lowered.amount(&partner);
        let keeps_partner = write.lowered.amount(&partner).is_some() && (is_guaranteed || exceeds_limit);

        for slot in [Some(slot.clone()), keeps_partner.then_some(partner)].into_iter().flatten() {
            if kept.iter().all(|known| known.slot != slot) {
                kept.push(KeptValue { slot, reason: hazard.why_kept() });
            }
        }
    }
    kept
}

/// Why a rollback has left these values, as a sentence without its period.
pub(crate) fn describe_kept<'a>(kept: impl IntoIterator<Item = &'a KeptValue>) -> Option<String> {
    let kept = kept.into_iter().collect::<Vec<_>>();
    let keys = kept.iter().map(|kept| kept.slot.key.to_string()).collect::<BTreeSet<_>>();
    let reasons = kept.iter().map(|kept| kept.reason.as_str()).collect::<BTreeSet<_>>();

    let keys = Vec::from_iter(keys).join(" and ");
    let reasons = Vec::from_iter(reasons).join("; ");
    (!kept.is_empty())
        .then(|| format!("the undo has left {keys} unchanged, because the old values are unsafe now: {reasons}"))
}

const fn partner_of(key: ResourceKey) -> ResourceKey {
    match key {
        ResourceKey::RequestsCpu => ResourceKey::LimitsCpu,
        ResourceKey::RequestsMemory => ResourceKey::LimitsMemory,
        ResourceKey::LimitsCpu => ResourceKey::RequestsCpu,
        ResourceKey::LimitsMemory => ResourceKey::RequestsMemory,
    }
}

impl fmt::Display for Hazard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Slot { container, key } = &self.value.slot;
        let new = key.display(self.value.amount);
        match &self.evidence {
            Evidence::Heap { check, .. } => {
                write!(f, "container {container}: {}", check.fit_warning().unwrap_or_default())
            }
            Evidence::Killed { pods, limit, .. } => {
                let (new, killed) = key.display_pair(self.value.amount, *limit);
                let pods = name_list(pods, MAX_NAMES);
                write!(
                    f,
                    "container {container} was OOM-killed at {key} {killed} in {pods}; {new} is likely to fail too"
                )
            }
            Evidence::KilledInRun { run, limit, .. } => {
                let (new, killed) = key.display_pair(self.value.amount, *limit);
                write!(
                    f,
                    "container {container} was OOM-killed at {key} {killed}, as run {run} shows; {new} is likely to fail too"
                )
            }
            Evidence::Failed { denial, .. } => {
                let lower =
                    if self.is_below_failure() { format!(", and {key} {new} is even lower") } else { String::new() };
                write!(f, "run {} has denied {}{lower}: {}", denial.run, format_values(&denial.target), denial.cause)
            }
            Evidence::RaisedInTemplate { before, amount, is_since_confirmation } => {
                let [before, amount] =
                    [before, amount].map(|one| one.map_or_else(|| "none".to_owned(), |one| key.display(one)));

                // Otherwise, the lower amount may be from a commit that was never deployed.
                let finding = if *is_since_confirmation {
                    format!(
                        "someone has raised {key} of container {container} in the template from {before} to {amount}"
                    )
                } else {
                    format!("the template has {key} {amount} for container {container}, where kapr expected {before}")
                };
                write!(f, "{finding}, and the new value is only {new}")
            }
            Evidence::RaisedOnPods { pods, amount, .. } => {
                let (pods, amount) = (name_list(pods, MAX_NAMES), key.display(*amount));
                write!(
                    f,
                    "another client has raised {key} of container {container} to {amount} in {pods}, above the new {new}"
                )
            }
            Evidence::NotAdmitted(Objection { values, objection }) => {
                write!(f, "with {}, {objection}", format_values(values))
            }
            Evidence::Known { text, .. } | Evidence::Usage(text) | Evidence::NotChecked(text) => f.write_str(text),
        }
    }
}
