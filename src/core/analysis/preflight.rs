//! Preflight checks of Prometheus: it has series for the workload's pods, its clock skew is small, and the lookback is
//! long enough for its scrape interval.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use super::auto::{self, Availability};
use super::evaluator::Evaluator;
use super::evaluators::current_usage;
use super::policy::AnalysisPolicy;
use super::series::{QueryResult, Series};
use crate::core::analysis::caveat::GapReason;
use crate::core::analysis::measurement::expected::{ExpectedPod, ExpectedPods};
use crate::core::analysis::measurement::gate::ServerTiming;
use crate::core::analysis::measurement::sample::SampleState;
use crate::core::analysis::measurement::window::{SeriesIndex, Window, refresh_interval};
use crate::core::base::time::elapsed;
use crate::core::model::pod::current_usage::CurrentUsage;
use crate::core::model::recommendation::duration_text;

/// The largest clock skew that is tolerated.
const MAX_SKEW: Duration = Duration::from_secs(30);

/// The measured server timing, and warnings for the user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct MetricsPreflight {
    pub server: ServerTiming,
    pub warnings: Vec<String>,
    pub usage: CurrentUsage,
    /// Whether `auto` should select the evaluator.
    pub availability: Availability,
    /// The pods are so idle that the evaluator could never pass.
    pub lacks_load: bool,
}

/// The window of the preflight query: at least 5 minutes, to cover several scrapes even at a long scrape interval.
/// Request metrics use only the lookback, because older traffic does not predict the current request rate.
pub(crate) fn query_range(policy: &AnalysisPolicy) -> Duration {
    if policy.uses_request_metrics() { policy.lookback } else { policy.lookback.max(Duration::from_mins(5)) }
}

pub(crate) fn check_skew(skew: Duration) -> Result<(), String> {
    if skew > MAX_SKEW {
        let apart = humantime::format_duration(Duration::from_secs(skew.as_secs()));
        return Err(format!("the Prometheus and local clocks are {apart} apart: synchronize them first"));
    }
    Ok(())
}

impl MetricsPreflight {
    /// The warning for an explicitly selected evaluator that is unavailable or not applicable.
    pub(crate) fn availability_warning(&self, evaluator: &str) -> Option<String> {
        match &self.availability {
            Availability::Available => None,
            Availability::NotApplicable => Some(format!("{evaluator} applies to none of the current pods")),
            Availability::Unavailable(reason) => Some(format!("{evaluator} may be inconclusive: {reason}")),
        }
    }
}

/// Checks the result of the evaluator's queries over the [`query_range`] that ends `now`. `Err` is the message to refuse the run with.
pub(crate) fn preflight(
    policy: &AnalysisPolicy,
    evaluator: &dyn Evaluator,
    expected: &ExpectedPods,
    result: &QueryResult,
    (now, skew): (Timestamp, Duration),
) -> Result<MetricsPreflight, GapReason> {
    check_skew(skew).map_err(GapReason::Other)?;
    let name = evaluator.name();
    let live_pods = expected.pods.iter().filter(|pod| !pod.gone).map(|pod| &*pod.name).collect::<BTreeSet<_>>();
    let pods = applicable_pods(policy, evaluator, expected);
    let mut warnings = result.warnings.clone();
    let mut interval = Duration::ZERO;
    let is_inapplicable = pods.is_empty() && !live_pods.is_empty();
    let live_series = || result.series.iter().filter(|series| live_pods.contains(evaluator.pod_name(&series.labels)));
    if is_inapplicable {
        // The evaluator may apply after the resize, so the scrape interval is still needed.
        interval = median_interval(live_series()).unwrap_or_default();
    }
    let required_metrics: &[&str] = if pods.is_empty() { &[] } else { evaluator.required_metrics() };
    for metric in required_metrics {
        let series = result.series.iter().filter(|series| &*series.labels.metric == *metric);
        let series = series.filter(|series| pods.contains(evaluator.pod_name(&series.labels))).collect::<Vec<_>>();
        let covered = series.iter().map(|series| evaluator.pod_name(&series.labels)).collect::<BTreeSet<_>>().len();
        if covered == 0 {
            let total = pods.len();
            if policy.selects(auto::NAME) {
                // Without a count, so that a plan can list the workloads that share the reason.
                return Err(GapReason::NoSeries((*metric).to_owned()));
            }
            return Err(GapReason::Other(format!(
                "Prometheus has no {metric} series for any of the {total} pods, which {name} requires: check that this server \
                 scrapes this cluster and keeps the metric, and whether --prometheus-label or --prometheus-label-names is needed"
            )));
        }
        if covered < pods.len() {
            let (total, missing) = (pods.len(), pods.len() - covered);
            warnings.push(format!("Prometheus has no {metric} series for {missing} of {total} pods"));
        }
        let Some(median) = median_interval(series.into_iter()) else {
            let window = humantime::format_duration(query_range(policy));
            return Err(GapReason::Other(format!(
                "every {metric} series has only one sample in {window}: the pods are too new, or the scrape interval is too long"
            )));
        };
        interval = interval.max(median);
    }
    check_lookback(policy, interval).map_err(GapReason::Other)?;
    let index = SeriesIndex::new(result, evaluator);
    warnings.extend(evaluator.remarks(expected, &index).iter().map(ToString::to_string));
    let usage = current_usage(expected.pods.iter(), &index);
    let availability = match evaluator.check_series(expected, &index, policy.lookback)? {
        _ if is_inapplicable && live_series().next().is_none() => Availability::Unavailable(GapReason::NoSeriesAtAll),
        _ if is_inapplicable => Availability::NotApplicable,
        _ if evaluator.has_only_placeholders(result) => Availability::Unavailable(GapReason::NoPsi),
        Some(reason) => Availability::Unavailable(GapReason::Other(reason)),
        None if !evaluator.can_pass(expected, &index) => Availability::NotApplicable,
        None => Availability::Available,
    };
    // Aggregated series have one point, at the time of the query.
    let newest = live_series().filter(|series| series.summary.samples > 1).map(|series| series.summary.last.at).max();
    let delay = newest.map_or(Duration::ZERO, |newest| ingestion_delay(elapsed(newest, now), interval, policy));
    let lacks_load = evaluator.lacks_load(expected, &index, policy.lookback);
    Ok(MetricsPreflight { server: ServerTiming { interval, skew, delay }, warnings, usage, availability, lacks_load })
}

