//! The containers that are already restarting when a run starts. Pod status keeps only the last termination, so the run
//! records them.
//!
//! A container is already restarting if it has terminated in some pod of the workload in the 24 hours before the run. A
//! restart for an earlier resize, or during a run that was denied, does not count.
//!
//! A run that lowers no value of a pod is not rolled back for a further crash of such a container
//! (`machine/health/unwell.rs`). If the container fails a startup check, the run is rolled back, but its values are not
//! denied (`machine/health/raise.rs`).

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use super::problem::Problem;
use super::recheck::UnhealthyPod;
use crate::core::base::time::elapsed;
use crate::core::model::pod::crash_loop::{JUST_NOW, exits_repeatedly, has_outlived_last_process};
use crate::core::model::pod::{ContainerRole, ContainerView, PodView};
use crate::core::record::journal::{Run, RunSummary};
use crate::core::record::run::cause::Cause;
use crate::core::record::standing::lowered;

/// Covers a container that fails at each daily peak.
pub(crate) const RECENT: Duration = Duration::from_hours(24);

/// The containers that have terminated `within` that time in any of the pods, other than through one of the earlier `runs`.
pub(crate) fn restarting_containers<'a>(
    runs: &[RunSummary],
    pods: impl Iterator<Item = &'a PodView>,
    now: Timestamp,
    within: Duration,
) -> BTreeSet<Box<str>> {
    let containers = pods.flat_map(|pod| &pod.containers);
    let restarting = containers.filter(|(name, container)| is_restarting(runs, name, container, now, within));
    restarting.map(|(name, _)| (**name).into()).collect()
}

/// The containers of this pod that have exited repeatedly and recently, other than through one of the earlier `runs`.
pub(crate) fn crash_looping_containers(runs: &[RunSummary], pod: &PodView, now: Timestamp) -> BTreeSet<Box<str>> {
    let mut containers = restarting_containers(runs, std::iter::once(pod), now, JUST_NOW);
    containers.retain(|name| pod.containers.get(name).is_some_and(|container| exits_repeatedly(container, now)));
    containers
}

/// Whether a crash-looping container of the pod has not yet outlived its last process.
pub(crate) fn is_due_to_exit(runs: &[RunSummary], pod: &PodView, now: Timestamp) -> bool {
    let looping = crash_looping_containers(runs, pod, now);
    let mut containers = looping.iter().filter_map(|name| pod.containers.get(name));
    containers.any(|container| !has_outlived_last_process(container, now))
}

/// Why a raise for a container that was already restarting has not helped, although its pods may be ready between two
/// exits. `None` unless a process that started with the raise has just failed in every pod.
pub(crate) fn continued_crashes<'a>(
    run: &Run,
    pods: impl Iterator<Item = &'a PodView>,
    now: Timestamp,
) -> Option<Problem> {
    let crashed = pods.map(|pod| crash_since_resize(run, pod, now)).collect::<Option<Vec<_>>>()?;
    (!crashed.is_empty()).then_some(Problem::Crashed { pods: crashed })
}

fn crash_since_resize(run: &Run, pod: &PodView, now: Timestamp) -> Option<UnhealthyPod> {
    let resized_at = pod.resized_at?;
    let baseline = &run.pods.get(&pod.uid)?.baseline;
    if !lowered(&run.started.target, [&**baseline]).is_empty() {
        return None;
    }

    let container = run.started.restarting.iter().find(|name| {
        let exit = pod.containers.get(name).and_then(ContainerView::last_termination);
        let exit = exit.filter(|exit| exit.exit_code != 0);
        let had_raise = exit.is_some_and(|exit| exit.started_at > Some(resized_at));
        let is_recent = exit.and_then(|exit| exit.finished_at).is_some_and(|at| elapsed(at, now) <= JUST_NOW);
        run.started.target.contains_key(&***name) && had_raise && is_recent
    })?;

    let container = container.to_string();
    Some(UnhealthyPod { pod: pod.name.clone(), container, reason: "Restarting", needs_more_memory: false })
}

