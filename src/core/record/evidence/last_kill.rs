//! The memory limit that a container had when it was last OOM-killed.
//!
//! Pod status has only the time of a kill. The limit follows from the first change after it: a run records the limits
//! that it has found. The timeline of a value cannot tell this, because the pods of a workload change at different times.

use std::collections::BTreeSet;

use jiff::Timestamp;

use crate::core::model::pod::PodView;
use crate::core::model::pod::resize::applied_resources;
use crate::core::model::resources::{ContainerResources, ResourceKey, Resources, Slot};
use crate::core::model::workload::WorkloadView;
use crate::core::record::journal::RunSummary;
use crate::core::record::run::cause::Cause;

const NO_LIMIT: u64 = u64::MAX;

/// A container's last termination, if that was an OOM kill.
pub(crate) struct LastKill {
    /// A kill without a time counts as one of now.
    pub at: Timestamp,
    /// It had one of them. Empty if nothing is known.
    limits: BTreeSet<u64>,
    present: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LimitAtKill {
    Bytes(u64),
    Unlimited,
    Unknown,
}

struct LimitChange {
    before: u64,
    after: u64,
}

struct KilledContainer<'a> {
    pod: &'a PodView,
    name: &'a str,
    /// Pod status has whole seconds.
    second: i64,
    present: u64,
}

impl LastKill {
    pub(crate) fn of(
        runs: &[RunSummary],
        pod: &PodView,
        name: &str,
        workload: Option<&WorkloadView>,
        now: Timestamp,
    ) -> Option<Self> {
        let view = pod.containers.get(name)?;
        let at = view.last_termination().filter(|exit| exit.is_oom_kill())?.finished_at.unwrap_or(now);
        let own = limit_of(&applied_resources(view));
        let container = KilledContainer { pod, name, second: at.as_second(), present: own };

        if let Some(raise) = workload.and_then(|workload| container.raise_without_run(workload)) {
            return Some(Self { at, limits: [raise.before].into(), present: raise.after });
        }
        let in_template = workload.and_then(|workload| container.limit_in(&workload.template));
        let limits = container.limits_in_runs(runs).unwrap_or_else(|| container.limits_without_run(runs, in_template));
        Some(Self { at, limits, present: own })
    }

    /// Whether the container has more now than it had then.
    pub(crate) fn is_cured(&self) -> bool {
        self.limits.last().is_some_and(|highest| *highest < self.present)
    }

    pub(crate) fn limit(&self) -> LimitAtKill {
        match self.limits.first().filter(|_| self.limits.len() == 1) {
            Some(&NO_LIMIT) => LimitAtKill::Unlimited,
            Some(bytes) => LimitAtKill::Bytes(*bytes),
            None => LimitAtKill::Unknown,
        }
    }

    /// The highest limit that it may have had.
    pub(crate) fn highest_limit(&self) -> Option<u64> {
        self.limits.last().copied().filter(|limit| *limit != NO_LIMIT)
    }
}

fn limit_of(values: &Resources) -> u64 {
    values.without_zero_limits().get(ResourceKey::LimitsMemory).unwrap_or(NO_LIMIT)
}

