//! The offer of `--verify` at the prompt of a run that lowers a value without an analysis.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cli::session::Session;
use crate::core::analysis::source::PrometheusSource;
use crate::core::model::resources::ResourceKey;
use crate::core::preflight::{PreflightReport, RunSpec};
use crate::render::prompt::Prompt;
use crate::render::rollout::checks::possible_harms;

/// How long the search may delay the prompt.
const DISCOVERY_LIMIT: Duration = Duration::from_secs(2);

/// The Prometheus with which `--verify` would check such a run.
pub(crate) async fn unused_prometheus(session: &Session, spec: &RunSpec) -> Option<PrometheusSource> {
    let preflight = session.preflight();
    let mut notices = Vec::new();
    let search = preflight.with_prometheus(spec, "the analysis", &mut notices);
    let found = tokio::time::timeout(DISCOVERY_LIMIT, search).await.ok()?.ok()?;
    Some(found.policy.analysis.prometheus)
}

/// What `--verify` would add to one run, or to several.
#[derive(Clone, Debug, Default)]
pub(crate) struct VerifyOffer {
    pub lowered: BTreeSet<ResourceKey>,
    pub adds_trial: bool,
    pub plain_duration: Duration,
    pub verified_duration: Duration,
}

impl VerifyOffer {
    pub(crate) fn of(spec: &RunSpec, report: &PreflightReport) -> Self {
        Self {
            lowered: report.lowered_values(spec),
            adds_trial: spec.policy.verify_startup.is_none() && report.needs_trial(spec),
            plain_duration: report.plan.min_duration(&report.policy(spec)),
            verified_duration: report.min_verified_duration(spec),
        }
    }

    /// `pace` says how many workloads would run at a time, such as `8 at a time, `.
    pub(crate) fn add_to(self, prompt: Prompt, pace: &str) -> Prompt {
        let trial = if self.adds_trial { ", and start a trial pod" } else { "" };
        let harms = possible_harms(self.lowered);

        let plain = humantime::format_duration(self.plain_duration);
        let verified = humantime::format_duration(self.verified_duration);
        prompt.offering_verify(
            format!("resize without checking any metrics (at least {plain})"),
            format!("add --verify: check for {harms}{trial} ({pace}at least {verified})"),
        )
    }
}