fn is_restarting(runs: &[RunSummary], name: &str, container: &ContainerView, now: Timestamp, within: Duration) -> bool {
    let Some(exit) = container.last_termination() else { return false };
    let Some(at) = exit.finished_at else { return false };
    let is_caused_by = |run: &RunSummary| {
        let Some(values) = run.started.target.get(name) else { return false };
        // Pod status has whole seconds.
        let is_during_run = (run.at.as_second()..=run.ended.as_second()).contains(&at.as_second());
        let is_for_resize = container.restarts_for(values) && !exit.is_oom_kill();
        is_during_run && (is_for_resize || run.outcome.cause().is_some_and(Cause::denies_revision))
    };
    container.role != ContainerRole::Init && elapsed(at, now) <= within && !runs.iter().any(is_caused_by)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::model::pod::ContainerState;
    use crate::core::model::pod::ContainerTermination;
    use crate::core::record::run::outcome::RunOutcome;
    use crate::core::testing::{containers, pod, validated_run};

    fn denied() -> RunOutcome {
        RunOutcome::RolledBack { cause: Cause::NotReady { pod: "web-0".into(), waited: Duration::ZERO } }
    }

    /// An earlier run lasted from second 100 to second 200.
    #[rstest]
    #[case::an_hour_ago(150, 1, RunOutcome::Persisted, false, true)]
    #[case::a_month_ago(150, 720, RunOutcome::Persisted, false, false)]
    #[case::for_a_resize(150, 1, RunOutcome::Persisted, true, false)]
    #[case::at_denied_values(150, 1, denied(), false, false)]
    #[case::after_their_rollback(250, 1, denied(), true, true)]
    fn only_recent_restarts_that_no_run_caused_count(
        #[case] second: i64,
        #[case] hours_ago: i64,
        #[case] outcome: RunOutcome,
        #[case] restarts_on_cpu: bool,
        #[case] counts: bool,
    ) {
        let run = validated_run(containers(&[("app", "requests.cpu=1")]), containers(&[("app", "requests.cpu=2")]));
        let mut view = pod(&[("app", "requests.cpu=1")]);
        let app = view.containers.get_mut("app").unwrap();
        let finished_at = Some(Timestamp::constant(second, 0));
        app.previous_termination =
            Some(ContainerTermination { reason: "Error".into(), exit_code: 1, started_at: None, finished_at });
        app.restarts_on.cpu = restarts_on_cpu;
        let now = Timestamp::constant(second + hours_ago * 3600, 0);
        let restarting = restarting_containers(&[RunSummary { outcome, ..run }], std::iter::once(&view), now, RECENT);
        assert_eq!(restarting.contains("app"), counts);
    }

    #[rstest]
    #[case::every_half_minute(5, 25, 10, true)]
    #[case::every_ten_minutes(2, 600, 500, true)]
    #[case::once(1, 25, 10, false)]
    #[case::after_an_hour_without_an_exit(5, 3600, 10, false)]
    #[case::stable_for_ten_minutes(5, 25, 600, false)]
    fn only_repeated_recent_exits_are_a_crash_loop(
        #[case] restarts: u32,
        #[case] life: i64,
        #[case] seconds_ago: i64,
        #[case] expected: bool,
    ) {
        let mut view = pod(&[("app", "requests.cpu=1")]);
        let app = view.containers.get_mut("app").unwrap();
        let [started_at, finished_at] = [0, life].map(|second| Some(Timestamp::constant(second, 0)));
        app.previous_termination =
            Some(ContainerTermination { reason: "Error".into(), exit_code: 1, started_at, finished_at });
        app.restart_count = restarts;
        if let ContainerState::Running { since, .. } = &mut app.state {
            *since = finished_at;
        }

        let now = Timestamp::constant(life + seconds_ago, 0);
        assert_eq!(crash_looping_containers(&[], &view, now).contains("app"), expected);
    }
}
