//! Discovery of Services that may be Prometheus. The results are only suggestions; the user picks one.

use crate::cluster::ClusterError;
use crate::cluster::client::connection::Connection;
use crate::cluster::service_client::{ServiceClient, ServiceInfo};
use crate::core::analysis::source::ServiceRef;

/// A Service that may be Prometheus.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PrometheusCandidate {
    /// Lower is likelier.
    pub rank: u8,
    pub service: ServiceRef,
    /// Why it matched.
    pub because: &'static str,
}

/// The candidates, likeliest first. Requires permission to list Services in all namespaces.
pub async fn discover(connection: &Connection) -> Result<Vec<PrometheusCandidate>, ClusterError> {
    let services = ServiceClient::new(connection).services().await?;
    let mut found = services.iter().filter_map(candidate).collect::<Vec<_>>();
    found.sort();
    Ok(found)
}

fn candidate(service: &ServiceInfo) -> Option<PrometheusCandidate> {
    let label = |key: &str, value: &str| service.labels.get(key).is_some_and(|is| is == value);
    let (rank, because) = if service.name == "prometheus-operated" {
        (0, "the name prometheus-operated")
    } else if label("app.kubernetes.io/name", "prometheus") {
        (1, "the label app.kubernetes.io/name=prometheus")
    } else if KNOWN_LABELS.iter().any(|(key, value)| label(key, value)) {
        (2, "a label used by Prometheus or a compatible server")
    } else {
        return None;
    };
    let port = service
        .ports
        .iter()
        .find(|(name, _)| matches!(name.as_str(), "web" | "http-web" | "http" | "query"))
        .or_else(|| service.ports.iter().find(|(_, number)| *number == 9090))
        .or_else(|| service.ports.first())?;
    // An unnamed port is referenced by number.
    let text = if port.0.is_empty() { port.1.to_string() } else { port.0.clone() };
    let (namespace, name) = (service.namespace.clone(), service.name.clone());
    Some(PrometheusCandidate {
        rank,
        service: ServiceRef { https: port.0.contains("https"), namespace, name, port: Some(text) },
        because,
    })
}

const KNOWN_LABELS: &[(&str, &str)] = &[
    ("app", "kube-prometheus-stack-prometheus"),
    ("app", "prometheus"),
    ("app", "prometheus-server"),
    ("app", "prometheus-operator-prometheus"),
    ("app", "rancher-monitoring-prometheus"),
    ("app.kubernetes.io/name", "thanos-query"),
    ("app.kubernetes.io/name", "vmsingle"),
    ("app.kubernetes.io/name", "victoria-metrics-single"),
    ("app", "thanos-query"),
    ("app", "thanos-querier"),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn service(name: &str, label: (&str, &str), ports: &[(&str, u16)]) -> ServiceInfo {
        ServiceInfo {
            namespace: "monitoring".into(),
            name: name.into(),
            labels: BTreeMap::from([(label.0.into(), label.1.into())]),
            ports: ports.iter().map(|(name, number)| ((*name).to_owned(), *number)).collect(),
        }
    }

    #[test]
    fn services_match_by_name_or_label_and_use_the_web_port() {
        let operated =
            candidate(&service("prometheus-operated", ("a", "b"), &[("grpc", 10901), ("web", 9090)])).unwrap();
        assert_eq!((operated.rank, operated.service.to_string().as_str()), (0, "monitoring/prometheus-operated:web"));
        let chart = candidate(&service("p", ("app.kubernetes.io/name", "prometheus"), &[("", 80)])).unwrap();
        assert_eq!((chart.rank, chart.service.to_string().as_str()), (1, "monitoring/p:80"));
        assert_eq!(candidate(&service("web", ("app", "web"), &[("http", 80)])), None);
    }
}
