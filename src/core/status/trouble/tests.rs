//! Tests of the findings.

use proptest::prelude::*;
use rstest::rstest;

use super::*;
use crate::core::model::pod::{ContainerState, ContainerTermination, PodPhase};
use crate::core::model::workload::WorkloadKind;
use crate::core::model::workload::progress::JobState;
use crate::core::status::reports::{Warning, Warnings};
use crate::core::testing;

const NOW: Timestamp = Timestamp::constant(10_000_000, 0);

fn ago(minutes: i64) -> Option<Timestamp> {
    Timestamp::from_second(NOW.as_second() - minutes * 60).ok()
}

fn pod(age: i64, is_ready: bool) -> PodView {
    let pod = testing::pod(&[("app", "requests.cpu=10m")]);
    PodView { created_at: ago(age), ready_since: pod.ready_since.filter(|_| is_ready), ..pod }
}

fn kinds(workload: &WorkloadView, pods: &[PodView]) -> Vec<TroubleKind> {
    let pods = &pods.iter().collect::<Vec<_>>();
    let subject = Subject { workload: Some(workload), pods, reports: &Reports::default(), now: NOW };
    subject.troubles(&Record::default(), &[]).into_iter().map(|trouble| trouble.kind).collect()
}

/// A pod that is not ready, in each state that it can have.
fn any_unready_pod(min_age: i64) -> impl Strategy<Value = PodView> {
    let waiting = ["ContainerCreating", "PodInitializing", "CrashLoopBackOff"];
    let mut states = Vec::from(waiting.map(|reason| ContainerState::Waiting { reason: reason.into() }));
    states.extend([ContainerState::Unknown, ContainerState::Running { since: None, ready: false }]);
    let phases = vec![PodPhase::Pending, PodPhase::Running, PodPhase::Failed, PodPhase::Succeeded, PodPhase::Unknown];

    let parts = (min_age..600, prop::sample::select(states), prop::sample::select(phases), any::<bool>());
    parts.prop_map(|(age, state, phase, terminating)| {
        let mut pod = PodView { phase, terminating, ..pod(age, false) };
        pod.containers.get_mut("app").unwrap().state = state;
        pod
    })
}

proptest! {
    #[test]
    fn a_workload_whose_pods_have_not_been_ready_for_five_minutes_has_a_finding(
        kind in prop::sample::select(vec![WorkloadKind::Deployment, WorkloadKind::StatefulSet, WorkloadKind::DaemonSet]),
        ready in 0..3_usize,
        lacking in 1..3_usize,
        mut pods in prop::collection::vec(any_unready_pod(5), 0..4),
    ) {
        let mut workload = testing::workload("requests.cpu=10m");
        (workload.reference.kind, workload.replicas) = (kind, (ready + lacking) as u64);
        workload.progress.changed_at = ago(5);
        pods.extend(vec![pod(60, true); ready]);
        prop_assert!(!kinds(&workload, &pods).is_empty());
    }

    #[test]
    fn new_pods_do_not_excuse_a_deployment_that_has_been_down_for_five_minutes(
        changed in 0..10_i64,
        pods in prop::collection::vec(any_unready_pod(0), 0..4),
    ) {
        let mut workload = testing::workload("requests.cpu=10m");
        (workload.progress.changed_at, workload.progress.unavailable_since) = (ago(changed), ago(5));
        prop_assert!(!kinds(&workload, &pods).is_empty());
    }
}

#[rstest]
#[case::just_created(1, &[], true)]
#[case::one_pod_after_the_other(60, &[pod(1, false)], true)]
#[case::a_pod_that_does_not_get_ready(60, &[pod(60, true), pod(6, false)], false)]
#[case::a_new_pod_is_ready_and_the_other_is_missing(60, &[pod(1, true)], false)]
fn a_normal_start_is_no_trouble(#[case] changed: i64, #[case] pods: &[PodView], #[case] is_healthy: bool) {
    let mut workload = WorkloadView { replicas: 2, ..testing::workload("requests.cpu=10m") };
    workload.progress.changed_at = ago(changed);
    assert_eq!(kinds(&workload, pods).is_empty(), is_healthy);
}

/// The times are minutes before now.
#[rstest]
#[case::every_few_minutes(20, 4, 2, None, true)]
#[case::every_hour(300, 4, 50, None, true)]
#[case::twice(20, 2, 2, None, false)]
#[case::stable_since(60, 4, 40, None, false)]
#[case::rarely(100_000, 4, 2, None, false)]
#[case::ready_after_a_resize(20, 4, 2, Some(1), false)]
fn a_running_container_may_be_restarting(
    #[case] age: i64,
    #[case] restarts: u32,
    #[case] exited: i64,
    #[case] resized: Option<i64>,
    #[case] is_restarting: bool,
) {
    let mut pod = PodView { resized_at: resized.and_then(ago), ..pod(age, true) };
    let app = pod.containers.get_mut("app").unwrap();
    app.restart_count = restarts;
    app.previous_termination = Some(ContainerTermination {
        reason: "Error".into(),
        exit_code: 137,
        started_at: None,
        finished_at: ago(exited),
    });

    let want = Vec::from_iter(is_restarting.then(|| TroubleKind::Restarting { container: "app".to_owned() }));
    assert_eq!(kinds(&testing::workload("requests.cpu=10m"), &[pod]), want);
}

