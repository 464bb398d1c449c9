//! `latency` and `errors`: the 95th percentile of a pod's request durations, and the share of its requests that failed.
//!
//! A pod fails only if its increase exceeds the margins, and still does so at the lower confidence bound.
//!
//! That bound (97.7 %, one-sided) is the Wilson bound of the error rate, or the binomial bound of the percentile's
//! rank. A value above the cutoff with a bound below it is Inconclusive, and is measured again one window later.

use std::time::Duration;

use crate::core::analysis::caveat::GapReason;
use crate::core::analysis::evaluator::{Evaluator, EvaluatorRules, SevereRule};
use crate::core::analysis::http::histogram::Histogram;
use crate::core::analysis::http::traffic::Requests;
use crate::core::analysis::http::{HttpSource, MIN_REQUESTS, Z_SCORE, to_float};
use crate::core::analysis::measurement::decimal::Decimal;
use crate::core::analysis::measurement::expected::{AnalysisGroup, ExpectedPod, ExpectedPods};
use crate::core::analysis::measurement::sample::{PodSample, SampleState, SampleValue};
use crate::core::analysis::measurement::window::{SeriesIndex, Window};
use crate::core::analysis::policy::{AnalysisPolicy, ControlMode, EvaluatorSpec};
use crate::core::analysis::series::Labels;
use crate::core::analysis::series::selector::SeriesSelector;

pub(crate) const LATENCY: &str = "latency";
pub(crate) const ERRORS: &str = "errors";

const QUANTILE: f64 = 0.95;

/// The requests per window that preflight requires of the busiest pod, so that most windows reach `MIN_REQUESTS`.
const MIN_TYPICAL_REQUESTS: u64 = MIN_REQUESTS * 5 / 4;

/// The smallest increase of the p95 that can fail: half of a CFS period.
const LATENCY_MARGIN_MS: u64 = 50;

const SEVERE_LATENCY_MARGIN_MS: u64 = 500;

/// The smallest increase of the error rate that can fail.
const ERRORS_MARGIN: Decimal = Decimal::percent(1);

/// The smallest relative increase of either signal that can fail.
const RELATIVE_MARGIN: Decimal = Decimal::percent(50);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Signal {
    Latency,
    Errors,
}

struct RequestEvaluator {
    signal: Signal,
    /// `None` until preflight has found the workload's metrics.
    source: Option<HttpSource>,
    rules: EvaluatorRules,
    /// `auto` has selected it.
    is_chosen: bool,
}

/// A value and its lower confidence bound.
type Estimate = (f64, f64);

pub(crate) fn make(policy: &AnalysisPolicy, spec: &EvaluatorSpec) -> Vec<Box<dyn Evaluator>> {
    let (signal, margin, upper_bound, severe) = if spec.name == LATENCY {
        let severe = SevereRule { factor: 5, margin: Decimal::from_integer(SEVERE_LATENCY_MARGIN_MS) };
        (Signal::Latency, Decimal::from_integer(LATENCY_MARGIN_MS), None, severe)
    } else {
        (Signal::Errors, ERRORS_MARGIN, Some(Decimal::ONE), SevereRule { factor: 3, margin: Decimal::percent(10) })
    };
    let rules = EvaluatorRules {
        severe: Some(severe),
        margin: (policy.control == ControlMode::Auto).then_some(margin),
        relative_margin: Some(RELATIVE_MARGIN),
        lower_bound: Some(Decimal::ZERO),
        upper_bound,
        requires_load: true,
        ..EvaluatorRules::absolute(spec.threshold.unwrap_or(margin), policy)
    };
    let source = policy.http_metrics.as_ref().and_then(HttpSource::from_stored);
    vec![Box::new(RequestEvaluator { signal, source, rules, is_chosen: policy.has_chosen(&spec.name) })]
}

impl RequestEvaluator {
    /// The pod's state, and the lower confidence bound of its value. `Err` is a state that has no bound.
    fn measure(
        &self,
        pod: &ExpectedPod,
        index: &SeriesIndex<'_>,
        window: &Window,
    ) -> Result<(SampleState, Option<Decimal>), SampleState> {
        let source = self.source.ok_or(SampleState::NoSeries)?;
        let requests = source.requests(pod, index, window)?;
        let too_few = SampleState::TooFewRequests { requests: requests.total };
        if requests.total == 0 {
            return Err(too_few);
        }
        let (estimate, failed) = match self.signal {
            Signal::Latency => (latency_ms(source, pod, index, requests), 0),
            Signal::Errors => {
                let failed = requests.failed.ok_or(SampleState::NoStatusLabel)?;
                (Some(error_rate(failed, requests.total)), failed)
            }
        };
        let estimate = estimate.and_then(|(value, bound)| Some((Decimal::from_f64(value)?, Decimal::from_f64(bound)?)));
        if requests.total < MIN_REQUESTS {
            return Ok((too_few, estimate.map(|(_, bound)| bound)));
        }
        let (value, bound) = estimate.ok_or(SampleState::NoNumerator)?;
        let value =
            SampleValue { part: failed, whole: requests.total, ..SampleValue::plain(value, requests.longest.samples) };
        Ok((SampleState::Measured(value), Some(bound)))
    }
}

