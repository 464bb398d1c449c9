//! The offer of `--verify` at the prompt of a run that lowers a value without an analysis.

use std::time::Duration;

use crate::cli::session::Session;
use crate::core::analysis::source::PrometheusSource;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::render::prompt::Prompt;
use crate::render::rollout::checks::possible_harms;

/// How long the search may delay the prompt.
const DISCOVERY_LIMIT: Duration = Duration::from_secs(2);

/// The Prometheus with which `--verify` would check such a run.
pub(super) async fn unused_prometheus(
    session: &Session,
    spec: &RunSpec,
    report: &PreflightReport,
) -> Option<PrometheusSource> {
    if !report.lacks_analysis(spec) {
        return None;
    }

    let preflight = session.preflight();
    let mut notices = Vec::new();
    let search = preflight.with_prometheus(spec, "the analysis", &mut notices);
    let found = tokio::time::timeout(DISCOVERY_LIMIT, search).await.ok()?.ok()?;
    Some(found.policy.analysis.prometheus)
}

pub(super) fn add_to(prompt: Prompt, spec: &RunSpec, report: &PreflightReport) -> Prompt {
    let lowered = report.lowered_values(spec);
    let adds_trial = spec.policy.verify_startup.is_none() && report.needs_trial(spec);
    let trial = if adds_trial { ", and start a trial pod" } else { "" };
    let harms = possible_harms(lowered);

    let plain = humantime::format_duration(report.plan.min_duration(&report.policy(spec)));
    let verified = humantime::format_duration(report.min_verified_duration(spec));
    prompt.offering_verify(
        format!("resize without checking any metrics (at least {plain})"),
        format!("add --verify: check for {harms}{trial} (at least {verified})"),
    )
}
