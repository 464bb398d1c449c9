//! Discovery of Prometheus-compatible servers: finds candidate Services by their labels, then queries each for the
//! pods' series. Candidates are reached through the API server's proxy or else a port-forward, never with credentials.
//!
//! | server | Service name, or label `app.kubernetes.io/name` or `app` | component label, if any | path |
//! |---|---|---|---|
//! | Prometheus | `prometheus`, `prometheus-operated`, `prometheus-server`, or that of the kube-prometheus-stack or Rancher chart | `server`, `prometheus` | |
//! | Thanos | `thanos-query`, `thanos-querier`, `thanos-query-frontend`, or `thanos` | `query`, `query-frontend`, `query-layer`, `query-cache` | |
//! | Mimir | `mimir`, `mimir-distributed`, `grafana-mimir` | `gateway`, `nginx`, `query-frontend` | `/prometheus` |
//! | VictoriaMetrics | `vmsingle`, `victoria-metrics-single` | `monitoring`, `server` | |
//! | VictoriaMetrics cluster | `vmselect`, or `victoria-metrics-cluster` | `monitoring`, `vmselect` | `/select/0/prometheus` |

use std::time::Duration;

use futures::future::join_all;
use jiff::Timestamp;

use super::detect::current_set;
use super::{Metrics as _, MetricsErrorKind, PrometheusClients};
use crate::cluster::client::connection::Connection;
use crate::cluster::service_client::ServiceInfo;
use crate::core::analysis::series::QueryResult;
use crate::core::analysis::series::metric_names::{CPU, MEMORY};
use crate::core::analysis::series::selector::SeriesSelector;
use crate::core::analysis::source::{PrometheusSource, ServiceRef, ServiceTransport};
use crate::core::model::suggestion::Suggestion;

/// Bounds the queries in a cluster with a Prometheus per namespace.
const MAX_CANDIDATES: usize = 32;

/// An unreachable candidate must not delay the others for the whole query timeout.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// A kind of server, and how its charts and operators label the Service that answers queries.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Product {
    name: &'static str,
    /// Values of the label `app.kubernetes.io/name` or `app`, or the name of the Service.
    apps: &'static [&'static str],
    /// Accepted values of the component label, most preferred first. `""` stands for none.
    components: &'static [&'static str],
    path_prefix: &'static str,
}

const PRODUCTS: &[Product] = &[
    Product {
        name: "Prometheus",
        apps: &[
            "prometheus",
            "prometheus-operated",
            "prometheus-server",
            "kube-prometheus-stack-prometheus",
            "prometheus-operator-prometheus",
            "rancher-monitoring-prometheus",
        ],
        components: &["server", "prometheus", ""],
        path_prefix: "",
    },
    Product {
        name: "Thanos",
        apps: &["thanos-query", "thanos-querier", "thanos-query-frontend"],
        components: &["query-cache", "query-layer", ""],
        path_prefix: "",
    },
    Product { name: "Thanos", apps: &["thanos"], components: &["query-frontend", "query"], path_prefix: "" },
    Product {
        name: "Mimir",
        apps: &["mimir", "mimir-distributed", "grafana-mimir"],
        components: &["gateway", "nginx", "query-frontend", ""],
        path_prefix: "/prometheus",
    },
    Product {
        name: "VictoriaMetrics",
        apps: &["vmsingle", "victoria-metrics-single"],
        components: &["monitoring", "server", ""],
        path_prefix: "",
    },
    Product {
        name: "VictoriaMetrics",
        apps: &["vmselect"],
        components: &["monitoring", "vmselect", ""],
        path_prefix: "/select/0/prometheus",
    },
    Product {
        name: "VictoriaMetrics",
        apps: &["victoria-metrics-cluster"],
        components: &["vmselect"],
        path_prefix: "/select/0/prometheus",
    },
];

/// A Service that may be a Prometheus-compatible server.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct PrometheusCandidate {
    product: &'static Product,
    /// The position of its component in the product's list.
    rank: usize,
    service: ServiceRef,
    via: ServiceTransport,
    /// Its metrics are not cAdvisor's.
    has_other_set: bool,
}

/// Why discovery chose no server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DiscoveryFailure {
    pub reason: String,
    /// The flags that name each candidate, with the result of its probe.
    pub candidates: Vec<String>,
    /// A server has answered, and has no series for the pods.
    pub lacks_series: bool,
    /// Prints the Role for the first Service that the user may not query.
    pub check: Option<Box<Suggestion>>,
}