#[rstest]
#[case::no_success(None, None, true)]
#[case::an_earlier_success(Some(90), None, true)]
#[case::a_later_success(Some(10), None, false)]
#[case::a_later_success_whose_job_is_deleted(None, Some(10), false)]
fn a_later_job_mends_a_failure(#[case] succeeded: Option<i64>, #[case] last_success: Option<i64>, #[case] fails: bool) {
    let job = |age, state| {
        let mut job = testing::workload("requests.cpu=10m");
        (job.progress.created_at, job.progress.job) = (ago(age), Some(state));
        job
    };
    let failed = job(60, JobState::Failed { job: "report-1".to_owned(), at: ago(59), reason: String::new() });
    let succeeded = succeeded.map(|age| job(age, JobState::Succeeded));
    let mut cron_job = testing::workload("requests.cpu=10m");
    (cron_job.reference.kind, cron_job.progress.last_success) = (WorkloadKind::CronJob, last_success.and_then(ago));

    let cron_job = cron_job.with_jobs(&[&failed].into_iter().chain(&succeeded).collect::<Vec<_>>());
    assert_eq!(!kinds(&cron_job, &[]).is_empty(), fails);
}

#[rstest]
#[case::a_blocked_job(Some(1), true)]
#[case::an_event_from_before_its_pod(Some(90), false)]
#[case::near_its_end(None, false)]
fn a_job_lacks_pods_if_it_cannot_create_them(#[case] event: Option<i64>, #[case] is_blocked: bool) {
    let mut job =
        WorkloadView { replicas: 4, pod_owners: ["job".to_owned()].into(), ..testing::workload("requests.cpu=10m") };
    (job.reference.kind, job.progress.job) = (WorkloadKind::Job, Some(JobState::Active));
    let events = event.map(|age| ("job".to_owned(), Warning { at: ago(age), message: "exceeded quota".to_owned() }));
    let warnings = Arc::new(Warnings { messages: events.into_iter().collect(), ..Warnings::default() });

    let reports = &Reports { warnings, ..Reports::default() };
    let subject = Subject { workload: Some(&job), pods: &[&pod(60, true)], reports, now: NOW };
    assert_eq!(!subject.troubles(&Record::default(), &[]).is_empty(), is_blocked);
}

#[rstest]
#[case::failed(Some(120), true)]
#[case::succeeded(Some(55), false)]
fn a_cron_job_that_deletes_its_failed_jobs_still_has_a_finding(#[case] succeeded: Option<i64>, #[case] fails: bool) {
    let mut cron_job = testing::workload("requests.cpu=10m");
    cron_job.reference.kind = WorkloadKind::CronJob;
    cron_job.progress.deletes_failed_jobs = true;
    (cron_job.progress.last_schedule, cron_job.progress.last_success) = (ago(60), succeeded.and_then(ago));
    assert_eq!(!kinds(&cron_job.with_jobs(&[]), &[]).is_empty(), fails);
}

#[test]
fn an_old_pod_that_begins_to_die_is_restarting() {
    let mut pod = pod(100_000, true);
    let app = pod.containers.get_mut("app").unwrap();
    app.restart_count = 5;
    app.previous_termination =
        Some(ContainerTermination { reason: "Error".into(), exit_code: 1, started_at: ago(27), finished_at: ago(12) });
    assert_eq!(kinds(&testing::workload("requests.cpu=10m"), &[pod]).len(), 1);
}

fn with_event(uid: &str, age: i64, message: &str) -> Reports {
    let messages = [(uid.to_owned(), Warning { at: ago(age), message: message.to_owned() })].into();
    Reports { warnings: Arc::new(Warnings { messages, ..Warnings::default() }), ..Reports::default() }
}

#[test]
fn an_event_names_a_later_cause_than_the_condition() {
    let mut workload =
        WorkloadView { replicas: 2, pod_owners: ["set".to_owned()].into(), ..testing::workload("requests.cpu=10m") };
    workload.progress.create_failure = Some("limited: pods".to_owned());

    let reports = &with_event("set", 1, "limited: requests.memory");
    let subject = Subject { workload: Some(&workload), pods: &[&pod(60, true)], reports, now: NOW };

    let findings = serde_json::json!(subject.troubles(&Record::default(), &[])).to_string();
    assert!(findings.contains("limited: requests.memory"), "{findings}");
}

#[rstest]
#[case::created_late(3, false)]
#[case::created_before_the_event(7, true)]
fn a_cron_job_is_blocked_until_it_creates_a_job(#[case] job_age: i64, #[case] is_blocked: bool) {
    let mut job = testing::workload("requests.cpu=10m");
    (job.progress.job, job.progress.created_at) = (Some(JobState::Succeeded), ago(job_age));
    let mut cron_job = testing::workload("requests.cpu=10m");
    (cron_job.reference.kind, cron_job.progress.last_schedule) = (WorkloadKind::CronJob, ago(8));
    let cron_job = cron_job.with_jobs(&[&job]);

    let reports = &with_event(&cron_job.uid, 5, "exceeded quota");
    let subject = Subject { workload: Some(&cron_job), pods: &[], reports, now: NOW };
    assert_eq!(!subject.troubles(&Record::default(), &[]).is_empty(), is_blocked);
}