/// The pod's p95 latency. `None` if the buckets or the sum are missing, or if the buckets hold less than half of the
/// counter's requests.
fn latency_ms(
    source: HttpSource,
    pod: &ExpectedPod,
    index: &SeriesIndex<'_>,
    requests: Requests<'_>,
) -> Option<Estimate> {
    // The histogram queries aggregate, so their series have no metric name. The one without `le` is the sum.
    let aggregated = || index.of_pod(&pod.name).filter(|series| series.labels.metric.is_empty());
    let sum = aggregated().find(|series| series.labels.le.is_empty())?.summary.last.value;
    let buckets = aggregated().filter_map(|series| Some((series.labels.le.parse().ok()?, series.summary.last.value)));
    let histogram = Histogram::new(buckets.collect(), sum)?;
    let total = to_float(requests.total);
    if histogram.count() * 2.0 < total {
        return None;
    }
    // The standard error of the share of requests below the true quantile, whose count is binomial.
    let deviation = (QUANTILE * (1.0 - QUANTILE) / total).sqrt();
    let quantile = |share| Some(histogram.quantile(share)? * f64::from(source.preset.unit_ms));
    Some((quantile(QUANTILE)?, quantile(QUANTILE - Z_SCORE * deviation)?))
}

/// The error rate, and the lower bound of its Wilson score interval. A single failure is never significant.
fn error_rate(failed: u64, total: u64) -> Estimate {
    let (failures, total) = (to_float(failed), to_float(total));
    let z_squared = Z_SCORE * Z_SCORE;
    let deviation = (failures * (total - failures) / total + z_squared / 4.0).sqrt();
    let bound = (failures + z_squared / 2.0 - Z_SCORE * deviation) / (total + z_squared);
    (failures / total, if failed > 1 { bound } else { 0.0 })
}

impl Evaluator for RequestEvaluator {
    fn name(&self) -> String {
        if self.signal == Signal::Latency { LATENCY } else { ERRORS }.to_owned()
    }

    fn queries(&self, selector: &SeriesSelector<'_>) -> Vec<String> {
        let Some(source) = self.source else { return Vec::new() };
        let mut queries = vec![source.counter_query(selector)];
        if self.signal == Signal::Latency {
            queries.extend(source.histogram_queries(selector));
        }
        queries
    }

    fn rules(&self) -> EvaluatorRules {
        self.rules
    }

    fn required_metrics(&self) -> &'static [&'static str] {
        self.source.map_or(&[], |source| std::slice::from_ref(&source.preset.counter))
    }

    fn pod_name<'a>(&self, labels: &'a Labels) -> &'a str {
        self.source.map_or(&labels.pod, |source| source.pod_name(labels))
    }

    fn check_series(
        &self,
        expected: &ExpectedPods,
        index: &SeriesIndex<'_>,
        lookback: Duration,
    ) -> Result<Option<String>, GapReason> {
        let Some(source @ HttpSource { preset, .. }) = self.source else { return Ok(None) };
        let any_series = |predicate: fn(&Labels) -> bool| {
            expected.pods.iter().any(|pod| index.of_pod(&pod.name).any(|series| predicate(&series.labels)))
        };
        let has_traffic = expected
            .pods
            .iter()
            .filter_map(|pod| source.unchecked_requests(pod, index))
            .any(|requests| requests.total > 0);
        match self.signal {
            Signal::Errors if !any_series(|labels| labels.is_server_error.is_some()) => {
                return Err(GapReason::Other(format!("{} has no label for the response status", preset.counter)));
            }
            // The buckets of probes are not queried, so they are absent without traffic.
            Signal::Latency if has_traffic && !any_series(|labels| !labels.le.is_empty()) => {
                return Err(GapReason::NoBuckets(preset.histogram.to_owned()));
            }
            Signal::Errors | Signal::Latency => {}
        }
        let per_window = expected.pods.iter().filter_map(|pod| {
            let requests = source.unchecked_requests(pod, index)?;
            (u128::from(requests.total) * lookback.as_millis()).checked_div(u128::from(requests.longest.span_ms()))
        });
        let busiest = per_window.max().unwrap_or(0);
        Ok((busiest < u128::from(MIN_TYPICAL_REQUESTS)).then(|| {
            let lookback = humantime::format_duration(lookback);
            format!("a pod serves about {busiest} requests in {lookback}, fewer than {MIN_TYPICAL_REQUESTS}; send more traffic or raise --lookback")
        }))
    }

    fn lacks_traffic(&self, baseline: &SampleState) -> bool {
        baseline.lacks_work() || baseline.measured().is_some_and(|value| value.whole < MIN_TYPICAL_REQUESTS)
    }

    /// An explicit evaluator waits for the series instead, since the pod may not be scraped.
    fn creates_series_on_use(&self) -> bool {
        self.is_chosen
    }

    /// No latency is too high by itself, so `auto` judges it only against other samples.
    fn relate(&self, _expected: &ExpectedPods, current: &mut [PodSample], baseline: &[PodSample]) {
        let control = current.iter().filter(|sample| sample.group == AnalysisGroup::Control);
        let has_reference = control.chain(baseline).any(|sample| sample.state.measured().is_some());
        if self.is_chosen && self.signal == Signal::Latency && !has_reference {
            for sample in current.iter_mut().filter(|sample| sample.state.measured().is_some()) {
                sample.state = SampleState::NotApplicable;
            }
        }
    }

    fn sample(&self, pod: &ExpectedPod, index: &SeriesIndex<'_>, window: &Window) -> PodSample {
        let (state, at_least) = self.measure(pod, index, window).unwrap_or_else(|state| (state, None));
        PodSample { at_least, ..PodSample::of_pod(pod, state) }
    }
}