impl PrometheusCandidate {
    fn of(service: &ServiceInfo) -> Option<Self> {
        let label = |key: &str| service.labels.get(key).map(String::as_str);
        let apps = [label("app.kubernetes.io/name"), label("app"), Some(&service.name)];
        let component = label("app.kubernetes.io/component").or_else(|| label("component")).unwrap_or_default();
        let (product, rank) = PRODUCTS.iter().find_map(|product| {
            let rank = product.components.iter().position(|accepted| *accepted == component)?;
            apps.iter().flatten().any(|app| product.apps.contains(app)).then_some((product, rank))
        })?;
        let is_web = |name: &str| matches!(name, "web" | "http-web" | "http" | "http-metrics" | "query");
        // Prefer a port with a well-known name, then Prometheus's default port.
        let (port_name, number) = (service.ports.iter().find(|(name, _)| is_web(name)))
            .or_else(|| service.ports.iter().find(|(_, number)| *number == 9090))
            .or_else(|| service.ports.first())?;
        // An unnamed port is referenced by number.
        let port = Some(if port_name.is_empty() { number.to_string() } else { port_name.clone() });
        let (namespace, name) = (service.namespace.clone(), service.name.clone());
        let service = ServiceRef { https: port_name.contains("https"), namespace, name, port };
        Some(Self { product, rank, service, via: ServiceTransport::Proxy, has_other_set: false })
    }

    /// The flags that name this candidate.
    fn flags(&self) -> String {
        let via = if self.via == ServiceTransport::PortForward { " --prometheus-via port-forward" } else { "" };
        match self.product.path_prefix {
            "" => format!("--prometheus-service {}{via}", self.service),
            prefix => format!("--prometheus-service {}{via} --prometheus-path {prefix}", self.service),
        }
    }

    async fn query(
        &mut self,
        clients: &PrometheusClients,
        connection: &Connection,
        selector: &SeriesSelector<'_>,
        now: Timestamp,
    ) -> Result<QueryResult, MetricsErrorKind> {
        let client = clients.connect(&self.source(selector.source), connection, selector.namespace());
        let client = client.map_err(|error| error.kind)?.with_time_limit(PROBE_TIMEOUT);
        let set = current_set(&client, selector, now).await.map_err(|error| error.kind)?;
        let Some(metric_set) = set else { return Ok(QueryResult::default()) };

        self.has_other_set = !metric_set.is_default();
        let source = &PrometheusSource { metric_set, ..selector.source.clone() };
        let queries = [MEMORY, CPU].map(|signal| SeriesSelector { source, ..*selector }.select(signal));
        client.query_all(&queries, now).await.map_err(|error| error.kind)
    }

    /// Queries through the proxy. If that fails, as where a firewall separates the API server from the pods, switches
    /// to a port-forward that works.
    async fn probe(
        &mut self,
        clients: &PrometheusClients,
        connection: &Connection,
        selector: &SeriesSelector<'_>,
        now: Timestamp,
    ) -> Result<QueryResult, MetricsErrorKind> {
        let response = self.query(clients, connection, selector, now).await;
        if response.is_ok() {
            return response;
        }
        let mut forwarded = Self { via: ServiceTransport::PortForward, ..self.clone() };
        let Ok(result) = forwarded.query(clients, connection, selector, now).await else { return response };
        *self = forwarded;
        Ok(result)
    }

    /// The settings for querying this candidate. Of the user's settings, only those without credentials are kept:
    /// labels, and headers that redaction leaves unchanged, such as the tenant.
    fn source(&self, configured: &PrometheusSource) -> PrometheusSource {
        let mut headers = configured.redacted().headers;
        headers.retain(|name, value| configured.headers.get(name) == Some(value));
        PrometheusSource {
            service: Some(self.service.clone()),
            via: self.via,
            path_prefix: self.product.path_prefix.to_owned(),
            headers,
            labels: configured.labels.clone(),
            label_names: configured.label_names.clone(),
            ..PrometheusSource::default()
        }
    }
}

/// The candidates among these Services, most preferred first.
fn candidates(services: &[ServiceInfo]) -> Vec<PrometheusCandidate> {
    let mut candidates = services.iter().filter_map(PrometheusCandidate::of).collect::<Vec<_>>();
    candidates.sort();
    candidates
}

/// The server that discovery prefers, without asking it.
pub(crate) fn first_candidate(services: &[ServiceInfo]) -> Option<PrometheusSource> {
    candidates(services).first().map(|candidate| candidate.source(&PrometheusSource::default()))
}

/// The settings of the first server that has series for the selector's pods.
pub(crate) async fn discover(
    clients: &PrometheusClients,
    connection: &Connection,
    services: &[ServiceInfo],
    selector: &SeriesSelector<'_>,
    now: Timestamp,
) -> Result<PrometheusSource, DiscoveryFailure> {
    let mut candidates = candidates(services);
    let refuse = |reason: String| {
        let candidates = candidates.iter().map(PrometheusCandidate::flags).collect();
        Err(DiscoveryFailure { reason, candidates, lacks_series: false, check: None })
    };
    if candidates.is_empty() {
        return refuse("no Prometheus Service was found".to_owned());
    }
    if selector.source.needs_local_credentials() {
        return refuse("credentials are never sent to a discovered Service".to_owned());
    }
    if candidates.len() > MAX_CANDIDATES {
        return refuse(format!("too many Prometheus Services to probe ({})", candidates.len()));
    }
    let responses =
        join_all(candidates.iter_mut().map(|candidate| candidate.probe(clients, connection, selector, now))).await;
    let has_labels = !selector.source.labels.is_empty();
    choose(&candidates, &responses, has_labels).map(|candidate| candidate.source(selector.source))
}

