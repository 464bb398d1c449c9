//! Warnings for a memory limit at or below one that was denied for an OOM kill. The denial itself blocks only its own
//! revision.

use crate::core::model::resources::{ContainerResources, ResourceKey};
use crate::core::record::journal::{Denial, Record};
use crate::core::record::stored_text::causes::was_oom_killed;

/// One warning per container, for the highest limit at which it was OOM-killed. A denial of `target` itself is skipped,
/// because it is reported as an error.
pub(crate) fn warnings(record: &Record, target: &ContainerResources) -> Vec<String> {
    let warning = |container: &String| {
        let limit = target.get(container)?.get(ResourceKey::LimitsMemory)?;
        let denials = record.compacted.denied.values().filter(|denial| denial.target != *target);
        let (killed_limit, run) = highest_killed_limit(denials, container)?;
        let (new_text, killed_text) = ResourceKey::LimitsMemory.display_pair(limit, killed_limit);
        (limit <= killed_limit).then(|| {
            format!(
                "container {container} was OOM-killed at limits.memory {killed_text} in run {run}, whose revision is \
                 denied; {new_text} is likely to fail too"
            )
        })
    };
    target.keys().filter_map(warning).collect()
}

/// The highest denied memory limit at which the container was OOM-killed, and its run.
pub(crate) fn highest_killed_limit<'a>(
    denials: impl Iterator<Item = &'a Denial>,
    container: &str,
) -> Option<(u64, u32)> {
    let kills = denials.filter(|denial| was_oom_killed(&denial.cause, container));
    kills.filter_map(|denial| Some((denial.target.get(container)?.get(ResourceKey::LimitsMemory)?, denial.run))).max()
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;
    use crate::core::analysis::evaluators::memory_headroom;
    use crate::core::record::run::cause::Cause;
    use crate::core::record::startup::StartupFailure;
    use crate::core::testing::containers;

    fn crashed(container: &str, message: &str) -> Cause {
        Cause::Unhealthy {
            pod: "web-0".into(),
            container: container.into(),
            message: message.into(),
            oom_killed: message.is_empty(),
        }
    }

    fn oom_killed_at_startup() -> Cause {
        Cause::StartupFailed(StartupFailure {
            pod: "web-0".into(),
            container: "app".into(),
            message: String::new(),
            oom_killed: true,
        })
    }

    fn process_killed(containers: &[&str], message: &str) -> Cause {
        let (evaluator, oom_containers) =
            (memory_headroom::NAME.into(), containers.iter().copied().map(Box::from).collect());
        Cause::Analysis { evaluator, message: message.into(), query: String::new(), seen: Vec::new(), oom_containers }
    }

    #[rstest]
    #[case::lower(crashed("app", "OOMKilled"), "limits.memory=31Mi", true)]
    #[case::same_limit_in_another_revision(crashed("app", "OOMKilled"), "limits.memory=32Mi,requests.cpu=1", true)]
    #[case::startup_check(oom_killed_at_startup(), "limits.memory=31Mi", true)]
    #[case::without_a_message(crashed("app", ""), "limits.memory=31Mi", true)]
    #[case::child_process(process_killed(&["app"], ""), "limits.memory=31Mi", true)]
    #[case::older_record(process_killed(&[], "container app: 1 process was OOM-killed"), "limits.memory=31Mi", true)]
    #[case::higher(crashed("app", "OOMKilled"), "limits.memory=33Mi", false)]
    #[case::the_denied_revision_is_refused_instead(crashed("app", "OOMKilled"), "limits.memory=32Mi", false)]
    #[case::other_container(crashed("log", "OOMKilled"), "limits.memory=31Mi", false)]
    #[case::other_crash(crashed("app", "exited with code 1"), "limits.memory=31Mi", false)]
    fn limits_up_to_a_denied_32mi_get_a_warning(#[case] cause: Cause, #[case] target: &str, #[case] warns: bool) {
        let (mut record, denied) = (Record::default(), containers(&[("app", "limits.memory=32Mi")]));
        let denial = Denial { run: 4, at: jiff::Timestamp::UNIX_EPOCH, by: "ann@desk".into(), cause, target: denied };
        record.compacted.denied.insert("revision".into(), denial);
        let messages = warnings(&record, &containers(&[("app", target)])).concat();
        assert_eq!(messages.contains("OOM-killed at limits.memory 32Mi in run 4"), warns, "{messages}");
    }
}
