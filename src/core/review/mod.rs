//! What a branch that is under review may do to a workload: which of its values get a canary, and whether it may be
//! merged. `rollout`, `plan` and `adopt` all ask `Review::of`.
//!
//! A pull request lowers a request from 100m to 50m, so the merge base has 100m and HEAD has 50m:
//!
//! | template | deployed branch | record | result |
//! |---|---|---|---|
//! | 100m | 100m | | 50m is rolled out, and is `unvalidated` |
//! | 100m | 100m | 50m stands | the branch may be merged |
//! | 100m | 100m | 50m was denied | [`Objection::Rejected`] |
//! | 300m | 100m | | [`Objection::Stale`]: someone has patched the workload |
//! | 100m | 300m | | [`Objection::Stale`]: a hotfix is not synced yet |
//! | 50m | 50m | | it was merged before any canary |

mod objection;

use std::collections::BTreeSet;

pub use self::objection::{Objection, Rejection, StaleValue};
use super::journal::Record;
use super::model::pod::PodView;
use super::model::resize;
use super::model::resources::{ContainerResources, Setting, Slot, format_values};
use super::model::workload::WorkloadView;
use super::preflight::in_place::InPlace;
use super::run::outcome::RunOutcome;
use super::standing::timeline::RejectionKind;
use super::standing::{Standing, lowered};

/// The requests and limits that a workload's source renders at each commit.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BranchValues {
    /// At the merge base of HEAD and the deployed branch.
    pub base: ContainerResources,
    pub head: ContainerResources,
    /// At the tip of the deployed branch.
    pub deployed: ContainerResources,
    /// After a merge, if the deployed branch is ahead. A patch of the branch can hide a newer value without a conflict.
    pub merged: Option<ContainerResources>,
    /// What the commits of `commit -f` say that they replace. After a rebase, that is older than `base`.
    pub replaced: ContainerResources,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Review {
    /// The values for the canary: those that the branch changes, and HEAD's where the pods have an earlier edit.
    pub target: ContainerResources,
    /// Those of `target` that may not be merged yet.
    pub unvalidated: ContainerResources,
    /// Those of the branch's values that have failed or were withdrawn.
    pub rejected: ContainerResources,
    /// The values that the template has without a canary.
    pub merged_early: ContainerResources,
    /// A sentence for each change that a resize cannot make.
    pub untested: Vec<String>,
    /// Why the branch may be neither rolled out nor merged.
    pub objection: Option<Objection>,
    /// No canary is possible until the workload is scaled up.
    pub is_scaled_to_zero: bool,
}

impl BranchValues {
    /// The slots that differ between the merge base and HEAD.
    fn changed_slots(&self) -> BTreeSet<Slot> {
        let slots = self.base.settings().chain(self.head.settings()).map(|setting| setting.slot);
        slots.filter(|slot| self.base.amount(slot) != self.head.amount(slot)).collect()
    }

    /// The slots that HEAD has not changed, but that a merge would: the two branches have edited different layers.
    fn shadowed_slots(&self) -> BTreeSet<Slot> {
        let Some(merged) = &self.merged else { return BTreeSet::new() };
        let slots = self.deployed.settings().chain(merged.settings()).map(|setting| setting.slot);
        let is_unchanged = |slot: &Slot| self.base.amount(slot) == self.head.amount(slot);
        slots.filter(|slot| is_unchanged(slot) && merged.amount(slot) != self.deployed.amount(slot)).collect()
    }

    fn invalidity(&self) -> Option<Objection> {
        self.merged.as_ref().unwrap_or(&self.head).iter().find_map(|(container, resources)| {
            let (request, limit) = resources.request_above_limit()?;
            Some(Objection::RequestAboveLimit { container: container.clone(), request, limit })
        })
    }

    /// Whether a merge changes a request or limit.
    pub(crate) fn has_changes(&self) -> bool {
        !self.changed_slots().is_empty() || !self.shadowed_slots().is_empty()
    }
}

