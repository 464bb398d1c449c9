//! Compares a branch with its workload and its record.

use std::collections::BTreeSet;

use super::Untested;
use crate::core::model::pod::PodView;
use crate::core::model::resources::new_pods::added_requests;
use crate::core::model::resources::{Amounts, ContainerResources, Setting, Slot, restrict_to_keys};
use crate::core::model::workload::WorkloadView;
use crate::core::preflight::branch::checkout::Checkout;
use crate::core::preflight::branch::objection::{Objection, RejectedValues, StaleValue};
use crate::core::preflight::branch::values::BranchValues;
use crate::core::preflight::in_place::{InPlace, Obstacle};
use crate::core::record::current::supplied_values;
use crate::core::record::evidence::cuts::UnmeasuredCuts;
use crate::core::record::journal::Record;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::timeline::RejectionKind;
use crate::core::record::standing::{Direction, Standing, is_on_pod, lowered};
use crate::core::status::report::RequestsChange;

/// The values of the branch and of the template are defaulted.
pub(super) struct BranchFacts<'a> {
    pub branch: &'a BranchValues,
    /// The values of the merge base and of HEAD, with those that admission supplies.
    pub before: ContainerResources,
    pub after: ContainerResources,
    pub workload: &'a WorkloadView,
    pub record: &'a Record,
    pub standing: &'a Standing,
}

/// A validated value that neither the template nor the branch has. The merge would replace the pods that have it.
pub(super) struct Leftover {
    run: u32,
    setting: Setting,
    /// HEAD's value, if the canary may put it back.
    pub put_back: Option<Setting>,
}

impl<'a> BranchFacts<'a> {
    pub(super) fn new(
        branch: &'a BranchValues,
        workload: &'a WorkloadView,
        pods: &[PodView],
        record: &'a Record,
        standing: &'a Standing,
    ) -> Self {
        let supplied = supplied_values(workload, pods, record);
        let [before, after] = [&branch.base, &branch.head].map(|values| {
            let of_container = |name| supplied.get(name).copied().unwrap_or_default();
            values.iter().map(|(name, own)| (name.clone(), of_container(name).overlaid(own))).collect()
        });
        Self { branch, before, after, workload, record, standing }
    }

    pub(super) fn staleness(&self, changed: &BTreeSet<Slot>) -> Option<Objection> {
        let stale_value = |slot: &Slot| StaleValue {
            slot: slot.clone(),
            base: self.branch.replaced.amount(slot).or(self.branch.base.amount(slot)),
            head: self.branch.head.amount(slot),
            merged: self.branch.merged.as_ref().and_then(|merged| merged.amount(slot)),
            deployed: self.branch.deployed.amount(slot),
            template: self.workload.template.amount(slot),
        };
        let mut values = changed.iter().filter(|slot| self.is_stale(slot)).map(stale_value).collect::<Vec<_>>();
        values.extend(self.branch.shadowed_slots().iter().map(stale_value));
        (!values.is_empty()).then_some(Objection::Stale(values))
    }

    pub(super) fn is_stale(&self, slot: &Slot) -> bool {
        let base = self.branch.base.amount(slot);
        let known = [base, self.branch.head.amount(slot)];
        let in_template = self.workload.template.amount(slot);
        // The view of a template has no ordinary init containers.
        let is_visible = self.workload.template.contains_key(&slot.container);
        let has_third_value = is_visible && !known.contains(&in_template) && in_template != self.last_persisted(slot);
        let is_rebased = self.branch.replaced.amount(slot).is_some_and(|replaced| Some(replaced) != base);
        has_third_value || !known.contains(&self.branch.deployed.amount(slot)) || is_rebased
    }

    /// The amount that kapr has last written to the template.
    fn last_persisted(&self, slot: &Slot) -> Option<u64> {
        let runs = self.record.all_runs();
        let mut persisted = runs.iter().rev().filter(|run| run.outcome == RunOutcome::Persisted);
        persisted.find_map(|run| run.started.target.amount(slot))
    }

