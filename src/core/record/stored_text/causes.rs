//! The messages of recorded failures.

use crate::core::analysis::evaluators::memory_headroom;
use crate::core::record::run::cause::Cause;
use crate::core::record::startup::StartupFailure;

/// Records of 0.3.0 and earlier have only the messages, as those versions worded them.
pub(crate) fn was_oom_killed(cause: &Cause, name: &str) -> bool {
    if let Cause::Unhealthy { container, message, oom_killed, .. }
    | Cause::StartupFailed(StartupFailure { container, message, oom_killed, .. }) = cause
    {
        container == name && (*oom_killed || message.contains("OOMKilled"))
    } else if let Cause::Analysis { evaluator, message, oom_containers, .. } = cause {
        let names_a_kill = message.contains(&format!("container {name}:")) && message.contains("kill");
        oom_containers.contains(name) || (evaluator == memory_headroom::NAME && names_a_kill)
    } else {
        false
    }
}
