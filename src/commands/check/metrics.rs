//! The Prometheus checks of `check`: discovery, reachability, clock skew and available metrics.

use std::time::Duration;

use jiff::Timestamp;

use super::{Check, Group};
use crate::cli::args::prometheus::PrometheusFlags;
use crate::cli::environment::{self, Scope};
use crate::cluster::client::connection::Connection;
use crate::cluster::discovery::has_pods;
use crate::cluster::resources::provider;
use crate::cluster::service_client::ServiceClient;
use crate::core::analysis::evaluator::{NAMES, evaluators};
use crate::core::analysis::policy::{AnalysisPolicy, EvaluatorSpec};
use crate::core::analysis::preflight::query_range;
use crate::core::analysis::series::metric_names::MEMORY;
use crate::core::analysis::series::selector::{SelectorScope, SeriesSelector};
use crate::core::analysis::series::{Evaluation, HistoryQuery};
use crate::core::analysis::source::PrometheusSource;
use crate::core::analysis::source::clusters::MixedClusters;
use crate::engine::preflight::{find_http_source, skew};
use crate::metrics::{Metrics as _, MetricsError, Prometheus, detect, discover};
use crate::render::preflight::grant_hint;
use crate::render::term::text::sanitize;

/// With a larger skew, samples would be attributed to the wrong phase of a resize.
const TOLERATED_SKEW: Duration = Duration::from_secs(5);
/// The number of Services that the warning names if discovery fails.
const MAX_LISTED_CANDIDATES: usize = 3;

/// Checks the configured Prometheus, or tries to discover one.
pub(crate) async fn metrics_group(connection: &Connection, flags: &PrometheusFlags) -> Group {
    let checks = match flags.resolve() {
        Ok(source) if source.is_configured() => prometheus_checks(connection, &source).await,
        Ok(source) => discovery_checks(connection, &source).await,
        Err(error) => vec![Check::warn(
            "prometheus-named",
            sanitize(&error.error.to_string()).into_owned(),
            "correct or unset them",
        )],
    };
    Group { name: "metrics", checks }
}

/// Checks a Prometheus with the same queries as a rollout.
async fn prometheus_checks(connection: &Connection, source: &PrometheusSource) -> Vec<Check> {
    const ID: &str = "prometheus-answers";
    let hint = "Prometheus is required only for analysis, usage history and recommend";
    let server = match Scope::current().prometheus.connect(source, connection, &connection.namespace) {
        Ok(server) => server,
        Err(error) => return vec![Check::warn(ID, sanitize(&error.to_string()).into_owned(), hint)],
    };
    let reading = match server.read_clock().await {
        Ok(reading) => reading,
        Err(error) => {
            let hint = error.kind.grant_command().map_or_else(|| hint.into(), grant_hint);
            return vec![Check::warn(ID, sanitize(&error.to_string()).into_owned(), hint)];
        }
    };
    let now = environment::current().now();
    let skew = skew(reading, now);
    let reachability = if skew > TOLERATED_SKEW {
        let text = format!("{source} is reachable, but its clock differs from this machine's by {}s", skew.as_secs());
        let hint = "synchronize the clocks: the skew delays the first measurement of each step";
        Check::warn(ID, sanitize(&text).into_owned(), hint)
    } else {
        Check::pass(ID, sanitize(&format!("{source} is reachable")).into_owned())
    };
    vec![reachability, available_metrics_check(connection, server, source, now).await]
}

/// Without pods, a server rightly has no series.
async fn without_pods(connection: &Connection) -> Option<Check> {
    let namespace = &connection.namespace;
    let (reason, hint) = match has_pods(&connection.read, namespace).await {
        Some(true) => return None,
        Some(false) => ("which has no pods", "pass -n with a namespace that has pods"),
        None => ("whose pods could not be listed", "check again with the permissions of a rollout"),
    };
    Some(Check::warn(
        "prometheus-metrics",
        format!("not checked: the metrics of namespace {namespace}, {reason}"),
        hint,
    ))
}