    /// A failed or withdrawn run rejects all of its values together, and each of its cuts alone. A raise that has
    /// failed beside a cut may be needed, and may pass without it.
    pub(super) fn rejections(&self, unproven: &ContainerResources) -> Vec<RejectedValues> {
        let cuts = lowered(&self.branch.head, [&self.before]);
        let mut rejections = Vec::new();
        for rejection in self.standing.timelines.rejections() {
            let is_repeated = rejection.is_repeated_by(&self.branch.head, &self.workload.template);
            let is_rejected = |setting: &Setting| rejection.values.has(setting) && (is_repeated || cuts.has(setting));
            let values: ContainerResources = unproven.settings().filter(is_rejected).collect();
            if !values.is_empty() && rejection.kind != RejectionKind::Inconclusive {
                let revision = rejection.run.revision.full().to_owned();
                let is_merged = !self.branch.has_own_commits && self.branch.deployed.gives_all(&values);
                rejections.push(RejectedValues { revision, reason: rejection.to_string(), values, is_merged });
            }
        }
        rejections
    }

    /// A canary has no pod with the old amounts of these.
    pub(super) fn uncompared_cuts(&self, changes: &ContainerResources, pods: &[PodView]) -> ContainerResources {
        let cuts = lowered(&self.standing.untested_by_hand(), [&self.workload.template]);
        let replicas = pods.iter().filter(|pod| self.workload.has_replica(pod));
        let uncompared = cuts
            .settings()
            .filter(|cut| self.standing.uncompared.has(cut) || replicas.clone().all(|pod| is_on_pod(pod, cut)));
        uncompared.filter(|cut| changes.has(cut)).collect()
    }

    pub(super) fn unmeasured_cuts(&self, changes: &ContainerResources) -> UnmeasuredCuts {
        let validated = self.standing.validated.values().flat_map(ContainerResources::settings);
        UnmeasuredCuts::of(
            &validated.filter(|value| changes.has(value)).collect(),
            &self.workload.template,
            &self.record.all_runs(),
        )
    }

    pub(super) fn leftovers(&self, changed: &BTreeSet<Slot>) -> Vec<Leftover> {
        let missing = self.standing.missing_from(&self.workload.template);
        let after_merge = self.branch.merged.as_ref().unwrap_or(&self.branch.deployed);
        let is_left =
            |setting: &Setting| missing.has(setting) && !changed.contains(&setting.slot) && !after_merge.has(setting);
        let mut leftovers = Vec::new();
        for (run, values) in &self.standing.validated {
            let is_earlier_edit = self.record.summary_of(*run).is_some_and(|run| run.started.is_from_git());
            for setting in values.settings().filter(is_left) {
                // A raise from elsewhere may be what keeps the pods alive.
                let may_replace = |amount: &u64| is_earlier_edit || *amount > setting.amount;
                let in_git = self.branch.head.amount(&setting.slot).filter(may_replace);
                let put_back = in_git.map(|amount| Setting { slot: setting.slot.clone(), amount });
                leftovers.push(Leftover { run: *run, setting, put_back });
            }
        }
        leftovers
    }

    pub(super) fn requests_change(&self) -> RequestsChange {
        let (base, head) = (&self.before, &self.after);
        let pods = usize::try_from(self.workload.replicas).unwrap_or_default();
        let new_pods = self.branch.new_replicas.map_or(pods, |new| u16::try_from(new).unwrap_or(u16::MAX).into());
        let is_init_container = |name: &String| base.contains_key(name) && !self.workload.template.contains_key(name);
        let [before, after] = [(base, pods), (head, new_pods)].map(|(values, pods)| {
            let running = values.iter().filter(|(name, _)| !is_init_container(name));
            let of_all_pods = running.flat_map(|(_, container)| std::iter::repeat_n(container.requests, pods));
            of_all_pods.fold(Amounts::default(), |sum, requests| sum.combine(requests, u64::saturating_add))
        });
        RequestsChange { pods, added_pods: 0, before, after }
    }

    pub(super) fn removals(&self, changed: &BTreeSet<Slot>) -> Vec<Untested> {
        changed
            .iter()
            .filter(|slot| self.branch.head.amount(slot).is_none())
            .cloned()
            .map(Untested::RemovedValue)
            .collect()
    }

    /// Takes the `unproven` values that only new pods can get out of `target`.
    pub(super) fn exclude_for_new_pods(
        &self,
        target: &mut ContainerResources,
        unproven: &ContainerResources,
        pods: &[PodView],
    ) -> Option<Untested> {
        let open: ContainerResources = target.settings().filter(|setting| unproven.has(setting)).collect();
        let has_no_pods = self.workload.replicas == 0;
        let values = if has_no_pods {
            open
        } else if self.branch.may_add_requests {
            return None;
        } else {
            added_requests(&open, &current_pods(self.workload, pods))
        };
        if values.is_empty() {
            return None;
        }

        *target = target.settings().filter(|setting| !values.has(setting)).collect();
        Some(if has_no_pods {
            Untested::NoPods(values)
        } else {
            Untested::NotInPlace { values, obstacle: Obstacle::AddsKey }
        })
    }

