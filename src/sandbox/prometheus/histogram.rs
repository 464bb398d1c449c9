//! The OpenTelemetry histogram of HTTP request durations, for containers that serve requests. Queries on it bypass
//! `evaluate.rs` and may only be a selector or `sum by (LABELS) (increase(SELECTOR[RANGE]))`.

use std::collections::BTreeMap;

use serde_json::Value;

use super::cadvisor::RequestCounts;
use super::evaluate::{Matrix, aggregate};
use super::promql::{Expression, Selector, parse};
use super::{ResultType, encode, labels, may_match, scrapes};
use crate::sandbox::state::SandboxState;

const HISTOGRAM: &str = "http_server_request_duration_seconds";

/// A subset of the bucket bounds that the OpenTelemetry semantic conventions recommend.
const BOUNDS: [&str; 7] = ["0.005", "0.01", "0.025", "0.1", "0.25", "1", "+Inf"];

/// The duration of an unthrottled request.
const FAST_SECONDS: f64 = 0.008;
/// The duration of a request that hits a throttled period.
const SLOW_SECONDS: f64 = 0.2;

/// The `data` of the response, or `None` if the query is not about the histogram.
pub(super) fn evaluate(state: &SandboxState, query: &str, at: i64) -> Option<Value> {
    let aggregation = split_aggregation(query);
    let inner = aggregation.map_or(query, |(_, selector)| selector);
    if !inner.starts_with(HISTOGRAM) {
        return None;
    }
    let Ok(Expression::Select(selector)) = parse(inner) else { return None };
    let series = select(state, &selector, at);
    let Some((grouping, _)) = aggregation else { return Some(encode(series, ResultType::of(&selector), at)) };
    let series = series.into_iter().filter(|(_, points)| points.len() > 1);
    let increases = series.map(|(labels, points)| (labels, vec![(at, increase(&points))])).collect();
    let by: Vec<String> = grouping.split(',').map(|label| label.trim().to_owned()).collect();
    Some(encode(aggregate(increases, &by, |a, b| a + b), ResultType::Vector, at))
}

/// Splits `sum by (LABELS) (increase(SELECTOR))` into the labels and the selector.
fn split_aggregation(query: &str) -> Option<(&str, &str)> {
    query.strip_prefix("sum by (")?.strip_suffix("))")?.split_once(") (increase(")
}

/// The increase of a counter that may reset, without extrapolation.
fn increase(points: &[(i64, f64)]) -> f64 {
    points.windows(2).map(|pair| if pair[1].1 < pair[0].1 { pair[1].1 } else { pair[1].1 - pair[0].1 }).sum()
}

fn select(state: &SandboxState, selector: &Selector, at: i64) -> Matrix {
    // The first matcher is `__name__`.
    let name = selector.matchers.first().map_or_default(|matcher| matcher.value.as_str());
    let mut series = Matrix::new();
    for meter in state.meters.all().filter(|meter| !state.prometheus.drops(name) && may_match(selector, meter)) {
        let mut by_status_and_bound = BTreeMap::<_, Vec<_>>::new();
        for (job, offset) in state.prometheus.jobs() {
            for (time, sample) in scrapes(state, meter, offset, at - selector.window(), at) {
                for (key, value) in exposition(name, sample.requests) {
                    by_status_and_bound.entry((key, job)).or_default().push((time, value));
                }
            }
        }
        for (((status, bound), job), points) in by_status_and_bound {
            let labels = labels(name, meter, &[("http_response_status_code", status), ("le", bound), ("job", job)]);
            if selector.matches(&labels) {
                series.entry(labels).or_default().extend(points);
            }
        }
    }
    series
}

/// The values of one metric by status code and bucket bound. As with a real client library, a status code has no
/// series until a request has returned it.
fn exposition(name: &str, requests: RequestCounts) -> Vec<((&'static str, &'static str), f64)> {
    let statuses = [("200", requests.fast, requests.slow), ("500", requests.failed, 0.0)];
    let statuses = statuses.map(|(status, fast, slow)| (status, fast.floor(), slow.floor()));
    let values = |(status, fast, slow): (&'static str, f64, f64)| match name.strip_prefix(HISTOGRAM) {
        Some("_count") => vec![((status, ""), fast + slow)],
        Some("_sum") => vec![((status, ""), fast * FAST_SECONDS + slow * SLOW_SECONDS)],
        Some("_bucket") => {
            let if_within = |bound: f64, duration: f64, count: f64| if duration <= bound { count } else { 0.0 };
            let below = |bound: f64| if_within(bound, FAST_SECONDS, fast) + if_within(bound, SLOW_SECONDS, slow);
            BOUNDS.iter().map(|bound| ((status, *bound), below(bound.parse().unwrap_or(f64::INFINITY)))).collect()
        }
        _ => Vec::new(),
    };
    statuses.into_iter().filter(|(_, fast, slow)| fast + slow > 0.0).flat_map(values).collect()
}
