//! What a deploy does to one workload: the values that it runs with, compared with the template that the deploy gives it.
//!
//! It runs with its validated values where it has any, unless a hotfix has raised them, and otherwise with the highest on
//! a running pod. What a VPA, a `LimitRange` or an injector gives to each new pod does not count, because new pods get it
//! again.
//!
//! | the pods have | the deploy brings | finding |
//! |---|---|---|
//! | 50m, validated | 50m | none |
//! | 100m, after a rollback of 50m | 50m | `rejected` |
//! | 1Gi from kubectl, and git has 512Mi | 512Mi | `lost` |
//! | 1Gi from kubectl, after git went from 1Gi to 512Mi | 512Mi | `lost` |
//! | 1Gi, as git had | 512Mi | `decreases` |
//!
//! `adopt` compares before its command, with a render, and after it, with the live template. The gate compares too.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::Timestamp;

use crate::core::model::pod::PodView;
use crate::core::model::resources::{ContainerResources, ResourceKey, Setting, Slot};
use crate::core::model::workload::WorkloadView;
use crate::core::model::workload::managed_by::ManagedBy;
use crate::core::record::current::supplied_values;
use crate::core::record::journal::{Record, RunSummary};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::standing::{Direction, Standing};

/// The values that a workload runs with.
pub(crate) struct Running {
    values: BTreeMap<Slot, RunningValue>,
    /// See `Standing::barred`.
    rejected: Vec<Setting>,
    /// Its deploy leaves a value alone that no manifest sets. Flux removes those that kubectl has set.
    keeps_unset_values: bool,
}

#[derive(Clone, Copy)]
struct RunningValue {
    /// `None` if it is not set.
    amount: Option<u64>,
    in_template: Option<u64>,
    /// What admission gives to a new pod while the template has no amount.
    by_default: Option<u64>,
    /// What the template had before its present amount, if a revision shows that.
    earlier: Option<u64>,
    /// When the template last got its present amount, if a revision or a run shows that.
    since: Option<Timestamp>,
    /// A run of `--from git` has brought the amount, so a branch has had it.
    is_from_branch: bool,
}

