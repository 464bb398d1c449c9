//! The final check of a run that resized two pods from 10m to 250m.

use rstest::rstest;

use super::*;
use crate::core::model::pod::{ContainerTermination, PodUid, ResizeCondition};
use crate::core::record::journal::{Entry, Pace, RecordedPod, Rescue};
use crate::core::record::standing::UndoPlan;
use crate::core::rollout::control::tests::record;
use crate::core::testing::{self, containers, parse_resources};

const NEW: &str = "requests.cpu=250m";
const OLD: &str = "requests.cpu=10m";

fn ended(ending: RunOutcome) -> Record {
    record(vec![Entry::Ended { ending, not_restored: Vec::new(), preempted: Vec::new() }])
}

fn undone() -> RunOutcome {
    RunOutcome::RolledBack { cause: Cause::Requested { by: "ann@desk".into() } }
}

fn workload(template: &str) -> WorkloadView {
    WorkloadView { pod_owners: ["owner".to_owned()].into(), ..testing::workload(template) }
}

/// The run selected pods 0 and 1. The others were created later.
fn pod(index: usize, values: &str) -> PodView {
    PodView {
        uid: PodUid::new(&format!("uid-{index}")),
        name: format!("web-{index}").into(),
        owner_uid: Some("owner".into()),
        node: Some("node".into()),
        created_at: Some(Timestamp::UNIX_EPOCH),
        ..testing::pod(&[("app", values)])
    }
}

fn problems(outcome: RunOutcome, template: &str, pods: &[PodView]) -> Vec<String> {
    let workload = workload(template);
    let check = FinalCheck::of(&WorkloadFacts::of(&workload, pods, &ended(outcome)), Timestamp::UNIX_EPOCH);
    check.problems().iter().map(ToString::to_string).collect()
}

#[rstest]
#[case::as_requested(RunOutcome::Persisted, NEW, [NEW, NEW, NEW], &[])]
#[case::replaced_pod(RunOutcome::ValidatedWithoutPersistence, OLD, [NEW, NEW, OLD], &["1 pod does not have the values: web-2"])]
#[case::overwritten(RunOutcome::Persisted, OLD, [NEW, NEW, NEW], &["the template now has other values"])]
#[case::restored(undone(), OLD, [OLD, OLD, OLD], &[])]
#[case::released(undone(), NEW, [OLD, OLD, NEW], &[
    "1 pod still has values of the run: web-2",
    "the template still has values of run 1, which new pods get again",
])]
fn pods_and_template_are_compared_with_the_request(
    #[case] outcome: RunOutcome,
    #[case] template: &str,
    #[case] pods: [&str; 3],
    #[case] expected: &[&str],
) {
    let pods = pods.iter().enumerate().map(|(index, values)| pod(index, values)).collect::<Vec<_>>();
    assert_eq!(problems(outcome, template, &pods), expected);
}

#[test]
fn a_spec_that_the_kubelet_does_not_report_is_not_enough() {
    let mut unapplied = pod(0, NEW);
    unapplied.containers.get_mut("app").unwrap().actual = Some(parse_resources(OLD));
    assert_eq!(problems(RunOutcome::Persisted, NEW, &[unapplied]), ["1 pod does not have the values: web-0"]);
}

#[test]
fn a_resized_pod_must_be_ready_and_a_new_one_may_be_starting() {
    let pods = [0, 2].map(|index| PodView { ready_since: None, ..pod(index, NEW) });
    assert_eq!(problems(RunOutcome::Persisted, NEW, &pods), ["1 pod is not ready with the values: web-0"]);
}

#[test]
fn terminating_pods_and_those_of_other_workloads_do_not_count() {
    let pods = [PodView { terminating: true, ..pod(2, OLD) }, PodView { owner_uid: None, ..pod(3, OLD) }];
    assert_eq!(problems(RunOutcome::Persisted, NEW, &pods), [""; 0]);
}

