//! The early check: while a step waits, a short window is examined for severe harm, and for the harm that
//! `clear_harm` describes. It can fail a step, but never pass one.
//!
//! The window has its own settle gate. With a 30 s scrape, that is 2 minutes of data, 3 minutes after the resize. For a
//! container that started during the run, that time counts from when it became ready. The next step waits for the
//! result.
//!
//! Under `auto`, severe latency or errors may be a short outage of something else, so only the early check judges them,
//! and the step does not pass meanwhile:
//!
//! | in the same window | they fail the step | denied |
//! |---|---|---|
//! | throttling or pressure on a lowered resource | at once | yes |
//! | a control group that was spared | if a window that starts 45 s later has them too | yes |
//! | neither | if a window that starts 45 s later has them too | no |

use std::time::Duration;

use jiff::Timestamp;

use crate::core::analysis::evaluator::{BaselineAt, Evaluator, QuerySet, WindowKind};
use crate::core::analysis::evaluators::promql;
use crate::core::analysis::measurement::gate::{self, ServerTiming};
use crate::core::analysis::policy::AnalysisPolicy;
use crate::core::analysis::series::selector::SeriesSelector;

/// In a shorter window, one burst of work could look like severe harm.
const MIN_LOOKBACK: Duration = Duration::from_mins(1);

/// The shortest window that has three samples even with the kubelet's timestamps, and at most the full one.
pub(crate) fn lookback(policy: &AnalysisPolicy, server: &ServerTiming) -> Duration {
    let scrapes = server.interval.saturating_mul(3).saturating_add(policy.collection_lag);
    scrapes.max(policy.collection_lag.saturating_mul(2)).max(MIN_LOOKBACK).min(policy.lookback)
}

pub(crate) fn length(kind: WindowKind, policy: &AnalysisPolicy, server: &ServerTiming) -> Duration {
    match kind {
        WindowKind::Full => policy.lookback,
        WindowKind::Early => lookback(policy, server),
        WindowKind::Preview(length) => length,
    }
}

/// How long a pod must have been at target, so that the short window has no data from before its resize.
pub(crate) fn settle_time(policy: &AnalysisPolicy, server: &ServerTiming) -> Duration {
    gate::settle_time(policy, server).saturating_sub(policy.lookback).saturating_add(lookback(policy, server))
}

/// The time between two checks.
pub(crate) fn period(policy: &AnalysisPolicy, server: &ServerTiming) -> Duration {
    (lookback(policy, server) / 3).max(server.interval)
}

#[derive(Clone, Copy)]
pub(crate) struct ShortWindow {
    pub kind: WindowKind,
    pub end: Timestamp,
    pub lookback: Duration,
}

/// The queries of one check. `selector` has the full lookback, which the baseline keeps, so that it includes the pod's
/// usual bursts. So does a custom query, which is only displayed, and may be empty in a short window.
pub(crate) fn build_queries(
    evaluators: &[Box<dyn Evaluator>],
    selector: &SeriesSelector<'_>,
    ShortWindow { kind, end, lookback }: ShortWindow,
    baseline_at: BaselineAt,
) -> Vec<QuerySet> {
    let mut out = Vec::new();
    for evaluator in evaluators {
        let is_custom = promql::is_custom(&evaluator.name());
        if !is_custom && !evaluator.has_early_check() {
            continue;
        }

        let lookback = if is_custom { selector.lookback } else { lookback };
        let query_set = |at, selector: &SeriesSelector<'_>, is_baseline| QuerySet {
            evaluator: evaluator.name(),
            at,
            queries: evaluator.queries(selector),
            is_baseline,
            window: kind,
        };
        out.extend(baseline_at.of(&**evaluator).map(|at| query_set(at, selector, true)));
        out.push(query_set(end, &SeriesSelector { lookback, ..*selector }, false));
    }
    out
}

#[cfg(test)]
mod tests {
    use rstest::rstest;

    use super::*;

    #[rstest]
    #[case(1, 60, 91)]
    #[case(30, 120, 180)]
    #[case(60, 210, 300)]
    fn the_window_follows_the_scrape_interval(#[case] interval: u64, #[case] window: u64, #[case] settled: u64) {
        let policy = AnalysisPolicy::default();
        let server = ServerTiming { interval: Duration::from_secs(interval), ..ServerTiming::default() };
        assert_eq!((lookback(&policy, &server).as_secs(), settle_time(&policy, &server).as_secs()), (window, settled));
    }
}