/// Returns the first server that has series. One with cAdvisor's metrics comes before any other.
fn choose<'a>(
    candidates: &'a [PrometheusCandidate],
    responses: &[Result<QueryResult, MetricsErrorKind>],
    has_labels: bool,
) -> Result<&'a PrometheusCandidate, DiscoveryFailure> {
    let probed = candidates.iter().zip(responses);
    let servers =
        probed.clone().filter(|(_, response)| response.as_ref().is_ok_and(|result| !result.series.is_empty()));
    if let Some((server, _)) = servers.min_by_key(|(server, _)| server.has_other_set) {
        return Ok(server);
    }

    let labels = if has_labels { " with the labels of --prometheus-label" } else { "" };
    let rejected = probed.map(|(candidate, response)| match response {
        Ok(_) => format!("{} (no series for these pods{labels})", candidate.flags()),
        Err(error) => format!("{} ({error})", candidate.flags()),
    });
    let lacks_series = responses.iter().any(Result::is_ok);
    let reason = if lacks_series { "has series for these pods" } else { "could be queried" };
    let check = responses.iter().find_map(|response| response.as_ref().err()?.grant_command()).map(Box::new);
    Err(DiscoveryFailure {
        reason: format!("no discovered Service {reason}"),
        candidates: rejected.collect(),
        lacks_series,
        check,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rstest::rstest;

    use super::*;
    use crate::core::analysis::series::{Labels, Point, Series, SeriesSummary};

    /// `labels` is `APP` or `APP/COMPONENT`.
    fn service(namespace: &str, name: &str, labels: &str) -> ServiceInfo {
        let keys = ["app.kubernetes.io/name", "app.kubernetes.io/component"].map(str::to_owned);
        ServiceInfo {
            namespace: namespace.into(),
            name: name.into(),
            labels: keys.into_iter().zip(labels.split('/').map(str::to_owned)).collect(),
            ports: vec![("grpc".to_owned(), 10901), ("http".to_owned(), 8080)],
        }
    }

    #[rstest]
    #[case("prometheus-operated", "other", Some(""))]
    #[case("server", "prometheus/server", Some(""))]
    #[case("alertmanager", "prometheus/alertmanager", None)]
    #[case("query", "thanos/query", Some(""))]
    #[case("store", "thanos/storegateway", None)]
    #[case("frontend", "mimir/query-frontend", Some(" --prometheus-path /prometheus"))]
    #[case("ingester", "mimir/ingester", None)]
    #[case("single", "vmsingle/monitoring", Some(""))]
    #[case("select", "vmselect/monitoring", Some(" --prometheus-path /select/0/prometheus"))]
    #[case("select", "victoria-metrics-cluster/vmselect", Some(" --prometheus-path /select/0/prometheus"))]
    #[case("insert", "victoria-metrics-cluster/vminsert", None)]
    #[case("web", "web", None)]
    fn services_match_by_name_or_labels(#[case] name: &str, #[case] labels: &str, #[case] path: Option<&str>) {
        let flags = PrometheusCandidate::of(&service("monitoring", name, labels)).map(|candidate| candidate.flags());
        assert_eq!(flags, path.map(|path| format!("--prometheus-service monitoring/{name}:http{path}")));
    }

    fn with_series() -> QueryResult {
        let summary = SeriesSummary::new(Point { at: Timestamp::UNIX_EPOCH, value: 1.0 });
        let labels = Labels { pod: "web-0".into(), ..Labels::default() };
        QueryResult { series: vec![Series { labels, summary }], ..QueryResult::default() }
    }

    #[rstest]
    #[case::both(Ok(with_series()), "prometheus")]
    #[case::no_series(Ok(QueryResult::default()), "thanos")]
    #[case::unreachable(Err(MetricsErrorKind::Settings("invalid".to_owned())), "thanos")]
    fn the_first_server_with_the_series_is_chosen(
        #[case] of_prometheus: Result<QueryResult, MetricsErrorKind>,
        #[case] expected: &str,
    ) {
        let candidates =
            candidates(&[service("a", "thanos", "thanos/query"), service("b", "prometheus", "prometheus")]);
        let chosen = choose(&candidates, &[of_prometheus, Ok(with_series())], false).unwrap();
        assert_eq!(chosen.service.name, expected);
    }

    #[test]
    fn a_candidate_gets_the_tenant_but_no_credentials() {
        let headers = [("X-Scope-OrgID", "team-a"), ("X-Api-Key", "hunter2")];
        let headers = BTreeMap::from(headers.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let configured =
            PrometheusSource { headers, bearer_token_file: Some("token".into()), ..PrometheusSource::default() };
        let source = candidates(&[service("a", "mimir", "mimir/gateway")])[0].source(&configured);
        assert_eq!(source.headers.keys().collect::<Vec<_>>(), ["X-Scope-OrgID"]);
        assert!(!source.needs_local_credentials());
    }
}