#[rstest::rstest]
#[case::not_withdrawn(NEW)]
#[case::withdrawal_not_acknowledged(OLD)]
fn an_abort_must_leave_no_resize_pending(#[case] spec: &str) {
    let deferred =
        ResizeCondition { reason: "Deferred".into(), message: "".into(), observed_generation: None, since: None };
    let mut pod = PodView { resize_pending: Some(deferred), ..pod(0, OLD) };
    pod.containers.get_mut("app").unwrap().desired = parse_resources(spec);
    let aborted = RunOutcome::Aborted { by: "ann@desk".into() };
    assert_eq!(problems(aborted, OLD, &[pod]), ["1 pod still has a pending resize: web-0"]);
}

#[test]
fn a_rollback_restores_only_the_changed_values_of_newer_pods() {
    let older = PodView { created_at: Some(Timestamp::MIN), ..pod(3, NEW) };
    let pods = [pod(0, NEW), pod(2, "requests.cpu=250m,limits.memory=1Gi"), older, pod(4, "requests.cpu=300m")];
    let run = ended(undone()).run.unwrap();
    let web = workload(NEW);
    let found = AffectedPods::of(&run, &web, &UndoPlan::of_rollback(&run, &[])).inheriting_pods(pods.iter());
    assert_eq!(found, [(&pods[1], containers(&[("app", "requests.cpu=10m,limits.memory=1Gi")]))]);
}

#[rstest]
#[case::written_request("requests.cpu=250m,limits.cpu=250m", false)]
#[case::implied_request("limits.cpu=250m", false)]
#[case::raised_by_the_run("requests.cpu=10m,limits.cpu=250m", true)]
fn a_newer_pod_gets_no_cut_that_the_template_never_had(#[case] template_at_start: &str, #[case] is_restored: bool) {
    let mut run = ended(undone()).run.unwrap();
    run.started.template = containers(&[("app", template_at_start)]);
    run.started.resized_by_hand = containers(&[("app", OLD)]);
    let newer = pod(2, "requests.cpu=250m,limits.cpu=250m");
    assert_eq!(
        rollback::has_pods_to_restore(
            &run,
            &WorkloadFacts::of(&workload("limits.cpu=250m"), &[newer], &Record::default())
        ),
        is_restored
    );
}

#[test]
fn a_release_after_a_rollback_may_keep_some_of_the_values() {
    let mut record = ended(undone());
    record.run.as_mut().unwrap().started.target = containers(&[("app", "requests.cpu=250m,limits.memory=1Gi")]);
    let keeps = |values: &str| {
        FinalCheck::of(&WorkloadFacts::of(&workload(values), &[pod(2, values)], &record), Timestamp::UNIX_EPOCH)
            .keeps_values()
    };
    assert!(keeps("requests.cpu=250m,limits.memory=1Gi"));
    assert!(!keeps("requests.cpu=10m,limits.memory=1Gi"));
    assert!(keeps("requests.cpu=300m,limits.memory=1Gi"), "a new amount puts nothing back");
}

#[rstest]
#[case::injected(&[("app", NEW), ("mesh", OLD)])]
#[case::removed(&[("app", NEW)])]
fn a_container_outside_the_template_does_not_hide_values_that_came_back(#[case] on_pod: &[(&str, &str)]) {
    let mut run = ended(undone()).run.unwrap();
    run.started.target = containers(&[("app", NEW), ("mesh", NEW)]);
    for recorded in run.pods.values_mut() {
        recorded.baseline = containers(&[("app", OLD), ("mesh", OLD)]).into();
    }
    let released = PodView { containers: testing::pod(on_pod).containers, ..pod(2, NEW) };
    assert!(rollback::has_pods_to_restore(&run, &WorkloadFacts::of(&workload(NEW), &[released], &Record::default())));
}

#[test]
fn pods_that_an_abort_left_unready_are_found() {
    let (aborted, pod) = (RunOutcome::Aborted { by: "ann@desk".into() }, PodView { ready_since: None, ..pod(0, NEW) });
    assert_eq!(problems(aborted, OLD, &[pod]), ["1 pod is not ready with the values: web-0"]);
}