/// Estimates the store's delay from the age of its newest sample. Without a delay, that age is at most one scrape
/// interval plus one refresh. A high estimate only prolongs the wait, while a low one makes every window incomplete.
fn ingestion_delay(age: Duration, interval: Duration, policy: &AnalysisPolicy) -> Duration {
    let refresh = refresh_interval(policy.collection_lag);
    let delay = if age > interval.saturating_add(refresh) { age } else { age.saturating_sub(refresh) };
    Duration::from_secs(delay.as_secs())
}

/// The notice for a delay that the scrape interval does not explain.
pub(crate) fn delay_notice(server: &ServerTiming) -> Option<String> {
    let delay = humantime::format_duration(server.delay);
    (server.delay > server.interval)
        .then(|| format!("The newest sample in Prometheus is {delay} old, so each measurement waits that much longer"))
}

/// The pods that the evaluator applies to. For example, a pod without a CPU limit has no period counter.
fn applicable_pods<'a>(
    policy: &AnalysisPolicy,
    evaluator: &dyn Evaluator,
    expected: &'a ExpectedPods,
) -> BTreeSet<&'a str> {
    // `NotApplicable` depends only on the pod, so sampling an empty result in an arbitrary window reveals it.
    let (lookback, lag) = (policy.lookback, policy.collection_lag);
    let window = Window { end: Timestamp::MAX, lookback, interval: Duration::ZERO, lag, is_preview: false };
    let no_series = QueryResult::default();
    let index = SeriesIndex::new(&no_series, evaluator);
    let applies = |pod: &&ExpectedPod| evaluator.sample(pod, &index, &window).state != SampleState::NotApplicable;
    expected.pods.iter().filter(|pod| !pod.gone).filter(applies).map(|pod| &*pod.name).collect()
}

/// The median sample interval of the series.
fn median_interval<'a>(series: impl Iterator<Item = &'a Series>) -> Option<Duration> {
    let mut intervals_ms = series.filter_map(|series| series.summary.spacing_ms()).collect::<Vec<_>>();
    intervals_ms.sort_unstable();
    intervals_ms.get(intervals_ms.len() / 2).copied().map(Duration::from_millis)
}

/// The lookback must span four scrapes and four kubelet refreshes.
pub(crate) fn check_lookback(policy: &AnalysisPolicy, interval: Duration) -> Result<(), String> {
    // A measured interval is some milliseconds off, which must not decide.
    let interval = Duration::from_secs(interval.as_secs());
    let (scrapes, refreshes) = (interval.saturating_mul(4), policy.collection_lag.saturating_mul(4));
    let min_lookback = scrapes.max(refreshes);
    if policy.lookback >= min_lookback {
        return Ok(());
    }
    let text = |duration: Duration| {
        duration_text::one_word(Duration::from_millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)))
    };
    let why = if scrapes >= refreshes {
        format!("Prometheus scrapes these pods every {}", text(interval))
    } else {
        format!("the counters lag up to {} behind (--collection-lag)", text(policy.collection_lag))
    };
    Err(format!(
        "a lookback of {} is too short: {why}, and the lookback must be four times as long; use --lookback {} or more",
        text(policy.lookback),
        text(min_lookback)
    ))
}
