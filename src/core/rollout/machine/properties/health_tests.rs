//! OOM recovery, readiness flapping and reverted resizes, replayed one pod status at a time.

use rstest::rstest;

use super::*;
use crate::core::model::pod::{ContainerState, ContainerTermination, ContainerView};
use crate::core::record::startup::StartupFailure;
use crate::core::rollout::machine::health::raise::unrelated_crash;

fn fake_cluster(pods: usize, steps: &str, target: &str, server_minor: u32) -> FakeCluster {
    let policy = Policy { steps: steps.parse().unwrap(), min_ready: Duration::ZERO, ..Policy::default() };
    let mut cluster = FakeCluster::new(pods, policy.clone());
    // Replace the default run with one for `target`.
    cluster.appends.clear();
    cluster.start(1, containers(&[("app", target)]), policy, None);
    cluster.process = Some(Rollout::new(workload(), cluster.record().run.unwrap(), server_minor));
    cluster
}

impl FakeCluster {
    /// Reconciles once a second, with kubelets that apply every resize.
    fn run_for(&mut self, seconds: u64) {
        for _ in 0..seconds {
            if self.conclusion.is_none() {
                self.reconcile(None);
                (0..self.pods.len()).for_each(|n| self.kubelet(n));
                self.advance(Duration::from_secs(1));
            }
        }
    }

    /// Changes the container of each pod that `selects` matches.
    fn update(&mut self, selects: fn(&PodView) -> bool, change: impl Fn(&mut ContainerView)) {
        for pod in self.pods.values_mut().filter(|pod| selects(pod)) {
            let container = pod.containers.get_mut("app").unwrap();
            change(container);
            let is_ready = matches!(container.state, ContainerState::Running { ready: true, .. });
            pod.ready_since = is_ready.then_some(self.now);
        }
    }

    /// Makes the pods unready, then ready again.
    fn lose_readiness(&mut self, selects: fn(&PodView) -> bool) {
        for ready in [false, true] {
            self.update(selects, |container| container.state = ContainerState::Running { since: None, ready });
            self.run_for(3);
        }
    }

    /// Another client reverts up to `limit` of the pods that were patched once (generation 2).
    fn revert(&mut self, limit: usize) {
        for pod in self.pods.values_mut().filter(|pod| pod.generation == 2).take(limit) {
            pod.containers.get_mut("app").unwrap().desired = containers(BASELINE)["app"];
            (pod.generation, pod.resized_by) = (3, Some("rightsizer".into()));
        }
    }

    /// Runs to the end. `None` if the revision was validated.
    fn failure(&mut self) -> Option<Cause> {
        self.run_for(200);
        match self.conclusion.clone() {
            Some(Conclusion::Ended(RunOutcome::ValidatedWithoutPersistence)) => None,
            Some(Conclusion::Ended(RunOutcome::RolledBack { cause })) => Some(cause),
            other => panic!("{other:?}"),
        }
    }

    fn patched(&self) -> usize {
        self.pods.values().filter(|pod| is_patched(pod)).count()
    }
}

fn is_patched(pod: &PodView) -> bool {
    pod.generation > 1
}

fn oom_kill(container: &mut ContainerView) {
    let end = ContainerTermination { reason: "OOMKilled".into(), exit_code: 137, started_at: None, finished_at: None };
    (container.state, container.previous_termination) = (ContainerState::Terminated(end.clone()), Some(end));
}

fn back_off(container: &mut ContainerView) {
    container.state = ContainerState::Waiting { reason: "CrashLoopBackOff".into() };
}

fn restart(container: &mut ContainerView) {
    container.restart_count += 1;
    container.state = ContainerState::Running { since: None, ready: true };
}

fn start_slowly(container: &mut ContainerView) {
    container.restart_count += 1;
    container.state = ContainerState::Running { since: None, ready: false };
}

fn crash_looping(target: &str, server_minor: u32) -> FakeCluster {
    let mut cluster = fake_cluster(2, "100%", target, server_minor);
    for change in [oom_kill, restart, oom_kill] {
        cluster.update(|_| true, change);
    }
    cluster
}

