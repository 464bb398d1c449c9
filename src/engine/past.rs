//! Execution of the usage history queries that `core` defines.

use std::time::Duration;

use futures::future::try_join_all;
use jiff::Timestamp;
use tokio::sync::Semaphore;

use super::before::{Before, NoFacts};
use crate::core::analysis::selector::{Selector, Whose};
use crate::core::before::{Decided, Facts};
use crate::core::objection::Objection;
use crate::core::past::{Ask, Found, Past};
use crate::metrics::{Metrics, MetricsError, connect};

/// Process-wide limit on concurrent history queries, each of which may scan a week of data.
static TURNS: Semaphore = Semaphore::const_new(8);

impl Before<'_> {
    /// Adds usage history to a plan. `requested` comes from `--history`. If only the settings require history, a
    /// Prometheus error is a warning.
    pub async fn add_past(
        &self,
        facts: &mut Facts,
        decided: &Decided,
        requested: Option<Duration>,
    ) -> Result<(), NoFacts> {
        let Some(span) = requested.or(decided.policy.require_history) else { return Ok(()) };
        match Box::pin(self.look_back(decided, span)).await {
            Ok(past) => facts.past = past,
            Err(NoFacts::Refused(Objection::PrometheusNotConfigured { .. })) if requested.is_none() => {
                facts.warnings.push("usage history is unavailable: no Prometheus is configured".to_owned());
            }
            Err(NoFacts::Refused(Objection::Message(reason))) if requested.is_none() => {
                facts.warnings.push(format!("usage history is unavailable: {reason}"));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// The usage history of the target containers over `span`.
    pub(super) async fn look_back(&self, decided: &Decided, span: Duration) -> Result<Vec<Found>, NoFacts> {
        let (source, workload) = (&decided.policy.analysis.prometheus, &decided.recommendation.workload);
        if !source.is_named() {
            return Err(NoFacts::Refused(self.not_named("usage history").await));
        }
        let refused = |error: MetricsError| NoFacts::Refused(Objection::new(error.to_string()));
        let metrics = connect(source, self.connection, &workload.namespace).map_err(refused)?;
        let selector = Selector { whose: Whose::Workload(workload), source, lookback: span };
        let now = self.clock.now();
        let past = decided.recommendation.containers().iter();
        let past = past.map(|(container, wanted)| Past { selector, container, wanted }).collect::<Vec<_>>();
        try_join_all(past.iter().map(|past| look_back(&metrics, past, now))).await.map_err(refused)
    }
}

pub async fn look_back(metrics: &dyn Metrics, past: &Past<'_>, now: Timestamp) -> Result<Found, MetricsError> {
    let ask = |ask| async move {
        let _turn = TURNS.acquire().await;
        Ok::<_, MetricsError>((ask, metrics.ask(&past.query(ask), past.moment(ask, now)).await?))
    };
    let answers = try_join_all(past.asks().into_iter().map(ask)).await?;
    let mut found = past.found(&answers, now);
    // Find the exact time of the peak by querying only its bucket, not a week of raw samples.
    let parts =
        answers.iter().find(|(asked, _)| *asked == Ask::MemoryLine).and_then(|(_, answer)| answer.series.first());
    if let (Some(peak), Some(parts)) = (&mut found.memory, parts) {
        let points = metrics.ask(&past.memory_in_part(&peak.pod), parts.trace.greatest_at).await?;
        let copies = points.series.into_iter().map(|series| series.trace);
        peak.at = copies.max_by(|a, b| a.greatest.total_cmp(&b.greatest)).map(|trace| trace.greatest_at);
    }
    Ok(found)
}
