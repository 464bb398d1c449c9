//! What is wrong with one workload, and the next step.

use std::collections::BTreeSet;

use crate::core::model::pod::stalled_resize::Stall;
use crate::core::model::resources::ResourceKey;
use crate::core::model::suggestion::{Suggestion, hint};
use crate::core::preflight::throttle_raise::REMOVAL_ADVICE;
use crate::core::record::evidence::problem::Problem;
use crate::core::status::Status;
use crate::core::status::remedy::Remedy;
use crate::core::status::trouble::{Trouble, TroubleCause, TroubleKind};
use crate::render::rollout::state_style::{BAD, WARNING};
use crate::render::term::diagnostic::Diagnostic;
use crate::render::term::page::Page;
use crate::render::term::text;

const MAX_FINDINGS: usize = 3;
const MAX_NAMES: usize = 2;

/// The worst first.
pub(super) fn add(status: &Status, page: &mut Page) {
    let mut lines = status
        .troubles
        .iter()
        .take(MAX_FINDINGS)
        .map(|trouble| format!("{} {}", if trouble.kind.is_failure() { BAD } else { WARNING }, describe(trouble)))
        .collect::<Vec<_>>();
    lines.extend(shown_alarm(status).map(|alarm| format!("{WARNING} {alarm}")));
    for line in lines {
        page.line(&text::sanitize(&line));
    }

    // A fix that has to wait for an undo would be a further command to choose from.
    let Some(remedy) = status.fix().or(status.remedy.as_ref().filter(|remedy| !remedy.is_fix())) else { return };
    page.line(&text::sanitize(&remedy_heading(status, remedy)));
    for command in remedy.commands() {
        page.hint(hint!["  ", command.clone()]);
    }
    if let Remedy::RaiseMaxReplicas { recommend: Some(recommend), .. } = remedy {
        page.line("Or its request may be too low. To size it by its usage:");
        page.hint(hint!["  ", Suggestion::clone(recommend)]);
    }
    if remedy.raise().is_some_and(|raise| raise.is_repeated) {
        page.diagnostic(&Diagnostic::note(format!("{REMOVAL_ADVICE}.")));
    }
}

/// The finding of the final check at the top of the page, which no other line need repeat.
pub(super) fn shown_alarm(status: &Status) -> Option<&Problem> {
    status.final_check.alarm().filter(|_| !status.troubles.iter().any(|trouble| trouble.kind.is_failure()))
}

fn describe(Trouble { kind, pods, cause, cut, .. }: &Trouble) -> String {
    let memory = |bytes: u64| ResourceKey::LimitsMemory.display(bytes);
    let count = text::plural(pods.len(), "pod");
    let cause = cause_text(cause);
    let finding = match kind {
        TroubleKind::OomKilled { container, is_limit_unknown: true, .. } => {
            format!("container {container} was OOM-killed before its last resize in {count}")
        }
        TroubleKind::OomKilled { container, limit: Some(limit), .. } => {
            format!("container {container} was OOM-killed at its limit of {} in {count}", memory(*limit))
        }
        TroubleKind::OomKilled { container, limit: None, .. } => {
            format!("container {container} was OOM-killed without a limit of its own in {count}")
        }
        TroubleKind::NotRunning { container, reason } => {
            format!("container {container} is not running ({reason}) in {count}")
        }
        TroubleKind::Restarting { container } => format!("container {container} keeps restarting in {count}"),
        TroubleKind::Throttled { container, limit, percent } => format!(
            "container {container} was throttled in {percent}% of its recent periods, at its CPU limit of {}, in up to {count}",
            ResourceKey::LimitsCpu.display(*limit)
        ),
        TroubleKind::ResizeStalled { state: Stall::Stuck } => format!("a resize is stuck in progress in {count}"),
        TroubleKind::ResizeStalled { state } => format!("a resize is {state:?} in {count}"),
        TroubleKind::WorkersOomKilled { container, limit } => format!(
            "processes of container {container} were OOM-killed at its limit of {} in up to {count}",
            memory(*limit)
        ),
        TroubleKind::JobsReplaced => return format!("its Jobs keep being replaced{cause}"),
        TroubleKind::Evicted => format!("the kubelet has evicted {count}"),
        TroubleKind::NotReady => format!("{count} not ready"),
        TroubleKind::Unschedulable { reason } => format!("{count} cannot be scheduled ({reason})"),
        TroubleKind::CpuAtLimit { container, limit } => format!(
            "container {container} is at its CPU limit of {} in {count}",
            ResourceKey::LimitsCpu.display(*limit)
        ),
        TroubleKind::MemoryNearLimit { container, limit } => {
            let limit = memory(*limit);
            format!("container {container} is near its memory limit of {limit}, counting page cache, in {count}")
        }
        TroubleKind::HpaLacksRequest(missing) => return missing.to_string(),
        TroubleKind::NoRequests { container } => return format!("container {container} has no requests"),
        TroubleKind::NoPods => return format!("the controller has created no pod{cause}"),
        TroubleKind::MissingPods { missing: 0 } => return format!("the controller cannot create new pods{cause}"),
        TroubleKind::MissingPods { missing } => {
            return format!("the controller has not created {missing} of the pods{cause}");
        }
        TroubleKind::JobFailed { job } => return format!("Job {job} has failed{cause}"),
        TroubleKind::HpaAtMaximum { hpa, max_replicas } => {
            return format!("HorizontalPodAutoscaler {hpa} wants more than its maximum of {max_replicas} pods{cause}");
        }
    };
    let finding = format!("{finding}: {}{cause}", text::list(pods.iter().map(|name| &**name), MAX_NAMES));

    let Some(cut) = cut else { return finding };
    let author = cut.by.run().map_or_else(|| "a deploy".to_owned(), |run| format!("run {run}"));
    match cut.old {
        Some(old) => format!("{finding}; {author} lowered the limit from {}", cut.slot.key.display(old)),
        None => format!("{finding}; {author} added the limit"),
    }
}

