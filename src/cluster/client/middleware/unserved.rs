//! Tells a kind that the user may not read from one that the cluster does not serve.
//!
//! The API server checks the permission before it looks for the kind, so a limited role gets a 403 where an administrator
//! gets a 404. Everyone may read discovery.

use std::sync::Arc;

use http::header::CONTENT_TYPE;
use http::{Method, Request, Response, StatusCode};
use kube::client::Body;
use serde_json::json;

use super::{ClientMode, Middleware};
use crate::cluster::cache::ttl_cache::DEFAULT_TTL;
use crate::cluster::client::request_path::ApiPath;

const ALWAYS_SERVED: [&str; 7] =
    ["", "apps", "autoscaling", "batch", "coordination.k8s.io", "networking.k8s.io", "policy"];

/// A resource that a cluster may lack.
pub(super) struct OptionalResource {
    api_version: String,
    name: String,
}

impl OptionalResource {
    pub(super) fn read_by(request: &Request<Body>) -> Option<Self> {
        let path = ApiPath::parse(request.uri().path())?;
        let name = path.resource.filter(|_| request.method() == Method::GET && !ALWAYS_SERVED.contains(&path.group))?;
        Some(Self { api_version: format!("{}/{}", path.group, path.version), name: name.to_owned() })
    }
}

impl Middleware {
    /// Whether discovery shows that the cluster does not serve the resource.
    pub(super) async fn lacks(self: &Arc<Self>, resource: &OptionalResource) -> bool {
        let client = self.client(ClientMode::Shortcut, "");
        let discover = async {
            match client.list_api_group_resources(&resource.api_version).await {
                Ok(served) => Ok(served.resources.into_iter().map(|one| one.name).collect()),
                Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
                Err(error) => Err(error),
            }
        };

        let key = resource.api_version.clone();
        let served = self.served.get_or_load(key, DEFAULT_TTL, |names| Some(names.clone()), discover).await;
        served.is_ok_and(|names| !names.contains(&resource.name))
    }
}

/// What the server answers to a user who has the permission.
pub(super) fn not_found() -> http::Result<Response<Body>> {
    let status = json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": 404,
        "message": "the server could not find the requested resource",
    });
    let response = Response::builder().status(StatusCode::NOT_FOUND).header(CONTENT_TYPE, "application/json");
    response.body(status.to_string().into_bytes().into())
}
