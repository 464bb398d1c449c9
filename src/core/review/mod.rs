//! The gate: what a branch that is under review may roll out and merge.
//!
//! Start with `Review::of`, which makes one `Decision` for each object that the merge changes. `Gate` turns that, and the
//! state of the [`Checkout`], into what a command does.
//!
//! A pull request lowers a request from 100m to 50m, so the merge base has 100m and HEAD has 50m:
//!
//! | template | deployed branch | record | decision |
//! |---|---|---|---|
//! | 100m | 100m | | `NeedsCanary` |
//! | 100m | 100m | 50m stands | `Validated` |
//! | 100m | 100m | 50m was denied | `Refused`: [`Objection::Rejected`] |
//! | 300m | 100m | | `Refused`: [`Objection::Stale`], because the workload was patched |
//! | 100m | 300m | | `Refused`: [`Objection::Stale`], because a hotfix is not synced yet |
//! | 50m | 50m | | `AlreadyDeployed`, before any canary |
//! | 50m | 50m | 50m was rolled back | `Refused`: [`Objection::EmptyUndo`] |
//!
//! # Values that the branch no longer has
//!
//! A reviewer may take out one of a workload's values after its canary. The pods still have it, so the merge would
//! replace them.
//!
//! - The next `rollout --from git` puts git's value back, and `adopt` waits for that.
//! - It does not undo a raise that came from another source than a branch. The workload is then refused as
//!   `NotOnBranch`.
//! - If the branch no longer changes the workload at all, its pods keep the values until you undo the run. `rollout`
//!   and `adopt` warn about that.

pub(crate) mod choice;
mod decision;
mod dropping;
mod facts;
mod gate;
pub(crate) mod history;
pub(crate) mod merge_side;
mod own_runs;
pub(crate) mod proposal;
mod retraction;
pub(crate) mod revert;
pub(crate) mod steps;

pub(crate) use self::decision::{Decision, Untested};
pub(crate) use self::dropping::{Droppable, overtaking, untestable_cuts};
use self::facts::{BranchFacts, exclude_not_in_place, not_on_branch};
pub(crate) use self::gate::{Action, Gate, MAX_FIELDS, Passage};
pub(crate) use self::own_runs::{OwnRuns, Undo, may_await_merge};
pub(crate) use self::retraction::Retraction;
use super::model::resources::new_pods::NewPods;
use super::model::resources::{ContainerResources, Resources, Setting, Slot, contains_values};
use super::model::workload::WorkloadView;
use super::preflight::in_place::Obstacle;
use super::preflight::next_pod;
use crate::core::model::suggestion::Hint;
use crate::core::preflight::branch::checkout::Checkout;
use crate::core::preflight::branch::objection::{Objection, RejectedValues, Unvalidated};
use crate::core::preflight::branch::resource_change::ResourceChange;
use crate::core::preflight::branch::values::{BranchValues, OtherChange, defaulted};
use crate::core::record::evidence::cuts::UnmeasuredCuts;
use crate::core::record::evidence::recheck::UnhealthyPod;
use crate::core::record::standing::{WorkloadFacts, lowered};
use crate::core::status::report::RequestsChange;