/// Checks which evaluators have the metrics they need for the namespace's pods.
async fn available_metrics_check(
    connection: &Connection,
    server: Prometheus,
    source: &PrometheusSource,
    now: Timestamp,
) -> Check {
    const ID: &str = "prometheus-metrics";
    let namespace = &connection.namespace;
    let selected = NAMES.iter().map(|name| EvaluatorSpec { name: (*name).to_owned(), threshold: None });
    let policy = AnalysisPolicy { evaluators: selected.collect(), ..AnalysisPolicy::default() };
    let query_failed = |error: &MetricsError| {
        let hint = "a rollout with --analyze runs the same query and would be refused";
        Check::warn(ID, sanitize(&error.to_string()).into_owned(), hint)
    };

    let scope = SelectorScope::Namespace(namespace);
    let detected = match detect(&server, &SeriesSelector { scope, source, lookback: Duration::ZERO }, now).await {
        Ok(detected) => detected,
        Err(error) => return query_failed(&error),
    };
    let source = &PrometheusSource { metric_set: detected.set, ..source.clone() };
    let server = server.for_namespace(namespace, &source.naming());
    let selector = SeriesSelector { scope, source, lookback: query_range(&policy) };

    if let Some(mixed) = mixed_clusters(&server, &selector, now).await {
        return Check::warn(ID, sanitize(&mixed.to_string()).into_owned(), "without that, a rollout may be refused");
    }

    let (mut available, mut unavailable) = (Vec::new(), Vec::new());
    // Evaluators without fixed metric names are skipped. HTTP metrics are checked below.
    for evaluator in evaluators(&policy).iter().filter(|evaluator| !evaluator.required_metrics().is_empty()) {
        let response = match server.query_all(&evaluator.queries(&selector), now).await {
            Ok(response) => response,
            Err(error) => return query_failed(&error),
        };
        let has_container_series = |metric: &&str| {
            let mut label_sets = response.series.iter().map(|series| &series.labels);
            label_sets.any(|set| *set.metric == **metric && !set.pod.is_empty() && !set.container.is_empty())
        };
        let is_available = evaluator.required_metrics().iter().all(has_container_series)
            && !evaluator.has_only_placeholders(&response);
        let names = if is_available { &mut available } else { &mut unavailable };
        names.push(evaluator.name());
    }
    let is_any_pod = |pod_name: &str| !pod_name.is_empty();
    match find_http_source(&server, &selector, now, is_any_pod).await {
        Ok(Some(http_source)) => available.push(format!("latency and errors ({})", http_source.preset.name)),
        Ok(None) => unavailable.push("latency and errors".to_owned()),
        Err(error) => return query_failed(&error),
    }
    if available.is_empty() {
        if let Some(not_checked) = without_pods(connection).await {
            return not_checked;
        }
        let text = format!("Prometheus has no pod metrics in namespace {namespace} for {}", unavailable.join(", "));
        let hint = format!("it {}: {}", detected.coverage.cause(), detected.coverage.next_step());
        return Check::warn(ID, sanitize(&text).into_owned(), hint);
    }
    let missing =
        if unavailable.is_empty() { String::new() } else { format!("; missing for {}", unavailable.join(", ")) };
    let set = if detected.set.is_default() { String::new() } else { format!(" ({})", detected.set.name()) };
    let text =
        format!("Prometheus has pod metrics{set} in namespace {namespace} for {}{missing}", available.join(", "));
    Check::pass(ID, sanitize(&text).into_owned())
}

/// Whether some pods have namesakes in another cluster. The queries of the evaluators report a failing server.
async fn mixed_clusters(server: &Prometheus, selector: &SeriesSelector<'_>, now: Timestamp) -> Option<MixedClusters> {
    let query = HistoryQuery { expression: selector.select(MEMORY), evaluation: Evaluation::At(now) };
    let series = server.history_query(&query).await.ok()?.series;
    let labels = series.iter().map(|one| &one.labels).collect::<Vec<_>>();
    MixedClusters::now(&labels, &labels.iter().map(|one| &*one.pod).collect())
}

async fn naming_hint(connection: &Connection) -> String {
    let of_provider = provider::prometheus_hint(connection).await;
    of_provider.unwrap_or_else(|| "for rollout --analyze, pass --prometheus-url or --prometheus-service".to_owned())
}

/// Discovers Prometheus as a rollout would, for all pods of the namespace.
async fn discovery_checks(connection: &Connection, settings: &PrometheusSource) -> Vec<Check> {
    const ID: &str = "prometheus-named";
    let Ok(services) = ServiceClient::new(connection).services().await else {
        return vec![Check::warn(
            ID,
            "cannot list Services in all namespaces to find Prometheus",
            naming_hint(connection).await,
        )];
    };
    let scope = SelectorScope::Namespace(&connection.namespace);
    // Discovery sends only instant selectors, so the lookback is unused.
    let selector = SeriesSelector { scope, source: settings, lookback: Duration::ZERO };
    let now = environment::current().now();
    match discover(&Scope::current().prometheus, connection, &services, &selector, now).await {
        Ok(source) => {
            let mut checks = vec![Check::pass(ID, format!("discovered {}", sanitize(&source.to_string())))];
            checks.extend(prometheus_checks(connection, &source).await);
            checks
        }
        Err(failure) => {
            if failure.lacks_series
                && let Some(not_checked) = without_pods(connection).await
            {
                return vec![not_checked];
            }
            let details = std::iter::once(&failure.reason).chain(failure.candidates.iter().take(MAX_LISTED_CANDIDATES));
            let text = details.map(String::as_str).collect::<Vec<_>>().join("; ");
            let hint = match failure.check {
                Some(check) => grant_hint(*check),
                None => naming_hint(connection).await.into(),
            };
            vec![Check::warn(ID, sanitize(&text).into_owned(), hint)]
        }
    }
}