impl KilledContainer<'_> {
    fn limit_in(&self, values: &ContainerResources) -> Option<u64> {
        values.get(self.name).map(limit_of)
    }

    fn target_of(&self, run: &RunSummary) -> Option<u64> {
        self.limit_in(&run.started.target).filter(|limit| *limit != NO_LIMIT)
    }

    fn is_resized_since(&self) -> bool {
        self.pod.resized_at.map_or(self.pod.resized_by.is_some(), |at| at.as_second() >= self.second)
    }

    /// Only the time of the last resize is known, so it must be the only one.
    fn is_resized_once_by_hand(&self) -> bool {
        self.is_resized_since() && !self.pod.is_resized_by_kapr() && self.pod.generation <= 2
    }

    /// A raise of the template since the pod has ended, or of the limit of the whole pod since the kill.
    fn raise_without_run(&self, workload: &WorkloadView) -> Option<LimitChange> {
        let in_pod = self.present.min(limit_of(&self.pod.pod_level));
        let in_template = self.limit_in(&workload.template).unwrap_or(NO_LIMIT).min(limit_of(&workload.pod_level));

        let change = if self.pod.is_live() {
            let is_of_whole_pod = self.present == NO_LIMIT && self.is_resized_once_by_hand();
            is_of_whole_pod.then_some(LimitChange { before: in_template, after: in_pod })?
        } else {
            LimitChange { before: in_pod, after: in_template }
        };
        (change.before < change.after && change.after != NO_LIMIT).then_some(change)
    }

    /// `None` unless a run has changed the pod's limit since the kill, or was changing it then.
    fn limits_in_runs(&self, runs: &[RunSummary]) -> Option<BTreeSet<u64>> {
        if self.pod.resized_by.is_none() && self.pod.generation <= 1 {
            return None;
        }
        let runs = runs.iter().filter(|run| self.target_of(run).is_some()).collect::<Vec<_>>();
        let index = runs.iter().position(|run| self.is_before_last_change_of(run))?;
        let run = runs[index];
        let target = self.target_of(run)?;

        let mut before = run.values_before().filter_map(|values| self.limit_in(values)).collect::<BTreeSet<_>>();
        // The run has not resized the pods that had its limit already.
        if before.len() > 1 && index + 1 == runs.len() {
            before.remove(&target);
        }

        let is_undone = run.outcome.cause().is_some();
        let has_found_target = !run.undone_edits.is_empty() || run.started.is_outgrown_by(&self.pod.uid, self.name);
        let is_raise = before.last().is_some_and(|highest| *highest < target);
        let is_during_steps = (run.at.as_second()..completion(run).as_second()).contains(&self.second);
        if is_during_steps && is_raise && !may_have_crashed(run) && !has_found_target {
            // The kubelet may apply a resize long after the request, and a kill at the new limit would be on record.
            return Some(before);
        }
        if !self.is_resized_since() {
            return None;
        }

        if self.second < run.at.as_second() && run.undone_edits.is_empty() {
            return Some(self.with_limits_before_hand_resize(before, run, &runs[..index]));
        }
        // A cut that was rolled back during its steps has failed for such a kill.
        let has_failed_at_cut = is_undone && !is_raise && run.validated_at().is_none();
        if is_during_steps && !has_found_target && !has_failed_at_cut {
            before.insert(target);
            return Some(before);
        }
        Some([target].into())
    }

    fn is_before_last_change_of(&self, run: &RunSummary) -> bool {
        if run.outcome.cause().is_some() {
            self.second <= run.ended.as_second()
        } else {
            self.second < completion(run).as_second()
        }
    }

    /// If neither the template nor an earlier run explains what `run` has found, another client has resized the pod at an
    /// unknown time.
    fn with_limits_before_hand_resize(
        &self,
        mut found: BTreeSet<u64>,
        run: &RunSummary,
        earlier: &[&RunSummary],
    ) -> BTreeSet<u64> {
        let of_pod =
            earlier.iter().filter(|run| run.outcome.cause().is_none() && self.pod.created_at <= Some(run.ended));
        let left_by_run = of_pod.filter_map(|run| self.target_of(run)).next_back();
        let expected = left_by_run.or_else(|| self.limit_in(&run.started.template));

        // A `LimitRange` or a webhook may have given the pod a limit that the template lacks.
        found.extend(expected.filter(|limit| *limit != NO_LIMIT && !found.contains(limit) && self.pod.generation > 2));
        found
    }

    fn limits_without_run(&self, runs: &[RunSummary], in_template: Option<u64>) -> BTreeSet<u64> {
        let pod = self.pod;
        let slot = Slot { container: self.name.to_owned(), key: ResourceKey::LimitsMemory };
        let is_own_resize = pod.is_resized_by_kapr();
        let has_other_values = !pod.slots_resized_by_hand.is_empty() && !pod.slots_resized_by_hand.contains(&slot);
        // The record drops its oldest runs.
        let has_all_runs = runs.first().is_some_and(|run| run.started.run == 1 || run.at.as_second() <= self.second);
        let has_kept_limit = if is_own_resize { has_all_runs } else { has_other_values };
        if !self.is_resized_since() || has_kept_limit || pod.resize_pending.is_some() {
            return [self.present].into();
        }

        in_template.filter(|limit| self.is_resized_once_by_hand() && *limit != self.present).into_iter().collect()
    }
}

/// Whether a kill at its limit may have ended the run. A rescue goes on, and records such a kill.
fn may_have_crashed(run: &RunSummary) -> bool {
    run.started.rescue.is_none()
        && matches!(run.outcome.cause(), Some(Cause::Unhealthy { .. } | Cause::Analysis { .. }))
}