fn remedy_heading(status: &Status, remedy: &Remedy) -> String {
    let is_guess = status.troubles.iter().all(|trouble| trouble.kind.reached_limit().is_none());
    let heading = match remedy {
        Remedy::UndoCut(_) => "To undo the decrease".to_owned(),
        Remedy::RaiseLimit(_) if is_guess => "If its CPU limit makes it too slow for the probe, raise that".to_owned(),
        Remedy::RaiseInTemplate(change) if is_guess => {
            format!("If its CPU limit makes it too slow for the probe, {change}")
        }
        Remedy::Refused { reason, is_cured: true, .. } => format!("{reason}. To raise the quota, and then the limit"),
        Remedy::Refused { reason, .. } => format!("The limit should be higher, but {reason}. For the way around that"),
        Remedy::RaiseQuota(_) => {
            "To make room for the pods, raise the quota, and make the controller try again".to_owned()
        }
        Remedy::Retry(_) => "The quota has room now. To make the controller try again".to_owned(),
        Remedy::FindWaste(_) => "Add a node. Or, to find requests that are far above their usage".to_owned(),
        Remedy::RaiseMaxReplicas { .. } => {
            "If more pods can share that load, raise the maximum, also in its manifest".to_owned()
        }
        Remedy::AddRequest(change) => format!("To add the request, {change}"),
        Remedy::AddRequestByHand(instruction) => format!("To let it scale, {instruction}"),
        Remedy::CancelResize(_) => "To cancel the resize".to_owned(),
        Remedy::RaiseLimit(_) => "To raise the limit".to_owned(),
        Remedy::RaisePodLimit(_) => "To raise the limit of the whole pod, until it is replaced".to_owned(),
        Remedy::RaiseInTemplate(change) => format!("To raise the limit, {change}"),
        Remedy::MovePods(change) => {
            let nodes = status.pod_views().into_iter().filter_map(|pod| pod.node.as_deref()).collect::<BTreeSet<_>>();
            format!(
                "The raise does not fit its node ({}). If another has room, {change}",
                text::list(nodes.into_iter(), MAX_NAMES)
            )
        }
        Remedy::LowerRequest(change) => format!("Add a node. Or, if less is enough, {change}"),
        Remedy::DeletePods(_) => "The template has changed since. To replace the pod".to_owned(),
        Remedy::AddHeadroom(raise)
            if raise
                .values
                .keys()
                .all(|name| status.reports.memory.get(name).is_some_and(|memory| memory.is_measured())) =>
        {
            "That is not page cache. To raise the limit".to_owned()
        }
        Remedy::AddHeadroom(_) => "Unless that is page cache, raise the limit".to_owned(),
        Remedy::Inspect(_) => "To find the cause".to_owned(),
    };
    heading + if remedy.commands().is_empty() { "." } else { ":" }
}

/// What Kubernetes reports, with a semicolon before each part.
fn cause_text(TroubleCause { message, restarts, probe }: &TroubleCause) -> String {
    let restarts = restarts.map(|count| format!("it was restarted {}", text::plural(count as usize, "time")));
    let probe = probe.map(|probe| match restarts {
        Some(_) => format!("the kubelet has killed it because its {} probe failed", probe.name()),
        None => format!("its {} probe fails", probe.name()),
    });
    restarts.into_iter().chain(probe).chain(message.clone()).flat_map(|part| ["; ".to_owned(), part]).collect()
}