/// The decision on one object, with its evidence. Commands ask the [`Gate`] what follows from it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Review {
    pub decision: Decision,
    /// All values at the merge base, and at HEAD, with those that admission supplies.
    pub before: ContainerResources,
    pub after: ContainerResources,
    /// What that means for the running containers of all replicas.
    pub requests: RequestsChange,
    /// The values that the branch changes.
    pub changes: ContainerResources,
    /// The values for the canary: those of `changes` that a resize can apply, and HEAD's where the pods have an earlier edit.
    pub target: ContainerResources,
    /// `target` is below the merge base.
    pub is_cut: bool,
    pub untested: Vec<Untested>,
    /// A sentence for each of `changes` that is below its `kapr.dev/min`.
    pub pin_violations: Vec<String>,
    /// The other fields of the pod template that the branch changes.
    pub other_changes: Vec<OtherChange>,
    /// Why the merge goes ahead without a hold, and so replaces the pods.
    pub not_held: Option<Hint>,
    /// What a hold depends on, if that cannot be checked.
    hold_doubt: Option<String>,
    /// Git has another image than the template, so the deploy command decides whether the pods are kept.
    pub has_other_image: bool,
    pub droppable: Droppable,
    /// See [`overtaking`].
    overtaking: Option<String>,
    checkout: Checkout,
    pinned: Option<String>,
    /// `None` for an object that is new or goes away.
    new_pods: Option<NewPods>,
    unvalidated: Option<Unvalidated>,
    untested_cut: Option<Untested>,
    /// The decreases that another client has already given to every pod.
    uncompared: ContainerResources,
    rejections: Vec<RejectedValues>,
    /// The merge would take away an increase that git never had.
    loses_increase: bool,
    /// Those of `changes` that stand, and that the merge brings into the template.
    to_keep: ContainerResources,
    /// Those that the template has without a canary.
    merged_early: ContainerResources,
    /// The pods that were OOM-killed at a raised limit, which may be merged all the same.
    outgrown: Vec<UnhealthyPod>,
    /// The decreases among `to_keep` that no metric has judged.
    unmeasured: UnmeasuredCuts,
}

/// What the cluster says about the values of a review.
#[derive(Default)]
pub(crate) struct Conditions {
    /// The pods that have crashed or were evicted at the values that stand.
    pub unhealthy: Vec<UnhealthyPod>,
    pub can_roll_back: bool,
    /// Admission's objection to the target.
    pub admission: Option<next_pod::AdmissionObjection>,
    pub pin_violations: Vec<String>,
    pub obstacle: Option<HoldObstacle>,
}

/// Why `adopt` cannot hold a workload.
pub(crate) enum HoldObstacle {
    /// Waiting would not keep the pods, so the merge replaces them.
    Lasting(Hint),
    /// The merge has to wait for its end.
    Passing(Hint),
    /// It depends on this, which the user cannot see.
    Unknown(String),
}

impl Review {
    fn new(decision: Decision) -> Self {
        Self {
            decision,
            before: ContainerResources::new(),
            after: ContainerResources::new(),
            requests: RequestsChange::default(),
            changes: ContainerResources::new(),
            target: ContainerResources::new(),
            is_cut: false,
            untested: Vec::new(),
            pin_violations: Vec::new(),
            other_changes: Vec::new(),
            not_held: None,
            hold_doubt: None,
            has_other_image: false,
            droppable: Droppable::default(),
            overtaking: None,
            checkout: Checkout::default(),
            pinned: None,
            new_pods: Some(NewPods::Replaced),
            unvalidated: None,
            untested_cut: None,
            uncompared: ContainerResources::new(),
            rejections: Vec::new(),
            loses_increase: false,
            to_keep: ContainerResources::new(),
            merged_early: ContainerResources::new(),
            outgrown: Vec::new(),
            unmeasured: UnmeasuredCuts::default(),
        }
    }

    pub(crate) fn removed() -> Self {
        Self::new(Decision::CannotBeTested(Untested::RemovedWorkload))
    }

    pub(crate) fn outside_selection() -> Self {
        Self::new(Decision::OutsideSelection)
    }

    /// For an object whose only changes of resources are these. `None` if there are none.
    pub(crate) fn not_resizable(changes: &[ResourceChange]) -> Option<Self> {
        Self::untested(changes, Untested::NotResizable)
    }

    /// The same, for an object that may be selected.
    pub(crate) fn unlisted(changes: &[ResourceChange]) -> Option<Self> {
        Self::untested(changes, Untested::Unlisted)
    }

    fn untested(changes: &[ResourceChange], reason: fn(ResourceChange) -> Untested) -> Option<Self> {
        let untested = changes.iter().cloned().map(reason).collect::<Vec<_>>();
        let untested_cut = changes.iter().find(|change| change.is_cut()).cloned().map(reason);
        let review = Self::new(Decision::CannotBeTested(untested.first()?.clone()));
        Some(Self { untested, untested_cut, ..review })
    }