/// What git knows of a workload's template.
pub(crate) struct GitPast {
    /// The values of the deployed branch.
    pub deployed: ContainerResources,
    /// The values whose present amount in the template has come from a manifest.
    pub from_manifest: BTreeSet<Slot>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lowering {
    pub slot: Slot,
    pub old: Option<u64>,
    pub new: Option<u64>,
    /// Only the pods have the old amount, so it lasts while they do.
    pub is_only_on_pods: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Findings {
    /// Values that were denied or rolled back, or that belong to an unfinished run.
    pub rejected: ContainerResources,
    /// Increases that the pods have and git never had.
    pub lost: Vec<Lowering>,
    /// The other decreases, which get no canary.
    pub decreases: Vec<Lowering>,
}

impl Findings {
    pub(crate) fn is_harmful(&self) -> bool {
        !self.rejected.is_empty() || !self.lost.is_empty()
    }

    /// Drops the findings about values that a run has validated between two readings of the record.
    pub(crate) fn excuse_runs_since(&mut self, earlier: &Record, now: &Record) {
        let Some(run) = now.run.as_ref().filter(|run| run.is_validated()) else { return };
        if earlier.run.as_ref().is_some_and(|known| known.started.run == run.started.run && known.is_validated()) {
            return;
        }

        let target = &run.started.target;
        self.rejected = self.rejected.settings().filter(|value| !target.has(value)).collect();
        for lowerings in [&mut self.lost, &mut self.decreases] {
            lowerings.retain(|one| one.new.is_none() || target.amount(&one.slot) != one.new);
        }
    }
}

impl Running {
    /// `pods` may include pods of other workloads.
    pub(crate) fn of(workload: &WorkloadView, pods: &[PodView], record: &Record, standing: &Standing) -> Self {
        let supplied = supplied_values(workload, pods, record);
        let pods = pods.iter().filter(|pod| workload.has_replica(pod)).collect::<Vec<_>>();
        let validated = standing.values();
        let runs = record.all_runs();
        let of_runs = runs.iter().map(|run| run.started.target.clone()).collect::<Vec<_>>();

        let mut values = BTreeMap::new();
        for container in workload.template.keys() {
            for key in ResourceKey::ALL {
                let slot = Slot { container: container.clone(), key };
                let in_template = workload.template.given(&slot);
                let on_pods = pods.iter().map(|pod| resized_amount(pod, &slot, &pods, &of_runs).or(in_template));
                let highest = on_pods.reduce(|one, other| if is_cut(key, one, other) { one } else { other });
                let by_hand = pods.iter().filter_map(|pod| amount_by_hand(pod, &slot, &pods));
                let hotfix = by_hand.filter(|amount| Some(*amount) != in_template).max();
                let as_validated = validated.amount(&slot).map(|amount| amount.max(hotfix.unwrap_or_default()));
                let amount = as_validated.or_else(|| highest.unwrap_or(in_template));
                let last_run = last_run_to(amount, &slot, &runs);
                let by_run = last_run_to(in_template, &slot, &runs).and_then(|run| raised_at(run, &slot));
                let value = RunningValue {
                    amount,
                    is_from_branch: last_run.is_some_and(|run| run.started.is_from_git()),
                    in_template,
                    by_default: supplied.amount(&slot),
                    earlier: earlier_amount(workload, &slot),
                    since: released_at(workload, &slot).max(by_run),
                };
                values.insert(slot, value);
            }
        }
        let keeps_unset_values = !matches!(workload.managed_by, Some(ManagedBy::Flux));
        Self { values, rejected: standing.barred(record, &workload.template), keeps_unset_values }
    }

    /// Whether a manifest that is pushed and not deployed yet could harm it.
    pub(crate) fn is_at_risk(&self) -> bool {
        let has_increase = self.values.iter().any(|(slot, value)| is_cut(slot.key, value.amount, value.in_template));
        has_increase || !self.rejected.is_empty()
    }

    /// Whether the last change of some value in its template was an increase, which git may lack.
    pub(crate) fn has_raised_template(&self) -> bool {
        self.values
            .iter()
            .any(|(slot, value)| value.earlier.is_some() && is_cut(slot.key, value.in_template, value.earlier))
    }

    /// Whether the template has got its amount after this time. If git had given the amount up by then, it is a hotfix.
    pub(crate) fn has_got_amount_after(&self, slot: &Slot, time: Timestamp) -> bool {
        self.values.get(slot).is_some_and(|value| value.since > Some(time))
    }

    /// The template that results when `manifest` is applied after the `deployed` one.
    pub(crate) fn applied(&self, manifest: &ContainerResources, deployed: &ContainerResources) -> ContainerResources {
        let mut template = manifest.clone();
        for (slot, value) in self.values.iter().filter(|(slot, _)| manifest.contains_key(&slot.container)) {
            let is_unset = manifest.given(slot).is_none() && deployed.given(slot).is_none();
            if let Some(amount) = value.in_template.filter(|_| is_unset && self.keeps_unset_values) {
                template.set(Setting { slot: slot.clone(), amount });
            }
        }
        template
    }

    /// Every value that the template lowers, whether it is rejected or not.
    pub(crate) fn cuts_by(&self, template: &ContainerResources) -> Vec<Lowering> {
        let findings = Self { values: self.values.clone(), rejected: Vec::new(), ..*self }.compare(template, None);
        [findings.lost, findings.decreases].concat()
    }

    /// Compares with a template that replaces the pods. Without `git`, an increase counts as lost if the template returns
    /// to the amount before it.
    pub(crate) fn compare(&self, template: &ContainerResources, git: Option<&GitPast>) -> Findings {
        let rejected = self.rejected.iter().filter(|value| template.gives(value)).cloned().collect();
        let mut findings = Findings { rejected, ..Findings::default() };

        for (slot, value) in self.values.iter().filter(|(slot, _)| template.contains_key(&slot.container)) {
            let new = template.given(slot);
            let old = value.amount.or(value.by_default.filter(|_| new.is_some()));
            if !is_cut(slot.key, old, new) || findings.rejected.amount(slot).is_some() {
                continue;
            }

            let is_only_on_pods = is_cut(slot.key, value.amount, value.in_template);
            let is_from_outside = match git {
                Some(git) => !git.from_manifest.contains(slot) && is_cut(slot.key, old, git.deployed.given(slot)),
                None => new.is_some() && new == value.earlier,
            };
            let is_lost = (is_only_on_pods && !value.is_from_branch) || (old == value.in_template && is_from_outside);
            let list = if is_lost { &mut findings.lost } else { &mut findings.decreases };
            list.push(Lowering { slot: slot.clone(), old, new, is_only_on_pods });
        }
        findings
    }
}

/// Whether [`Running::is_at_risk`] may hold because of a run. The record alone tells that.
pub(crate) fn may_be_at_risk(record: &Record) -> bool {
    record.active().is_some() || record.all_runs().iter().any(|run| run.outcome != RunOutcome::Persisted)
}

fn is_cut(key: ResourceKey, old: Option<u64>, new: Option<u64>) -> bool {
    Direction::of(key, old, new) == Direction::Cut
}

fn amount_on(pod: &PodView, slot: &Slot) -> Option<u64> {
    pod.containers.get(slot.container.as_str())?.desired.get(slot.key)
}

/// The pod's amount, if a run or a person has given it that in place.
fn resized_amount(pod: &PodView, slot: &Slot, all: &[&PodView], of_runs: &[ContainerResources]) -> Option<u64> {
    let amount = amount_on(pod, slot).filter(|_| pod.resized_by.is_some())?;
    let is_of_run = of_runs.iter().any(|target| target.amount(slot) == Some(amount));
    if is_of_run { Some(amount) } else { amount_by_hand(pod, slot, all) }
}

fn amount_by_hand(pod: &PodView, slot: &Slot, all: &[&PodView]) -> Option<u64> {
    let amount = amount_on(pod, slot).filter(|_| pod.is_resized_by_hand)?;
    let comes_with_new_pods =
        all.iter().any(|other| other.resized_by.is_none() && amount_on(other, slot) == Some(amount));
    (!comes_with_new_pods).then_some(amount)
}

fn earlier_amount(workload: &WorkloadView, slot: &Slot) -> Option<u64> {
    let mut amounts = workload.revisions.iter().flatten().rev().map(|revision| revision.template.given(slot));
    amounts.find(|amount| *amount != workload.template.given(slot))?
}

/// The last run to this amount, unless a later run has validated another one.
fn last_run_to<'a>(amount: Option<u64>, slot: &Slot, runs: &'a [RunSummary]) -> Option<&'a RunSummary> {
    let mut of_slot = runs.iter().filter(|run| run.started.target.amount(slot).is_some());
    let last = of_slot.rfind(|run| run.is_validated() || run.started.target.amount(slot) == amount)?;
    (last.started.target.amount(slot) == amount).then_some(last)
}

