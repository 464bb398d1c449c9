//! The workloads of an `adopt` command: named, from recommendation files, or by label.

use std::collections::BTreeMap;

use futures::stream::{StreamExt as _, iter};

use super::{AdoptArgs, PREFLIGHT_CONCURRENCY, label};
use crate::commands::args::recommendation::SourceArgs;
use crate::commands::args::workload::parse_all;
use crate::commands::session::{Session, warn};
use crate::commands::status::list_records;
use crate::core::adopt::selection::{SkipReason, skip_reason};
use crate::core::model::workload::WorkloadRef;
use crate::core::suggestion::Suggestion;
use crate::error::{CommandError, CommandResult};
use crate::store::{RecordOwner, Store as _};

/// The workloads to adopt, in every cluster. Workloads that are named for a single cluster are selected even without a
/// run, so that preflight reports the error. In other selections, workloads without a run are skipped.
pub(super) async fn select<'a>(
    args: &AdoptArgs,
    sessions: &'a [Session],
) -> CommandResult<Vec<(&'a Session, WorkloadRef)>> {
    let (mut selected, mut has_stale_run) = (Vec::new(), false);
    for session in sessions {
        let workloads = match &args.selector {
            Some(selector) => {
                let (workloads, skipped) = by_selector(session, selector).await?;
                warn_skipped(args, session, &skipped);
                has_stale_run |=
                    skipped.keys().any(|reason| matches!(reason, SkipReason::Overtaken | SkipReason::Reverted));
                workloads
            }
            None if args.workload.is_empty() && args.filename.is_empty() => {
                return Err(CommandError::usage("name a workload, or several with -l SELECTOR or -f FILE"));
            }
            None if args.filename.is_empty() && sessions.len() == 1 => {
                parse_all(&args.workload, &session.connection.namespace)?
            }
            None => workloads_with_a_run(args, session).await?,
        };
        selected.extend(workloads.into_iter().map(|workload| (session, workload)));
    }
    // A pipeline that deploys through `adopt` must keep working after a release has changed the values.
    if !selected.is_empty() || has_stale_run && !args.command.is_empty() {
        return Ok(selected);
    }
    let Some(session) = sessions.first() else { return Ok(selected) };
    let Some(selector) = &args.selector else {
        return Err(CommandError::refused("none of these workloads has a run")
            .hint(Suggestion::kapr("status").with_flags(" -A")));
    };
    let namespace = &session.connection.namespace;
    let message = format!("no workload in namespace {namespace:?} matches {selector} and has a validated run to adopt");
    Err(CommandError::refused(message).hint(Suggestion::kapr("status").in_namespace(namespace)))
}

type Skipped = BTreeMap<SkipReason, Vec<WorkloadRef>>;

/// The labelled workloads to adopt, and those that are left out.
async fn by_selector(session: &Session, selector: &str) -> CommandResult<(Vec<WorkloadRef>, Skipped)> {
    let (namespace, all_namespaces) = (Some(session.connection.namespace.as_str()), false);
    let mut labelled = session.cluster.list_workloads(namespace, selector).await?;
    labelled.extend(session.cluster.list_rollouts(namespace, selector).await);
    labelled.sort();
    let rows = list_records(session, all_namespaces).await?;
    let records = &rows.iter().map(|row| (&row.workload, &row.record)).collect::<BTreeMap<_, _>>();
    let classify = |reference: WorkloadRef| async move {
        let reason = match records.get(&reference) {
            None => Some(SkipReason::NoValidatedRun),
            Some(Err(_)) => Some(SkipReason::RecordUnreadable),
            Some(Ok(record)) => skip_reason(record, &session.workload(&reference).await?),
        };
        Ok::<_, CommandError>((reference, reason))
    };
    let mut checks = iter(labelled).map(classify).buffered(PREFLIGHT_CONCURRENCY);
    let (mut workloads, mut skipped) = (Vec::new(), Skipped::new());
    while let Some((reference, reason)) = checks.next().await.transpose()? {
        reason.map_or(&mut workloads, |reason| skipped.entry(reason).or_default()).push(reference);
    }
    Ok((workloads, skipped))
}

/// Names the labelled workloads that are left out. Those without a run matter only if a manifest is about to be applied.
fn warn_skipped(args: &AdoptArgs, session: &Session, skipped: &Skipped) {
    let waits = args.waits_for_manifest();
    for (reason, workloads) in skipped.iter().filter(|(reason, _)| waits || **reason != SkipReason::NoValidatedRun) {
        let names = workloads.iter().map(|workload| label(args, session, workload)).collect::<Vec<_>>().join(", ");
        warn(&[format!("{} ({reason}): {names}", skipped_label(args))]);
    }
}

/// What being left out means for a workload.
pub(super) const fn skipped_label(args: &AdoptArgs) -> &'static str {
    if args.waits_for_manifest() { "not held, so a changed template replaces the pods" } else { "skipped" }
}

/// The named workloads that have a run in this cluster. A fleet rollout may have skipped a workload, or the workload
/// may not exist in this cluster.
async fn workloads_with_a_run(args: &AdoptArgs, session: &Session) -> CommandResult<Vec<WorkloadRef>> {
    let named = if args.filename.is_empty() {
        parse_all(&args.workload, &session.connection.namespace)?
    } else {
        let (workload, filename) = (args.workload.clone(), args.filename.clone());
        let source = SourceArgs {
            workload,
            filename,
            recursive: args.recursive,
            validates_containers: true,
            ..SourceArgs::default()
        };
        let loaded = source.read(&session.source_scope(), None).await?;
        loaded.into_iter().map(|loaded| loaded.recommendation.workload).collect()
    };
    let has_run = |reference: WorkloadRef| async move {
        let Some(workload) = session.find_workload(&reference).await? else { return Ok((reference, false)) };
        Ok::<_, CommandError>((reference, session.store.read(&RecordOwner::of(&workload)).await?.record.run.is_some()))
    };
    let (mut checks, mut workloads) = (iter(named).map(has_run).buffered(PREFLIGHT_CONCURRENCY), Vec::new());
    while let Some((reference, has_run)) = checks.next().await.transpose()? {
        if has_run {
            workloads.push(reference);
        } else {
            warn(&[format!("{} has no run and is skipped", label(args, session, &reference))]);
        }
    }
    Ok(workloads)
}