    /// The same, with the values, for a `CronJob` or a custom resource. Without the `requests` of its pods, each block
    /// counts once.
    pub(crate) fn of_other_kind(changes: &[ResourceChange], requests: Option<RequestsChange>) -> Option<Self> {
        let mut review = Self::not_resizable(changes)?;
        for (index, ResourceChange { place, before, after }) in changes.iter().enumerate() {
            let is_unique = changes.iter().filter(|other| other.place == *place).count() == 1;
            let name = if is_unique { place.clone() } else { format!("{place} {}", index + 1) };
            review.before.insert(name.clone(), *before);
            review.after.insert(name, *after);
            review.requests = review.requests.plus(requests_change(before, after, 1));
        }
        Some(Self { requests: requests.unwrap_or(review.requests), ..review })
    }

    /// Adds to a workload's review, if it has one, that it gets a revision which may have any cut.
    pub(crate) fn with_unknown_revision(review: Option<Self>, revision: String) -> Self {
        let untested = Untested::UnknownRevision(revision);
        let mut review = review.unwrap_or_else(|| Self::new(Decision::CannotBeTested(untested.clone())));
        review.untested.push(untested.clone());
        review.untested_cut.get_or_insert(untested);
        Self { pinned: None, ..review }
    }

    /// `None` for an object that is new or goes away.
    #[must_use]
    pub(crate) fn with_new_pods(self, new_pods: Option<NewPods>) -> Self {
        Self { new_pods, ..self }
    }

    pub(crate) fn unreadable(reason: String) -> Self {
        Self::new(Decision::Refused(Objection::Unreadable(reason)))
    }

    /// For a branch that changes no value of a container. `None` if it leaves the whole template alone.
    pub(crate) fn of_other_changes(branch: &BranchValues) -> Option<Self> {
        let review = Self::not_resizable(&branch.outside_containers)
            .unwrap_or_else(|| Self::new(Decision::CannotBeTested(Untested::OtherFields)));
        let other_changes = branch.other_changes.clone();
        (!other_changes.is_empty()).then_some(Self {
            decision: branch.lost_increase().map_or_else(|| review.decision.clone(), Decision::Refused),
            loses_increase: !branch.lost.is_empty(),
            other_changes,
            checkout: branch.checkout,
            pinned: branch.pinned.clone(),
            new_pods: Some(branch.new_pods),
            ..review
        })
    }

    /// `None` if the merge does not concern the workload.
    pub(crate) fn of(written: &BranchValues, live: &WorkloadFacts<'_>) -> Option<Self> {
        let (workload, record, standing) = (live.workload, live.record, live.standing());
        let pods = &live.pods.iter().copied().cloned().collect::<Vec<_>>();
        let branch = &written.defaulted();
        let workload = &WorkloadView { template: defaulted(&workload.template), ..workload.clone() };
        let facts = BranchFacts::new(branch, workload, pods, record, standing);
        if !written.has_changes() {
            let refusal = facts.empty_undo().map(|objection| Self::new(Decision::Refused(objection)));
            return refusal.or_else(|| Self::of_other_changes(branch));
        }
        // A request that is only written out changes no pod, but it changes the template.
        let changed = &branch.changed_slots() | &written.changed_slots();
        let changes: ContainerResources =
            branch.head.settings().filter(|setting| changed.contains(&setting.slot)).collect();
        let leftovers = facts.leftovers(&changed);
        let mut target = changes.settings().chain(leftovers.iter().filter_map(|one| one.put_back.clone())).collect();
        let unproven = standing.unproven(&workload.template, &changes);
        let mut untested = facts.removals(&changed);
        untested.extend(exclude_not_in_place(&mut target, workload, pods));
        untested.extend(facts.exclude_for_new_pods(&mut target, &unproven, pods));
        untested.extend(branch.outside_containers.iter().cloned().map(Untested::NotResizable));

        let uncompared = facts.uncompared_cuts(&changes, pods);
        let rejections = facts.rejections(&unproven.settings().chain(uncompared.settings()).collect());
        let lacks_canary = |setting: &Setting| unproven.has(setting) || !changed.contains(&setting.slot);
        let unvalidated = Unvalidated::of(target.settings().filter(lacks_canary).collect(), &branch.base);
        let objections = [
            branch.replacement_upstream(&target),
            facts.empty_undo(),
            facts.staleness(&changed),
            (!rejections.is_empty()).then(|| Objection::Rejected(rejections.clone())),
            branch.invalidity(),
            not_on_branch(&leftovers),
            branch.lost_increase(),
        ];
        let is_deployed = changed.iter().all(|slot| workload.template.amount(slot) == branch.head.amount(slot));
        let kept = standing.values();
        let is_merged_early = |one: &Setting| workload.template.has(one) && !kept.has(one) && !branch.base.has(one);
        let decision = decide(objections.into_iter().flatten().next(), unvalidated.as_ref(), &untested, is_deployed);
        Some(Self {
            before: facts.before.clone(),
            after: facts.after.clone(),
            requests: facts.requests_change(),
            droppable: facts.droppable(written, pods),
            overtaking: overtaking(written),
            is_cut: !lowered(&target, [&facts.before]).is_empty(),
            untested_cut: untested.iter().find(|one| facts.is_cut(one)).cloned(),
            uncompared,
            unmeasured: facts.unmeasured_cuts(&changes),
            to_keep: changes.settings().filter(|one| kept.has(one) && !workload.template.has(one)).collect(),
            merged_early: changes.settings().filter(is_merged_early).collect(),
            other_changes: other_changes(written, &live.workload.template),
            checkout: branch.checkout,
            pinned: branch.pinned.clone(),
            new_pods: Some(if workload.replicas == 0 { NewPods::AfterScaleUp } else { branch.new_pods }),
            changes,
            target,
            untested,
            unvalidated,
            rejections,
            loses_increase: !branch.lost.is_empty(),
            ..Self::new(decision)
        })
    }

