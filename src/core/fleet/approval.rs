//! `resume` as the approval gate of a fleet. A pipeline repeats it until the exit code is no longer 9, so success must
//! mean that every workload has the values, not only that no run was left to resume.

use crate::core::journal::{Record, Run, Stage};
use crate::core::model::pod::{PodPhase, PodView};
use crate::core::model::policy::Pause;
use crate::core::model::resources::{ContainerResources, contains_values};
use crate::core::rollout::types::outcome::RunOutcome;

/// Why a workload without an active run has not completed the rollout.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Incomplete {
    NotStarted,
    NotValidated { run: u32, outcome: Box<RunOutcome> },
}

/// Whether the workload's last run needs or needed approvals.
pub fn uses_approval(record: &Record) -> bool {
    record.run.as_ref().is_some_and(|run| run.started.policy.pause == Pause::Manual)
}

/// Whether a value of the run differs from the file's. Values may be missing from either, because a recommender's output
/// is fitted to the workload.
pub fn has_other_values(run: &Run, expected: &ContainerResources) -> bool {
    let pairs = run.started.target.iter().filter_map(|(name, values)| Some((values, expected.get(name)?)));
    let pairs = pairs.flat_map(|(values, expected)| {
        values.present().filter_map(move |(key, value)| expected.get(key).map(|expected| value == expected))
    });
    // A run that shares no key with the file is unrelated to it.
    pairs.min() != Some(true)
}

/// `expected` holds the file's values, if the workloads were selected with one.
pub fn incomplete(record: &Record, expected: Option<&ContainerResources>, pods: &[PodView]) -> Option<Incomplete> {
    let has_values = |values: &ContainerResources| {
        let mut running = pods.iter().filter(|pod| pod.phase == PodPhase::Running && !pod.terminating);
        running.all(|pod| contains_values(&pod.desired_of(values.keys()), values))
    };
    let run = record.run.as_ref().filter(|run| expected.is_none_or(|expected| !has_other_values(run, expected)));
    match run.map(|run| (run.started.run, &run.stage)) {
        Some((run, Stage::Ended { outcome, .. })) if !outcome.is_validated() => {
            Some(Incomplete::NotValidated { run, outcome: Box::new(outcome.clone()) })
        }
        Some(_) => None,
        None => (!expected.is_some_and(has_values)).then_some(Incomplete::NotStarted),
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::control::tests::record;
    use crate::core::testing::{containers, pod};

    #[rstest]
    #[case::same("requests.cpu=250m", false)]
    #[case::more_keys("requests.cpu=250m,requests.memory=1Gi", false)]
    #[case::changed("requests.cpu=200m", true)]
    #[case::unrelated("requests.memory=1Gi", true)]
    fn a_run_is_compared_with_the_file(#[case] values: &str, #[case] expected: bool) {
        assert_eq!(has_other_values(&record(Vec::new()).run.unwrap(), &containers(&[("app", values)])), expected);
    }

    #[rstest]
    #[case::at_the_values(Some("requests.cpu=100m"), None)]
    #[case::at_other_values(Some("requests.cpu=50m"), Some(Incomplete::NotStarted))]
    #[case::without_a_file(None, Some(Incomplete::NotStarted))]
    fn a_workload_without_a_run_is_judged_by_its_pods(
        #[case] values: Option<&str>,
        #[case] expected: Option<Incomplete>,
    ) {
        let values = values.map(|values| containers(&[("app", values)]));
        assert_eq!(incomplete(&Record::default(), values.as_ref(), &[pod(&[("app", "requests.cpu=100m")])]), expected);
    }
}
