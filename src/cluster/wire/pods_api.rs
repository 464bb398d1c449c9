//! Pod requests that return [`PartialPod`]s instead of manifests. The requests match kube's `Api<Pod>`, but potentially
//! large responses use protobuf, which is a third of the size and cheaper for the server.

use bytes::Bytes;
use futures::StreamExt as _;
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderValue};
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{GetParams, ListParams, Patch, PatchParams, WatchParams};
use kube::client::Body;
use kube::core::{Request as RequestBuilder, Resource as _, Status};
use serde::Deserialize;
use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde_json::{Value, json};

use super::partial_pod::PartialPod;
use super::pod_schema::{ERROR_STATUS, PAGE, POD};
use super::protobuf::{self, Field, PROTOBUF};
use super::watch_events::{self, Events};
use crate::cluster::client::limiter::retry_after;

/// Prefers protobuf, with JSON as the fallback.
const ACCEPT_PROTOBUF_OR_JSON: HeaderValue =
    HeaderValue::from_static("application/vnd.kubernetes.protobuf,application/json");

/// The pods of one namespace, or of all.
#[derive(Clone)]
pub(crate) struct PodsApi {
    client: Client,
    requests: RequestBuilder,
}

/// A page of a list.
#[derive(Debug, Deserialize)]
pub(crate) struct Page<P = PartialPod> {
    #[serde(default)]
    pub metadata: PageMeta,
    pub items: Option<Vec<P>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PageMeta {
    pub resource_version: Option<String>,
    /// The token for the next page. Absent or empty on the last page.
    #[serde(rename = "continue")]
    pub next: Option<String>,
}

impl PodsApi {
    pub(crate) fn new(client: &Client, namespace: &str) -> Self {
        Self { client: client.clone(), requests: RequestBuilder::new(Pod::url_path(&(), Some(namespace))) }
    }

    pub(crate) fn all_namespaces(client: &Client) -> Self {
        Self { client: client.clone(), requests: RequestBuilder::new(Pod::url_path(&(), None)) }
    }

    /// Fetches and decodes one page. It is the whole list unless `params` sets a limit.
    pub(crate) async fn list(&self, params: &ListParams) -> kube::Result<Page> {
        self.list_raw(params).await?.decode(PAGE)
    }

    /// Fetches one page without decoding it.
    pub(crate) async fn list_raw(&self, params: &ListParams) -> kube::Result<RawResponse> {
        self.fetch(with_operation("list", self.requests.list(params))?).await
    }

    pub(crate) async fn get(&self, name: &str) -> kube::Result<Option<PartialPod>> {
        match self.client.request(with_operation("get", self.requests.get(name, &GetParams::default()))?).await {
            Ok(pod) => Ok(Some(pod)),
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn resize(&self, name: &str, params: &PatchParams, body: Value) -> kube::Result<PartialPod> {
        let request = self.requests.patch_subresource("resize", name, params, &Patch::Strategic(body));
        self.fetch(with_operation("patch_subresource", request)?).await?.decode(POD)
    }

    pub(crate) async fn watch(&self, params: &WatchParams, version: &str) -> kube::Result<Events> {
        let mut request = with_operation("watch", self.requests.watch(params, version))?;
        // No compression: since Kubernetes 1.37 each event is gzipped separately, and the client would decompress only
        // the first.
        request.headers_mut().insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        let (parts, body) = self.send(request).await?.into_parts();
        Ok(watch_events::read(body.into_data_stream().boxed(), is_protobuf(&parts.headers)))
    }

    async fn fetch(&self, request: Request<Vec<u8>>) -> kube::Result<RawResponse> {
        RawResponse::of(self.send(request).await?).await
    }

    async fn send(&self, mut request: Request<Vec<u8>>) -> kube::Result<Response<Body>> {
        request.headers_mut().insert(ACCEPT, ACCEPT_PROTOBUF_OR_JSON);
        let response = self.client.send(request.map(Body::from)).await?;
        if response.status().is_client_error() || response.status().is_server_error() {
            return Err(kube::Error::Api(RawResponse::of(response).await?.error_status().boxed()));
        }
        Ok(response)
    }
}

fn is_protobuf(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(PROTOBUF.as_bytes()))
}

/// An undecoded response. Decoding is deferred so that it overlaps with fetching the next page.
pub(crate) struct RawResponse(Response<Bytes>);

impl RawResponse {
    async fn of(response: Response<Body>) -> kube::Result<Self> {
        let (parts, body) = response.into_parts();
        Ok(Self(Response::from_parts(parts, body.collect().await?.to_bytes())))
    }

    fn error_status(&self) -> Status {
        let mut status = self.decode(ERROR_STATUS).unwrap_or_else(|_| {
            let text = String::from_utf8_lossy(self.0.body());
            Status::failure(text.trim(), "Failed to parse error data").with_code(self.0.status().as_u16())
        });
        // API Priority and Fairness responds in plain text, with the delay in `Retry-After`.
        if self.0.status() == StatusCode::TOO_MANY_REQUESTS {
            let seconds = retry_after(self.0.headers()).as_secs();
            status.details = serde_json::from_value(json!({"retryAfterSeconds": seconds})).ok();
        }
        status
    }

    /// The size of the body in bytes.
    pub(crate) fn body_len(&self) -> usize {
        self.0.body().len()
    }

    /// Decodes only the list metadata.
    pub(crate) fn metadata(&self) -> kube::Result<PageMeta> {
        Ok(self.decode::<Page<IgnoredAny>>(PAGE)?.metadata)
    }

    pub(crate) fn pods(&self) -> kube::Result<Vec<PartialPod>> {
        Ok(self.decode::<Page>(PAGE)?.items.unwrap_or_default())
    }

    fn decode<T: DeserializeOwned>(&self, fields: &'static [Field]) -> kube::Result<T> {
        let body = self.0.body();
        let decoded = if is_protobuf(self.0.headers()) {
            protobuf::read(body, fields).map_err(serde_json::Error::custom)
        } else {
            serde_json::from_slice(body)
        };
        decoded.map_err(kube::Error::SerdeError)
    }
}

/// Sets the operation name for kube's tracing.
fn with_operation(
    name: &'static str,
    request: Result<Request<Vec<u8>>, kube::core::request::Error>,
) -> kube::Result<Request<Vec<u8>>> {
    let mut request = request.map_err(kube::Error::BuildRequest)?;
    request.extensions_mut().insert(name);
    Ok(request)
}
