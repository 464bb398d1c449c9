//! The Prometheus clients of a command: one queue and one pool of connections for each server and set of credentials.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use super::aws::AwsKeys;
use super::error::{MetricsError, MetricsErrorKind};
use super::http::{HttpTransport, parse_url};
use super::prometheus::{Prometheus, Transport};
use super::queue::QueryQueue;
use super::service::InClusterTransport;
use super::validate_address;
use crate::cluster::client::connection::Connection;
use crate::core::analysis::series::metric_names::MetricSet;
use crate::core::analysis::source::{LabelNames, PrometheusSource};

/// Hands out clients that share what they can, across all runs and contexts.
#[derive(Default)]
pub struct PrometheusClients {
    servers: Mutex<Vec<Server>>,
    aws_keys: Arc<AwsKeys>,
}

struct Server {
    key: ServerKey,
    queue: Arc<QueryQueue>,
    transports: BTreeMap<TransportKey, Arc<dyn Transport>>,
}

/// A server and the credentials for it.
#[derive(PartialEq, Eq)]
struct ServerKey {
    /// Without the settings that only shape queries.
    settings: PrometheusSource,
    /// For a Service, the URL of its API server.
    api_server: Option<String>,
}

/// What keeps two clients of one server from using the same connections.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TransportKey {
    /// For a Service. Contexts with one URL may have different users, or reach different clusters through proxies.
    context: Option<String>,
    /// The contents of the TLS files, so that a run that starts after a renewal uses the new certificate.
    tls_files: [Option<Vec<u8>>; 2],
}

impl PrometheusClients {
    pub(crate) fn new(aws_keys: AwsKeys) -> Self {
        Self { servers: Mutex::default(), aws_keys: Arc::new(aws_keys) }
    }

    /// A client for the configured server and transport, scoped to a namespace. Credential files are read on use.
    pub fn connect(
        &self,
        source: &PrometheusSource,
        connection: &Connection,
        namespace: &str,
    ) -> Result<Prometheus, MetricsError> {
        let name = source.to_string();
        let missing = source.missing_secret_flags();
        if !missing.is_empty() {
            let message = format!("its password or token was not stored with the run: pass {}", missing.join(" and "));
            return Err(MetricsError::new(&name, MetricsErrorKind::Settings(message)));
        }
        validate_address(source)?;
        let key = ServerKey::new(source, connection);
        let mut servers = self.servers.lock().unwrap_or_else(PoisonError::into_inner);
        let index = servers.iter().position(|server| server.key == key).unwrap_or_else(|| {
            servers.push(Server { key, queue: Arc::new(QueryQueue::new()), transports: BTreeMap::new() });
            servers.len() - 1
        });
        let server = &mut servers[index];
        let transport = server.transport(source, connection, &self.aws_keys)?;
        Ok(Prometheus::shared(name, transport, Arc::clone(&server.queue)).for_namespace(namespace, &source.naming()))
    }
}

impl Server {
    fn transport(
        &mut self,
        source: &PrometheusSource,
        connection: &Connection,
        aws_keys: &Arc<AwsKeys>,
    ) -> Result<Arc<dyn Transport>, MetricsError> {
        let key = TransportKey::new(source, connection);
        if let Some(transport) = self.transports.get(&key) {
            return Ok(Arc::clone(transport));
        }
        let transport: Arc<dyn Transport> = match (&source.url, &source.service) {
            (Some(url), _) => Arc::new(HttpTransport::new(url, source)?.with_aws_keys(Arc::clone(aws_keys))),
            (None, Some(service)) => Arc::new(InClusterTransport::new(connection, service, source)),
            (None, None) => return Err(MetricsError::new(&source.to_string(), MetricsErrorKind::NotConfigured)),
        };
        self.transports.insert(key, Arc::clone(&transport));
        Ok(transport)
    }
}

impl ServerKey {
    fn new(source: &PrometheusSource, connection: &Connection) -> Self {
        let url = source.url.as_deref().and_then(|url| parse_url(url).ok());
        let settings = PrometheusSource {
            url: url.map(|url| url.as_str().trim_end_matches('/').to_owned()),
            labels: BTreeMap::new(),
            label_names: LabelNames::default(),
            metric_set: MetricSet::default(),
            is_from_environment: false,
            ..source.clone()
        };
        Self { settings, api_server: source.url.is_none().then(|| connection.server_url.clone()) }
    }
}

impl TransportKey {
    fn new(source: &PrometheusSource, connection: &Connection) -> Self {
        let context = if source.url.is_none() { connection.context.clone() } else { None };
        // A new transport reports a file that cannot be read.
        let read = |file: &Option<String>| std::fs::read(file.as_ref()?).ok();
        Self { context, tls_files: [&source.ca_file, &source.client_certificate_file].map(read) }
    }
}
