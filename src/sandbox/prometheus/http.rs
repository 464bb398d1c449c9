//! The OpenTelemetry HTTP server histogram of containers that serve requests, and the one aggregation that is applied to
//! it: `sum by (LABELS) (increase(SELECTOR[RANGE]))`.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::cadvisor::RequestCounts;
use super::promql::{Expression, Selector, parse};
use super::{LOOKBACK, Labels, may_match, scrapes, seconds};
use crate::sandbox::state::SandboxState;

const HISTOGRAM: &str = "http_server_request_duration_seconds";

/// A subset of the bucket bounds that the OpenTelemetry semantic conventions recommend.
const BOUNDS: [&str; 7] = ["0.005", "0.01", "0.025", "0.1", "0.25", "1", "+Inf"];

/// The duration of an unthrottled request.
const FAST_SECONDS: f64 = 0.008;
/// The duration of a request that hits a throttled period.
const SLOW_SECONDS: f64 = 0.2;

type Points = Vec<(Timestamp, f64)>;

/// The result type and result, or `None` if the query is not about the histogram.
pub(super) fn evaluate(state: &SandboxState, query: &str, at: Timestamp) -> Option<(&'static str, Value)> {
    let aggregation =
        query.strip_prefix("sum by (").and_then(|rest| rest.strip_suffix("))")?.split_once(") (increase("));
    let inner = aggregation.map_or(query, |(_, selector)| selector);
    let Ok(Expression::Select(selector)) = parse(inner.starts_with(HISTOGRAM).then_some(inner)?) else { return None };
    let series = select(state, &selector, at);
    let instant = |labels, value: f64| json!({"metric": labels, "value": [seconds(at), value.to_string()]});
    if let Some((grouping, _)) = aggregation {
        let mut sums = BTreeMap::<Labels, f64>::new();
        for (mut labels, points) in series.into_iter().filter(|(_, points)| points.len() > 1) {
            labels.retain(|name, _| grouping.split(',').any(|kept| kept.trim() == name));
            let steps =
                points.windows(2).map(|pair| if pair[1].1 < pair[0].1 { pair[1].1 } else { pair[1].1 - pair[0].1 });
            *sums.entry(labels).or_default() += steps.sum::<f64>();
        }
        return Some(("vector", sums.into_iter().map(|(labels, sum)| instant(labels, sum)).collect()));
    }
    if selector.range.is_none() {
        let latest = series.into_iter().filter_map(|(labels, points)| Some(instant(labels, points.last()?.1)));
        return Some(("vector", latest.collect()));
    }
    let values =
        |points: Points| points.iter().map(|(at, value)| json!([seconds(*at), value.to_string()])).collect::<Value>();
    Some((
        "matrix",
        series.into_iter().map(|(labels, points)| json!({"metric": labels, "values": values(points)})).collect(),
    ))
}

fn select(state: &SandboxState, selector: &Selector, at: Timestamp) -> BTreeMap<Labels, Points> {
    let name = selector.matchers.first().map(|matcher| matcher.value.as_str()).unwrap_or_default();
    let mut series = BTreeMap::<Labels, Points>::new();
    if state.prometheus.dropped.iter().any(|dropped| dropped == name) {
        return series;
    }
    for meter in state.meters.all().filter(|meter| may_match(selector, meter)) {
        let mut by_status_and_bound = BTreeMap::<_, Points>::new();
        for time in scrapes(state, meter, at, selector.range.unwrap_or(LOOKBACK), state.clock.wall()) {
            let Some(requests) = meter.scrape(time).map(|sample| sample.requests) else { continue };
            for (key, value) in exposition(name, requests) {
                by_status_and_bound.entry(key).or_default().push((time, value));
            }
        }
        for ((status, bound), points) in by_status_and_bound {
            let identity = [
                ("__name__", name),
                ("container", &meter.container),
                ("http_response_status_code", status),
                ("le", bound),
                ("namespace", &meter.namespace),
                ("pod", &meter.pod),
            ];
            let identity = identity.into_iter().filter(|(_, value)| !value.is_empty());
            let mut labels = identity.map(|(name, value)| (name.to_owned(), value.to_owned())).collect::<Labels>();
            labels.extend(state.prometheus.labels.clone());
            let label = |name: &str| labels.get(name).map(String::as_str).unwrap_or_default();
            if selector.matchers.iter().all(|matcher| matcher.matches(label(&matcher.label))) {
                series.entry(labels).or_default().extend(points);
            }
        }
    }
    series
}

/// The values of one metric by status code and bucket bound. As in a real client, a series exists from its first use.
fn exposition(name: &str, requests: RequestCounts) -> Vec<((&'static str, &'static str), f64)> {
    let statuses = [("200", requests.fast, requests.slow), ("500", requests.failed, 0.0)];
    let statuses = statuses.map(|(status, fast, slow)| (status, fast.floor(), slow.floor()));
    let values = |(status, fast, slow): (&'static str, f64, f64)| match name.strip_prefix(HISTOGRAM) {
        Some("_count") => vec![((status, ""), fast + slow)],
        Some("_sum") => vec![((status, ""), fast * FAST_SECONDS + slow * SLOW_SECONDS)],
        Some("_bucket") => {
            let below = |bound: f64| {
                [(FAST_SECONDS, fast), (SLOW_SECONDS, slow)]
                    .iter()
                    .filter(|(duration, _)| *duration <= bound)
                    .fold(0.0, |sum, (_, count)| sum + count)
            };
            BOUNDS.iter().map(|bound| ((status, *bound), below(bound.parse().unwrap_or(f64::INFINITY)))).collect()
        }
        _ => Vec::new(),
    };
    statuses.into_iter().filter(|(_, fast, slow)| fast + slow > 0.0).flat_map(values).collect()
}