#[rstest]
fn a_higher_limit_recovers_pods_in_any_phase_of_an_oom_loop(
    #[values(oom_kill, back_off, restart, start_slowly)] phase: fn(&mut ContainerView),
) {
    let mut cluster = crash_looping("limits.memory=2Gi", SERVER_MINOR);
    cluster.update(|_| true, phase);
    cluster.run_for(1);
    assert_eq!(cluster.patched(), 2);
    // The status that acknowledges the resize reports a kill at the old limit.
    cluster.update(is_patched, oom_kill);
    cluster.run_for(20);
    cluster.update(is_patched, restart);
    assert_eq!(cluster.failure(), None);
}

#[rstest]
#[case("limits.memory=1Gi,requests.cpu=200m", "OOMKilled")]
#[case("requests.memory=512Mi,limits.memory=512Mi", "OOMKilled")]
#[case("limits.memory=2Gi", "Error")]
fn other_crash_loops_stay_ineligible(#[case] target: &str, #[case] reason: &str) {
    let mut cluster = crash_looping(target, SERVER_MINOR);
    cluster.update(|_| true, back_off);
    cluster.update(|_| true, |container| container.previous_termination.as_mut().unwrap().reason = reason.into());
    cluster.run_for(30);
    assert_eq!(cluster.patched(), 0);
}

#[rstest]
#[case::new_limit_in_effect(37, true, "ran out of memory")]
#[case::pod_cgroup_may_keep_the_old_limit(34, false, "pod-level cgroup")]
fn a_failed_recovery_rolls_back_without_waiting_for_a_start(
    #[case] server_minor: u32,
    #[case] denied: bool,
    #[case] text: &str,
) {
    let mut cluster = crash_looping("limits.memory=2Gi", server_minor);
    cluster.run_for(2);
    cluster.update(is_patched, restart);
    cluster.run_for(8);
    assert_eq!(cluster.record().run.unwrap().steps[0].at_target, None, "a brief start is not a recovery");
    cluster.update(is_patched, oom_kill);
    cluster.update(is_patched, back_off);
    let cause = cluster.failure().unwrap();
    assert!(cause.to_string().contains(text), "{cause}");
    assert_eq!(cause.denies_revision(), denied);
}

#[rstest]
#[case::once("1,100%", 0, 1, None)]
#[case::twice("1,100%", 0, 2, Some("2 times after the resize, while untouched pods stayed ready"))]
#[case::one_shared_outage("1,100%", 1, 1, None)]
#[case::beyond_a_shared_outage("1,100%", 1, 2, Some("3 times after the resize"))]
#[case::all_pods_flap_into_the_last_step("1,100%", 15, 0, None)]
#[case::twice_without_control("100%", 0, 2, None)]
#[case::three_times_without_control("100%", 0, 3, Some("3 times after the resize"))]
fn flapping_is_compared_with_untouched_pods(
    #[case] steps: &str,
    #[case] shared_losses: usize,
    #[case] resized_only_losses: usize,
    #[case] want: Option<&str>,
) {
    let mut cluster = fake_cluster(3, steps, "requests.cpu=50m", SERVER_MINOR);
    cluster.run_for(3);
    (0..shared_losses).for_each(|_| cluster.lose_readiness(|_| true));
    (0..resized_only_losses).for_each(|_| cluster.lose_readiness(is_patched));
    let want = want.map(|text| (format!("container app lost readiness {text}"), true));
    assert_eq!(cluster.failure().map(|cause| (cause.message(), cause.denies_revision())), want);
}

#[rstest]
#[case(6, "1,50%,100%", 2)]
#[case(20, "25%,100%", 6)]
#[case(3, "1,100%", 2)]
#[case(3, "100%", 3)]
#[case(1, "100%", 1)]
fn a_reverting_controller_stops_the_first_step(
    #[case] pods: usize,
    #[case] steps: &str,
    #[case] want_patched: usize,
    #[values(1, 20)] seconds_between_reverts: u64,
) {
    let mut cluster = fake_cluster(pods, steps, "requests.cpu=50m", SERVER_MINOR);
    for _ in 0..pods {
        cluster.run_for(seconds_between_reverts);
        cluster.revert(1);
    }
    let cause = cluster.failure().unwrap();
    assert!(cause.to_string().starts_with("field manager \"rightsizer\" reverted the resize of"), "{cause}");
    assert_eq!((cluster.patched(), cause.denies_revision()), (want_patched, false));
}

#[rstest]
#[case("1,100%", 1)]
#[case("100%", 2)]
fn isolated_reverts_do_not_stop_the_run(#[case] steps: &str, #[case] reverts: usize) {
    let mut cluster = fake_cluster(6, steps, "requests.cpu=50m", SERVER_MINOR);
    cluster.run_for(3);
    cluster.revert(reverts);
    assert_eq!(cluster.failure(), None);
}

