//! What counts as a crash loop. Pod status has only a count and the last exit, so each question needs its own evidence.
//!
//! | question | function | restarts | the loop ends after |
//! |---|---|---|---|
//! | May a resize reach a container that is down? | [`is_crash_looping`] | 1 | it is ready |
//! | May validated values be kept? | [`has_crashed_again`] | 2 | 1 minute |
//! | Is a crash during a run an old one? | [`exits_repeatedly`] | 2 | 4 minutes |
//! | Does `status` raise an alarm? | [`keeps_restarting`] | 3 | 10 minutes |

use std::time::Duration;

use jiff::Timestamp;

use super::{ContainerRole, ContainerState, ContainerTermination, ContainerView, PodView};
use crate::core::base::time::elapsed;

/// A crash-looping container runs between its crashes. It counts as recovered after running this long.
const STABLE_AFTER: Duration = Duration::from_mins(1);

/// Covers the kubelet's longest back-off, and a process that lives for some minutes.
pub(crate) const JUST_NOW: Duration = Duration::from_mins(15);

/// A process that has run for this long, and for twice as long as the last one, has ended a crash loop.
pub(crate) const RECOVERED_AFTER: Duration = Duration::from_mins(4);

/// The processes of a crash loop do not all live equally long.
const EXIT_JITTER: Duration = Duration::from_mins(1);

/// From this many restarts, a container may be restarting again and again.
const MANY_RESTARTS: u32 = 3;

/// Restarts that are further apart on average are no loop.
const MAX_RESTART_INTERVAL: Duration = Duration::from_hours(6);

const SHORT_RUN: Duration = Duration::from_hours(1);

/// The kubelet forgets its backoff once a container has run for this long.
const STABLE: Duration = Duration::from_mins(10);

/// The kubelet waits at least this long only before a container's third start in a row.
const BACKOFF: Duration = Duration::from_secs(10);

pub(crate) fn is_crash_looping(container: &ContainerView) -> bool {
    match &container.state {
        ContainerState::Waiting { reason } => &**reason == "CrashLoopBackOff",
        // Without an earlier restart, the restart policy may be `Never`.
        ContainerState::Terminated(_) => container.restart_count > 0,
        ContainerState::Running { ready, .. } => !ready && container.restart_count > 0,
        ContainerState::Unknown => false,
    }
}

/// `last_exit` is that of the container.
pub(crate) fn has_crashed_again(container: &ContainerView, last_exit: &ContainerTermination, now: Timestamp) -> bool {
    let crashed_again = container.restart_count >= 2 && last_exit.exit_code != 0;
    match &container.state {
        ContainerState::Waiting { reason } => &**reason == "CrashLoopBackOff" || crashed_again,
        ContainerState::Terminated(_) => container.restart_count >= 1 && last_exit.exit_code != 0,
        ContainerState::Running { since, ready } => {
            crashed_again && (!ready || since.is_some_and(|since| elapsed(since, now) < STABLE_AFTER))
        }
        ContainerState::Unknown => false,
    }
}

fn last_life(container: &ContainerView) -> Option<Duration> {
    let exit = container.last_termination()?;
    Some(elapsed(exit.started_at?, exit.finished_at?))
}

fn uptime(container: &ContainerView, now: Timestamp) -> Duration {
    let ContainerState::Running { since: Some(since), .. } = container.state else { return Duration::ZERO };
    elapsed(since, now)
}

/// Status keeps only the last exit, but that process started soon after the exit before it.
pub(crate) fn exits_repeatedly(container: &ContainerView, now: Timestamp) -> bool {
    let Some(life) = last_life(container) else { return false };

    let has_recovered = uptime(container, now) > RECOVERED_AFTER.max(life * 2);
    container.restart_count >= 2 && life <= JUST_NOW && !has_recovered
}

pub(crate) fn has_outlived_last_process(container: &ContainerView, now: Timestamp) -> bool {
    last_life(container).is_none_or(|life| uptime(container, now) > life + EXIT_JITTER)
}

/// It ends once the container has run for twice as long as it did on average, or is ready after a resize.
pub(crate) fn keeps_restarting(pod: &PodView, view: &ContainerView, now: Timestamp) -> bool {
    let is_repeated = view.restart_count >= MANY_RESTARTS && view.role != ContainerRole::Init;
    let Some(exit) = view.last_termination().filter(|_| is_repeated) else { return false };
    let Some(exited_at) = exit.finished_at else { return false };
    // The kubelet may still end a container that has failed its probe before the resize.
    if pod.is_ready() && pod.resized_at >= exit.started_at.or(Some(exited_at)) {
        return false;
    }

    // The reason is unknown after a reboot of the node, which delays a start too.
    let has_backoff = matches!(view.state, ContainerState::Running { since: Some(since), .. }
            if elapsed(exited_at, since) >= BACKOFF && &*exit.reason != "Unknown");
    let interval = elapsed(pod.created_at.unwrap_or(exited_at), exited_at) / view.restart_count;
    let last_run = exit.started_at.map(|started_at| elapsed(started_at, exited_at));
    let quiet_time = elapsed(exited_at, now);
    if interval <= MAX_RESTART_INTERVAL {
        quiet_time < STABLE.max(interval * 2)
    } else if let Some(last_run) = last_run.filter(|length| *length <= SHORT_RUN) {
        // The average of an old pod hides a loop that has just begun.
        quiet_time < STABLE.max(last_run * 2)
    } else {
        has_backoff && quiet_time < STABLE
    }
}