/// When all of its pods had its values, or else its end.
fn completion(run: &RunSummary) -> Timestamp {
    run.validated_at().or(run.first_ended).unwrap_or(run.ended)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::core::model::pod::{ContainerState, ContainerTermination};
    use crate::core::record::run::outcome::RunOutcome;
    use crate::core::testing::{containers, mark_resized_by_hand, pod, validated_run, workload};

    const MIB: u64 = 1 << 20;
    const FIRST_LIMIT: u64 = 128;

    /// Each change takes 100 seconds of every 1000. A run that is rolled back restores the pod 400 seconds later.
    #[derive(Clone, Copy, Debug)]
    enum Change {
        Run(u64),
        RolledBackRun(u64),
    }

    fn values(mebibytes: u64) -> String {
        format!("limits.memory={mebibytes}Mi")
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn killed_pod(mebibytes: u64, second: i64) -> PodView {
        let mut pod = pod(&[("app", &values(mebibytes))]);
        let exit = ContainerTermination {
            reason: "OOMKilled".into(),
            exit_code: 137,
            started_at: None,
            finished_at: Some(at(second)),
        };
        pod.containers.get_mut("app").unwrap().state = ContainerState::Terminated(exit);
        pod
    }

    /// Returns the kill, the limit at its time, and the present one.
    fn kill_in(changes: &[Change], second: i64) -> (LastKill, u64, u64) {
        let mut runs = Vec::new();
        let mut limits = vec![(0, FIRST_LIMIT)];
        for (start, change) in (1000..).step_by(1000).zip(changes) {
            let (Change::Run(target) | Change::RolledBackRun(target)) = *change;
            let before = limits.last().unwrap().1;
            if target == before {
                continue;
            }

            let [found, wanted] = [before, target].map(|limit| containers(&[("app", &values(limit))]));
            let mut run = RunSummary { at: at(start), ended: at(start + 100), ..validated_run(found, wanted) };
            run.started.template = containers(&[("app", &values(FIRST_LIMIT))]);
            limits.push((start + 50, target));
            if matches!(change, Change::RolledBackRun(_)) {
                run.outcome = RunOutcome::RolledBack { cause: Cause::Requested { by: "ann@desk".into() } };
                (run.first_ended, run.ended) = (Some(run.ended), at(start + 500));
                limits.push((start + 500, before));
            }
            runs.push(run);
        }

        let (resized_at, present) = *limits.last().unwrap();
        let mut pod = killed_pod(present, second);
        pod.generation = i64::try_from(limits.len()).unwrap();
        pod.resized_at = (resized_at > 0).then(|| at(resized_at));
        pod.resized_by = pod.resized_at.map(|_| crate::core::model::pod::FIELD_MANAGER.into());

        let then = limits.iter().rfind(|(since, _)| *since <= second).unwrap().1;
        let kill = LastKill::of(&runs, &pod, "app", Some(&workload(&values(FIRST_LIMIT))), at(10_000)).unwrap();
        (kill, then * MIB, present * MIB)
    }

    fn any_change() -> impl Strategy<Value = Change> {
        let limit = prop::sample::select(&[64_u64, 128, 150, 256][..]);
        prop_oneof![limit.clone().prop_map(Change::Run), limit.prop_map(Change::RolledBackRun)]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases * 16))]

        #[test]
        fn a_kill_between_changes_has_the_limit_of_its_time(
            changes in prop::collection::vec(any_change(), 0..6),
            period in 0..7_i64,
            offset in prop::sample::select(&[200_i64, 700][..]),
        ) {
            let (kill, then, present) = kill_in(&changes, period * 1000 + offset);
            prop_assert_eq!(kill.limit(), LimitAtKill::Bytes(then));
            prop_assert_eq!(kill.is_cured(), then < present);
        }

        /// A run fails or records a kill at a limit that it has raised, so this one comes before the resize.
        #[test]
        fn a_kill_during_a_run_gets_no_other_limit(
            limits in prop::collection::vec(prop::sample::select(&[64_u64, 128, 150, 256][..]), 1..6),
            period in 1..6_i64,
        ) {
            let changes = limits.into_iter().map(Change::Run).collect::<Vec<_>>();
            let (kill, then, _) = kill_in(&changes, period * 1000 + 20);
            prop_assert!([LimitAtKill::Bytes(then), LimitAtKill::Unknown].contains(&kill.limit()));
        }
    }

    #[test]
    fn a_kill_before_a_raise_is_not_held_against_a_later_trim() {
        let (kill, ..) = kill_in(&[Change::Run(256), Change::Run(150)], 200);
        assert_eq!((kill.limit(), kill.is_cured()), (LimitAtKill::Bytes(128 * MIB), true));
    }

    #[rstest::rstest]
    #[case::once(ResourceKey::LimitsMemory, 2, LimitAtKill::Bytes(128 * MIB))]
    #[case::twice(ResourceKey::LimitsMemory, 3, LimitAtKill::Unknown)]
    #[case::another_value(ResourceKey::RequestsCpu, 3, LimitAtKill::Bytes(256 * MIB))]
    fn a_resize_by_hand_may_hide_the_limit(
        #[case] key: ResourceKey,
        #[case] generation: i64,
        #[case] want: LimitAtKill,
    ) {
        let mut pod = PodView { generation, resized_at: Some(at(300)), ..killed_pod(256, 200) };
        mark_resized_by_hand(&mut pod, key);
        let kill = LastKill::of(&[], &pod, "app", Some(&workload(&values(FIRST_LIMIT))), at(400)).unwrap();
        assert_eq!(kill.limit(), want);
    }
}