impl Review {
    /// `pods` may include pods of other workloads.
    pub(crate) fn of(branch: &BranchValues, workload: &WorkloadView, pods: &[PodView], record: &Record) -> Self {
        if !branch.has_changes() {
            return Self::default();
        }
        let standing = Standing::of(record, Some(workload), pods.iter());
        let facts = Facts { branch, workload, record, standing: &standing };
        let changed = branch.changed_slots();
        let changes: ContainerResources =
            branch.head.settings().filter(|setting| changed.contains(&setting.slot)).collect();
        let leftovers = facts.leftovers(&changed);
        let put_back = leftovers.iter().filter_map(|leftover| leftover.put_back.clone());
        let mut target = changes.settings().chain(put_back).collect();
        let mut untested = facts.removals(&changed);
        untested.extend(exclude_not_in_place(&mut target, workload, pods));

        let unproven = standing.unproven(&workload.template, &changes);
        let rejection = facts.rejection(&unproven);
        let rejected = rejection.as_ref().map(Objection::values).unwrap_or_default();
        let kept = standing.values();
        let is_put_back = |setting: &Setting| !changed.contains(&setting.slot);
        let is_merged_early = |setting: &Setting| workload.template.has(setting) && !kept.has(setting);
        Self {
            unvalidated: target.settings().filter(|setting| unproven.has(setting) || is_put_back(setting)).collect(),
            merged_early: changes.settings().filter(is_merged_early).collect(),
            objection: [facts.staleness(&changed), rejection, branch.invalidity(), not_on_branch(&leftovers)]
                .into_iter()
                .flatten()
                .next(),
            target,
            rejected,
            untested,
            is_scaled_to_zero: workload.replicas == 0,
        }
    }
}

struct Facts<'a> {
    branch: &'a BranchValues,
    workload: &'a WorkloadView,
    record: &'a Record,
    standing: &'a Standing,
}

/// A validated value that neither the template nor the branch has. The merge would replace the pods that have it.
struct Leftover {
    run: u32,
    setting: Setting,
    /// HEAD's value, if the canary may put it back.
    put_back: Option<Setting>,
}

impl Facts<'_> {
    fn staleness(&self, changed: &BTreeSet<Slot>) -> Option<Objection> {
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

    fn is_stale(&self, slot: &Slot) -> bool {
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
    fn rejection(&self, unproven: &ContainerResources) -> Option<Objection> {
        let cuts = lowered(&self.branch.head, [&self.branch.base]);
        let mut rejections = Vec::new();
        for rejection in self.standing.timelines.rejections() {
            let is_repeated = rejection.is_repeated_by(&self.branch.head, &self.workload.template);
            let is_rejected = |setting: &Setting| rejection.values.has(setting) && (is_repeated || cuts.has(setting));
            let values: ContainerResources = unproven.settings().filter(is_rejected).collect();
            if !values.is_empty() && rejection.kind != RejectionKind::Inconclusive {
                let revision = rejection.run.revision.full().to_owned();
                rejections.push(Rejection { revision, reason: rejection.to_string(), values });
            }
        }
        (!rejections.is_empty()).then_some(Objection::Rejected(rejections))
    }

    fn leftovers(&self, changed: &BTreeSet<Slot>) -> Vec<Leftover> {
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

    fn removals(&self, changed: &BTreeSet<Slot>) -> Vec<String> {
        let removed = changed.iter().filter(|slot| self.branch.head.amount(slot).is_none());
        removed.map(|slot| format!("{}: a resize cannot remove {}", slot.container, slot.key)).collect()
    }
}

fn not_on_branch(leftovers: &[Leftover]) -> Option<Objection> {
    let kept = leftovers.iter().filter(|leftover| leftover.put_back.is_none());
    let run = kept.clone().map(|leftover| leftover.run).max()?;
    Some(Objection::NotOnBranch { run, values: kept.map(|leftover| leftover.setting.clone()).collect() })
}

/// Takes the values that a resize cannot apply out of `target`, and returns a sentence for each reason.
fn exclude_not_in_place(target: &mut ContainerResources, workload: &WorkloadView, pods: &[PodView]) -> Vec<String> {
    let mut sentences = Vec::new();
    let is_running = |setting: &Setting| workload.template.contains_key(&setting.slot.container);
    let others: ContainerResources = target.settings().filter(|setting| !is_running(setting)).collect();
    if !others.is_empty() {
        sentences.push(format!("{}: a new container or an init container is not resized", format_values(&others)));
        *target = target.settings().filter(is_running).collect();
    }
    let is_current = |pod: &&PodView| workload.owns(pod) && resize::gone_reason(pod).is_none();
    let pods = pods.iter().filter(is_current).cloned().collect::<Vec<_>>();
    // An added request or limit can be tested. The run's preflight asks for `--allow-one-way`.
    let in_place = InPlace { pods: &pods, pod_level: &workload.pod_level, allow_one_way: true };
    let excluded = in_place.exclude(target);
    sentences.extend(excluded.iter().map(|(obstacle, values)| format!("{}: {obstacle}", format_values(values))));
    sentences
}

#[cfg(test)]
pub(crate) mod tests;