#[rstest]
#[case::rolling_update(UpdateScope::All, true)]
#[case::paused(UpdateScope::None, false)]
#[case::at_the_partition(UpdateScope::FromOrdinal(1), true)]
#[case::below_the_partition(UpdateScope::FromOrdinal(2), false)]
fn a_rollback_is_not_complete_while_an_update_brings_the_values_back(
    #[case] update_scope: UpdateScope,
    #[case] expected: bool,
) {
    let is_paused = update_scope != UpdateScope::All;
    let workload = WorkloadView { template_hash: Some("new".into()), is_paused, update_scope, ..workload(NEW) };
    let pods = [PodView { template_hash: Some("old".into()), ..pod(1, OLD) }];
    let check = FinalCheck::of(&WorkloadFacts::of(&workload, &pods, &ended(undone())), Timestamp::UNIX_EPOCH);
    assert_eq!(check.problems().contains(&Problem::UpdateBringsValues), expected);
}

#[test]
fn newer_pods_with_the_values_do_not_outvote_the_original_baseline() {
    let mut run = ended(RunOutcome::ValidatedWithoutPersistence).run.unwrap();
    let original = run.pods.values().next().unwrap().clone();
    let late = RecordedPod { baseline: containers(&[("app", NEW)]).into(), is_late: true, ..original };
    let pods = [2, 3, 4].map(|index| pod(index, NEW));
    run.pods.extend(pods.iter().map(|pod| (pod.uid.clone(), late.clone())));
    let web = workload(NEW);
    let found = AffectedPods::of(&run, &web, &UndoPlan::of_rollback(&run, &[])).inheriting_pods(pods.iter());
    assert_eq!(
        found.into_iter().map(|(_, baseline)| baseline).collect::<Vec<_>>(),
        vec![containers(&[("app", OLD)]); 3]
    );
}

/// The template had the hash `old` before the deploy. The pod, if there is one, is not ready.
#[rstest]
#[case::nothing_deployed("old", Some("old"), false)]
#[case::being_replaced("new", Some("old"), true)]
#[case::the_replacement_fails("new", Some("new"), false)]
#[case::no_pod_yet("new", None, true)]
fn only_new_pods_can_end_a_problem_after_a_deploy(
    #[case] template: &str,
    #[case] of_pod: Option<&str>,
    #[case] want: bool,
) {
    let [before, after] =
        ["old", template].map(|hash| WorkloadView { template_hash: Some(hash.into()), replicas: 1, ..workload(NEW) });
    let pod = of_pod.map(|hash| PodView { template_hash: Some(hash.into()), ready_since: None, ..pod(0, NEW) });
    let record = ended(RunOutcome::Persisted);

    let facts = WorkloadFacts::of(&after, &pod, &record);
    let live = Live::of(&facts, Timestamp::UNIX_EPOCH);
    assert!(live.after_deploy(&after.template, false).is_some());
    assert_eq!(live.may_recover(&before, &after.template, false), want);
}

#[rstest]
#[case(&["app"], 0)]
#[case(&["app", "log"], 1)]
fn a_raise_that_is_too_small_hides_no_kill_of_another_container(#[case] killed: &[&str], #[case] objections: usize) {
    let now = Timestamp::UNIX_EPOCH;
    let mut runs = ended(RunOutcome::ValidatedWithoutPersistence).summaries(now);
    runs[0].started.template = containers(&[("app", "limits.memory=64Mi")]);
    runs[0].started.rescue = Some(Rescue {
        containers: ["app".into()].into(),
        pace: Pace::Default,
        since: now,
        may_cause_kills: false,
        kills: [].into(),
    });

    let values = [("app", "limits.memory=80Mi"), ("log", "limits.memory=32Mi")];
    let mut pod = testing::pod(&values);
    for name in killed {
        let exit =
            ContainerTermination { reason: "OOMKilled".into(), exit_code: 137, started_at: None, finished_at: None };
        pod.containers.get_mut(name).unwrap().previous_termination = Some(exit);
    }
    let unhealthy = recheck::unhealthy_pods(&runs, &containers(&values), [&pod].into_iter(), now);
    assert_eq!((unhealthy.len(), recheck::objecting(&unhealthy).len()), (1, objections));
}
