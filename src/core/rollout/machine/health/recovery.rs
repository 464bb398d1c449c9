//! Recovery of OOM-killed containers by raising their memory limit. Such a pod is unhealthy before the resize, so its
//! restarts and its rollback are evaluated differently.

use std::time::Duration;

use crate::core::model::pod::PodView;
use crate::core::model::pod::pod_health::{Unhealthy, was_last_oom_killed};
use crate::core::model::pod::resize;
use crate::core::record::journal::{RecordedPod, Run};
use crate::core::record::run::cause::{Cause, HEALTH_CHECK};

/// Status lags behind the runtime: an OOM kill reported this soon after the kubelet accepted the resize may have
/// happened at the old limit. Shorter than the first crash-loop backoff (10 s), so a continuing loop is still detected.
pub(crate) const STATUS_LAG: Duration = Duration::from_secs(5);

/// Whether the run is recovering a container of this pod.
pub(crate) fn is_recovering(run: &Run, recorded: &RecordedPod, view: &PodView) -> bool {
    recorded.restarts.keys().any(|name| is_recovering_container(run, recorded, view, name))
}

/// Whether the container had terminated before the resize, was last OOM-killed, and gets a memory limit above its
/// baseline or above a superseded run's target.
fn is_recovering_container(run: &Run, recorded: &RecordedPod, view: &PodView, name: &str) -> bool {
    let Some(baseline) = recorded.baseline.get(name) else { return false };
    let desired = baseline.overlaid(&run.started.target.get(name).copied().unwrap_or_default());
    let mut earlier_values = run.superseded_targets.iter().filter_map(|target| target.get(name)).chain([baseline]);
    recorded.restarts.contains_key(name)
        && earlier_values.any(|from| resize::raises_memory_limit(from, &desired))
        && view.containers.get(name).is_some_and(was_last_oom_killed)
}

/// The cause for an unhealthy pod. If the new limit may never have been in effect, it is `Inconclusive`, which does not
/// deny the revision.
pub(crate) fn cause(
    run: &Run,
    recorded: &RecordedPod,
    view: &PodView,
    unhealthy: Unhealthy,
    server_minor: u32,
) -> Cause {
    let Unhealthy { container, message, oom_killed } = unhealthy;
    if is_recovering_container(run, recorded, view, &container) && resize::may_keep_pod_memory_limit(view, server_minor)
    {
        let message =
            format!("pod {}, container {container} was OOM-killed again; {}", view.name, resize::POD_LIMIT_ADVICE);
        return Cause::Inconclusive { evaluator: HEALTH_CHECK.to_owned(), message, cause_unknown: false };
    }
    Cause::Unhealthy { pod: view.name.clone(), container, message, oom_killed }
}
