//! Pod health checks after a resize, from pod status only: unexplained restarts, crash loops and OOM kills.

use std::collections::BTreeMap;

use super::crash_loop::is_crash_looping;
use crate::core::model::pod::PodPhase;
use crate::core::model::pod::{ContainerRole, ContainerState, ContainerTermination, ContainerView, PodView};

/// An unhealthy container.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Unhealthy {
    pub container: String,
    pub message: String,
    pub oom_killed: bool,
}

/// Non-zero restart counts by container.
pub(crate) type Restarts = BTreeMap<Box<str>, u32>;

/// The pod's current restart counts. The count of a stopped container is one higher, since it will restart regardless
/// of the resize.
pub(crate) fn restart_counts(view: &PodView) -> Restarts {
    let count = |container: &ContainerView| {
        let is_down =
            !matches!(container.state, ContainerState::Running { .. }) && container.role != ContainerRole::Init;
        container.restart_count + u32::from(is_down)
    };
    let counts = view.containers.iter().map(|(name, container)| ((**name).into(), count(container)));
    counts.filter(|(_, count)| *count > 0).collect()
}

/// Whether the container's most recent termination was an OOM kill.
pub(crate) fn was_last_oom_killed(container: &ContainerView) -> bool {
    container.last_termination().is_some_and(ContainerTermination::is_oom_kill)
}

/// Whether the container is unavailable after an OOM kill, and is being restarted.
pub(crate) fn is_oom_looping(container: &ContainerView) -> bool {
    is_crash_looping(container) && was_last_oom_killed(container)
}

/// Whether the pod waits for room on a node, or for an init container that keeps failing. No resize reaches it.
pub(crate) fn cannot_start(pod: &PodView) -> bool {
    let mut init = pod.containers.values().filter(|view| view.role == ContainerRole::Init);
    pod.phase == PodPhase::Pending && (pod.unschedulable.is_some() || init.any(is_oom_looping))
}

/// Waiting reasons that do not resolve by themselves.
const FATAL_WAITING_REASONS: [&str; 4] =
    ["CrashLoopBackOff", "RunContainerError", "CreateContainerError", "CreateContainerConfigError"];

/// Compares a pod with its restart counts before the run. `expected` has the restarts that `resizePolicy` explains.
/// Exit code 137 alone does not indicate an OOM kill: a container that ignores SIGTERM also exits with it when the
/// kubelet restarts it for a resize.
pub(crate) fn unhealthy_containers(
    view: &PodView,
    before: &Restarts,
    expected: &Restarts,
) -> impl Iterator<Item = Unhealthy> {
    view.containers.iter().filter_map(|(name, container)| {
        let count_before = before.get(&**name).copied().unwrap_or(0);
        let allowed = expected.get(&**name).copied().unwrap_or(0);
        let new_restarts = container.restart_count.saturating_sub(count_before);
        let termination = match &container.state {
            // The container was already stopped before the resize and has not started since.
            _ if container.restart_count < count_before => None,
            ContainerState::Terminated(termination) => Some(termination),
            ContainerState::Waiting { reason } if &**reason == "CrashLoopBackOff" => {
                container.previous_termination.as_ref()
            }
            ContainerState::Running { .. } | ContainerState::Waiting { .. } | ContainerState::Unknown => {
                container.previous_termination.as_ref().filter(|_| new_restarts > 0)
            }
        };
        let oom_killed = termination.is_some_and(ContainerTermination::is_oom_kill);
        let unhealthy = |message: String| Some(Unhealthy { container: name.to_string(), message, oom_killed });
        if oom_killed {
            return unhealthy("was killed because it ran out of memory (OOMKilled)".to_owned());
        }
        if new_restarts > allowed {
            return unhealthy(format!(
                "restarted {}, {} expected{}",
                times(new_restarts),
                if allowed == 0 { "none".to_owned() } else { allowed.to_string() },
                termination.map_or_default(termination_suffix)
            ));
        }
        if let ContainerState::Waiting { reason } = &container.state
            && FATAL_WAITING_REASONS.contains(&&**reason)
            && container.restart_count >= count_before
        {
            return unhealthy(format!("does not start: {reason}"));
        }
        None
    })
}

fn times(n: u32) -> String {
    if n == 1 { "once".to_owned() } else { format!("{n} times") }
}

fn termination_suffix(termination: &ContainerTermination) -> String {
    let reason = if termination.reason.is_empty() { "no reason given" } else { &*termination.reason };
    format!(" (last termination: {reason}, exit code {})", termination.exit_code)
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::testing::pod;

    fn pod_with(change: impl Fn(&mut crate::core::model::pod::ContainerView)) -> PodView {
        let mut view = pod(&[("app", "requests.cpu=100m")]);
        change(view.containers.get_mut("app").unwrap());
        view
    }

    fn terminated(reason: &str, exit_code: i32) -> ContainerTermination {
        ContainerTermination { reason: reason.into(), exit_code, started_at: None, finished_at: None }
    }

    fn counts(n: u32) -> Restarts {
        Restarts::from([("app".into(), n)])
    }

    fn check_pod(view: &PodView, before: &Restarts, expected: &Restarts) -> Option<Unhealthy> {
        unhealthy_containers(view, before, expected).next()
    }

    /// The container had restarted twice before the run, unless `actual` is 0.
    #[rstest]
    #[case(0, 0, None)]
    #[case(2, 0, None)]
    #[case(3, 1, None)]
    #[case(3, 0, Some("restarted once, none expected (last termination: Error, exit code 1)"))]
    #[case(5, 1, Some("restarted 3 times, 1 expected (last termination: Error, exit code 1)"))]
    fn unexpected_restarts_are_unhealthy(#[case] actual: u32, #[case] expected: u32, #[case] want: Option<&str>) {
        let view = pod_with(|c| (c.restart_count, c.previous_termination) = (actual, Some(terminated("Error", 1))));
        let unhealthy = check_pod(&view, &counts(2.min(actual)), &counts(expected));
        assert_eq!(unhealthy.map(|unhealthy| unhealthy.message).as_deref(), want);
    }

    #[test]
    fn out_of_memory_counts_even_when_a_restart_is_expected() {
        let view = pod_with(|c| (c.restart_count, c.previous_termination) = (1, Some(terminated("OOMKilled", 137))));
        let unhealthy = check_pod(&view, &Restarts::new(), &counts(1)).unwrap();
        assert!(unhealthy.message.contains("OOMKilled"));
    }

    #[test]
    fn exit_code_137_alone_is_not_an_oom_kill() {
        let view = pod_with(|c| (c.restart_count, c.previous_termination) = (1, Some(terminated("Error", 137))));
        assert_eq!(check_pod(&view, &Restarts::new(), &counts(1)), None);
    }

    #[test]
    fn an_earlier_oom_kill_is_ignored() {
        let view = pod_with(|c| (c.restart_count, c.previous_termination) = (4, Some(terminated("OOMKilled", 137))));
        assert_eq!(check_pod(&view, &counts(4), &Restarts::new()), None);
    }

    #[test]
    fn a_crash_loop_is_unhealthy() {
        let view = pod_with(|c| c.state = ContainerState::Waiting { reason: "CrashLoopBackOff".into() });
        assert_eq!(check_pod(&view, &Restarts::new(), &counts(1)).unwrap().message, "does not start: CrashLoopBackOff");
    }
}
