//! `resume` as the approval gate of a fleet. A pipeline repeats it until the exit code is no longer 9 (paused), so
//! success must mean that every workload has the values, not only that no run was left to resume.

use crate::core::model::pod::PodView;
use crate::core::model::pod::resize::reports_values;
use crate::core::model::recommendation::Recommendation;
use crate::core::model::recommendation::revision::Revision;
use crate::core::record::journal::{Record, Run, Stage};
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::pause::Pause;
use crate::core::record::startup::StartupCheck;

/// Why resuming a workload's run, if it has one, cannot complete its rollout.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Incomplete {
    /// The last run, if any, is not for the file's values, and some pods lack them.
    NotStarted,
    /// The active run has values that differ from the file.
    OtherValues,
    RollingBack,
    /// The run ended before every step passed.
    NotValidated,
    /// The requested persistence or startup check did not succeed.
    NotPersisted,
    /// The run is validated, but this many pods lack its values, more than its last step leaves unchanged.
    PodsLackValues(usize),
}

/// Whether the workload's last run needs or needed approvals.
pub(crate) fn uses_approval(record: &Record) -> bool {
    record.run.as_ref().is_some_and(|run| run.started.policy.pause == Pause::Manual)
}

fn matches_file(run: &Run, file: Option<&Recommendation>) -> bool {
    file.is_none_or(|file| run.started.revision == Revision::of(file))
}

/// Why `resume` cannot complete the workload's rollout; `None` if it can, or if it is complete. `file` is the
/// workload's recommendation, if it was selected with `-f`.
pub(crate) fn incomplete(record: &Record, file: Option<&Recommendation>, pods: &[PodView]) -> Option<Incomplete> {
    let live = pods.iter().filter(|pod| pod.is_live());
    let count_without_values = |values| live.clone().filter(|pod| !reports_values(pod, values)).count();
    let Some(run) = record.run.as_ref().filter(|run| matches_file(run, file)) else {
        return match record.active() {
            Some(_) => Some(Incomplete::OtherValues),
            None => (count_without_values(file?.containers()) > 0).then_some(Incomplete::NotStarted),
        };
    };
    let Stage::Ended { outcome, .. } = &run.stage else {
        return run.is_rolling_back().then_some(Incomplete::RollingBack);
    };
    if !outcome.is_validated() {
        return Some(Incomplete::NotValidated);
    }
    let policy = &run.started.policy;
    let lacks_persistence = !policy.persist.is_none() && *outcome == RunOutcome::ValidatedWithoutPersistence;
    let lacks_startup_pass = run.startup.as_ref().is_some_and(|check| *check != StartupCheck::Passed);
    if lacks_persistence || lacks_startup_pass {
        return Some(Incomplete::NotPersisted);
    }
    // A last step below 100% leaves the remaining pods unchanged on purpose.
    let pod_count = live.clone().count();
    let covered = policy.steps.shares().last().map_or(pod_count, |share| share.of(pod_count).min(pod_count));
    let without_values = count_without_values(&run.started.target);
    (without_values > pod_count - covered).then_some(Incomplete::PodsLackValues(without_values))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use rstest::rstest;

    use super::*;
    use crate::core::record::persist::Persist;
    use crate::core::record::run::cause::Cause;
    use crate::core::rollout::control::tests::record;
    use crate::core::testing::{containers, pod, workload};

    const NEW: &str = "requests.cpu=250m";
    const OLD: &str = "requests.cpu=10m";

    fn file(values: &str) -> Recommendation {
        Recommendation::new(workload("").reference, containers(&[("app", values)])).unwrap()
    }

    /// A record with an active run for [`NEW`], after applying `change`.
    fn with_run(change: impl FnOnce(&mut Run)) -> Record {
        let mut record = record(Vec::new());
        let run = record.run.as_mut().unwrap();
        run.started.revision = Revision::of(&file(NEW));
        change(run);
        record
    }

    fn ended(outcome: RunOutcome, persist: Persist) -> Record {
        with_run(|run| {
            run.started.policy.persist = persist;
            run.stage = Stage::Ended { outcome, at: Timestamp::UNIX_EPOCH, not_restored: Vec::new() };
        })
    }

    fn validated(persist: Persist) -> Record {
        ended(RunOutcome::ValidatedWithoutPersistence, persist)
    }

    fn rolled_back() -> Record {
        ended(RunOutcome::RolledBack { cause: Cause::Requested { by: "ann@desk".into() } }, Persist::None)
    }

    #[rstest]
    #[case::unchanged(Record::default(), Some(NEW), NEW, None)]
    #[case::later_wave(Record::default(), Some(NEW), OLD, Some(Incomplete::NotStarted))]
    #[case::no_run_and_no_file(Record::default(), None, OLD, None)]
    #[case::active(with_run(|_| {}), Some(NEW), OLD, None)]
    #[case::file_has_another_key(
        with_run(|_| {}),
        Some("requests.cpu=250m,limits.cpu=1"),
        OLD,
        Some(Incomplete::OtherValues)
    )]
    #[case::validated(validated(Persist::None), Some(NEW), NEW, None)]
    #[case::pods_replaced(validated(Persist::None), Some(NEW), OLD, Some(Incomplete::PodsLackValues(1)))]
    #[case::not_adopted(validated(Persist::Adopt), Some(NEW), NEW, Some(Incomplete::NotPersisted))]
    #[case::earlier_values(validated(Persist::None), Some("requests.cpu=1"), NEW, Some(Incomplete::NotStarted))]
    #[case::rolled_back(rolled_back(), None, OLD, Some(Incomplete::NotValidated))]
    fn a_workload_is_judged_by_its_run_and_its_pods(
        #[case] record: Record,
        #[case] in_file: Option<&str>,
        #[case] on_pod: &str,
        #[case] expected: Option<Incomplete>,
    ) {
        assert_eq!(incomplete(&record, in_file.map(file).as_ref(), &[pod(&[("app", on_pod)])]), expected);
    }
}
