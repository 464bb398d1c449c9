//! The watch of the Evictions assigned to a responder, in one namespace or all.

use futures::stream::BoxStream;
use k8s_openapi::api::lifecycle::v1alpha1::Eviction;
use kube::runtime::watcher;
use kube::{Api, Client, ResourceExt as _};

use super::convert;
use crate::cluster::WatchEvent;
use crate::cluster::cache::list_watch::watch_objects;
use crate::cluster::client::connection::Connection;
use crate::cluster::rbac::{Permission, RbacFeature, permissions_for};
use crate::core::eviction::objects::EvictionView;

/// An Eviction that names the responder.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Assignment {
    pub namespace: Box<str>,
    pub eviction: EvictionView,
}

/// The client for a responder's assignments.
#[derive(Clone)]
pub(crate) struct KubeAssignments {
    watch: Client,
}

impl KubeAssignments {
    pub(crate) fn new(connection: &Connection) -> Self {
        Self { watch: connection.watch.clone() }
    }

    /// Watches one namespace, or all if `None`. Starts with a complete list and never ends.
    pub(crate) fn watch(&self, namespace: Option<&str>, responder: &str) -> BoxStream<'static, WatchEvent<Assignment>> {
        let api: Api<Eviction> = match namespace {
            Some(namespace) => Api::namespaced(self.watch.clone(), namespace),
            None => Api::all(self.watch.clone()),
        };
        // The controller labels an Eviction with each of its requesters and responders.
        let selector = format!("{responder} in (responder,requester-responder)");
        watch_objects(api, watcher::Config::default().labels(&selector), |eviction: &Eviction| {
            let namespace = eviction.namespace().unwrap_or_default().into();
            Some(Assignment { namespace, eviction: convert::eviction_view(eviction)? })
        })
    }
}

/// The permissions every responder needs, excluding those of its handler.
pub(crate) fn responder_permissions() -> Vec<Permission> {
    let is_read = |permission: &Permission| ["get", "list", "watch"].contains(&permission.verb);
    let is_needed = |permission: &Permission| match (permission.resource, permission.subresource) {
        ("pods" | "evictions", "") => is_read(permission) && permission.group != "metrics.k8s.io",
        ("evictions", "status") => true,
        _ => false,
    };
    permissions_for(RbacFeature::Evict).into_iter().filter(is_needed).collect()
}