/// A run whose pods also have the container `agent`. It is resumed after its first resize.
fn resumed_with_agent(target: &str, restarting: &[&str]) -> FakeCluster {
    let mut cluster = fake_cluster(2, "1,100%", target, SERVER_MINOR);
    for view in cluster.pods.values_mut() {
        view.containers = pod(&[BASELINE[0], ("agent", "limits.memory=64Mi")]).containers;
    }
    let Entry::RunStarted(started) = &mut cluster.appends[0].entries[0] else { panic!("no run") };
    started.restarting = restarting.iter().copied().map(Box::from).collect();
    started.policy.pause = Duration::from_mins(1).into();
    cluster.process = None;
    cluster.run_for(8);
    cluster.process = None;
    cluster
}

#[rstest]
#[case::unchanged_container("requests.cpu=200m", &[], &["agent"], false)]
#[case::first_crash("requests.cpu=200m", &["agent"], &["app"], true)]
#[case::first_crash_behind_another("requests.cpu=200m", &["agent"], &["agent", "app"], true)]
#[case::cut("requests.cpu=50m", &["app"], &["app"], true)]
#[case::raise_and_cut("requests.cpu=200m,requests.memory=512Mi", &[], &["agent"], true)]
fn a_raise_is_denied_only_if_a_raised_container_begins_to_crash(
    #[case] target: &str,
    #[case] restarting: &[&str],
    #[case] crashing: &[&str],
    #[case] is_denied: bool,
    #[values(restart, oom_kill, back_off)] crash: fn(&mut ContainerView),
) {
    let mut cluster = resumed_with_agent(target, restarting);
    let canary = cluster.pods.values_mut().find(|pod| is_patched(pod)).unwrap();
    for name in crashing {
        crash(canary.containers.get_mut(name).unwrap());
    }
    cluster.run_for(1);
    cluster.update(is_patched, restart);
    assert_eq!(cluster.failure().unwrap().denies_revision(), is_denied);
    assert_eq!(cluster.record().compacted.denied.len(), usize::from(is_denied));
}

#[rstest]
fn the_old_process_of_a_restarting_container_may_exit(
    #[values(restart, oom_kill, back_off)] crash: fn(&mut ContainerView),
) {
    let mut cluster = resumed_with_agent("requests.cpu=200m", &["app"]);
    cluster.update(is_patched, crash);
    cluster.run_for(1);
    cluster.update(is_patched, |container| {
        if !matches!(container.state, ContainerState::Running { .. }) {
            restart(container);
        }
    });
    assert_eq!(cluster.failure(), None);
}

fn failed_analysis(evaluator: &str, killed: &[&str]) -> Cause {
    Cause::Analysis {
        evaluator: evaluator.into(),
        message: String::new(),
        query: String::new(),
        seen: Vec::new(),
        oom_containers: killed.iter().copied().map(Box::from).collect(),
    }
}

fn failed_startup(container: &str) -> Cause {
    let container = container.into();
    Cause::StartupFailed(StartupFailure { pod: "trial".into(), container, message: String::new(), oom_killed: true })
}

/// `agent` is in a crash loop, and the run raises `app`.
#[rstest]
#[case(failed_analysis("restarts", &[]), false)]
#[case(failed_analysis("memory-headroom", &["agent"]), false)]
#[case(failed_analysis("memory-headroom", &["agent", "app"]), true)]
#[case(failed_analysis("latency", &[]), true)]
#[case(failed_startup("agent"), false)]
#[case(failed_startup("app"), true)]
#[case(Cause::NotReady { pod: "web-0".into(), waited: Duration::ZERO }, false)]
#[case(Cause::Infeasible { pod: "web-0".into(), message: String::new() }, true)]
fn every_check_that_sees_a_crash_spares_a_raise(#[case] cause: Cause, #[case] is_denied: bool) {
    let mut cluster = resumed_with_agent("requests.cpu=200m", &[]);
    for view in cluster.pods.values_mut() {
        back_off(view.containers.get_mut("agent").unwrap());
    }
    let observation = Observation::new(cluster.now, &cluster.pods, &cluster.workload);
    let reported = unrelated_crash(&cluster.record().run.unwrap(), &cause, &observation).unwrap_or(cause);
    assert_eq!(reported.denies_revision(), is_denied);
}
