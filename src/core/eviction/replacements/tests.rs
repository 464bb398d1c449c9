//! Tests of the warnings and refusals about replacement pods that lack a run's values.

use std::time::Duration;

use jiff::Timestamp;
use rstest::rstest;

use super::*;
use crate::core::model::recommendation::revision::Revision;
use crate::core::record::journal::{Append, CompactedHistory, Entry, SCHEMA};
use crate::core::record::persist::Persist;
use crate::core::record::run::cause::Cause;
use crate::core::record::run::outcome::RunOutcome;
use crate::core::record::run::policy::Policy;
use crate::core::testing::{containers, pod, run_started, workload};

const fn ended(ending: RunOutcome) -> Entry {
    Entry::Ended { ending, not_restored: Vec::new(), preempted: Vec::new() }
}

fn started(run: u32, values: &str, persist: Persist) -> Entry {
    Entry::RunStarted(Box::new(RunStarted {
        run,
        revision: Revision::try_from(run.to_string().repeat(64)).unwrap(),
        target: containers(&[("app", values)]),
        policy: Policy { persist, ..Policy::default() },
        ..run_started()
    }))
}

fn record(entries: Vec<Entry>) -> Record {
    let append = Append { schema: SCHEMA, at: Timestamp::UNIX_EPOCH, by: "ana@laptop".into(), entries };
    Record::replay(CompactedHistory::default(), [append]).unwrap()
}

fn live_holder() -> LeaseHolder {
    LeaseHolder::Held { identity: "ana@laptop:17:ab".into(), since: None, renewed: None, expired_age: None }
}

fn expired_holder() -> LeaseHolder {
    let expired_age = Some(Duration::from_secs(99));
    LeaseHolder::Held { identity: "ana@laptop:17:ab".into(), since: None, renewed: None, expired_age }
}

const VALIDATED: RunOutcome = RunOutcome::ValidatedWithoutPersistence;

fn rolled_back() -> RunOutcome {
    RunOutcome::RolledBack { cause: Cause::WorkloadGone { message: String::new() } }
}

#[rstest]
#[case::no_run(vec![], None)]
#[case::validated(vec![started(1, "requests.cpu=1", Persist::None), ended(VALIDATED)], Some(1))]
#[case::active(
    vec![started(1, "requests.cpu=1", Persist::None), ended(VALIDATED), started(2, "requests.cpu=2", Persist::None)],
    Some(2)
)]
#[case::rolled_back(vec![started(1, "requests.cpu=1", Persist::None), ended(rolled_back())], None)]
#[case::earlier_validated_run(
    vec![
        started(1, "requests.cpu=1", Persist::None),
        ended(VALIDATED),
        started(2, "requests.cpu=2", Persist::None),
        ended(rolled_back()),
    ],
    Some(1)
)]
fn selects_the_run_whose_values_apply(#[case] entries: Vec<Entry>, #[case] expected: Option<u32>) {
    assert_eq!(effective_run(&record(entries)).map(|run| run.run), expected);
}

#[rstest]
#[case::lost(
    "requests.memory=32Mi",
    Persist::None,
    true,
    LeaseHolder::Vacant,
    "The template of deployment/api has app: requests.memory 32Mi, no \
    limits.cpu: replacement pods lose the validated values of run 1. `kubectl kapr adopt deployment/api -n shop` keeps them."
)]
#[case::in_the_template("requests.memory=64Mi,limits.cpu=1", Persist::None, true, LeaseHolder::Vacant, "")]
#[case::set_by_a_policy("requests.memory=32Mi", Persist::Pods, true, LeaseHolder::Vacant, "")]
#[case::interrupted(
    "requests.memory=32Mi,limits.cpu=1",
    Persist::None,
    false,
    expired_holder(),
    "The template of deployment/api \
    has app: requests.memory 32Mi: replacement pods lose the values of run 1, which was interrupted; `kubectl kapr resume \
    deployment/api -n shop` reapplies them."
)]
#[case::active(
    "requests.memory=32Mi,limits.cpu=1",
    Persist::None,
    false,
    live_holder(),
    "Run 1 by ana@laptop is active on \
    deployment/api and must wait for the replacement pods. The template of deployment/api has app: requests.memory 32Mi: replacement pods get the \
    values only when the run resizes them."
)]
fn warns_if_replacement_pods_lack_the_values(
    #[case] template: &str,
    #[case] persist: Persist,
    #[case] has_ended: bool,
    #[case] lease_holder: LeaseHolder,
    #[case] expected: &str,
) {
    let mut entries = vec![started(1, "requests.memory=64Mi,limits.cpu=1", persist)];
    if has_ended {
        let awaits_persistence = persist == Persist::Pods;
        entries.push(ended(if awaits_persistence { RunOutcome::ValidatedAwaitingPersistence } else { VALIDATED }));
    }
    let pods = [pod(&[("app", "requests.memory=64Mi,limits.cpu=1")])];
    assert_eq!(
        Hint::join(warnings(&workload(template), &record(entries), &lease_holder, &pods), " ").to_data(),
        expected
    );
}

#[test]
fn pods_without_the_values_of_the_run_lose_nothing() {
    let record = record(vec![started(1, "requests.memory=80Mi", Persist::None), ended(VALIDATED)]);
    let [newer, validated] = ["requests.memory=96Mi", "requests.memory=80Mi"].map(|values| pod(&[("app", values)]));
    let warning_count =
        |pods: &[PodView]| warnings(&workload("requests.memory=96Mi"), &record, &LeaseHolder::Vacant, pods).len();
    assert_eq!(
        [warning_count(&[]), warning_count(std::slice::from_ref(&newer)), warning_count(&[newer, validated])],
        [0, 0, 1]
    );
}

#[test]
fn off_target_requires_an_active_or_validated_run() {
    let record = record(vec![started(1, "requests.cpu=1", Persist::None), ended(rolled_back())]);
    assert_eq!(off_target_run(&record).map(|run| run.run), Err(OffTargetError::NoRun));
}

#[rstest]
#[case::active(None, "status")]
#[case::validated(Some(VALIDATED), "adopt")]
fn off_target_requires_the_values_in_the_template(
    #[case] ending: Option<RunOutcome>,
    #[case] next_subcommand: &'static str,
) {
    let record =
        record([started(1, "requests.memory=64Mi", Persist::None)].into_iter().chain(ending.map(ended)).collect());
    let target = &off_target_run(&record).unwrap().target;
    assert_eq!(require_on_target(&workload("requests.memory=64Mi"), &record, target), Ok(()));
    assert_eq!(
        require_on_target(&workload("requests.memory=32Mi"), &record, target),
        Err(OffTargetError::TemplateLacksValues {
            differences: "app: requests.memory 32Mi".to_owned(),
            next_subcommand
        })
    );
}

#[test]
fn off_target_refuses_a_paused_workload_unless_a_policy_sets_the_values() {
    let paused = WorkloadView { is_paused: true, ..workload("requests.cpu=1") };
    let check = |persist, ending| {
        let record = record(vec![started(1, "requests.cpu=1", persist), ended(ending)]);
        require_on_target(&paused, &record, &paused.template)
    };
    assert!(matches!(check(Persist::None, VALIDATED), Err(OffTargetError::StaleTemplate(_))));
    assert_eq!(check(Persist::Pods, RunOutcome::ValidatedAwaitingPersistence), Ok(()));
}
