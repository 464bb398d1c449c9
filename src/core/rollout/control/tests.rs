//! Which actions apply to a recorded run.

use std::collections::BTreeMap;

use jiff::Timestamp;
use rstest::rstest;

use super::*;
use crate::core::model::pod::PodUid;
use crate::core::model::recommendation::revision::Revision;
use crate::core::record::journal::{Append, CompactedHistory, Generations, RunStarted, SCHEMA, SelectedPod};
use crate::core::record::journal::{RunTask, UnwellPods};
use crate::core::record::run::outcome::StopReason;
use crate::core::record::run::pause::ResizeEffect;
use crate::core::record::run::policy::Policy;
use crate::core::testing::containers;

/// A run that has selected two of five pods, followed by the entries in `more`.
pub(crate) fn record(more: Vec<Entry>) -> Record {
    let started = RunStarted {
        run: 1,
        revision: Revision::try_from("a".repeat(64)).unwrap(),
        workload_uid: "w".into(),
        target: containers(&[("app", "requests.cpu=250m")]),
        policy: Policy::default(),
        eligible: 5,
        reason: None,
        origin: "--set".into(),
        supersedes: None,
        metrics: None,
        history: Vec::new(),
        reference: None,
        has_pod_level_resources: false,
        restarting: [].into(),
        crash_looping: [].into(),
        rescue: None,
        overruled: [].into(),
        not_admitted: None,
        task: RunTask::Rollout,
        limits_fit_usage: false,
        confirmed: None,
        judgement: crate::core::record::journal::Judgement::default(),
        keeps_superseded: false,
        kept: Vec::new(),
        replaced_queries: Vec::new(),
        contested_nodes: [].into(),
        resized_by_hand: ContainerResources::new(),
        unwell_pods: UnwellPods::Skipped,
        job: None,
        known_rollback: None,
        template_revisions: Vec::new(),
        not_checked: Vec::new(),
        template: [].into(),
        version: "0".into(),
    };
    let pod = |n: usize| SelectedPod {
        uid: PodUid::new(&format!("uid-{n}")),
        name: format!("web-{n}").into(),
        baseline: 0,
        restarts: BTreeMap::new(),
        is_late: false,
        was_unwell: false,
        crash_looping: [].into(),
        effect: ResizeEffect::MayHarm,
    };
    let baselines = vec![containers(&[("app", "requests.cpu=10m")])];
    let selected = Entry::PodsSelected { step: 0, wanted: 2, baselines, pods: vec![pod(0), pod(1)] };
    let entries = [vec![Entry::RunStarted(Box::new(started)), selected], more].concat();
    let append = Append { schema: SCHEMA, at: Timestamp::UNIX_EPOCH, by: "ann@desk".into(), entries };
    Record::replay(CompactedHistory::default(), [append]).unwrap()
}

#[rstest]
#[case::same_run(1, None, Ok(vec![]))]
#[case::other_run(2, None, Err(ControlError::RunChanged { confirmed: 2, current: 1, by: "ann@desk".into() }))]
#[case::other_step(1, Some(1), Err(ControlError::StepChanged { run: 1, confirmed: 1, current: 0 }))]
#[case::same_step(1, Some(0), Ok(vec![Entry::Passed { step: 0, throttling: None }]))]
fn only_the_confirmed_run_and_step_are_acted_on(
    #[case] run: u32,
    #[case] skipped_step: Option<usize>,
    #[case] want: Result<Vec<Entry>, ControlError>,
) {
    let at_target = Entry::AtTarget { has_unwell_pods: false, step: 0, pods: 2, generations: Generations::default() };
    let record = record(vec![at_target, Entry::Analyzing { step: 0 }]);
    let intent = ControlIntent {
        withdraws_nothing: false,
        new_run: None,
        unremovable: ContainerResources::new(),
        action: ControlAction::Resume,
        run,
        skipped_step,
        approved_step: None,
        has_pods_to_restore: false,
        replaced_edits: None,
    };
    assert_eq!(intent.first_entries(&record, "bob@desk"), want);
}

#[rstest]
#[case(ControlAction::RollBack, false)]
#[case(ControlAction::Abort, true)]
fn a_rollback_or_abort_of_an_active_run_is_recorded_first_and_once(
    #[case] action: ControlAction,
    #[case] is_abort: bool,
) {
    let first_entries = |record: &Record| action.select(record, false).unwrap().1.first_entries(record, "bob@desk");
    let request = vec![Entry::RollbackStarted { cause: Cause::Requested { by: "bob@desk".into() }, is_abort }];
    assert_eq!(first_entries(&record(Vec::new())), Ok(request.clone()));
    assert_eq!(first_entries(&record(request)), Ok(Vec::new()));
}

#[test]
fn an_analysis_that_has_not_started_cannot_be_skipped() {
    let error = ControlAction::Resume.select(&record(Vec::new()), true).unwrap_err();
    assert_eq!(error, ControlError::NotAnalyzing { run: 1 });
    assert!(!error.is_noop());
}

#[rstest]
#[case::same_step(Some(1), Ok(vec![Entry::Approved { step: 1, by: "bob@desk".into() }]))]
#[case::approved_by_another_user(Some(0), Err(ControlError::StepChanged { run: 1, confirmed: 0, current: 1 }))]
#[case::not_waiting_at_the_prompt(None, Ok(vec![]))]
fn resume_approves_only_the_confirmed_step(
    #[case] approved_step: Option<usize>,
    #[case] expected: Result<Vec<Entry>, ControlError>,
) {
    let record = record(vec![Entry::Stopped(StopReason::AwaitingApproval { step: 1, throttling: None })]);
    let intent = ControlIntent {
        withdraws_nothing: false,
        new_run: None,
        unremovable: ContainerResources::new(),
        action: ControlAction::Resume,
        run: 1,
        skipped_step: None,
        approved_step,
        has_pods_to_restore: false,
        replaced_edits: None,
    };
    assert_eq!(intent.first_entries(&record, "bob@desk"), expected);
}