    /// Adds what could only be asked once the values were known.
    #[must_use]
    pub(crate) fn under(mut self, conditions: Conditions) -> Self {
        let Conditions { mut unhealthy, can_roll_back, admission, pin_violations, obstacle } = conditions;
        self.pin_violations = pin_violations;
        if matches!(self.decision, Decision::Refused(_)) || self.pinned.is_some() {
            return self;
        }
        // New values may be what ends the crashes, and their canary will tell.
        let is_on_pods = self.unvalidated.is_none();
        unhealthy.retain(|pod| is_on_pods && self.to_keep.contains_key(&pod.container));
        self.outgrown = unhealthy.extract_if(.., |pod| pod.needs_more_memory).collect();
        if let Some(objection) = admission {
            let is_on_pods = is_on_pods && self.values_to_admit() == self.target;
            self.decision = Decision::Refused(Objection::NotAdmitted { objection, is_on_pods });
        } else if !unhealthy.is_empty() {
            self.decision = Decision::Refused(Objection::Unhealthy { pods: unhealthy, can_roll_back });
        } else if let Some(HoldObstacle::Passing(reason)) = &obstacle {
            self.decision = Decision::Refused(Objection::NotHeldNow(reason.clone()));
        }
        match obstacle {
            Some(HoldObstacle::Lasting(reason)) => self.not_held = Some(reason),
            Some(HoldObstacle::Unknown(condition)) => self.hold_doubt = Some(condition),
            Some(HoldObstacle::Passing(_)) | None => {}
        }
        self
    }

    /// Adds what new pods get in place of the values that the branch removes.
    #[must_use]
    pub(crate) fn with_replacements(mut self, replacements: &ContainerResources) -> Self {
        let cut = lowered(replacements, [&self.before]).settings().next();
        self.untested_cut = self.untested_cut.or_else(|| Some(Untested::RemovedValue(cut?.slot)));

        let limits = replacements.settings().filter(|value| value.slot.key.is_limit());
        limits.for_each(|limit| self.after.set(limit));
        self
    }

    /// An earlier refusal stays.
    #[must_use]
    pub(crate) fn refused_for(self, objection: Option<Objection>) -> Self {
        match objection {
            Some(objection) if !matches!(self.decision, Decision::Refused(_)) => {
                Self { decision: Decision::Refused(objection), ..self }
            }
            _ => self,
        }
    }

