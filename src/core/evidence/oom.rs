//! Whether a container was OOM-killed at the memory limit that it has now. Pod status keeps a kill through a resize.

use jiff::Timestamp;

use crate::core::journal::RunSummary;
use crate::core::model::pod::PodView;
use crate::core::model::resize::{applied_resources, raises_memory_limit};
use crate::core::model::resources::ContainerResources;

/// The time of the container's last termination, if that was an OOM kill and none of the `runs` has raised the limit
/// since. A kill without a time counts as one of `now`.
pub(crate) fn kill_at_current_limit(
    runs: &[RunSummary],
    pod: &PodView,
    name: &str,
    now: Timestamp,
) -> Option<Timestamp> {
    let container = pod.containers.get(name)?;
    let exit = container.last_termination().filter(|exit| exit.is_oom_kill())?;
    let killed_at = exit.finished_at.unwrap_or(now);
    let current = applied_resources(container);

    // Pod status has whole seconds.
    let second = killed_at.as_second();
    let has_raised_since = |run: &RunSummary| {
        let Some(target) = run.started.target.get(name) else { return false };
        if run.outcome.cause().is_some() {
            let was_during_run = (run.at.as_second()..=run.ended.as_second()).contains(&second);
            return was_during_run && raises_memory_limit(target, &current);
        }
        let was_lower =
            |before: &ContainerResources| before.get(name).is_some_and(|old| raises_memory_limit(old, target));
        let has_raised = target.limits.memory == current.limits.memory && run.values_before().any(was_lower);
        let completed = run.validated_at().unwrap_or(run.ended);
        has_raised && second < completed.as_second() && !run.started.is_outgrown_by(&pod.uid, name)
    };
    (!runs.iter().any(has_raised_since)).then_some(killed_at)
}
