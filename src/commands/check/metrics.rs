//! The Prometheus checks of `check`: reachability, clock skew and available metrics.

use std::time::Duration;

use jiff::Timestamp;

use super::{Check, Group};
use crate::clock::{Clock as _, SystemClock};
use crate::cluster::client::connection::Connection;
use crate::commands::args::analysis::PrometheusFlags;
use crate::core::analysis::evaluator::{NAMES, evaluators};
use crate::core::analysis::policy::{AnalysisPolicy, EvaluatorSpec};
use crate::core::analysis::preflight::window;
use crate::core::analysis::selector::{SelectorScope, SeriesSelector};
use crate::core::analysis::source::PrometheusSource;
use crate::engine::preflight::skew;
use crate::metrics::{Metrics as _, Prometheus, connect, discover};
use crate::render::term::text::sanitize;

/// With a larger skew, samples would be attributed to the wrong phase of a resize.
const TOLERATED_SKEW: Duration = Duration::from_secs(5);

/// Checks the configured Prometheus, or tries to discover one.
pub async fn metrics_group(connection: &Connection, flags: &PrometheusFlags) -> Group {
    let checks = match flags.source() {
        Some(source) if source.is_configured() => server_checks(connection, &source).await,
        Some(_) | None => vec![discovery_check(connection).await],
    };
    Group { name: "metrics", checks }
}

/// Checks a Prometheus with the same queries as a rollout.
async fn server_checks(connection: &Connection, source: &PrometheusSource) -> Vec<Check> {
    const ID: &str = "prometheus-answers";
    let hint = "only a rollout with --analyze requires it";
    let server = match connect(source, connection, &connection.namespace) {
        Ok(server) => server,
        Err(error) => return vec![Check::warn(ID, sanitize(&error.to_string()).into_owned(), hint)],
    };
    let clock = SystemClock { correction: jiff::SignedDuration::ZERO };
    let started_at = clock.now();
    let server_time = match server.time().await {
        Ok(server_time) => server_time,
        Err(error) => return vec![Check::warn(ID, sanitize(&error.to_string()).into_owned(), hint)],
    };
    let now = clock.now();
    let skew = skew(server_time, started_at, now);
    let clocks = if skew > TOLERATED_SKEW {
        let text = format!("{source} answers, but its clock differs from this machine's by {}s", skew.as_secs());
        let hint = "synchronize the clocks: the skew is added to the settle time";
        Check::warn(ID, sanitize(&text).into_owned(), hint)
    } else {
        Check::pass(ID, sanitize(&format!("{source} answers")).into_owned())
    };
    vec![clocks, metrics_check(connection, &server, source, now).await]
}

/// Checks which evaluators have the metrics they need for the namespace's pods.
async fn metrics_check(
    connection: &Connection,
    server: &Prometheus,
    source: &PrometheusSource,
    now: Timestamp,
) -> Check {
    const ID: &str = "prometheus-metrics";
    let namespace = &connection.namespace;
    let selected = NAMES.iter().map(|name| EvaluatorSpec { name: (*name).to_owned(), threshold: None });
    let policy = AnalysisPolicy { evaluators: selected.collect(), ..AnalysisPolicy::default() };
    let selector = SeriesSelector { scope: SelectorScope::Namespace(namespace), source, lookback: window(&policy) };
    let (mut with, mut without) = (Vec::new(), Vec::new());
    for evaluator in evaluators(&policy).iter().filter(|evaluator| !evaluator.metrics().is_empty()) {
        let response = match server.query_all(&evaluator.queries(&selector), now).await {
            Ok(response) => response,
            Err(error) => {
                let hint = "a rollout with --analyze runs the same query and would be refused";
                return Check::warn(ID, sanitize(&error.to_string()).into_owned(), hint);
            }
        };
        let has_series = |metric: &&str| {
            let mut series = response.series.iter().map(|series| &series.labels);
            series.any(|labels| *labels.metric == **metric && !labels.pod.is_empty() && !labels.container.is_empty())
        };
        if evaluator.metrics().iter().all(has_series) { &mut with } else { &mut without }.push(evaluator.name());
    }
    if with.is_empty() {
        let text = format!("it has no metrics of pods in namespace {namespace} for {}", without.join(", "));
        let hint = "check that it scrapes this cluster and keeps these metrics, and check --prometheus-label-names";
        return Check::warn(ID, sanitize(&text).into_owned(), hint);
    }
    let missing = if without.is_empty() { String::new() } else { format!(", none for {}", without.join(", ")) };
    let text = format!("it has metrics of pods in namespace {namespace} for {}{missing}", with.join(", "));
    Check::pass(ID, sanitize(&text).into_owned())
}

async fn discovery_check(connection: &Connection) -> Check {
    const ID: &str = "prometheus-named";
    let hint = "for rollout --analyze, pass --prometheus-url or --prometheus-service";
    match discover(connection).await {
        Ok(found) if !found.is_empty() => {
            let list = found.iter().take(3).map(|one| one.service.to_string()).collect::<Vec<_>>().join(", ");
            Check::pass(ID, format!("--analyze can use --prometheus-service {}", sanitize(&list)))
        }
        Ok(_) => Check::warn(ID, "no Prometheus Service was found", hint),
        Err(_) => Check::warn(ID, "cannot list Services in all namespaces to find Prometheus", hint),
    }
}
