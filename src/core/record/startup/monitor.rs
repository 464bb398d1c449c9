//! Classifies a starting pod from its status: started, failed, or blocked by something other than its resources.

use std::time::Duration;

use humantime::format_duration;

use super::StartupFailure;
use crate::core::base::time::{ConnectedInstant, Deadlines};
use crate::core::model::pod::{
    ContainerRole, ContainerState, ContainerTermination, ContainerView, PodPhase, PodUid, PodView,
};
use crate::core::record::run::policy::Policy;

/// Container waiting reasons that CPU and memory values cannot cause.
const UNRELATED_REASONS: [&str; 5] =
    ["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "CreateContainerConfigError"];
/// How long an unrelated waiting reason is tolerated: enough for the kubelet to retry a failed image pull twice.
const UNRELATED_GRACE: Duration = Duration::from_secs(45);
/// How long a pod may be unschedulable: enough for a terminating pod to make room.
const SCHEDULING_GRACE: Duration = Duration::from_secs(35);
/// Lower bound for `--min-ready`: a container without probes is ready at once, before it has allocated any memory.
const MIN_OBSERVATION: Duration = Duration::from_secs(5);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum StartupVerdict {
    Started,
    /// The values may be the cause.
    Failed(StartupFailure),
    /// The containers never got to run, or were stopped from outside.
    Blocked(String),
}

/// The timers of one starting pod.
#[derive(Clone, Debug)]
pub(crate) struct StartupMonitor {
    pub uid: PodUid,
    first_seen: ConnectedInstant,
    running_since: Option<ConnectedInstant>,
    ready_since: Option<ConnectedInstant>,
    blocked_since: Option<ConnectedInstant>,
}

/// How long the containers must stay ready.
pub(crate) fn min_ready(policy: &Policy) -> Duration {
    policy.min_ready.max(MIN_OBSERVATION)
}

/// The longest time until a verdict: one timeout for scheduling and the image pull, and one for becoming ready.
pub(crate) fn max_duration(policy: &Policy) -> Duration {
    policy.resize_timeout.saturating_mul(2).saturating_add(min_ready(policy).saturating_mul(2))
}

impl StartupMonitor {
    pub(crate) fn new(pod: &PodView, now: ConnectedInstant) -> Self {
        Self { uid: pod.uid.clone(), first_seen: now, running_since: None, ready_since: None, blocked_since: None }
    }

    /// The latest time for a verdict.
    pub(crate) fn deadline(&self, policy: &Policy) -> ConnectedInstant {
        let observation = min_ready(policy).saturating_mul(2);
        match (self.ready_since, self.running_since) {
            (Some(ready), _) => ready + observation,
            (None, Some(running)) => running + policy.resize_timeout + observation,
            (None, None) => self.first_seen + max_duration(policy),
        }
    }

    pub(crate) fn has_waited_for_scheduler(&self, deadlines: &mut Deadlines) -> bool {
        deadlines.has_elapsed(self.first_seen, SCHEDULING_GRACE)
    }

    /// The verdict for the pod's current status; `None` while it is still starting.
    pub(crate) fn observe(
        &mut self,
        pod: &PodView,
        policy: &Policy,
        now: ConnectedInstant,
        deadlines: &mut Deadlines,
    ) -> Option<StartupVerdict> {
        if pod.terminating {
            return Some(StartupVerdict::Blocked(format!("pod {} was deleted", pod.name)));
        }
        let crashes = pod.containers.iter().filter_map(|(name, container)| {
            let (message, oom_killed) = crash(container)?;
            Some(StartupFailure { oom_killed, ..failure(pod, name, message) })
        });
        // Report an OOM kill first, because it explains the exit of the other containers.
        if let Some(failure) = crashes.min_by_key(|failure| !failure.oom_killed) {
            return Some(StartupVerdict::Failed(failure));
        }
        if pod.phase == PodPhase::Failed {
            return Some(StartupVerdict::Blocked(format!("pod {} was rejected by its node", pod.name)));
        }
        self.observe_readiness(pod, policy, now, deadlines)
    }

    /// Like [`Self::observe`], but tolerates restarts: for a pod that is recovering from a crash loop.
    pub(crate) fn observe_readiness(
        &mut self,
        pod: &PodView,
        policy: &Policy,
        now: ConnectedInstant,
        deadlines: &mut Deadlines,
    ) -> Option<StartupVerdict> {
        let update_timer = |timer: Option<ConnectedInstant>, condition: bool| condition.then(|| timer.unwrap_or(now));
        let long_running = || pod.containers.iter().filter(|(_, container)| container.role != ContainerRole::Init);
        let unready = || {
            long_running()
                .filter(|(_, container)| !matches!(container.state, ContainerState::Running { ready: true, .. }))
        };
        let blocker =
            pod.containers.values().filter_map(waiting_reason).find(|reason| UNRELATED_REASONS.contains(reason));
        let has_run = |container: &ContainerView| {
            matches!(container.state, ContainerState::Running { .. }) || container.previous_termination.is_some()
        };

        self.ready_since = update_timer(self.ready_since, unready().next().is_none());
        self.blocked_since = update_timer(self.blocked_since, blocker.is_some());
        if pod.phase == PodPhase::Running {
            self.running_since.get_or_insert(now);
        }

        if let Some(ready) = self.ready_since {
            // A container that has exited once may do so again, a little later.
            let has_restarted = long_running().any(|(_, container)| container.restart_count > 0);
            let needed = min_ready(policy).saturating_mul(if has_restarted { 2 } else { 1 });
            return deadlines.has_elapsed(ready, needed).then_some(StartupVerdict::Started);
        }
        let is_blocked = self.blocked_since.is_some_and(|since| deadlines.has_elapsed(since, UNRELATED_GRACE));
        if !is_blocked && !deadlines.has_elapsed(self.running_since.unwrap_or(self.first_seen), policy.resize_timeout) {
            return None;
        }
        let timeout = format_duration(policy.resize_timeout);
        Some(match (blocker, unready().find(|(_, container)| has_run(container))) {
            (Some(reason), _) => StartupVerdict::Blocked(format!("pod {} is in {reason}", pod.name)),
            (None, Some((name, _))) => {
                StartupVerdict::Failed(failure(pod, name, format!("was not ready within {timeout} (--resize-timeout)")))
            }
            (None, None) if pod.node.is_none() => {
                StartupVerdict::Blocked(format!("pod {} was not scheduled within {timeout}", pod.name))
            }
            (None, None) => {
                StartupVerdict::Blocked(format!("the containers of pod {} were not started within {timeout}", pod.name))
            }
        })
    }
}

fn failure(pod: &PodView, container: &str, message: String) -> StartupFailure {
    StartupFailure { pod: pod.name.clone(), container: container.to_owned(), message, oom_killed: false }
}

fn waiting_reason(container: &ContainerView) -> Option<&str> {
    if let ContainerState::Waiting { reason } = &container.state { Some(reason) } else { None }
}

/// How the container crashed, and whether by an OOM kill. Even exit code 0 counts: a server exits cleanly when a failed probe stops it.
fn crash(container: &ContainerView) -> Option<(String, bool)> {
    let current = if let ContainerState::Terminated(end) = &container.state { Some(end) } else { None };
    let is_down = current.is_some_and(|end| end.exit_code != 0 || container.role != ContainerRole::Init)
        || waiting_reason(container) == Some("CrashLoopBackOff");
    let exits = container.restart_count + u32::from(is_down);
    // Many programs give up once because a sidecar or another dependency is not up yet, whatever their resources.
    let is_habitual =
        |end: &ContainerTermination| exits <= 1 && !end.is_oom_kill() && (1..128).contains(&end.exit_code);
    let ends = current.into_iter().chain(&container.previous_termination);
    ends.filter(|end| !is_habitual(end)).find_map(|end| Some((termination_message(container, end)?, end.is_oom_kill())))
}

fn termination_message(container: &ContainerView, termination: &ContainerTermination) -> Option<String> {
    match (termination.is_oom_kill(), termination.exit_code) {
        (true, _) => Some("ran out of memory while starting (OOMKilled)".to_owned()),
        (false, 0) if container.role == ContainerRole::Init => None,
        // SIGKILL or SIGTERM.
        (false, code @ (137 | 143)) => Some(format!(
            "was killed while starting (exit code {code}), typically after a failed startup or liveness probe"
        )),
        (false, code) => Some(format!("exited with code {code} while starting")),
    }
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::pod;

    fn running(ready: bool) -> ContainerState {
        ContainerState::Running { since: None, ready }
    }

    fn waiting(reason: &str) -> ContainerState {
        ContainerState::Waiting { reason: reason.into() }
    }

    fn exited(reason: &str, exit_code: i32) -> ContainerState {
        ContainerState::Terminated(ContainerTermination {
            reason: reason.into(),
            exit_code,
            started_at: None,
            finished_at: None,
        })
    }

    #[rstest]
    #[case::first_exit(0, exited("Error", 1), false)]
    #[case::running_again(1, running(true), false)]
    #[case::second_exit(1, exited("Error", 1), true)]
    #[case::crash_loop(1, waiting("CrashLoopBackOff"), true)]
    #[case::killed(0, exited("Error", 137), true)]
    #[case::child_was_oom_killed(0, exited("OOMKilled", 1), true)]
    fn one_ordinary_exit_is_tolerated(#[case] restarts: u32, #[case] state: ContainerState, #[case] fails: bool) {
        let mut pod = pod(&[("app", "limits.memory=64Mi")]);
        let container = pod.containers.get_mut("app").unwrap();
        let previous =
            ContainerTermination { reason: "Error".into(), exit_code: 1, started_at: None, finished_at: None };
        (container.restart_count, container.state) = (restarts, state);
        container.previous_termination = (restarts > 0).then_some(previous);
        assert_eq!(crash(container).is_some(), fails);
    }

    /// `states` holds the second at which the container enters each state, and `at` the second of the verdict.
    #[rstest]
    #[case::ready(vec![(0, running(true))], 10, "Started")]
    #[case::losing_readiness_restarts_the_timer(vec![(0, running(true)), (5, running(false)), (8, running(true))], 18, "Started")]
    #[case::oom_kill_after_becoming_ready(vec![(0, running(true)), (9, exited("OOMKilled", 137))], 9, "OOMKilled")]
    #[case::clean_exit(vec![(0, exited("Completed", 0))], 0, "exited with code 0")]
    #[case::slow_pull_is_not_startup_time(vec![(0, waiting("ContainerCreating")), (200, running(false))], 500, "Failed")]
    #[case::pull_error(vec![(0, waiting("ErrImagePull")), (9, waiting("ImagePullBackOff"))], 45, "Blocked")]
    #[case::transient_pull_error(vec![(0, waiting("ErrImagePull")), (20, running(true))], 30, "Started")]
    #[case::volume_never_mounts(vec![(0, waiting("ContainerCreating"))], 300, "Blocked")]
    fn verdict_and_its_time(#[case] states: Vec<(u64, ContainerState)>, #[case] at: u64, #[case] expected: &str) {
        let mut pod = pod(&[("app", "limits.memory=64Mi")]);
        let mut monitor = StartupMonitor::new(&pod, ConnectedInstant::default());
        let observe = |second: u64| {
            let (_, state) = states.iter().rfind(|(from, _)| *from <= second).unwrap();
            pod.phase =
                if matches!(state, ContainerState::Waiting { .. }) { PodPhase::Pending } else { PodPhase::Running };
            pod.containers.get_mut("app").unwrap().state = state.clone();
            let now = ConnectedInstant::after_start(Duration::from_secs(second));
            Some((second, monitor.observe(&pod, &Policy::default(), now, &mut Deadlines::at(now))?))
        };
        let (second, verdict) = (0..1000).find_map(observe).unwrap();
        assert_eq!(second, at);
        assert!(format!("{verdict:?}").contains(expected), "{verdict:?}");
    }
}
