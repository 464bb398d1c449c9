//! Finds out under which names a store has its container metrics.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use super::{Metrics, MetricsError};
use crate::core::analysis::series::metric_names::{CPU, MEMORY, MetricSet};
use crate::core::analysis::series::selector::{SeriesSelector, extra_matchers, label};
use crate::core::analysis::source::PrometheusSource;
use crate::core::analysis::source::coverage::{Coverage, Detected};

/// Where to look for series.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Search {
    Pods,
    /// Within the selector's lookback.
    PastPods,
    /// With the user's matchers.
    Cluster,
    Store,
}

/// The first set that the selector's pods have now.
pub(crate) async fn current_set(
    metrics: &dyn Metrics,
    selector: &SeriesSelector<'_>,
    now: Timestamp,
) -> Result<Option<MetricSet>, MetricsError> {
    first_set(metrics, selector, Search::Pods, now).await
}

/// The set of the selector's pods, now or else within its lookback, or else that of any pods. The usual store answers the
/// first query.
pub(crate) async fn detect(
    metrics: &dyn Metrics,
    selector: &SeriesSelector<'_>,
    now: Timestamp,
) -> Result<Detected, MetricsError> {
    let past = (selector.lookback > Duration::ZERO).then_some(Search::PastPods);
    for search in [Search::Pods].into_iter().chain(past) {
        if let Some(set) = first_set(metrics, selector, search, now).await? {
            return Ok(Detected { set, coverage: Coverage::ThesePods });
        }
    }

    let unfiltered = (!selector.source.labels.is_empty()).then_some(Search::Store);
    for search in [Search::Cluster].into_iter().chain(unfiltered) {
        // A proxy may allow no query beyond one namespace.
        if let Ok(Some(set)) = first_set(metrics, selector, search, now).await {
            return Ok(Detected { set, coverage: Coverage::OtherPods });
        }
    }
    Ok(Detected { set: MetricSet::default(), coverage: Coverage::NoKnownMetrics })
}

/// CPU comes first, because some sets share the name of the working set.
async fn first_set(
    metrics: &dyn Metrics,
    selector: &SeriesSelector<'_>,
    search: Search,
    now: Timestamp,
) -> Result<Option<MetricSet>, MetricsError> {
    let mut sent = BTreeSet::new();
    for signal in [CPU, MEMORY] {
        for set in MetricSet::all() {
            let source = &PrometheusSource { metric_set: set, ..selector.source.clone() };
            let query = probe(&SeriesSelector { source, ..*selector }, signal, search);
            if !sent.insert(query.clone()) {
                continue;
            }

            match metrics.instant_query(&query, now).await {
                Ok(result) if result.series.is_empty() => {}
                Ok(_) => return Ok(Some(set)),
                // Only some servers can parse names with dots.
                Err(error) if !set.is_default() && error.may_be_syntax() => {}
                // The queries that follow can be split, or are marked as partial.
                Err(error) if error.suggests_series() => return Ok(Some(set)),
                Err(error) => return Err(error),
            }
        }
    }
    Ok(None)
}

fn probe(selector: &SeriesSelector<'_>, signal: &str, search: Search) -> String {
    let metric = selector.source.naming().of(signal);
    let any_pod = format!("{}!=\"\",{}", label(&metric.label_names.pod), metric.container_matcher());
    let series = match search {
        Search::Pods => selector.select(signal),
        Search::PastPods => format!("last_over_time({}[{}])", selector.select(signal), selector.lookback_text()),
        Search::Cluster => metric.select(&(any_pod + &extra_matchers(selector.source))),
        Search::Store => metric.select(&any_pod),
    };
    format!("count by ({}) ({series})", label(&metric.label_names.namespace))
}
