//! A pod's traffic from its request counters: each request counts once, and probes and scrapes do not count.

use std::collections::{BTreeMap, BTreeSet};

use crate::core::analysis::series::{Labels, Series, SeriesSummary, round_to_u64};

/// The labels in which instrumentations put the request path.
const PATH_LABELS: [&str; 7] = ["http_route", "http_target", "uri", "handler", "path", "route", "endpoint"];

/// The usual paths of probes and scrapes. Each also stands for the paths below it.
const PROBE_PATHS: [&str; 14] = [
    "/actuator",
    "/health",
    "/healthz",
    "/healthcheck",
    "/livez",
    "/liveness",
    "/ready",
    "/readyz",
    "/readiness",
    "/startupz",
    "/ping",
    "/metrics",
    "/q/health",
    "/-",
];

/// The usual prefixes of those paths.
const BASE_PATHS: [&str; 5] = ["/api", "/api/v1", "/v1", "/internal", "/management"];

/// How Linkerd marks the requests to its proxy's admin port, and the kubelet's probes.
const MESH_INTERNAL: [(&str, &str); 2] = [("target_port", "4191"), ("route_name", "probe")];

pub(crate) fn is_path(name: &str, value: &str) -> bool {
    value.starts_with('/') && PATH_LABELS.contains(&name)
}

pub(crate) fn is_mesh_internal(name: &str, value: &str) -> bool {
    MESH_INTERNAL.contains(&(name, value))
}

fn is_traffic(labels: &Labels) -> bool {
    let is_probe = |path: &str| {
        PROBE_PATHS
            .iter()
            .filter_map(|probe| path.strip_prefix(*probe))
            .any(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let below_base = BASE_PATHS.iter().filter_map(|base| labels.path.strip_prefix(*base));
    !labels.is_mesh_internal && !below_base.chain([&*labels.path]).any(is_probe)
}

/// Label matchers that select only traffic, for queries that the server aggregates.
pub(crate) fn matchers() -> impl Iterator<Item = String> {
    let paths = format!("({})?({})(/.*)?", BASE_PATHS.join("|"), PROBE_PATHS.join("|"));
    let by_path = PATH_LABELS.into_iter().map(move |label| format!("{label}!~\"{paths}\""));
    by_path.chain(MESH_INTERNAL.into_iter().map(|(label, value)| format!("{label}!=\"{value}\"")))
}

/// One pod's requests in one window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requests<'a> {
    pub total: u64,
    /// `None` if the counter has no status label.
    pub failed: Option<u64>,
    /// The series that covers most of the window. It may count probes, which still show that the pod was scraped.
    pub longest: &'a SeriesSummary,
}

impl<'a> Requests<'a> {
    /// Counts the requests of one pod's counter series; `None` without any.
    pub(crate) fn count(counters: &[&'a Series]) -> Option<Self> {
        let longest = longest(counters)?;
        let (mut total, mut failed) = (0_u64, 0_u64);
        let mut by_scraper = BTreeMap::<u64, u64>::new();
        for scraped in distinct_targets(counters) {
            let earlier_total = total;
            for series in scraped.iter().filter(|series| is_traffic(&series.labels)) {
                // Client libraries create a series on first use, so its first value is an increase. Otherwise a burst
                // of errors would be missed.
                let initial = if is_new(&series.summary, &scraped) { series.summary.first.value } else { 0.0 };
                let requests = round_to_u64(series.summary.increase + initial);
                total = total.saturating_add(requests);
                failed = failed.saturating_add(if series.labels.is_server_error == Some(true) { requests } else { 0 });
            }
            let of_scraper = by_scraper.entry(scraped.first()?.labels.scraper).or_default();
            *of_scraper = of_scraper.saturating_add((total - earlier_total) / scrapes_per_interval(&scraped));
        }
        // Two jobs may read one counter from two ports, as with Istio. Labels cannot tell that from two processes, so all
        // series give the share of failures, but only one job gives the number of requests.
        let once = by_scraper.into_values().max().unwrap_or_default();
        let failed = (u128::from(failed) * u128::from(once)).div_ceil(u128::from(total.max(1)));
        let (total, failed) = (once, u64::try_from(failed).unwrap_or(once));
        let has_status = counters.iter().any(|series| series.labels.is_server_error.is_some());
        Some(Self { total, failed: has_status.then_some(failed), longest })
    }
}

fn longest<'a>(series: &[&'a Series]) -> Option<&'a SeriesSummary> {
    series.iter().map(|series| &series.summary).max_by_key(|summary| summary.span_ms())
}

/// How many scrapers read a target, whichever label tells them apart. One scrape gives all its series the same time.
fn scrapes_per_interval(scraped: &[&Series]) -> u64 {
    // Pushed series may have no instance, and each its own time.
    let addressed = scraped.iter().filter(|series| series.labels.instance != 0);
    let ends = addressed.map(|series| series.summary.last.at.as_millisecond()).collect::<BTreeSet<_>>();
    // A little less than the interval, which excludes a series that ended one scrape ago.
    let span = longest(scraped).and_then(SeriesSummary::spacing_ms).unwrap_or_default() / 10 * 9;
    let recent = ends.iter().filter(|end| ends.last().is_some_and(|newest| newest.abs_diff(**end) <= span));
    u64::try_from(recent.count()).unwrap_or(u64::MAX).max(1)
}

/// The series of each process that exports the counter, from the one scraper that covers most of the window.
fn distinct_targets<'a>(counters: &[&'a Series]) -> impl Iterator<Item = Vec<&'a Series>> {
    let mut targets = BTreeMap::<_, BTreeMap<u64, Vec<&Series>>>::new();
    for series in counters {
        let labels = &series.labels;
        // Only some scrape jobs add the container label.
        let target = (labels.instance, if labels.instance == 0 { &*labels.container } else { "" });
        targets.entry(target).or_default().entry(labels.scraper).or_default().push(series);
    }
    let span = |scraped: &Vec<&Series>| longest(scraped).map(SeriesSummary::span_ms);
    targets.into_values().filter_map(move |copies| copies.into_values().max_by_key(span))
}

/// Whether the series began in the window, while its process was already being scraped. A copy from an unrecognized
/// scraper also begins later than another series, but ends at another time, and begins less than one interval later.
fn is_new(summary: &SeriesSummary, scraped: &[&Series]) -> bool {
    scraped.iter().map(|other| &other.summary).any(|other| {
        let lead_ms = u64::try_from(summary.first.at.as_millisecond() - other.first.at.as_millisecond()).unwrap_or(0);
        let is_far_later = other.spacing_ms().is_some_and(|spacing| lead_ms > spacing.saturating_mul(3) / 2);
        let overlaps = other.last.at >= summary.first.at;
        lead_ms > 0 && (other.last.at == summary.last.at || (is_far_later && overlaps))
    })
}