    /// Whether `adopt` would let the merge deploy new values, and not hold the workload.
    pub(crate) fn is_deployed_unheld(&self) -> bool {
        let is_passed = Gate::Merge { require_canary: false }.action(self) == Action::Pass;
        is_passed && self.new_pods().is_some() && !self.changes.is_empty()
    }

    /// Whether the branch lowers a value of a container, or removes a request.
    pub(crate) fn has_decrease(&self) -> bool {
        self.untested_cut.is_some() || !lowered(&self.changes, [&self.before]).is_empty()
    }

    /// Whether only a hold can keep the pods through the merge, now or after the canary.
    pub(crate) fn depends_on_hold(&self) -> bool {
        self.new_pods.is_some_and(NewPods::has_pods)
            && self.pinned.is_none()
            && matches!(self.decision, Decision::NeedsCanary(_) | Decision::Validated)
    }

    /// `target`, and the values that a canary would test if there were pods or `--allow-one-way`.
    pub(crate) fn values_to_admit(&self) -> ContainerResources {
        let mut values = self.target.clone();
        for untested in &self.untested {
            if let Untested::NoPods(more) | Untested::NotInPlace { values: more, obstacle: Obstacle::AddsKey } =
                untested
            {
                more.settings().for_each(|setting| values.set(setting));
            }
        }
        values
    }

    /// What a message calls `other_changes`.
    pub(crate) fn other_change_names(&self) -> Vec<&str> {
        let names = self.other_changes.iter().map(|change| change.name.as_deref().unwrap_or(&change.field));
        let mut names = names.collect::<Vec<_>>();
        names.dedup();
        names
    }

    /// What a merge without `adopt` does to the pods. `None` if it deploys nothing to them.
    pub(crate) fn new_pods(&self) -> Option<NewPods> {
        let is_deployed_by_merge = self.pinned.is_none() && !matches!(self.checkout, Checkout::Merged { .. });
        self.new_pods.filter(|_| is_deployed_by_merge)
    }

    /// Whether only new pods get the whole change, also under `adopt`.
    pub(crate) fn needs_new_pods(&self) -> bool {
        let is_unheld =
            !self.untested.is_empty() || self.not_held.is_some() || self.decision == Decision::OutsideSelection;
        is_unheld || !self.other_changes.is_empty()
    }

    /// Whether the merge replaces pods, also under `adopt`.
    pub(crate) fn restarts(&self) -> bool {
        self.needs_new_pods() && self.new_pods().is_some_and(NewPods::replaces_pods)
    }
}

impl Unvalidated {
    fn of(values: ContainerResources, base: &ContainerResources) -> Option<Self> {
        if values.is_empty() {
            None
        } else if contains_values(base, &values) {
            Some(Self::PutBack(values))
        } else {
            Some(Self::New(values))
        }
    }
}

/// What new values of a container mean for the requests of some pods.
pub(crate) fn requests_change(before: &Resources, after: &Resources, pods: u64) -> RequestsChange {
    let [before, after] = [before, after].map(|values| {
        let requests = values.with_implied_requests().requests;
        requests.combine(requests, |amount, _| amount.saturating_mul(pods))
    });
    RequestsChange { before, after, ..RequestsChange::default() }
}

fn other_changes(written: &BranchValues, template: &ContainerResources) -> Vec<OtherChange> {
    let mut changes = written.other_changes.clone();
    let is_new_to_template = |slot: &Slot| template.amount(slot) != written.head.amount(slot);
    if !written.defaulted().has_changes() && written.changed_slots().iter().any(is_new_to_template) {
        changes.push("whether a request is written out".into());
    }
    changes
}

/// The first that applies.
fn decide(
    objection: Option<Objection>,
    unvalidated: Option<&Unvalidated>,
    untested: &[Untested],
    is_deployed: bool,
) -> Decision {
    if let Some(objection) = objection {
        Decision::Refused(objection)
    } else if let Some(unvalidated) = unvalidated {
        Decision::NeedsCanary(unvalidated.clone())
    } else if let Some(untested) = untested.first() {
        Decision::CannotBeTested(untested.clone())
    } else if is_deployed {
        Decision::AlreadyDeployed
    } else {
        Decision::Validated
    }
}

#[cfg(test)]
pub(crate) mod tests;
