//! The parts of the findings that need more than the cluster's objects: throttling, and the preflight of a suggested raise.

use std::collections::BTreeMap;

use super::StatusArgs;
use crate::cli::session::Session;
use crate::cli::ui::progress;
use crate::cli::ui::streams::note;
use crate::clock::Clock as _;
use crate::core::base::name_list::name_list;
use crate::core::model::pod::PodView;
use crate::core::model::workload::WorkloadRef;
use crate::core::preflight::RunSpec;
use crate::core::preflight::error::PreflightError;
use crate::core::preflight::request::Request;
use crate::core::record::journal::Record;
use crate::core::record::run::policy::Policy;
use crate::core::status::Status;
use crate::core::status::followup::Purpose;
use crate::core::status::next_step::NextStep;
use crate::core::status::remedy::Remedy;
use crate::core::status::reports::Reports;
use crate::core::status::throttling::{Limited, RecentMemory};
use crate::engine::followup::Followed;
use crate::engine::preflight::PreflightDepth;
use crate::error::CommandResult;
use crate::metrics::lack_of_tls;
use crate::render::preflight::grant_hint;
use crate::store::RecordOwner;
use crate::workflows::followup;
use crate::workflows::validated_values::recommendation_of;

const MAX_NAMES: usize = 3;

#[derive(Default)]
pub(super) struct Throttling {
    /// By container, in percent of its periods.
    pub by_workload: BTreeMap<WorkloadRef, BTreeMap<String, u64>>,
    /// Says for which workloads it is unknown.
    pub gap: Option<String>,
    pub memory: BTreeMap<WorkloadRef, BTreeMap<String, RecentMemory>>,
    /// Set if Prometheus has failed, and `gap` does not say so.
    pub memory_gap: Option<String>,
    pub was_read: bool,
}

impl Throttling {
    pub(super) fn added_to(&self, reports: Reports, workload: &WorkloadRef) -> Reports {
        Reports {
            throttled: self.by_workload.get(workload).cloned().unwrap_or_default(),
            memory: self.memory.get(workload).cloned().unwrap_or_default(),
            is_verified: self.was_read,
            ..reports
        }
    }
}

/// One result for each of `records`, or none if kapr does not send the credentials.
pub(super) async fn read_follow_ups(
    args: &StatusArgs,
    session: &Session,
    records: &[(RecordOwner, &Record)],
) -> CommandResult<Vec<Followed>> {
    // A plain `--exit-code` would pass without these checks, so it gets the error.
    let may_go_on = args.exit_code.is_none() || args.exits_on_trouble();
    if may_go_on && let Some(error) = lack_of_tls(&args.prometheus.resolve()?) {
        session.warn(&[format!("past decreases were not checked: {error}")]);
        return Ok(Vec::new());
    }
    followup::read(session, &args.prometheus, records, Purpose::Verdicts).await
}

/// A Prometheus that cannot be asked fails no command, but is named.
pub(super) async fn read_throttling(
    args: &StatusArgs,
    session: &Session,
    workloads: &[(&WorkloadRef, Vec<&PodView>)],
) -> CommandResult<Throttling> {
    let now = session.clock.now();
    let limited = workloads.iter().filter_map(|(workload, pods)| Some((*workload, Limited::of(workload, pods, now)?)));
    let limited = limited.collect::<Vec<_>>();
    let (measured, targets): (Vec<_>, Vec<_>) =
        limited.iter().filter_map(|one| Some((one, one.1.target.clone()?))).unzip();

    let source = args.prometheus.resolve()?;
    let preflight = session.preflight();
    let mut by_workload = BTreeMap::new();
    let mut memory = BTreeMap::new();
    let mut keep = |index: usize, usage| {
        let (workload, limited) = measured[index];
        by_workload.insert((*workload).clone(), limited.throttled(&usage));
        memory.insert((*workload).clone(), RecentMemory::by_container(&usage));
    };
    let mut notices = Vec::new();
    let query = Box::pin(preflight.usage(&source, &targets, None, &mut notices, &progress::update, &mut keep));
    let result = progress::during(session.mode(), "querying throttling", Some(0), query).await;
    let result =
        lack_of_tls(&source).map_or(result, |error| Err(PreflightError::MetricsUnavailable(error.to_string())));
    if let Some(check) = result.as_ref().err().and_then(PreflightError::grant_command) {
        note(grant_hint(check.clone()));
    }

    let unknown = limited
        .iter()
        .filter(|(workload, limited)| !limited.is_covered_by(by_workload.get(*workload).unwrap_or(&BTreeMap::new())));
    let names = name_list(unknown.map(|(workload, _)| workload.label(args.selection.shows_namespaces())), MAX_NAMES);
    let was_read = result.is_ok();
    let failure = result.as_ref().err().filter(|_| names.is_empty());
    let memory_gap = failure.map(|error| format!("OOM kills of worker processes were not checked: {error}"));
    let reason = match result {
        Err(error) => error.to_string(),
        Ok(()) if targets.is_empty() => {
            "the pods have had their limits for less than two minutes; ask again after that".to_owned()
        }
        Ok(()) => "Prometheus has no data since the last change of the pods".to_owned(),
    };
    let gap = (!names.is_empty()).then(|| format!("throttling was not checked for {names}: {reason}"));
    Ok(Throttling { by_workload, gap, memory, memory_gap, was_read })
}

/// Replaces a suggested raise that `rollout` would refuse. A preflight that cannot be read changes nothing.
pub(super) async fn check_raise(session: &Session, status: &mut Status) -> CommandResult<()> {
    let Some(raise) = status.remedy.as_ref().and_then(Remedy::raise) else { return Ok(()) };
    let spec = RunSpec {
        recommendation: recommendation_of(&status.workload, raise.values.clone())?,
        policy: Policy::default(),
        has_explicit_pace: false,
        wants_default_checks: false,
        origin: "--set".to_owned(),
        branch: None,
        request: Request::default(),
    };
    let snapshot = session.read_only_snapshot();
    let report = Box::pin(snapshot.preflight().check(&spec, PreflightDepth::Client)).await;
    if let Some(remedy) = report.ok().and_then(|report| raise.if_refused(&report, &spec)) {
        if status.fix().is_some() {
            status.next = NextStep::Fix(Box::new(remedy.clone())).into();
        }
        status.remedy = Some(remedy);
    }
    Ok(())
}