/// An adoption edits the current revision, so only its run dates the increase. Git has whole seconds.
fn raised_at(run: &RunSummary, slot: &Slot) -> Option<Timestamp> {
    let is_raise = is_cut(slot.key, run.started.target.amount(slot), run.started.template.given(slot));
    Timestamp::from_second(run.at.as_second()).ok().filter(|_| is_raise && !run.started.is_from_git())
}

/// `None` if the workload was created with its present amount.
fn released_at(workload: &WorkloadView, slot: &Slot) -> Option<Timestamp> {
    let newest_first = workload.revisions.iter().flatten().rev();
    let first = newest_first.take_while(|one| one.template.given(slot) == workload.template.given(slot)).last()?;
    first.since.filter(|_| first.number > 1)
}

impl Lowering {
    /// `limits.memory of app from 1Gi to 512Mi`, for each.
    pub(crate) fn list(all: &[Self]) -> String {
        all.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    }

    /// The amounts after it. A removed value has none.
    pub(crate) fn new_values(all: &[Self]) -> ContainerResources {
        all.iter().filter_map(|one| Some(Setting { slot: one.slot.clone(), amount: one.new? })).collect()
    }

    /// The amounts that the pods have.
    pub(crate) fn old_values(all: &[Self]) -> ContainerResources {
        all.iter().filter_map(|one| Some(Setting { slot: one.slot.clone(), amount: one.old? })).collect()
    }
}

