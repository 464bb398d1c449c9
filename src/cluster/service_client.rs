//! HTTP access to in-cluster Services, through the API server's service proxy or a port-forward.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use http_body_util::BodyExt as _;
use k8s_openapi::api::core::v1::{Pod, Service, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::api::{Api, ApiResource, DynamicObject, ListParams};
use rustls::ClientConfig;

use super::ClusterError;
use super::client::connection::Connection;
use super::errors::format_error;
use super::port_forward::{ForwardPool, ForwardTls, ForwardedConnection};

/// A response with a streaming body.
pub(crate) struct ServiceResponse {
    pub status: u16,
    pub headers: http::HeaderMap,
    /// An error describes a connection that broke mid-body.
    pub body: BoxStream<'static, Result<Bytes, String>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ServiceError {
    Unreachable(String),
    Forbidden(String),
    /// The Service, its port or a backing pod does not exist.
    NotFound(String),
}

/// The fields of a Service that Prometheus discovery uses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServiceInfo {
    pub namespace: String,
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// Name (may be empty) and number.
    pub ports: Vec<(String, u16)>,
}

/// A client for in-cluster Services. It reuses its port-forwards, so each Service needs its own client for those.
#[derive(Clone)]
pub(crate) struct ServiceClient {
    client: kube::Client,
    /// For port-forwards, which are long-lived: no deadline or retries.
    streaming: kube::Client,
    forwards: ForwardPool,
}

impl ServiceClient {
    pub(crate) fn new(connection: &Connection) -> Self {
        Self { client: connection.write.clone(), streaming: connection.watch.clone(), forwards: ForwardPool::default() }
    }

    /// Sends a request whose path already targets the service proxy. The API server strips `Authorization`.
    pub(crate) async fn through_proxy(&self, request: http::Request<Vec<u8>>) -> Result<ServiceResponse, ServiceError> {
        let request = request.map(kube::client::Body::from);
        let response = self.client.send(request).await.map_err(|error| service_error(&error))?;
        Ok(service_response(response))
    }

    /// Sends a request through a port-forward to one of the Service's running pods. `service_port` is a name or a
    /// number, and may be omitted if the Service has only one port. With `tls`, the certificate must be for
    /// `SERVICE.NAMESPACE.svc`. The request may be sent twice.
    pub(crate) async fn through_port_forward(
        &self,
        namespace: &str,
        service: &str,
        service_port: Option<&str>,
        tls: Option<ClientConfig>,
        request: &http::Request<Vec<u8>>,
    ) -> Result<ServiceResponse, ServiceError> {
        // The pod of an idle connection may be gone.
        if let Some(idle) = self.forwards.take()
            && let Ok(response) = self.forwards.send(idle, request.clone()).await
        {
            return Ok(response);
        }
        let (pod, port) = self.resolve_backend(namespace, service, service_port).await?;
        let api = Api::<Pod>::namespaced(self.streaming.clone(), namespace);
        let forward = api.portforward(&pod, &[port]).await.map_err(|error| service_error(&error))?;
        let tls = tls.map(|config| ForwardTls { config, host: format!("{service}.{namespace}.svc") });
        let connection = ForwardedConnection::open(forward, pod, port, tls).await?;
        self.forwards.send(connection, request.clone()).await
    }

    /// Every Service of the cluster.
    pub(crate) async fn services(&self) -> Result<Vec<ServiceInfo>, ClusterError> {
        let api = Api::<Service>::all(self.client.clone());
        let listed = api.list(&ListParams::default()).await;
        let listed = listed.map_err(|error| ClusterError::of("cannot list services in all namespaces", &error))?;
        Ok(listed.items.into_iter().map(service_info).collect())
    }

    /// Resolves a Service port to a running pod and its target port.
    async fn resolve_backend(
        &self,
        namespace: &str,
        name: &str,
        port: Option<&str>,
    ) -> Result<(String, u16), ServiceError> {
        let api = Api::<Service>::namespaced(self.client.clone(), namespace);
        let service = api.get_opt(name).await.map_err(|error| service_error(&error))?;
        let spec = service.and_then(|service| service.spec);
        let spec = spec.ok_or_else(|| ServiceError::NotFound(format!("there is no service {namespace}/{name}")))?;
        let ports = spec.ports.unwrap_or_default();
        let is_requested_port = |candidate: &&ServicePort| match port {
            None => ports.len() == 1,
            Some(port) => candidate.name.as_deref() == Some(port) || candidate.port.to_string() == port,
        };
        let matching_port = ports.iter().find(is_requested_port);
        let matching_port = matching_port
            .ok_or_else(|| ServiceError::NotFound(format!("service {namespace}/{name} has no such port")))?;
        let selector = spec.selector.unwrap_or_default();
        let labels = selector.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",");
        if labels.is_empty() {
            return Err(ServiceError::NotFound(format!("service {namespace}/{name} selects no pods")));
        }
        let pod_resource = ApiResource::erase::<Pod>(&());
        let pod_api = Api::<DynamicObject>::namespaced_with(self.client.clone(), namespace, &pod_resource);
        let pods = pod_api.list(&ListParams::default().labels(&labels)).await.map_err(|error| service_error(&error))?;
        let running = pods
            .items
            .into_iter()
            .find(|pod| pod.metadata.deletion_timestamp.is_none() && pod.data["status"]["phase"] == "Running");
        let pod = running
            .ok_or_else(|| ServiceError::NotFound(format!("no running pod behind service {namespace}/{name}")))?;
        let number = target_port(&pod, matching_port);
        let number = number.ok_or_else(|| {
            ServiceError::NotFound(format!("cannot resolve the targetPort of service {namespace}/{name}"))
        })?;
        Ok((pod.metadata.name.unwrap_or_default(), number))
    }
}

fn target_port(pod: &DynamicObject, port: &ServicePort) -> Option<u16> {
    let number = match &port.target_port {
        None => port.port.into(),
        Some(IntOrString::Int(number)) => (*number).into(),
        Some(IntOrString::String(name)) => {
            let containers = pod.data["spec"]["containers"].as_array().into_iter().flatten();
            let mut ports = containers.filter_map(|container| container["ports"].as_array()).flatten();
            ports.find(|port| port["name"] == **name)?["containerPort"].as_i64()?
        }
    };
    u16::try_from(number).ok()
}

fn service_info(service: Service) -> ServiceInfo {
    let ports = service.spec.and_then(|spec| spec.ports).unwrap_or_default();
    let ports =
        ports.into_iter().filter_map(|port| Some((port.name.unwrap_or_default(), u16::try_from(port.port).ok()?)));
    ServiceInfo {
        namespace: service.metadata.namespace.unwrap_or_default(),
        name: service.metadata.name.unwrap_or_default(),
        labels: service.metadata.labels.unwrap_or_default(),
        ports: ports.collect(),
    }
}

pub(super) fn service_response<B>(response: http::Response<B>) -> ServiceResponse
where
    B: hyper::body::Body<Data = Bytes> + Send + 'static,
    B::Error: std::fmt::Display,
{
    let (head, body) = response.into_parts();
    let stream = body.into_data_stream().map_err(|error| error.to_string());
    ServiceResponse { status: head.status.as_u16(), headers: head.headers, body: stream.boxed() }
}

fn service_error(error: &kube::Error) -> ServiceError {
    match error {
        kube::Error::Api(status) if status.is_forbidden() => ServiceError::Forbidden(format_error(error)),
        _ => ServiceError::Unreachable(format_error(error)),
    }
}