    /// A removed request is one, and so is an added limit. A container that comes or goes is none.
    pub(super) fn is_cut(&self, untested: &Untested) -> bool {
        match untested {
            Untested::RemovedValue(slot) => {
                self.branch.head.contains_key(&slot.container)
                    && Direction::of(slot.key, self.branch.base.amount(slot), None) == Direction::Cut
            }
            Untested::NotRunning(values) | Untested::NoPods(values) | Untested::NotInPlace { values, .. } => {
                !lowered(values, [&self.before]).is_empty()
            }
            Untested::NotResizable(change) | Untested::Unlisted(change) => change.is_cut(),
            Untested::UnknownRevision(_) => true,
            Untested::OtherFields | Untested::RemovedWorkload => false,
        }
    }

    /// Objects if the deployed branch has rolled-back values, and this branch cannot be what takes them out: it merges
    /// nothing, or is the one that has brought them.
    pub(super) fn empty_undo(&self) -> Option<Objection> {
        let BranchValues { base, head, deployed, checkout, .. } = self.branch;
        let rejected = match &self.standing.restored {
            Some(restored) => restrict_to_keys(&self.workload.template, &restored.values),
            None => self.rolled_back_only_in_git()?,
        };
        let merges_nothing = matches!(checkout, Checkout::Merged { .. });
        let stays = |one: &Setting| deployed.has(one) && (merges_nothing || (head.has(one) && !base.has(one)));
        // The clone has not fetched their merge, and the branch has brought them and taken them out again.
        let cancels_out = |one: &Setting| merges_nothing && self.branch.has_own_commits && !base.has(one);
        let values: ContainerResources = rejected.settings().filter(|one| stays(one) || cancels_out(one)).collect();
        if values.is_empty() || checkout.is_deployed_branch() {
            return None;
        }
        let needs_new_branch = values.settings().any(|one| !base.has(&one));
        Some(Objection::EmptyUndo {
            deployed_branch: self.branch.deployed_branch.clone(),
            values,
            needs_new_branch,
            run: self.record.run.as_ref()?.started.run,
        })
    }

    /// The branch's rolled-back values that the deployed branch has. Without a GitOps owner, the rollback has taken them out
    /// of the template.
    fn rolled_back_only_in_git(&self) -> Option<ContainerResources> {
        let BranchValues { base, head, deployed, .. } = self.branch;
        let restored = self.standing.restored_in(deployed, None)?;
        if self.record.compacted.allowed_runs.contains(&restored.run) {
            return None;
        }
        let rejected = restrict_to_keys(deployed, &restored.values);
        Some(rejected.settings().filter(|one| head.has(one) && !base.has(one)).collect())
    }
}

pub(super) fn not_on_branch(leftovers: &[Leftover]) -> Option<Objection> {
    let kept = leftovers.iter().filter(|leftover| leftover.put_back.is_none());
    let run = kept.clone().map(|leftover| leftover.run).max()?;
    Some(Objection::NotOnBranch { run, values: kept.map(|leftover| leftover.setting.clone()).collect() })
}

/// Takes the values that a resize cannot apply out of `target`, and returns them by reason.
pub(super) fn exclude_not_in_place(
    target: &mut ContainerResources,
    workload: &WorkloadView,
    pods: &[PodView],
) -> Vec<Untested> {
    let mut untested = Vec::new();
    let is_running = |setting: &Setting| workload.template.contains_key(&setting.slot.container);
    let others: ContainerResources = target.settings().filter(|setting| !is_running(setting)).collect();
    if !others.is_empty() {
        untested.push(Untested::NotRunning(others));
        *target = target.settings().filter(is_running).collect();
    }
    let pods = current_pods(workload, pods);
    // An added limit can be tested. The run's preflight asks for `--allow-one-way`.
    let in_place = InPlace { pods: &pods, pod_level: &workload.pod_level, allow_one_way: true };
    let excluded = in_place.exclude(target);
    untested.extend(excluded.into_iter().map(|(obstacle, values)| Untested::NotInPlace { values, obstacle }));
    untested
}

fn current_pods(workload: &WorkloadView, pods: &[PodView]) -> Vec<PodView> {
    let is_current = |pod: &&PodView| workload.has_replica(pod);
    pods.iter().filter(is_current).cloned().collect()
}