impl fmt::Display for Lowering {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Slot { container, key } = &self.slot;
        let show = |amount: Option<u64>| amount.map_or_else(|| "none".to_owned(), |amount| key.exact(amount));
        write!(f, "{key} of {container} from {} to {}", show(self.old), show(self.new))
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::record::standing::WorkloadFacts;
    use crate::core::testing::{containers, pod, workload};

    fn running(web: &WorkloadView, pods: &[PodView]) -> Running {
        let record = Record::default();
        Running::of(web, pods, &record, WorkloadFacts::of(web, pods, &record).standing())
    }

    #[rstest]
    #[case::applied(None, 0)]
    #[case::synced_by_flux(Some(ManagedBy::Flux), 1)]
    fn only_flux_takes_away_a_value_that_no_manifest_sets(#[case] managed_by: Option<ManagedBy>, #[case] lost: usize) {
        let web = WorkloadView { managed_by, ..workload("requests.cpu=100m,requests.memory=64Mi") };
        let manifest = containers(&[("app", "requests.memory=64Mi")]);
        let git = GitPast { deployed: manifest.clone(), from_manifest: BTreeSet::new() };

        let running = running(&web, &[]);
        assert_eq!(running.compare(&running.applied(&manifest, &manifest), Some(&git)).lost.len(), lost);
    }

    /// The template has 1Gi. `git` is what the deployed branch has, and whether a manifest has had 1Gi.
    #[rstest]
    #[case::unchanged("1Gi", None, "1Gi", Some(("1Gi", true)), (0, 0))]
    #[case::raise("1Gi", None, "2Gi", Some(("1Gi", true)), (0, 0))]
    #[case::committed_decrease("1Gi", None, "512Mi", Some(("1Gi", true)), (0, 1))]
    #[case::pushed_decrease("1Gi", None, "512Mi", Some(("512Mi", true)), (0, 1))]
    #[case::hotfix_in_the_template("1Gi", None, "512Mi", Some(("512Mi", false)), (1, 0))]
    #[case::without_git("1Gi", None, "512Mi", None, (0, 1))]
    #[case::hotfix_in_place("2Gi", Some("kubectl-patch"), "1Gi", None, (1, 0))]
    #[case::from_an_injector("2Gi", None, "1Gi", None, (0, 0))]
    #[case::from_a_vpa("2Gi", Some("vpa-updater"), "1Gi", None, (0, 0))]
    fn a_lower_limit_is_lost_only_if_git_never_had_the_higher_one(
        #[case] on_pod: &str,
        #[case] resized_by: Option<&str>,
        #[case] deployed: &str,
        #[case] git: Option<(&str, bool)>,
        #[case] lost_and_decreases: (usize, usize),
    ) {
        let values = |limit: &str| format!("requests.memory=64Mi,limits.memory={limit}");
        let template = |limit: &str| containers(&[("app", &values(limit))]);
        let web = WorkloadView { pod_owners: ["owner".to_owned()].into(), ..workload(&values("1Gi")) };
        let pods = [PodView {
            owner_uid: Some("owner".into()),
            resized_by: resized_by.map(Into::into),
            is_resized_by_hand: resized_by == Some("kubectl-patch"),
            ..pod(&[("app", &values(on_pod))])
        }];
        let git = git.map(|(limit, has_had)| GitPast {
            deployed: template(limit),
            from_manifest: template(limit).settings().filter(|_| has_had).map(|value| value.slot).collect(),
        });

        let findings = running(&web, &pods).compare(&template(deployed), git.as_ref());
        assert_eq!((findings.lost.len(), findings.decreases.len()), lost_and_decreases);
    }
}
