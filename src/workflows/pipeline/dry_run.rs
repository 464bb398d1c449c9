//! The preflight of a plan or a survey, which changes nothing.

use super::{Operation, Target};
use crate::cli::args::global::OutputFormat;
use crate::cli::args::rollout::{DryRun, RolloutArgs};
use crate::cli::session::Session;
use crate::cli::ui::progress;
use crate::cli::ui::streams::inform;
use crate::core::analysis::usage::UsageHistory;
use crate::core::base::exit::Exit;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::engine::preflight::{PreflightDepth, PreflightFailure};
use crate::metrics::validate_address;

/// What `--exit-code` reports.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PlanSummary {
    pub is_refused: bool,
    pub has_changes: bool,
}

impl PlanSummary {
    /// The exit code of the process, which a fleet's result also reports. `exit_code` is the flag.
    pub(crate) const fn exit(self, exit_code: bool, is_unread: bool) -> Exit {
        if exit_code && (self.is_refused || is_unread) {
            Exit::Refused
        } else if is_unread {
            Exit::PartiallyDone
        } else if exit_code && self.has_changes {
            Exit::ChangesPending
        } else {
            Exit::Done
        }
    }
}

/// The usage history of a target's containers. Empty if none was requested.
pub(crate) type HistoryResult = Result<Vec<UsageHistory>, PreflightError>;

/// Reads each target's usage history for a plan. Targets with the same cluster, Prometheus and period share queries.
pub(crate) async fn read_histories(targets: &[Target<'_>]) -> Vec<HistoryResult> {
    let mut histories = vec![Ok(Vec::new()); targets.len()];
    let requests = targets.iter().enumerate().filter_map(|(index, Target { session, operation, .. })| {
        let Operation::Rollout(args, spec) = operation else { return None };
        let span = args.history.or(spec.policy.require_history).filter(|_| args.dry_run != DryRun::None)?;
        Some((index, *session, &**spec, span))
    });
    let (mut remaining, mut notices) = (requests.collect::<Vec<_>>(), Vec::new());
    // Each iteration reads the histories of the first remaining target and of all that can share its queries.
    while let Some(&(_, session, first, span)) = remaining.first() {
        let group;
        (group, remaining) = remaining.into_iter().partition(|(_, other_session, other, other_span)| {
            std::ptr::eq(*other_session, session) && *other_span == span && shares_prometheus(first, other)
        });
        let (indices, specs): (Vec<_>, Vec<_>) = group.into_iter().map(|(index, _, spec, _)| (index, spec)).unzip();
        let preflight = session.preflight();
        let read = preflight.usage_histories(&specs, span, &mut notices, &progress::update);
        let mut result = progress::during(session.mode(), "querying usage history", Some(0), read).await;
        for (in_group, in_targets) in indices.into_iter().enumerate() {
            histories[in_targets] =
                result.as_mut().map(|by_spec| std::mem::take(&mut by_spec[in_group])).map_err(|error| error.clone());
        }
    }
    inform(&notices);
    histories
}

/// Whether two specs use the same Prometheus. Discovery may find another server for each namespace.
fn shares_prometheus(first: &RunSpec, other: &RunSpec) -> bool {
    let source = &first.policy.analysis.prometheus;
    let is_same_namespace = first.recommendation.workload.namespace == other.recommendation.workload.namespace;
    *source == other.policy.analysis.prometheus && (source.is_configured() || is_same_namespace)
}

/// The read-only part of preflight, for a plan or a fleet's survey.
pub(crate) async fn read_only_preflight(
    session: &Session,
    args: &RolloutArgs,
    spec: &RunSpec,
    history: HistoryResult,
    depth: PreflightDepth,
) -> Result<PreflightReport, PreflightFailure> {
    let (preflight, mode) = (session.preflight(), session.mode());
    let check = |depth| Box::pin(progress::during(mode, "planning", None, preflight.check(spec, depth)));
    let is_for_review = session.output.output == OutputFormat::Markdown;
    let mut report = match check(depth).await {
        Err(PreflightFailure::Refused(PreflightError::ResizeForbidden(_))) if is_for_review => {
            let mut report = check(PreflightDepth::Review).await?;
            report
                .input_warnings
                .push("not checked with read-only access: whether the server accepts the resize".to_owned());
            report
        }
        checked => checked?,
    };
    if spec.policy.queries_prometheus()
        && let Err(error) = validate_address(&spec.policy.analysis.prometheus)
    {
        report.analysis_check = Err(PreflightError::MetricsUnavailable(error.to_string()));
    }
    if (spec.policy.verify || report.has_default_checks(spec)) && args.dry_run == DryRun::Client {
        report.safety.startup_warning = None;
        report
            .input_warnings
            .push("a client dry run leaves out the checks and their time; `plan` shows them".to_owned());
    }
    match history {
        Ok(_) if depth == PreflightDepth::Run => {}
        Ok(history) => report.usage_history = history,
        Err(error) if args.history.is_some() => return Err(PreflightFailure::Refused(error)),
        // Only a warning: the run that requires the history may reach a Prometheus that this command cannot.
        Err(error) => report.input_warnings.push(format!("usage history is unavailable: {error}")),
    }
    Ok(report)
}
